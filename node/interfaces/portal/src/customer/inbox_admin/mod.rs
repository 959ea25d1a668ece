//! The tab "Inboxes": an account turns inboxes on, and hands out links to them. `inbox/` serves the inboxes.
//!
//! | file | |
//! |---|---|
//! | `links.rs`, `sheet.rs` | new links, and the page and the file with them |
//! | `mailing.rs` | links by mail |
//! | `people.rs`, `people_text.rs` | private addresses, aliases and groups: the page, and its two texts |
//! | `mailboxes.rs` | which mailboxes a person means, and which are proposed |
//! | `history.rs` | who has used a link, and who has read what |

mod history;
pub(crate) mod links;
pub(crate) mod mailboxes;
pub(crate) mod mailing;
mod people;
mod people_text;
mod sheet;

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history::{LINK_REVOKED, trace_event};
use holdfast_ledger::customers::inbox::{
    ALIASES_MAX, INBOXES_MAX, Inbox, NAME_OCTETS_MAX, Reading, is_name,
};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, level, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::Person;
use holdfast_operations::signing::Check;

use super::question::Question;
use super::session::{Posted, SignedIn};
use crate::Portal;
use crate::costs::{HISTORY, INBOXES, INBOXES_FORM, PEOPLE_FORM};
use crate::page::{Frame, Problem, count_is, for_customers, render, with_parameter};
use crate::web::{Reservation, Routes};
use links::LinkLifetime;
use mailing::Mailed;

/// Inboxes on the page. A search finds the others.
const SHOWN_MAX: usize = 30;

/// Inboxes that a sentence names.
const NAMED_MAX: usize = 5;

/// The routes below `/d/DOMAIN`.
pub(crate) fn routes() -> Routes<Arc<Portal>> {
    Routes::new()
        .route("/inboxes", get(show), INBOXES)
        .route(
            "/inboxes",
            post(change),
            INBOXES_FORM.with_revocations(&["ask", "off", "revoke"]),
        )
        .route("/inboxes/people", get(people::show), INBOXES)
        .route("/inboxes/people", post(people::change), PEOPLE_FORM)
        .route("/inboxes/history", get(history::show), HISTORY)
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Choice {
    q: String,
    /// Which mailboxes to propose: `true` for those that have mail, or `all`.
    fill: String,
    /// The last action, and the number of links that it has mailed.
    done: String,
    n: u64,
}

#[derive(Template)]
#[template(path = "customer/inbox_admin/list.html")]
struct Page {
    frame: Frame,
    reading: Reading,
    may_read: bool,
    is_upgraded: bool,
    /// The cluster's feature level supports private addresses and prolonged links.
    has_people: bool,
    stays_readable: bool,
    has_list: bool,
    verdict: Option<Check>,
    choice: Choice,
    problem: String,
    /// A sentence for each reason why links were not mailed.
    not_mailed: Vec<String>,
    /// The mailboxes in the form that makes links, one on each line.
    names: String,
    private_addresses: usize,
    to_be_mailed: usize,
    in_use: usize,
    /// When the next link expires.
    first_end: Option<Timestamp>,
    inboxes: Vec<Line>,
    more: usize,
}

struct Line {
    inbox: Inbox,
    /// A sentence about each valid link.
    keys: Vec<String>,
}

impl Page {
    fn result(&self) -> String {
        match self.choice.done.as_str() {
            "" => String::new(),
            "mail" => format!("{} on the way to the private addresses.", count_is(self.choice.n, "link")),
            "prolong" => "The links are prolonged.".to_owned(),
            "revoke" => "The links of this inbox have ended. It gets no new one by mail until you make one here.".to_owned(),
            "on" => "Inboxes are on.".to_owned(),
            "off" => "Inboxes are off, and all links have ended.".to_owned(),
            _ => "Saved.".to_owned(),
        }
    }
}

async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(choice): Query<Choice>,
) -> Result<Response, Problem> {
    render(&page(&portal, &who, &who.domain(&portal, &name)?.name, choice).await?)
}

