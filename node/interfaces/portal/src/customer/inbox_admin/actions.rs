//! The buttons that turn inboxes on and off, and that make, mail, prolong and end links.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::customers::inbox::{INBOXES_MAX, LinkState, PeopleCounts, is_name};
use holdfast_ledger::{Command, Refusal, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::inbox_links::handout::UnlistedUsers;
use holdfast_operations::inbox_links::{self, LinkLifetime, Mailed, Requested, Whom, handout};
use holdfast_operations::people::Roster;

use super::{back, mailboxes, people, sheet, some_of};
use crate::Portal;
use crate::costs::INBOXES;
use crate::customer::question::Question;
use crate::customer::session::{Fields, Posted, SignedIn};
use crate::page::{Frame, Problem, count_is};
use crate::web::{Refused, Reservation};

/// Inboxes that a sentence names.
const NAMED_MAX: usize = 5;

/// The mailboxes that the question about new people names.
const STRANGERS_NAMED_MAX: usize = 100;

/// The longest list of mailboxes whose links were not mailed that is filled into the form for handing links out.
const FILLED_BYTES_MAX: usize = 1_500;

/// The actions that reach no other domain. A link does, through its person's aliases.
const WITHIN_THE_DOMAIN: [&str; 8] = [
    "decline", "on", "ask", "off", "ask-end", "end", "revoke", "unbind",
];

#[derive(Clone, Copy)]
enum Handout {
    Sheet,
    File,
}

struct Action<'a> {
    portal: &'a Portal,
    who: &'a SignedIn,
    domain: &'a Domain,
    fields: &'a Fields,
    memory: &'a Reservation,
}

pub(super) async fn post(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    memory: Reservation,
    Posted { who, fields }: Posted,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    let action = Action {
        portal: &portal,
        who: &who,
        domain: &domain,
        fields: &fields,
        memory: &memory,
    };
    action.run().await
}

