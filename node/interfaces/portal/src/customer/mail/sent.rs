//! The mail that a company has sent, by SMTP or from inboxes, and what has become of it. No content is shown here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::query::{self, SENT_LISTED_FOR, SentMail};
use holdfast_ledger::{Ended, KvError, KvRead, Metered, Seq};
use holdfast_mail::address::to_unicode;
use holdfast_mail::{Address, Domain, Summary, Timestamp};
use holdfast_message::{Summarizer, shown};
use holdfast_operations::mail_search::words::{Text, Words};
use holdfast_operations::mail_search::{Rights, whole_header};
use holdfast_operations::whereabouts::{self, Reader, common_cause};
use tokio::time::Instant;

use super::line::Note;
use super::{ListPlace, PAGE, Paging, search_text};
use crate::Portal;
use crate::customer::session::SignedIn;
use crate::domain_status::copies::Copies;
use crate::page::{Frame, Problem, render, with_parameter};
use crate::reading::HEADERS_TIME_MAX;
use crate::reading::progress::{self, Recipient, State as Progress};
use crate::web::filters;

/// A page ends early after reading this much, or with this many recipients. The person can continue it.
const READ_BYTES_MAX: usize = 8 << 20;
const RECIPIENTS_MAX: usize = 5_000;

const POSITIONS_AT_ONCE: usize = 256;

/// The recipients whose sentence a row has.
const NOTES_MAX: usize = 3;

#[derive(Clone, Copy, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum Filter {
    /// All that people have written. A search also finds the mail of this service.
    #[default]
    All,
    Waiting,
    Failed,
    /// Links to inboxes, and news. They would bury the other mail.
    Service,
}

#[derive(Clone, Default, serde::Deserialize)]
#[serde(default)]
pub(crate) struct SentQuery {
    show: Filter,
    q: String,
}

/// An account that looks at a domain's sent mail.
pub(crate) struct Viewer {
    copies: Copies,
    domain: Domain,
    own_domains: Vec<Domain>,
    /// Without the right to read, the account sees no blind copies and no mail to private addresses.
    rights: Rights,
}

/// What one account may see of a sent message.
pub(crate) struct Message {
    position: u64,
    at: Timestamp,
    from: String,
    /// Empty: the sender's address says it, or the account may not know.
    written_by: String,
    subject: String,
    pub(crate) recipients: Vec<Recipient>,
}

#[derive(Template)]
#[template(path = "customer/mail/sent_list.html")]
struct ListPage {
    frame: Frame,
    parameters: SentQuery,
    listed_for: Duration,
    may_read: bool,
    messages: Vec<Message>,
    place: ListPlace,
    paging: Paging,
    /// The messages that the search could not compare in full.
    unsearched: u64,
}

/// One page of a list, as the ledger has it.
#[derive(Default)]
struct Candidates {
    /// A message has its row here if the search's words can only be in the rest of its long subject.
    messages: Vec<(Message, Option<SentMail>)>,
    next: Option<Seq>,
}

#[derive(Template)]
#[template(path = "customer/mail/sent.html")]
struct MessagePage {
    frame: Frame,
    list: String,
    sent: Message,
    may_read: bool,
}

pub(crate) async fn list(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(mut parameters): Query<SentQuery>,
    Query(place): Query<ListPlace>,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    parameters.q = search_text(&parameters.q);
    let account = &who.session.account;
    let rights = Rights::account(&portal.cluster.view(), &domain, account)?;
    let viewer = Viewer::new(&rights, &portal.copies, &domain, account);
    let (wanted, before, now) = (parameters.clone(), place.before(), holdfast_cluster::now());
    let read = portal
        .cluster
        .read_long(move |view| viewer.page(view, &wanted, before, now));
    let found = read.await?;
    let next = found.next;
    let (messages, unsearched) = (found.confirm(&portal.cluster, &parameters.q)).await?;
    render(&ListPage {
        frame: Frame::new(&who, domain.as_str(), "mail"),
        parameters,
        listed_for: SENT_LISTED_FOR,
        may_read: rights.shows_blind_copies(),
        paging: place.paging(&format!("/d/{domain}/sent"), next, messages.is_empty()),
        messages,
        place,
        unsearched,
    })
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path((name, position)): Path<(String, String)>,
    Query(place): Query<ListPlace>,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    let seq = Seq(position.parse().map_err(|_| Problem::NotFound)?);
    let view = portal.cluster.view();
    let account = &who.session.account;
    let rights = Rights::account(&view, &domain, account)?;
    let viewer = Viewer::new(&rights, &portal.copies, &domain, account);
    let sent = viewer.at(&view, seq, holdfast_cluster::now())?;
    render(&MessagePage {
        frame: Frame::new(&who, domain.as_str(), "mail"),
        list: place.link(&format!("/d/{domain}/sent")),
        sent: sent.ok_or(Problem::NotFound)?,
        may_read: rights.shows_blind_copies(),
    })
}