async fn page(
    portal: &Portal,
    who: &SignedIn,
    domain: &Domain,
    choice: Choice,
) -> Result<Page, Problem> {
    let verdict = portal.dmarc.awaited(&portal.cluster, domain).await?;
    let view = portal.cluster.view();
    let may_read = who.session.account.may_read;
    let policy = query::policy(&view, domain)?;
    let has_people = portal.cluster.level() >= level::PEOPLE;
    let all = if may_read {
        query::inboxes(&view, domain)?
    } else {
        Vec::new()
    };
    let now = portal.cluster.time();
    let mut in_use = 0;
    let mut expiries = Vec::new();
    for inbox in &all {
        in_use += usize::from(links::is_in_use(&view, domain, inbox, now)?);
        for key in inbox
            .keys
            .iter()
            .filter(|it| !it.is_requested || it.used_at.is_some())
        {
            expiries.extend(Some(query::key_end(&view, domain, key)?).filter(|end| now < *end));
        }
    }
    let wanted = choice.q.trim().to_lowercase();
    let found = all.iter().filter(|inbox| {
        inbox
            .names()
            .any(|name| format!("{name}@{domain}").contains(&wanted))
    });
    Ok(Page {
        frame: Frame::of(who, domain.as_str(), "inboxes"),
        reading: policy.reading,
        may_read,
        is_upgraded: portal.cluster.level() >= level::INBOXES,
        has_people,
        stays_readable: has_people && policy.keep_readable,
        has_list: query::has_named_recipients(&view, domain)?,
        verdict,
        problem: String::new(),
        not_mailed: Vec::new(),
        names: match choice.fill.as_str() {
            fill if fill.is_empty() || !may_read => String::new(),
            fill => mailboxes::proposed(&view, domain, &all, fill == "all", now)?.join("\n"),
        },
        private_addresses: all.iter().filter(|it| it.private.is_some()).count(),
        to_be_mailed: mailing::to_be_mailed(&view, domain, &all, now)?.len(),
        in_use,
        first_end: expiries.into_iter().min(),
        more: found.clone().count().saturating_sub(SHOWN_MAX),
        inboxes: found
            .take(SHOWN_MAX)
            .map(|it| line(&view, domain, it, now))
            .collect::<Result<_, _>>()?,
        choice,
    })
}

fn line(
    view: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    now: Timestamp,
) -> Result<Line, KvError> {
    let mut keys = Vec::new();
    for key in &inbox.keys {
        if query::key_maker(view, domain, key, now)?.is_some() {
            let state = key.used_at.map_or("Not used yet".to_owned(), |at| {
                format!("In use since {}", at.minute())
            });
            let by = if key.is_requested {
                "Asked for at the inbox sign-in".to_owned()
            } else {
                format!("Made by {}", key.account)
            };
            let end = key.expires_at.minute();
            let longer = if key.is_prolonged {
                ", or longer while your server is down"
            } else {
                ""
            };
            keys.push(format!("{state}. {by}. Valid until {end}{longer}."));
        }
    }
    Ok(Line {
        inbox: inbox.clone(),
        keys,
    })
}

async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    memory: Reservation,
    posted: Posted,
) -> Result<Response, Problem> {
    let domain = posted.who.domain(&portal, &name)?.name;
    let problem = match run_action(&portal, &posted, &domain, &memory).await {
        Err(problem @ (Problem::Wrong(_) | Problem::BadQuery(_) | Problem::Unable(_))) => problem,
        done => return done,
    };
    let page = Page {
        problem: for_customers(&problem.text()),
        names: posted.fields.get("names").to_owned(),
        ..page(&portal, &posted.who, &domain, Choice::default()).await?
    };
    Ok((problem.status(), render(&page)?).into_response())
}

async fn run_action(
    portal: &Arc<Portal>,
    Posted { who, fields }: &Posted,
    domain: &Domain,
    memory: &Reservation,
) -> Result<Response, Problem> {
    if !who.session.account.may_read {
        return Err(Problem::Wrong(Refusal::MayNotRead.to_string()));
    }
    let person = who.person();
    let verb = fields.get("do");
    let inbox = fields.get("inbox").to_owned();
    let lifetime = async { LinkLifetime::of(portal, fields.number("hours")?).await };
    let back = with_parameter(&format!("/d/{domain}/inboxes"), "done", verb);
    let command = match verb {
        "make" | "file" => {
            let most = if verb == "make" {
                sheet::PRINTED_LINKS_MAX
            } else {
                INBOXES_MAX
            };
            let lifetime = lifetime.await?;
            let names = mailboxes::pasted(memory, domain, fields.get("names"), most).await?;
            let links = links::make(portal, &person, domain, &names, lifetime).await?;
            return match verb {
                "make" => sheet::page(
                    Frame::of(who, domain.as_str(), "inboxes"),
                    links::sign_in_url(portal),
                    links,
                    lifetime,
                ),
                _ => Ok(sheet::file(domain, &links, lifetime)),
            };
        }
        "mail" => {
            let mailed =
                mailing::mail_all(portal.clone(), person, domain.clone(), lifetime.await?).await?;
            if !mailed.left_out.is_empty() {
                return partly_mailed(portal, who, domain, mailed).await;
            }
            return Ok(Redirect::to(&format!("{back}&n={}", mailed.sent)).into_response());
        }
        "ask" => return render(&question(portal, who, domain)?),
        "on" | "off" => Command::SetReading {
            domain: domain.clone(),
            on: verb == "on",
        },
        "prolong" => Command::ProlongInboxKeys {
            domain: domain.clone(),
            until: lifetime.await?.until,
        },
        "revoke" if is_name(&inbox) => Command::RevokeInboxKeys {
            domain: domain.clone(),
            name: inbox,
            hashes: Vec::new(),
        },
        "aliases" if inbox.len() <= NAME_OCTETS_MAX => {
            let aliases = mailboxes::typed(domain, fields.get("aliases"), ALIASES_MAX)?;
            Command::SetAliases {
                domain: domain.clone(),
                name: inbox,
                aliases,
            }
        }
        _ => return Err(Problem::Wrong("the form names no action".to_owned())),
    };
    change_links(portal, &person, domain, command).await?;
    Ok(Redirect::to(&back).into_response())
}

