//! Lists all mail of the cluster, or of one domain, page by page.
//!
//! The domains come in the order of their names, external ones too. Open mail is first, then come the notifications
//! or the finished mail. Only a cursor is kept between two pages, so that each page can have its own view.

use std::sync::OnceLock;

use holdfast_context::Cluster;
use holdfast_ledger::query::{self, QueuedDsn};
use holdfast_ledger::{KvError, KvRead, Metered, Seq};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, Envelope, MessageId};

use super::candidates::{Candidates, Progress, Scan};
use super::{BATCH_ROWS, LOOKED_AT_MAX, MailPage, MailRow, Rights, Search, State, list_owner};

#[derive(Clone, Debug)]
pub struct Walk {
    search: Search,
    only: Option<Domain>,
    cursor: Cursor,
    /// `None`: all open mail is compared with the search.
    candidates: Option<Candidates>,
    /// The messages that were compared with the search so far.
    searched: u64,
    /// The result of [`Self::open_messages`].
    open: OnceLock<u64>,
}

#[derive(Clone, Debug)]
enum Cursor {
    Start,
    /// In the scan that finds the candidates.
    Scanning(Scan),
    /// In this domain's open mail, after this message.
    In(Domain, Option<Seq>),
    /// At the next domain.
    After(Option<Domain>),
    Notifications(Option<Seq>),
    /// At the notifications that are not written yet.
    PendingDsn(Option<(MessageId, Kind)>),
    /// In the finished mail of this domain, after this message.
    FinishedIn(Domain, Option<Seq>),
    /// At the next domain with finished mail.
    FinishedAfter(Option<Domain>),
    End,
}

impl Walk {
    pub fn new(search: Search, only: Option<Domain>) -> Self {
        let cursor = if search.filter.has_open_states() {
            Cursor::Start
        } else {
            Cursor::FinishedAfter(None)
        };
        Self {
            search,
            only,
            cursor,
            candidates: None,
            searched: 0,
            open: OnceLock::new(),
        }
    }

    /// A measure of the work so far, which needs no reading.
    pub fn searched(&self) -> u64 {
        self.searched
    }

    /// The messages that were searched so far, and about how many there are. A message counts in each of its domains.
    /// The first call reads one row for each domain with mail.
    pub fn progress(&self, view: &dyn KvRead) -> Result<(u64, u64), KvError> {
        let finished = match &self.only {
            Some(only) => query::finished_counts(view, &list_owner(view, only)?)?,
            None => query::finished_total(view)?,
        };
        let (mut searched, mut all) = (self.searched, 0);
        if self.search.filter.has_open_states() {
            all += self.open_messages(view)?;
        }
        if matches!(self.cursor, Cursor::Scanning(_)) {
            // A scan reads each envelope of the cluster once, whatever its domains.
            searched = searched.saturating_mul(all) / query::total(view)?.messages.max(1);
        }
        if self.search.filter.has_finished_states() {
            all += State::FINISHED
                .iter()
                .map(|it| it.messages(&finished))
                .sum::<u64>();
        }
        Ok((searched, all.max(searched)))
    }

    /// The open messages in the walk's domains, as the first call has counted them.
    fn open_messages(&self, view: &dyn KvRead) -> Result<u64, KvError> {
        let open = match (self.open.get(), &self.only) {
            (Some(open), _) => *open,
            (None, Some(only)) => query::counts(view, only)?.messages,
            (None, None) => query::messages_in_all_domains(view)?,
        };
        Ok(*self.open.get_or_init(|| open))
    }

    /// Skips the remaining open mail of the domain that the last page was from.
    pub fn skip_domain(&mut self) {
        if let Cursor::In(domain, Some(_)) = &self.cursor {
            self.cursor = self.cursor_after(domain.clone());
        }
    }

    fn first_domain(&self) -> Cursor {
        match &self.only {
            Some(domain) => Cursor::In(domain.clone(), None),
            None => Cursor::After(None),
        }
    }

    fn cursor_after(&self, domain: Domain) -> Cursor {
        match self.only {
            Some(_) => Cursor::Notifications(None),
            None => Cursor::After(Some(domain)),
        }
    }

    /// Does what [`Self::next`] does, with the cluster's current state, and not on a thread of the runtime.
    pub async fn next_in(
        &mut self,
        cluster: &Cluster,
        limit: usize,
    ) -> Result<Option<Vec<MailRow>>, KvError> {
        let mut walk = self.clone();
        let read = cluster.read_long(move |view| Ok((walk.next_part(view, limit)?, walk)));
        let (page, walk) = read.await?;
        *self = walk;
        Ok(page)
    }