impl Viewer {
    pub(crate) fn new(
        rights: &Rights,
        copies: &Copies,
        domain: &Domain,
        account: &Account,
    ) -> Self {
        Self {
            copies: copies.clone(),
            domain: domain.clone(),
            own_domains: account.domains.clone(),
            rights: rights.clone(),
        }
    }

    /// The message at this position, if the domain has sent it.
    pub(crate) fn at(
        &self,
        view: &dyn KvRead,
        seq: Seq,
        now: Timestamp,
    ) -> Result<Option<Message>, KvError> {
        let mail = self.visible(view, seq)?;
        mail.map(|it| self.message(view, it, now)).transpose()
    }

    /// Removes what the account may not see. Search and filters come afterwards, so they reveal nothing either.
    fn visible(&self, view: &dyn KvRead, seq: Seq) -> Result<Option<SentMail>, KvError> {
        let Some(mut mail) = query::sent_mail(view, &self.domain, seq)? else {
            return Ok(None);
        };
        if !self.rights.shows_blind_copies() {
            if mail.written_by.is_none() {
                return Ok(None);
            }
            mail.recipients
                .retain(|(index, _)| mail.disclosed.binary_search(index).is_ok());
        }
        Ok(Some(mail))
    }

    /// The newest messages that are asked for.
    fn page(
        &self,
        view: &dyn KvRead,
        parameters: &SentQuery,
        before: Option<Seq>,
        now: Timestamp,
    ) -> Result<Candidates, KvError> {
        let view = Metered::new(view);
        let words = Words::new(&parameters.q);
        let mut before = before.unwrap_or(Seq(u64::MAX));
        let mut found = Candidates::default();
        let mut recipients = 0;
        loop {
            let positions = query::sent_positions(&view, &self.domain, before, POSITIONS_AT_ONCE)?;
            if positions.is_empty() {
                return Ok(found);
            }
            for seq in positions {
                if found.messages.len() == PAGE
                    || recipients >= RECIPIENTS_MAX
                    || view.bytes() >= READ_BYTES_MAX
                {
                    found.next = Some(before);
                    return Ok(found);
                }
                before = seq;
                let Some(mail) = self.visible(&view, seq)? else {
                    continue;
                };
                let is_match = has_words(&mail, &mail.subject, &words);
                if !(is_match || has_longer_subject(&view, &mail)?)
                    || !parameters.show.may_have(&view, &mail, &words)?
                {
                    continue;
                }
                let unconfirmed = (!is_match).then(|| mail.clone());
                let message = self.message(&view, mail, now)?;
                if parameters.show.has(&message) {
                    recipients += message.recipients.len();
                    found.messages.push((message, unconfirmed));
                }
            }
        }
    }

    fn message(
        &self,
        view: &dyn KvRead,
        mail: SentMail,
        now: Timestamp,
    ) -> Result<Message, KvError> {
        let recipients = self.recipients(view, &mail, now)?;
        let (from, subject) = match (&mail.written_by, mail.reverse_path.as_str()) {
            (None, _) => (
                "This service",
                "An inbox sign-in link, or a notice that your server is back",
            ),
            (Some(_), "") => ("(no sender)", mail.subject.as_str()),
            (Some(_), sender) => (sender, mail.subject.as_str()),
        };
        let writer = mail
            .written_by
            .as_deref()
            .filter(|name| self.rights.shows_blind_copies() && *name != from);
        Ok(Message {
            position: mail.seq.0,
            at: mail.sent_at,
            from: shown(&to_unicode(from)),
            written_by: shown(writer.unwrap_or_default()),
            subject: shown(if subject.is_empty() {
                "(no subject)"
            } else {
                subject
            }),
            recipients,
        })
    }

    fn recipients(
        &self,
        view: &dyn KvRead,
        mail: &SentMail,
        now: Timestamp,
    ) -> Result<Vec<Recipient>, KvError> {
        // The list remembers a failure for longer than the queue does. What the queue still knows is newer.
        let remembered = |to: &Ended| (to.recipient, whereabouts::Recipient::of_ended(to));
        let mut known = BTreeMap::from_iter(mail.failed.iter().map(remembered));
        let current = self
            .copies
            .whereabouts(view, &self.rights, mail.message, now)?
            .into_iter();
        known.extend(
            current
                .filter(|to| to.state.is_some())
                .map(|to| (to.index, to)),
        );
        let mut all = Vec::new();
        for (index, address) in &mail.recipients {
            let Some(mut to) = known.remove(index) else {
                all.push(Recipient::delivered(address));
                continue;
            };
            to.address.clone_from(address);
            let is_colleague = Address::from_stored(address).is_ok_and(|it| {
                it.domain()
                    .is_some_and(|domain| self.own_domains.contains(domain))
            });
            let reader = if is_colleague {
                Reader::Customer
            } else {
                Reader::Sender
            };
            let mut recipient =
                Recipient::from_whereabouts(&to, is_colleague, reader, mail.sent_at, now);
            // A server's reply can name a blind copy.
            if !self.rights.shows_blind_copies() {
                recipient.answer.clear();
            }
            all.push(recipient);
        }
        Ok(all)
    }
}

