//! An inbox's lists of received and sent mail, and the search in them.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use holdfast_cluster::now;
use holdfast_ledger::{KvError, Seq, query};
use holdfast_mail::Summary;
use holdfast_message::{Trust, trust};
use tokio::time::Instant;

use super::sent::{self, Sent};
use super::{STATES, Visitor};
use crate::Portal;
use crate::customer::mail::{Line, PAGE, search_text};
use crate::page::{Frame, Problem, count, render, with_parameter};
use crate::reading::Reader;
use crate::search::blind_copies::BlindCopies;
use crate::search::newest::Search;
use crate::search::rows::{Found, Row};
use crate::search::words::Words;
use crate::web::Reservation;

/// A search that takes longer ends early, and the person can continue it.
const TIME_MAX: Duration = Duration::from_secs(3);

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Asked {
    q: String,
    before: Option<u64>,
    /// The nonce of the form that was just sent, so that the browser deletes its draft.
    sent: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Folder {
    Received,
    Sent,
}

#[derive(Template)]
#[template(path = "inbox/list.html")]
struct Page {
    frame: Frame,
    is_sent_mail: bool,
    asked: Asked,
    entries: Vec<Entry>,
    /// The position of the next page.
    next: Option<u64>,
    /// A sentence about the state of the primary.
    about: &'static str,
    /// A warning about sent messages that are still queued. Empty: none is late.
    late: String,
    has_failed_blind_copy: bool,
    link_ends: String,
}

struct Entry {
    line: Line,
    link: String,
    is_unread: bool,
    is_answered: bool,
    /// The alias to which the message was sent. Empty: the mailbox itself.
    alias: String,
    sent: Option<Sent>,
    first_line: String,
    trust: Trust,
}

impl Entry {
    fn warning(&self) -> Option<&'static str> {
        match self.trust {
            Trust::Proven | Trust::Unproven => None,
            Trust::Forged => Some("May be forged"),
            Trust::Spam => Some("May be spam"),
        }
    }
}

impl Page {
    fn unread(&self) -> usize {
        self.entries.iter().filter(|it| it.is_unread).count()
    }
}

pub(super) async fn received(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    memory: Reservation,
    Query(asked): Query<Asked>,
) -> Result<Response, Problem> {
    show(&portal, &visitor, &memory, asked, Folder::Received).await
}

pub(super) async fn sent(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    memory: Reservation,
    Query(asked): Query<Asked>,
) -> Result<Response, Problem> {
    show(&portal, &visitor, &memory, asked, Folder::Sent).await
}

async fn show(
    portal: &Arc<Portal>,
    visitor: &Visitor,
    memory: &Reservation,
    mut asked: Asked,
    folder: Folder,
) -> Result<Response, Problem> {
    asked.q = search_text(&asked.q);
    let mut list = List {
        portal,
        visitor,
        memory,
        folder,
        typed: &asked.q,
        words: Words::of(&asked.q),
        has_failed_blind_copy: false,
    };
    let (mut entries, next) = list.page(asked.before.map(Seq)).await?;
    list.add_previews(&mut entries).await?;
    let has_failed_blind_copy = list.has_failed_blind_copy;
    let view = portal.cluster.view();
    let is_down = query::reach(&view, &visitor.domain)?.is_some_and(|it| it.down.is_some())
        || query::running_outage(&view, &visitor.domain)?.is_some();
    let about = if is_down {
        "Your company\u{2019}s mail server is down. Your new mail waits here, and goes to your mailbox when the server is back."
    } else if query::policy(&view, &visitor.domain)?.stop.is_some() {
        "Your administrator has paused delivery to your company\u{2019}s server. Your new mail waits here until that ends."
    } else {
        "Your company\u{2019}s server takes mail. This list has only the mail that has waited here. All your mail is in your usual mail program."
    };
    let end = query::key_end(&view, &visitor.domain, &visitor.key)?;
    let lasts = if visitor.key.is_prolonged && query::is_away(&view, &visitor.domain)? {
        "while the server is down, at most "
    } else {
        ""
    };
    render(&Page {
        frame: visitor.frame(),
        is_sent_mail: folder == Folder::Sent,
        entries,
        next: next.map(|seq| seq.0),
        about,
        late: match sent::late(&view, visitor, now())? {
            0 => String::new(),
            late => format!(
                "Not delivered yet: {} that you have sent.",
                count(late, "message")
            ),
        },
        has_failed_blind_copy,
        link_ends: match visitor.key.issuer {
            Some(_) => format!("You are signed in until {}.", end.minute()),
            None => format!("Your link lasts {lasts}until {}.", end.minute()),
        },
        asked,
    })
}

struct List<'a> {
    portal: &'a Arc<Portal>,
    visitor: &'a Visitor,
    memory: &'a Reservation,
    folder: Folder,
    typed: &'a str,
    words: Words,
    /// No bounce may come for a blind copy, so the list of received mail reports its failure.
    has_failed_blind_copy: bool,
}