impl Action<'_> {
    async fn run(&self) -> Result<Response, Problem> {
        let (cluster, fields) = (&self.portal.cluster, self.fields);
        let (person, domain) = (self.who.person(), self.domain.clone());
        let name = fields.get("inbox").to_owned();
        let verb = fields.get("do");
        if !WITHIN_THE_DOMAIN.contains(&verb) {
            self.who.needs_all_domains()?;
        }
        let (command, text) = match verb {
            "decline" => {
                inbox_links::decline(cluster, &person, &domain).await?;
                return Ok(Redirect::to(&format!("/d/{domain}")).into_response());
            }
            _ if !self.who.session.account.may_read => {
                return Err(Problem::Wrong(Refusal::MayNotRead.to_string()));
            }
            "make" => return self.hand_out(Handout::Sheet).await,
            "file" => return self.hand_out(Handout::File).await,
            "mail" => return self.mail(Whom::NotMailed).await,
            "ask-again" => return self.ask_before_mailing_again().await,
            "again" => return self.mail(Whom::NotInUse).await,
            "mail-unconfirmed" => {
                let version = fields.number("version")?;
                return self.mail(Whom::Unconfirmed { version }).await;
            }
            "request" => return self.request(Requested::All).await,
            "request-one" if is_name(&name) => return self.request(Requested::Only(name)).await,
            "mail-one" if is_name(&name) => return self.mail(Whom::Only(name)).await,
            "ask" => return self.ask(&TURN_OFF).await,
            "ask-end" => return self.ask(&END_LINKS).await,
            "automatic" => {
                let (minutes, tells) = (fields.number("after")?, fields.get("back") == "yes");
                let url = &self.portal.url();
                inbox_links::choose_automatic(cluster, url, &person, &domain, minutes, tells)
                    .await?;
                return Ok(self.saying("Your choice is saved."));
            }
            "on" => (
                Command::SwitchInboxes { domain, on: true },
                "Inboxes are on.",
            ),
            "off" => (
                Command::SwitchInboxes { domain, on: false },
                "Inboxes are off, and all links were revoked.",
            ),
            "end" => (Command::EndInboxKeys { domain }, "All links were revoked."),
            "prolong" => {
                let until = self.lifetime().await?.until;
                let command = Command::ProlongInboxKeys { domain, until };
                (command, "The links were extended.")
            }
            "revoke" if is_name(&name) => (
                Command::RevokeInboxKeys {
                    domain,
                    name,
                    hashes: Vec::new(),
                },
                "The links of this inbox were revoked. It gets no new one by mail until you create one here.",
            ),
            "unbind" if is_name(&name) => (
                Command::UnbindPerson {
                    domain,
                    account: self.who.session.account.name.clone(),
                    name,
                },
                "The sign-in is forgotten, and its sessions have ended.",
            ),
            _ => return Err(Problem::Wrong("the form names no action".to_owned())),
        };
        handout::change(&self.portal.cluster, &person, self.domain, command).await?;
        Ok(self.saying(text))
    }

    fn saying(&self, text: impl Into<String>) -> Response {
        back(self.domain).saying(text).into_response()
    }

    fn frame(&self) -> Frame {
        Frame::new(self.who, self.domain.as_str(), "inboxes")
    }

    async fn lifetime(&self) -> Result<LinkLifetime, Problem> {
        let hours = self.fields.number("hours")?;
        Ok(LinkLifetime::from_hours(&self.portal.cluster, hours).await?)
    }

    async fn hand_out(&self, handout: Handout) -> Result<Response, Problem> {
        self.memory.enlarge(INBOXES.memory).await?;
        let lifetime = self.lifetime().await?;
        let most = match handout {
            Handout::Sheet => sheet::PRINTED_LINKS_MAX,
            Handout::File => INBOXES_MAX,
        };
        let typed = self.fields.get("names");
        let typed = mailboxes::pasted(self.memory, self.domain, typed, most).await?;
        let (cluster, domain) = (&self.portal.cluster, self.domain.clone());
        cluster.read_barrier().await;
        self.refuse_repetition().await?;
        let found = cluster.read_long(move |view| {
            let roster = Roster::read(view, &domain)?;
            let names = roster.mailboxes_of(&typed);
            let unlisted = handout::unlisted_users(view, &domain, &names)?;
            Ok((roster.strangers(&names), unlisted, names))
        });
        let (strangers, unlisted, names) = found.await?;
        if !unlisted.is_empty() && self.fields.get("unlisted") != "yes" {
            return self.ask_about_unlisted(&unlisted);
        }
        if !strangers.is_empty() && self.fields.get("add") != "yes" {
            return self.ask_before_adding(&strangers);
        }
        let person = self.who.person();
        let (cluster, url) = (&self.portal.cluster, &self.portal.url());
        let making = handout::make(
            cluster,
            url,
            &person,
            self.domain,
            &names,
            lifetime,
            UnlistedUsers::Allow,
        );
        let links = making.await?;
        match handout {
            Handout::Sheet => {
                let sign_in_url = inbox_links::sign_in_url(&self.portal.url());
                sheet::page(self.frame(), sign_in_url, links, lifetime)
            }
            Handout::File => Ok(sheet::file(self.domain, &links, lifetime)),
        }
    }

    /// A reload posts the form again. Its field `version` has the logged time at which its page was read.
    async fn refuse_repetition(&self) -> Result<(), Problem> {
        if self.fields.get("version").is_empty() {
            return Ok(());
        }
        let read_at = Timestamp(self.fields.number("version")?);
        let (domain, account) = (self.domain.clone(), self.who.person().who);
        let is_repeated = self
            .portal
            .cluster
            .read_long(move |view| handout::may_have_made_links(view, &domain, &account, read_at));
        if is_repeated.await? {
            let why = "you have created links or made another change since you opened this form. Links are shown only \
                       once. To create new ones, press the button again";
            return Err(Problem::Wrong(why.to_owned()));
        }
        Ok(())
    }

    fn ask_before_adding(&self, strangers: &[String]) -> Result<Response, Problem> {
        let named = some_of(strangers, STRANGERS_NAMED_MAX);
        let effect = "A link opens the mail for its address, also that of a person who has left. A group needs no link: its \
                      members have its mail in their own inboxes.";
        Question {
            frame: self.frame(),
            title: format!("Add {} to your list?", people(strangers.len() as u64)),
            sentences: vec![
                format!("Not in your list of people: {named}.").into(),
                effect.into(),
            ],
            messages: Vec::new(),
            path: "inboxes",
            fields: self.fields.again(&[("add", "yes".to_owned())]),
            yes: "Add them, and create the links".to_owned(),
            back: "inboxes".to_owned(),
        }
        .show()
    }

    fn ask_about_unlisted(&self, unlisted: &[String]) -> Result<Response, Problem> {
        let named = some_of(unlisted, STRANGERS_NAMED_MAX);
        Question {
            frame: self.frame(),
            title: format!(
                "Create links for {} who may have left?",
                people(unlisted.len() as u64)
            ),
            sentences: vec![
                format!("Not in your list of recipients: {named}.").into(),
                "A link opens the mail that is kept for its address.".into(),
            ],
            messages: Vec::new(),
            path: "inboxes",
            fields: self.fields.again(&[("unlisted", "yes".to_owned())]),
            yes: "Create the links".to_owned(),
            back: "inboxes".to_owned(),
        }
        .show()
    }

    async fn request(&self, whom: Requested) -> Result<Response, Problem> {
        let (cluster, url, person) = (&self.portal.cluster, &self.portal.url(), self.who.person());
        let mailed = inbox_links::request_confirmations(cluster, url, &person, self.domain, whom);
        let Some(Mailed { sent, left_out }) = mailed.await? else {
            return Ok(self.saying("The requests are being sent to the work mailboxes."));
        };
        let mut sentences = Vec::new();
        if sent > 0 {
            let requests = count_is(sent, "request");
            sentences.push(format!("{requests} on the way to the work mailboxes."));
        }
        for (why, names) in &left_out {
            let names = some_of(names, NAMED_MAX);
            sentences.push(format!("No request was sent to {names}: {why}."));
        }
        let text = sentences.join(" ");
        Ok(match (sent, left_out.is_empty()) {
            (0, true) => self.saying("No one is waiting for a request."),
            (0, false) => Refused::new(StatusCode::UNPROCESSABLE_ENTITY, text).into_response(),
            (_, true) => self.saying(text),
            (_, false) => back(self.domain).warning(text).into_response(),
        })
    }

    /// If links are left out, the page says which and why, and proposes to hand them out.
    async fn mail(&self, whom: Whom) -> Result<Response, Problem> {
        let (cluster, url) = (&self.portal.cluster, &self.portal.url());
        let (person, lifetime) = (self.who.person(), self.lifetime().await?);
        let Mailed { sent, left_out } =
            inbox_links::mail(cluster, url, &person, self.domain, whom, lifetime).await?;
        let mut sentences = Vec::new();
        if sent > 0 {
            sentences.push(format!("{} on the way.", count_is(sent, "link")));
        } else if left_out.is_empty() {
            sentences.push("No one is waiting for a link by mail.".to_owned());
        }
        if left_out.is_empty() {
            return Ok(self.saying(sentences.concat()));
        }
        for (why, names) in &left_out {
            let names = some_of(names, NAMED_MAX);
            sentences.push(format!("Not mailed for {names}: {why}."));
        }
        let mut done = back(self.domain);
        let names = Vec::from_iter(left_out.into_values().flatten()).join("\n");
        if names.len() <= FILLED_BYTES_MAX {
            let hint =
                "All these mailboxes are filled in below, so that you can hand out their links.";
            sentences.push(hint.to_owned());
            done = done.carrying(names);
        }
        Ok(done.warning(sentences.join(" ")).into_response())
    }

    async fn counts(&self) -> Result<PeopleCounts, Problem> {
        let cluster = &self.portal.cluster;
        let (domain, now) = (self.domain.clone(), cluster.time());
        let counts = cluster.read_long(move |view| query::people_counts(view, &domain, now));
        Ok(counts.await?)
    }

    async fn ask_before_mailing_again(&self) -> Result<Response, Problem> {
        let counts = self.counts().await?;
        let waiting =
            people(counts.in_state(LinkState::Mailed) + counts.in_state(LinkState::NotMailed));
        let effect = "Each person who has not opened their inbox gets a new link, unless the last one has bounced. Earlier \
                      links stay valid.";
        Question {
            frame: self.frame(),
            title: format!("Mail a link to {waiting}?"),
            sentences: vec![effect.into()],
            messages: Vec::new(),
            path: "inboxes",
            fields: self.fields.again(&[("do", "again".to_owned())]),
            yes: "Mail again".to_owned(),
            back: "inboxes".to_owned(),
        }
        .show()
    }

    async fn ask(&self, ending: &Ending) -> Result<Response, Problem> {
        let effect = match self.counts().await?.in_state(LinkState::InUse) {
            0 => "All links are permanently revoked. None of them is in use.".to_owned(),
            number => format!(
                "All links are permanently revoked. This signs out {} at once.",
                people(number)
            ),
        };
        let mut sentences = vec![effect.into(), ending.afterwards.into()];
        if query::issuer(&self.portal.cluster.view(), self.domain)?.is_some() {
            sentences.push(ending.with_issuer.into());
        }
        Question {
            frame: self.frame(),
            title: ending.title.to_owned(),
            sentences,
            messages: Vec::new(),
            path: "inboxes",
            fields: vec![("do".to_owned(), ending.verb.to_owned())],
            yes: ending.button.to_owned(),
            back: "inboxes".to_owned(),
        }
        .show()
    }
}

/// The question before an action that ends all links.
struct Ending {
    verb: &'static str,
    title: &'static str,
    afterwards: &'static str,
    with_issuer: &'static str,
    button: &'static str,
}

const END_LINKS: Ending = Ending {
    verb: "end",
    title: "Revoke all links?",
    afterwards: "Your users keep their private addresses, and can get new links there. No mail is lost.",
    with_issuer: "Users who signed in with single sign-on are signed out too, and can sign in again.",
    button: "Revoke all links",
};

const TURN_OFF: Ending = Ending {
    verb: "off",
    title: "Turn off inboxes?",
    afterwards: "The private addresses are deleted, and no link is mailed in an outage. Aliases and groups stay, and no \
                 mail is lost.",
    with_issuer: "Single sign-on is turned off too. Everyone who has used it is signed out, including administrators.",
    button: "Revoke all links, and turn off inboxes",
};