impl Candidates {
    /// The messages that have the typed words, and the number of those whose subjects cannot be read in time.
    async fn confirm(self, cluster: &Cluster, typed: &str) -> Result<(Vec<Message>, u64), KvError> {
        let (words, until) = (Words::new(typed), Instant::now() + HEADERS_TIME_MAX);
        let (mut messages, mut unsearched) = (Vec::new(), 0);
        for (message, unconfirmed) in self.messages {
            match unconfirmed {
                None => messages.push(message),
                Some(_) if Instant::now() >= until => unsearched += 1,
                Some(mail) => match whole_header(cluster, mail.message).await? {
                    Some(whole) if has_words(&mail, &whole.subject, &words) => {
                        messages.push(message)
                    }
                    Some(_) => {}
                    None => unsearched += 1,
                },
            }
        }
        Ok((messages, unsearched))
    }
}

/// Whether the content is still kept, and may have more of the subject than the list has.
fn has_longer_subject(view: &dyn KvRead, mail: &SentMail) -> Result<bool, KvError> {
    let listed = Summary {
        subject: mail.subject.clone(),
        ..Summary::default()
    };
    Ok(Summarizer::may_have_cut(&listed) && query::envelope_texts(view, mail.message)?.is_some())
}

fn has_words(mail: &SentMail, subject: &str, words: &Words) -> bool {
    if words.is_empty() {
        return true;
    }
    let summary = Summary {
        from_address: mail.reverse_path.clone(),
        subject: subject.to_owned(),
        ..Summary::default()
    };
    let addresses = mail.recipients.iter().map(|(_, to)| to.as_str());
    words.are_in(&Text::new(Some(&summary), addresses))
}

impl Filter {
    fn word(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Waiting => "waiting",
            Self::Failed => "failed",
            Self::Service => "service",
        }
    }

    /// A cheap test before [`Self::has`].
    fn may_have(self, view: &dyn KvRead, mail: &SentMail, words: &Words) -> Result<bool, KvError> {
        match self {
            Self::All => Ok(mail.written_by.is_some() || !words.is_empty()),
            Self::Service => Ok(mail.written_by.is_none()),
            Self::Waiting => query::is_open(view, mail.message),
            Self::Failed => Ok(!mail.failed.is_empty()),
        }
    }

    fn has(self, message: &Message) -> bool {
        let mut states = message.recipients.iter().map(|to| to.state);
        match self {
            Self::All | Self::Service => true,
            Self::Waiting => states.any(|it| (Progress::Waiting..Progress::Failed).contains(&it)),
            Self::Failed => states.any(|it| it == Progress::Failed),
        }
    }
}

impl Message {
    fn state(&self) -> Option<Progress> {
        progress::worst(&self.recipients)
    }

    fn label(&self) -> &'static str {
        progress::label(&self.recipients)
    }

    fn to(&self) -> String {
        progress::names(&self.recipients)
    }

    /// The first recipients that do not have the message, the worst first.
    fn undelivered(&self) -> Vec<&Recipient> {
        let mut all = Vec::from_iter(
            self.recipients
                .iter()
                .filter(|to| to.state != Progress::Delivered),
        );
        all.sort_by_key(|to| std::cmp::Reverse(to.state));
        all.truncate(NOTES_MAX);
        all
    }

    /// For the row of the company's own copy, whose state says nothing about the other recipients.
    pub(super) fn note(&self) -> Note {
        let text = match self.undelivered().first() {
            Some(to) if to.state >= Progress::Waiting => {
                format!("Sent by your company to {}: {}", to.address, to.says)
            }
            _ => format!("Sent by your company to {}.", self.to()),
        };
        let is_warning = self.state().is_some_and(Progress::is_trouble);
        Note {
            text: text.into(),
            is_warning,
        }
    }
}

impl ListPage {
    fn link(&self, message: &Message) -> String {
        let path = format!("/d/{}/sent/{}", self.frame.domain, message.position);
        self.place.link(&path)
    }

    /// Title, link, and whether the tab is open.
    fn tabs(&self) -> impl Iterator<Item = (&'static str, String, bool)> {
        let tabs = [
            ("Written by people", Filter::All),
            ("Queued", Filter::Waiting),
            ("Failed", Filter::Failed),
        ];
        let links = self
            .may_read
            .then_some(("Links and notices", Filter::Service));
        tabs.into_iter().chain(links).map(|(title, filter)| {
            let path = format!("/d/{}/sent?show={}", self.frame.domain, filter.word());
            (
                title,
                with_parameter(&path, "q", &self.parameters.q),
                filter == self.parameters.show,
            )
        })
    }

    fn common_cause(&self) -> Option<&str> {
        let firsts = self
            .messages
            .iter()
            .filter_map(|it| it.undelivered().first().copied());
        common_cause(firsts.map(|to| to.cause.as_str()))
    }

    /// The recipients of which the common cause does not say all. Trouble is always named.
    fn exceptions<'a>(message: &'a Message, common_cause: &Option<&str>) -> Vec<&'a Recipient> {
        let mut all = message.undelivered();
        all.retain(|to| to.state.is_trouble() || *common_cause != Some(to.cause.as_str()));
        all
    }
}