    /// Like [`Self::next`], but skips a limited number of empty pages, because each small domain yields some.
    fn next_part(
        &mut self,
        view: &dyn KvRead,
        limit: usize,
    ) -> Result<Option<Vec<MailRow>>, KvError> {
        let end = self.searched + LOOKED_AT_MAX as u64;
        let batch = Metered::new(view);
        for _ in 0..BATCH_ROWS {
            match self.next(&batch, limit)? {
                Some(page) if page.is_empty() && self.searched < end && !batch.is_full() => {}
                page => return Ok(page),
            }
        }
        Ok(Some(Vec::new()))
    }

    /// The next page, with at most `limit` messages. It may be empty. `None`: there are no more pages.
    pub fn next(
        &mut self,
        view: &dyn KvRead,
        limit: usize,
    ) -> Result<Option<Vec<MailRow>>, KvError> {
        match std::mem::replace(&mut self.cursor, Cursor::End) {
            Cursor::Start => {
                self.cursor = if Scan::pays(view, &self.search.filter, self.only.as_ref())? {
                    Cursor::Scanning(Scan::default())
                } else {
                    self.first_domain()
                };
                self.next(view, limit)
            }
            Cursor::Scanning(scan) => self.scan(view, scan).map(|()| Some(Vec::new())),
            Cursor::In(domain, _) if !self.search.filter.has_domain(&domain) => {
                self.cursor = self.cursor_after(domain);
                Ok(Some(Vec::new()))
            }
            Cursor::In(domain, after) => {
                let found = match &self.candidates {
                    Some(candidates) => {
                        candidates.page(view, &domain, &self.search, after, limit)?
                    }
                    None => self.search.oldest_open(view, &domain, after, limit)?,
                };
                self.searched += found.looked_at as u64;
                self.cursor = match found.next {
                    Some(seq) => Cursor::In(domain.clone(), Some(seq)),
                    None => self.cursor_after(domain.clone()),
                };
                Ok(Some(found.rows))
            }
            Cursor::After(domain) => {
                let next = match &self.candidates {
                    Some(candidates) => candidates.domain_after(domain),
                    None => query::domains_with_mail(view, domain.as_ref(), 1)?.pop(),
                };
                self.cursor = match next {
                    Some(domain) => Cursor::In(domain, None),
                    None => Cursor::Notifications(None),
                };
                Ok(Some(Vec::new()))
            }
            Cursor::Notifications(_) if self.search.filter.has_finished_states() => {
                self.cursor = Cursor::FinishedAfter(None);
                Ok(Some(Vec::new()))
            }
            // Notifications have none of the states of a search.
            Cursor::Notifications(_) if !self.search.filter.states.is_empty() => Ok(None),
            Cursor::Notifications(after) => self.notifications(view, after, limit).map(Some),
            Cursor::PendingDsn(after) => self.pending_dsns(view, after, limit).map(Some),
            Cursor::FinishedIn(domain, after) => {
                self.finished(view, domain, after, limit).map(Some)
            }
            Cursor::FinishedAfter(domain) => {
                let next = match &self.only {
                    Some(only) => Some(list_owner(view, only)?),
                    None => (query::domains_with_finished_mail(view, domain.as_ref(), 1)?.pop())
                        .map(|(domain, _)| domain),
                };
                self.cursor = next.map_or(Cursor::End, |it| Cursor::FinishedIn(it, None));
                Ok(Some(Vec::new()))
            }
            Cursor::End => Ok(None),
        }
    }

    fn scan(&mut self, view: &dyn KvRead, scan: Scan) -> Result<(), KvError> {
        let progress;
        (progress, self.searched) = scan.step(view, &self.search, self.only.as_ref())?;
        self.cursor = self.first_domain();
        match progress {
            Progress::Running(scan) => self.cursor = Cursor::Scanning(scan),
            Progress::Done(candidates) => {
                self.searched = self.open_messages(view)?;
                self.candidates = Some(candidates);
            }
            Progress::GivenUp => {}
        }
        Ok(())
    }

    fn finished(
        &mut self,
        view: &dyn KvRead,
        domain: Domain,
        after: Option<Seq>,
        limit: usize,
    ) -> Result<Vec<MailRow>, KvError> {
        let counts = query::finished_counts(view, &domain)?;
        let may_have_some = self
            .search
            .filter
            .states
            .iter()
            .any(|it| it.messages(&counts) > 0)
            && self.search.filter.has_domain(&domain)
            && (counts.missed > 0 || !self.search.filter.only_missed);
        let mut page = if may_have_some {
            self.search.oldest_finished(view, &domain, after, limit)?
        } else {
            MailPage::default()
        };
        self.searched += page.looked_at as u64;
        if let Some(host) = self.only.as_ref().filter(|only| **only != domain) {
            page.rows
                .retain(|row| row.addresses().any(|to| is_at(to, host)));
        }
        self.cursor = match (page.next, &self.only) {
            (Some(seq), _) => Cursor::FinishedIn(domain, Some(seq)),
            (None, Some(_)) => Cursor::End,
            (None, None) => Cursor::FinishedAfter(Some(domain)),
        };
        Ok(page.rows)
    }

