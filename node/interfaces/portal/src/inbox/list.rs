//! An inbox's lists of received and sent mail, and the search in them.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use holdfast_cluster::now;
use holdfast_ledger::{KvError, Seq, query};
use holdfast_mail::Timestamp;
use holdfast_mail::address::to_unicode;
use holdfast_message::{Trust, trust};
use holdfast_operations::mail_search::words::Words;
use holdfast_operations::mail_search::{
    MailPage, MailRow, Order, Rights, Search, State as MailState,
};
use tokio::time::Instant;

use super::Visitor;
use super::confirmation::unconfirmed_address;
use super::sent::{self, Sent};
use crate::Portal;
use crate::customer::mail::{Line, PAGE, search_text};
use crate::page::{Frame, Problem, render, with_parameter};
use crate::reading::Reader;
use crate::web::{Reservation, filters};

/// A search that takes longer ends early, and the person can continue it.
const TIME_MAX: Duration = Duration::from_secs(3);

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct ListQuery {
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
    parameters: ListQuery,
    entries: Vec<Entry>,
    /// The position of the next page.
    next: Option<u64>,
    is_down: bool,
    is_paused: bool,
    /// Sent messages that are queued for too long.
    late: u64,
    has_failed_blind_copy: bool,
    /// The private address, if the person has not confirmed it.
    unconfirmed: Option<String>,
    /// The person has signed in through the company's issuer, and not with a link.
    has_issuer: bool,
    /// The link ends earlier if the server returns.
    is_prolonged: bool,
    ends_at: Timestamp,
}

struct Entry {
    row: MailRow,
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
            Trust::Authenticated | Trust::Unauthenticated => None,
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
    Query(parameters): Query<ListQuery>,
) -> Result<Response, Problem> {
    show(&portal, &visitor, &memory, parameters, Folder::Received).await
}

pub(super) async fn sent(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    memory: Reservation,
    Query(parameters): Query<ListQuery>,
) -> Result<Response, Problem> {
    show(&portal, &visitor, &memory, parameters, Folder::Sent).await
}

async fn show(
    portal: &Arc<Portal>,
    visitor: &Visitor,
    memory: &Reservation,
    mut parameters: ListQuery,
    folder: Folder,
) -> Result<Response, Problem> {
    parameters.q = search_text(&parameters.q);
    let mut list = List {
        portal,
        visitor,
        memory,
        folder,
        typed: &parameters.q,
        words: Words::new(&parameters.q),
        has_failed_blind_copy: false,
    };
    let (mut entries, next) = list.page(parameters.before.map(Seq)).await?;
    list.add_previews(&mut entries).await?;
    let has_failed_blind_copy = list.has_failed_blind_copy;
    let view = portal.cluster.view();
    let is_down = query::reach(&view, &visitor.domain)?.is_some_and(|it| it.down.is_some())
        || query::running_outage(&view, &visitor.domain)?.is_some();
    render(&Page {
        frame: visitor.frame(),
        is_sent_mail: folder == Folder::Sent,
        entries,
        next: next.map(|seq| seq.0),
        is_down,
        is_paused: query::policy(&view, &visitor.domain)?.pause().is_some(),
        late: sent::late(&view, visitor, now())?,
        has_failed_blind_copy,
        unconfirmed: unconfirmed_address(portal, &visitor.inbox)
            .map(|it| to_unicode(it).into_owned()),
        has_issuer: visitor.key.issuer.is_some(),
        is_prolonged: visitor.key.is_prolonged && query::is_away(&view, &visitor.domain)?,
        ends_at: query::key_end(&view, &visitor.domain, &visitor.key)?,
        parameters,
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
            for row in &found.rows {
                let sent = Sent::read(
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
                    let missing = self.words.missing_in(row.summary());
                    is_wanted = search.finds(self.memory, row.id, missing).await?;
                }
                if is_wanted {
                    let is_read = marks.is_read(row.seq);
                    let is_answered = marks.is_answered(row.seq);
                    entries.push(self.entry(row, sent, is_read, is_answered)?);
                }
                if entries.len() == PAGE || Instant::now() >= until {
                    let is_last = found.next.is_none()
                        && found.rows.last().is_some_and(|last| last.id == row.id);
                    return Ok((entries, (!is_last).then_some(row.seq)));
                }
            }
            before = found.next;
            if before.is_none() || Instant::now() >= until {
                return Ok((entries, before));
            }
        }
    }

    async fn add_previews(&self, entries: &mut [Entry]) -> Result<(), Problem> {
        let rows = Vec::from_iter(entries.iter().map(|entry| &entry.row));
        let previews = Reader::of_visitor(self.visitor)
            .previews(self.portal, self.memory.customer(), &rows)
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
    fn alias(&self, row: &MailRow) -> Option<String> {
        if self.visitor.inbox.aliases.is_empty() {
            return None;
        }
        let mailbox = self.visitor.address.as_str();
        if row.addresses().any(|to| to.eq_ignore_ascii_case(mailbox)) {
            return None;
        }
        let alias = row
            .addresses()
            .filter_map(|to| holdfast_mail::Address::from_stored(to).ok())
            .find(|to| self.visitor.is_named(to))?;
        Some(format!("{}@", alias.local().to_lowercase()))
    }

    fn entry(
        &self,
        row: &MailRow,
        sent: Option<Sent>,
        is_read: bool,
        is_answered: bool,
    ) -> Result<Entry, KvError> {
        let envelope = query::envelope(&self.portal.cluster.view(), row.id)?;
        let sent = sent.filter(|_| self.folder == Folder::Sent);
        let link = with_parameter(&format!("/inbox/mail/{}", row.id), "q", self.typed);
        Ok(Entry {
            row: row.clone(),
            link: self.visitor.frame().link(link),
            is_unread: !is_read && sent.is_none(),
            is_answered,
            alias: self.alias(row).unwrap_or_default(),
            sent,
            first_line: String::new(),
            trust: envelope.map_or(Trust::Unauthenticated, |it| trust(&it, row.summary())),
        })
    }
}

/// The messages before a position from all domains of the inbox, the newest first. Each domain adds about `limit`.
pub(super) async fn newest(
    portal: &Portal,
    visitor: &Visitor,
    before: Option<Seq>,
    limit: usize,
) -> Result<MailPage, KvError> {
    let mut all = MailPage::default();
    for (domain, inbox) in visitor.domains() {
        let search = Search::all(Rights::inbox(domain, inbox));
        let page = search
            .page(&portal.cluster, domain, Order::NewestFirst, before, limit)
            .await?;
        all.rows.extend(page.rows);
        all.next = all.next.max(page.next);
    }
    // Older rows wait for the next page, because some domain has not been searched that far.
    all.rows.retain(|row| Some(row.seq) >= all.next);
    all.rows.sort_by_key(|row| Reverse(row.seq));
    all.rows.dedup_by_key(|row| row.id);
    Ok(all)
}
