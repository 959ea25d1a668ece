//! An inbox's lists of received and sent mail, and the search in them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use holdfast_cluster::now;
use holdfast_ledger::{KvError, Seq, query};
use holdfast_mail::address::to_unicode;
use holdfast_mail::{MessageId, Timestamp};
use holdfast_message::{Trust, trust};
use holdfast_operations::mail_search::words::Words;
use holdfast_operations::mail_search::{
    MailFilter, MailPage, MailRow, Order, Rights, Search, State as MailState, all_states,
};
use holdfast_operations::whereabouts::{Reason, why_all_mail_waits};
use tokio::time::Instant;

use super::Visitor;
use super::confirmation::unconfirmed_address;
use super::sent::{self, FROM_SENT, Sent};
use super::undelivered::{self, Undelivered};
use crate::Portal;
use crate::customer::mail::{Line, ListPlace, PAGE, Paging, search_text};
use crate::page::{Frame, Problem, render};
use crate::reading::Reader;
use crate::reading::arrival::Arrival;
use crate::web::{Reservation, filters};

/// A search that takes longer ends early, and the person can continue it.
const TIME_MAX: Duration = Duration::from_secs(3);

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct ListQuery {
    q: String,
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
    paging: Paging,
    /// The list has only the received mail that is not in the mailbox.
    is_only_undelivered: bool,
    /// `None`: the page is not the first one of the received mail, or is a search.
    undelivered: Option<Undelivered>,
    /// The messages that the search could not compare in full.
    unsearched: u64,
    is_down: bool,
    /// Why no mail is delivered to the company's server.
    obstacle: Option<Reason>,
    /// Sent messages that are refused, or queued for too long.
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
    /// In the list of sent mail, only a sender's copy that is in trouble.
    arrivals: Vec<Arrival>,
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

    fn is_paused(&self) -> bool {
        matches!(self.obstacle, Some(Reason::Paused { .. }))
    }

    fn is_all_delivered(&self) -> bool {
        !self.is_only_undelivered && self.undelivered.as_ref().is_some_and(Undelivered::is_none)
    }

    fn undelivered_link(&self) -> String {
        (self.frame).link(format!("/inbox?show={}", undelivered::SHOW))
    }
}

pub(super) async fn received(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    memory: Reservation,
    Query(parameters): Query<ListQuery>,
    Query(place): Query<ListPlace>,
) -> Result<Response, Problem> {
    show(
        &portal,
        &visitor,
        &memory,
        parameters,
        &place,
        Folder::Received,
    )
    .await
}

pub(super) async fn sent(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    memory: Reservation,
    Query(parameters): Query<ListQuery>,
    Query(place): Query<ListPlace>,
) -> Result<Response, Problem> {
    show(&portal, &visitor, &memory, parameters, &place, Folder::Sent).await
}