    fn notifications(
        &mut self,
        view: &dyn KvRead,
        after: Option<Seq>,
        limit: usize,
    ) -> Result<Vec<MailRow>, KvError> {
        let limit = limit.min(BATCH_ROWS);
        let reports = query::reports(view, after, limit)?;
        self.cursor = match reports.last() {
            Some(last) => Cursor::Notifications(Some(last.seq)),
            None => Cursor::PendingDsn(None),
        };
        let mut found = Vec::new();
        for report in reports {
            if let Some(envelope) = query::envelope(view, report.message)? {
                found.extend(self.notification_row(view, report, &envelope)?);
            }
        }
        Ok(found)
    }

    fn notification_row(
        &self,
        view: &dyn KvRead,
        report: QueuedDsn,
        envelope: &Envelope,
    ) -> Result<Option<MailRow>, KvError> {
        let is_in_walk = |row: &MailRow| self.only.as_ref().is_none_or(|it| *it == row.domain);
        match MailRow::notification(report, envelope).filter(is_in_walk) {
            Some(row) => self.search.admit(view, row),
            None => Ok(None),
        }
    }

    /// Messages that are kept only until their senders are notified. After an outage that takes ten minutes, because
    /// the primary may have accepted them.
    fn pending_dsns(
        &mut self,
        view: &dyn KvRead,
        after: Option<(MessageId, Kind)>,
        limit: usize,
    ) -> Result<Vec<MailRow>, KvError> {
        let page = query::pending_dsns(view, after, limit.min(BATCH_ROWS))?;
        let view = &Metered::new(view);
        let listed = Search::all(Rights::operator());
        let mut found = Vec::new();
        for pending in page.into_iter().take_while(|_| !view.is_full()) {
            self.cursor = Cursor::PendingDsn(Some((pending.about, pending.kind)));
            // A message with other open recipients is listed in its queue, and a bounced one
            // with the finished mail.
            if pending.kind != Kind::Failed || !listed.message_rows(view, pending.about)?.is_empty()
            {
                continue;
            }
            let Some((seq, envelope)) = query::message(view, pending.about)? else {
                continue;
            };
            let report = QueuedDsn {
                seq,
                message: pending.about,
                attempts: 0,
                last_reply: "bounced: its sender is notified".to_owned(),
                next_at: pending.not_before,
                expires_at: pending.not_before,
            };
            found.extend(self.notification_row(view, report, &envelope)?);
        }
        Ok(found)
    }
}