impl List<'_> {
    /// The entries before a position, and the position of the next page.
    async fn page(
        &mut self,
        mut before: Option<Seq>,
    ) -> Result<(Vec<Entry>, Option<Seq>), Problem> {
        let until = Instant::now() + TIME_MAX;
        let mut entries = Vec::new();
        let reader = Reader::of_visitor(self.visitor);
        let search = if self.words.is_empty() {
            None
        } else {
            Some(reader.search(self.portal)?)
        };
        let marks = query::marks(
            &self.portal.cluster.view(),
            &self.visitor.domain,
            &self.visitor.inbox.name,
        )?;
        loop {
            let found = newest(self.portal, self.visitor, before, PAGE).await?;
            for (row, summary) in &found.mail {
                let sent = Sent::of(
                    &self.portal.cluster.view(),
                    &self.portal.copies,
                    self.visitor,
                    row,
                    now(),
                )?;
                self.has_failed_blind_copy |=
                    sent.as_ref().is_some_and(Sent::has_failed_blind_copy);
                let mut is_wanted = match self.folder {
                    Folder::Received => sent.as_ref().is_none_or(|it| it.is_received),
                    Folder::Sent => sent.is_some(),
                };
                if is_wanted && let Some(search) = &search {
                    let missing = self.words.missing_in(summary);
                    is_wanted = search.finds(self.memory, row.id(), missing).await?;
                }
                if is_wanted {
                    let is_read = marks.is_read(row.seq());
                    let is_answered = marks.is_answered(row.seq());
                    entries.push(self.entry(row, summary, sent, is_read, is_answered)?);
                }
                if entries.len() == PAGE || Instant::now() >= until {
                    let is_last = found.next.is_none()
                        && found
                            .mail
                            .last()
                            .is_some_and(|(last, _)| last.id() == row.id());
                    return Ok((entries, (!is_last).then(|| row.seq())));
                }
            }
            before = found.next;
            if before.is_none() || Instant::now() >= until {
                return Ok((entries, before));
            }
        }
    }

    async fn add_previews(&self, entries: &mut [Entry]) -> Result<(), Problem> {
        let lines = Vec::from_iter(entries.iter().map(|entry| &entry.line));
        let previews = Reader::of_visitor(self.visitor)
            .previews(self.portal, self.memory.customer(), &lines)
            .await?;
        for (entry, preview) in entries.iter_mut().zip(previews) {
            entry.first_line = preview.first_line;
            if preview.has_unclear_author {
                entry.trust = Trust::Forged;
            }
        }
        Ok(())
    }

    /// The alias by which the message has come, unless it is also addressed to the mailbox.
    fn alias(&self, row: &Row) -> Option<String> {
        if self.visitor.inbox.aliases.is_empty() {
            return None;
        }
        let recipients = row.recipients();
        let mailbox = self.visitor.address.as_str();
        if recipients.iter().any(|to| to.eq_ignore_ascii_case(mailbox)) {
            return None;
        }
        let alias = recipients
            .iter()
            .filter_map(|to| holdfast_mail::Address::from_stored(to).ok())
            .find(|to| self.visitor.is_named(to))?;
        Some(format!("{}@", alias.local().to_lowercase()))
    }

    fn entry(
        &self,
        row: &Row,
        summary: &Summary,
        sent: Option<Sent>,
        is_read: bool,
        is_answered: bool,
    ) -> Result<Entry, KvError> {
        let envelope = match row {
            Row::Open(open) => Some(open.envelope.clone()),
            Row::Finished(_) => {
                query::envelope(&self.portal.cluster.view(), row.id())?.map(Arc::new)
            }
        };
        let sent = sent.filter(|_| self.folder == Folder::Sent);
        let link = with_parameter(&format!("/inbox/mail/{}", row.id()), "q", self.typed);
        Ok(Entry {
            line: Line::personal(row, summary),
            link: self.visitor.frame().link(link),
            is_unread: !is_read
                && sent.is_none()
                && self.portal.cluster.level() >= holdfast_ledger::level::PEOPLE,
            is_answered,
            alias: self.alias(row).unwrap_or_default(),
            sent,
            first_line: String::new(),
            trust: envelope.map_or(Trust::Unproven, |it| trust(&it, summary)),
        })
    }
}

/// The messages before a position from all domains of the inbox, the newest first. Each domain adds about `limit`.
pub(super) async fn newest(
    portal: &Portal,
    visitor: &Visitor,
    before: Option<Seq>,
    limit: usize,
) -> Result<Found, KvError> {
    let mut all = Found::default();
    for (domain, inbox) in visitor.domains() {
        let search = Search {
            domain,
            states: &STATES,
            only_missed: false,
            words: Words::default(),
            inbox: Some(inbox),
            // An inbox shows no recipients from these rows but its own.
            blind_copies: BlindCopies::Shown,
        };
        let found = search.page(portal, before, limit).await?;
        all.mail.extend(found.mail);
        all.next = all.next.max(found.next);
    }
    // Older rows wait for the next page, because some domain has not been searched that far.
    all.mail.retain(|(row, _)| Some(row.seq()) >= all.next);
    all.mail.sort_by_key(|(row, _)| Reverse(row.seq()));
    all.mail.dedup_by_key(|(row, _)| row.id());
    Ok(all)
}