async fn show(
    portal: &Arc<Portal>,
    visitor: &Visitor,
    memory: &Reservation,
    mut parameters: ListQuery,
    place: &ListPlace,
    folder: Folder,
) -> Result<Response, Problem> {
    parameters.q = search_text(&parameters.q);
    let is_only_undelivered = folder == Folder::Received && place.show == undelivered::SHOW;
    let mut list = List {
        portal,
        visitor,
        memory,
        folder,
        place,
        states: if is_only_undelivered {
            undelivered::STATES.to_vec()
        } else {
            all_states().collect()
        },
        words: Words::new(&parameters.q),
        late: sent::late(&portal.cluster.view(), visitor, now())?,
        has_failed_blind_copy: false,
        unsearched: 0,
    };
    let (mut entries, next) = list.page(place.before()).await?;
    list.add_previews(&mut entries).await?;
    let undelivered = list.undelivered(&entries, next).await?;
    let view = portal.cluster.view();
    let obstacle = why_all_mail_waits(&view, &visitor.domain, now())?;
    let path = visitor.frame().link(match folder {
        Folder::Received => "/inbox",
        Folder::Sent => "/inbox/sent",
    });
    render(&Page {
        frame: visitor.frame(),
        is_sent_mail: folder == Folder::Sent,
        paging: place.paging(&path, next, entries.is_empty()),
        entries,
        is_only_undelivered,
        undelivered,
        unsearched: list.unsearched,
        is_down: matches!(obstacle, Some(Reason::Down(_)))
            || query::running_outage(&view, &visitor.domain)?.is_some(),
        obstacle,
        late: list.late.len() as u64,
        has_failed_blind_copy: list.has_failed_blind_copy,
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
    place: &'a ListPlace,
    states: Vec<MailState>,
    words: Words,
    /// The sent messages that are refused, or queued for too long.
    late: BTreeSet<MessageId>,
    /// No bounce may come for a blind copy, so the list of received mail reports its failure.
    has_failed_blind_copy: bool,
    unsearched: u64,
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
            let found =
                newest_in(self.portal, self.visitor, &self.states, before, PAGE, until).await?;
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
                if sent.as_ref().is_some_and(Sent::is_late) {
                    self.late.insert(row.id);
                }
                let mut is_wanted = match self.folder {
                    Folder::Received => sent.as_ref().is_none_or(|it| it.is_received),
                    Folder::Sent => sent.is_some(),
                };
                if is_wanted && let Some(search) = &search {
                    let sent_to = sent.iter().flat_map(|it| &it.recipients);
                    let mut addresses = Vec::from_iter(sent_to.map(|to| to.address.as_str()));
                    addresses.extend(row.addresses());
                    let found = search
                        .finds(self.memory, row, &addresses, &self.words)
                        .await?;
                    self.unsearched += u64::from(found.is_none());
                    is_wanted = found == Some(true);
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

    /// Counts on the first page of the received mail, whose entries these are.
    async fn undelivered(
        &self,
        entries: &[Entry],
        next: Option<Seq>,
    ) -> Result<Option<Undelivered>, KvError> {
        if self.folder == Folder::Sent || !self.words.is_empty() || self.place.before().is_some() {
            return Ok(None);
        }
        let mut undelivered = Undelivered::default();
        for entry in entries {
            undelivered.add(entry.arrivals.iter().map(|it| it.state));
        }
        if let Some(next) = next {
            undelivered
                .add_older(self.portal, self.visitor, next)
                .await?;
        }
        Ok(Some(undelivered))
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
        let view = self.portal.cluster.view();
        let envelope = query::envelope(&view, row.id)?;
        let sent = sent.filter(|_| self.folder == Folder::Sent);
        let mut arrivals = Arrival::read(&view, &self.portal.copies, self.visitor, row, now())?;
        arrivals.retain(|it| sent.as_ref().is_none_or(|sent| sent.shows_copy(it)));
        let mut place = self.place.clone();
        if sent.as_ref().is_some_and(|it| it.is_received) {
            FROM_SENT.clone_into(&mut place.show);
        }
        let link = place.link(&format!("/inbox/mail/{}", row.id));
        Ok(Entry {
            row: row.clone(),
            link: self.visitor.frame().link(link),
            is_unread: !is_read && sent.is_none(),
            is_answered,
            alias: self.alias(row).unwrap_or_default(),
            sent,
            arrivals,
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
    let (states, until) = (Vec::from_iter(all_states()), Instant::now() + TIME_MAX);
    newest_in(portal, visitor, &states, before, limit, until).await
}

/// Like [`newest`], for the mail in these states. The page ends early at `until`.
pub(super) async fn newest_in(
    portal: &Portal,
    visitor: &Visitor,
    states: &[MailState],
    before: Option<Seq>,
    limit: usize,
    until: Instant,
) -> Result<MailPage, KvError> {
    let mut all = MailPage::default();
    for (domain, inbox) in visitor.domains() {
        let filter = MailFilter::in_states(states.to_vec());
        let search = Search::new(Rights::inbox(domain, inbox), filter);
        let page = search
            .page_until(
                &portal.cluster,
                domain,
                Order::NewestFirst,
                before,
                limit,
                until,
            )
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