/// Whether the address is at exactly this domain or host.
fn is_at(address: &str, host: &Domain) -> bool {
    let domain = address.rsplit_once('@').map(|(_, it)| Domain::parse(it));
    domain.is_some_and(|domain| domain.is_ok_and(|domain| domain == *host))
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{Counting, TestState, envelope};
    use holdfast_ledger::{Command, Disposal};
    use holdfast_mail::{Address, Recipient};

    use super::super::MailFilter;
    use super::*;

    #[test]
    fn skipping_finds_each_domain_with_mail_and_reads_only_its_first_page() {
        let mut state = TestState::at_level(holdfast_ledger::level::NEWEST);
        for (name, messages) in [("a.example", 500), ("b.example", 1), ("c.example", 500)] {
            state.add(name);
            (0..messages).for_each(|_| state.accept(name));
        }
        let mut walk = Walk::new(Search::open_for_operator(), None);
        let mut domains = Vec::new();
        while let Some(page) = walk.next_part(&state.kv, 1).unwrap() {
            if let [row] = &page[..] {
                domains.push(row.domain.to_string());
                walk.skip_domain();
            }
        }
        assert_eq!(domains, ["a.example", "b.example", "c.example"]);
        assert!(walk.searched < 10, "{}", walk.searched);
    }

    #[test]
    fn a_search_without_a_match_reads_each_message_once_in_limited_parts_and_knows_how_far_it_is() {
        const MESSAGES: u64 = 10_000;
        for domains in [1, 200] {
            let mut state = TestState::at_level(holdfast_ledger::level::NEWEST);
            let name = |number| format!("d{}.example", number % domains);
            (0..domains).for_each(|number| state.add(&name(number)));
            (0..MESSAGES).for_each(|number| state.accept(&name(number)));
            let from = "nobody".into();
            let filter = MailFilter {
                from,
                ..MailFilter::default()
            };
            let mut walk = Walk::new(Search::new(Rights::operator(), filter), None);
            let view = Counting::new(&state.kv);
            let mut steps = vec![0];
            while let Some(page) = walk.next_part(&view, 100).unwrap() {
                assert!(page.is_empty());
                steps.push(walk.searched);
            }
            assert_eq!(walk.progress(&state.kv), Ok((MESSAGES, MESSAGES)));
            assert_eq!(steps.len(), 5, "{steps:?}");
            assert!(
                steps
                    .windows(2)
                    .all(|it| it[1] - it[0] < 2 * LOOKED_AT_MAX as u64)
            );
            // Its envelope, and a little for each part.
            assert!((view.rows.get() as u64) < MESSAGES + MESSAGES / 10);
        }
    }

    #[test]
    fn the_progress_reaches_its_total_only_at_the_end_if_messages_have_several_domains() {
        const MESSAGES: u64 = 2 * LOOKED_AT_MAX as u64 + 1;
        let mut state = TestState::at_level(holdfast_ledger::level::NEWEST);
        state.add("a.example");
        state.add("b.example");
        for number in 1..=MESSAGES {
            let mut envelope = envelope(MessageId::new(state.now, number.into()), "joe@a.example");
            let other = Address::parse("joe@b.example", false).unwrap();
            envelope.recipients.push(Recipient::new(other));
            state.accept_envelope(envelope);
        }
        // Only the second search scans the envelopes.
        for from in ["", "nobody"] {
            let filter = MailFilter {
                from: from.into(),
                ..MailFilter::default()
            };
            let mut walk = Walk::new(Search::new(Rights::operator(), filter), None);
            let mut steps = vec![walk.progress(&state.kv).unwrap()];
            while walk.next(&state.kv, 256).unwrap().is_some() {
                steps.push(walk.progress(&state.kv).unwrap());
            }
            assert!(steps.iter().all(|it| it.1 == 2 * MESSAGES), "{steps:?}");
            assert!(steps.is_sorted(), "{steps:?}");
            let is_late = |it: &(u64, u64)| (MESSAGES + 1..2 * MESSAGES).contains(&it.0);
            assert!(steps.iter().any(is_late), "{steps:?}");
            assert_eq!(steps.last(), Some(&(2 * MESSAGES, 2 * MESSAGES)));
        }
    }

    #[test]
    fn a_search_finds_the_same_mail_in_the_same_order_with_and_without_candidates() {
        let mut state = TestState::at_level(holdfast_ledger::level::NEWEST);
        let names = ["b.example", "a.example", "a.example.org"];
        names.into_iter().for_each(|name| state.add(name));
        for number in 0..3 * LOOKED_AT_MAX {
            let id = MessageId::new(state.now, number as u128 + 1);
            let mut envelope = envelope(id, &format!("user{number}@{}", names[number % 3]));
            let other = Address::parse(&format!("copy{number}@b.example"), false).unwrap();
            envelope.recipients.push(Recipient::new(other));
            state.accept_envelope(envelope);
            if number % 5 == 0 {
                state.enter(Command::Dispose {
                    domain: Domain::parse("b.example").unwrap(),
                    how: Disposal::Hold,
                    messages: vec![id],
                    queued: false,
                    by: String::new(),
                    states: Vec::new(),
                });
            }
        }
        let all = |mut walk: Walk| {
            let mut rows = Vec::new();
            while let Some(page) = walk.next_part(&state.kv, 7).unwrap() {
                assert!(page.len() <= 7);
                rows.extend(page.iter().map(|found| format!("{found:?}")));
            }
            (rows, walk.candidates.is_some())
        };
        for (to, states, only, has_candidates) in [
            ("user55", vec![], None, true),
            ("USER55", vec![State::OnHold], None, true),
            ("copy55", vec![State::Queued], Some("b.example"), true),
            ("user55", vec![], Some("b.example"), true),
            ("user1", vec![State::OnHold], None, false),
        ] {
            let filter = MailFilter {
                to: to.into(),
                states,
                ..MailFilter::default()
            };
            let search = Search::new(Rights::operator(), filter);
            let walk = Walk::new(search, only.map(|name| Domain::parse(name).unwrap()));
            let cursor = walk.first_domain();
            let (expected, _) = all(Walk {
                cursor,
                ..walk.clone()
            });
            assert!(expected.len() > 7, "{to}");
            assert!(all(walk) == (expected, has_candidates), "{to}");
        }
    }
}