/// Says which links were not mailed and why, and proposes to hand them out.
async fn partly_mailed(
    portal: &Portal,
    who: &SignedIn,
    domain: &Domain,
    Mailed { sent, left_out }: Mailed,
) -> Result<Response, Problem> {
    let sentence = |(why, names): (&String, &Vec<String>)| {
        let (named, more) = names.split_at(names.len().min(NAMED_MAX));
        let more = match more.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        format!(
            "Not mailed for {}{more}: {}.",
            named.join(", "),
            for_customers(why)
        )
    };
    let (status, choice) = match sent {
        0 => (StatusCode::UNPROCESSABLE_ENTITY, Choice::default()),
        n => (
            StatusCode::OK,
            Choice {
                done: "mail".to_owned(),
                n,
                ..Choice::default()
            },
        ),
    };
    let page = Page {
        not_mailed: left_out.iter().map(sentence).collect(),
        names: Vec::from_iter(left_out.into_values().flatten()).join("\n"),
        ..page(portal, who, domain, choice).await?
    };
    Ok((status, render(&page)?).into_response())
}

/// Commits `command`, and records the links that it revokes in the node's history.
pub(crate) async fn change_links(
    portal: &Portal,
    person: &Person,
    domain: &Domain,
    command: Command,
) -> Result<(), Problem> {
    let revoked: Vec<String> = match &command {
        Command::RevokeInboxKeys { name, .. } => vec![name.clone()],
        Command::SetReading { on: false, .. } => {
            let all = query::inboxes(&portal.cluster.view(), domain)?.into_iter();
            all.filter(|it| !it.keys.is_empty())
                .map(|it| it.name)
                .collect()
        }
        _ => Vec::new(),
    };
    portal.change(person, command).await?;
    for name in revoked {
        note_link(portal, LINK_REVOKED, domain, &name, person);
    }
    Ok(())
}

fn question(portal: &Portal, who: &SignedIn, domain: &Domain) -> Result<Question, KvError> {
    let all = query::inboxes(&portal.cluster.view(), domain)?;
    let people = all.iter().filter(|it| !it.keys.is_empty()).count();
    let sentences = vec![
        format!(
            "The links of {} end for good. People who are reading or writing are shut out at once.",
            match people {
                1 => "1 mailbox".to_owned(),
                _ => format!("{people} mailboxes"),
            }
        ),
        "The private addresses are deleted. Aliases and groups stay, and no mail is lost."
            .to_owned(),
    ];
    Ok(Question {
        frame: Frame::of(who, domain.as_str(), "inboxes"),
        title: "End all links?".to_owned(),
        sentences,
        messages: Vec::new(),
        path: "inboxes",
        fields: vec![("do".to_owned(), "off".to_owned())],
        yes: "End all links, and turn off inboxes".to_owned(),
        back: "inboxes".to_owned(),
    })
}

/// Records in the node's history what a person did with a link to the inbox `name`.
pub(crate) fn note_link(portal: &Portal, kind: &str, domain: &Domain, name: &str, person: &Person) {
    portal.cluster.note(TraceEvent {
        domain: domain.to_string(),
        to: vec![format!("{name}@{domain}")],
        by: person.who.clone(),
        client: person.from.clone(),
        ..trace_event(kind)
    });
}
