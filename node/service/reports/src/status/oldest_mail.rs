//! The domains with the oldest mail, for `holdfast status`.

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::domains::state::{DomainState, Service, States};
use holdfast_operations::mail_search::{self, Tally};

const PAGE: usize = 1024;

/// The domains with the oldest mail, queued or refused. After them come those that have only mail on hold.
pub(crate) struct OldestMail {
    pub(crate) domains: Vec<Queue>,
    pub(crate) more: u64,
    /// The queued messages of all domains.
    pub(crate) waiting: u64,
}

pub(super) struct Queue {
    pub(super) domain: Domain,
    pub(super) oldest: QueueEntry,
    pub(super) state: DomainState,
    pub(super) tally: Tally,
}

impl OldestMail {
    /// Finds the first `limit` domains. The queue of any other domain is read only if its counters do not name its
    /// oldest message.
    pub(crate) fn read(
        view: &dyn KvRead,
        service: &Service,
        limit: usize,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let mut first = Vec::new();
        let mut after = None;
        let (mut all, mut waiting) = (0, 0);
        loop {
            let page = query::open_mail(view, after.as_ref(), PAGE)?;
            after = page.get(PAGE - 1).map(|mail| mail.domain.clone());
            for mail in page {
                waiting += mail.queued;
                let rank = match mail.oldest {
                    Some(seq) => Some((false, seq)),
                    None => oldest(view, &mail.domain)?.map(|row| (row.on_hold, row.seq)),
                };
                if let Some(rank) = rank {
                    all += 1;
                    first.push((rank, mail.domain));
                }
            }
            first.sort();
            first.truncate(limit);
            if after.is_none() {
                break;
            }
        }
        let more = all - first.len() as u64;
        let mut domains = Vec::new();
        let mut states = States::new(view, service, now);
        for (_, domain) in first {
            if let Some(oldest) = oldest(view, &domain)? {
                domains.push(Queue {
                    state: states.for_domain(&domain)?,
                    tally: mail_search::tally(view, &domain)?,
                    oldest,
                    domain,
                });
            }
        }
        Ok(Self {
            domains,
            more,
            waiting,
        })
    }
}

fn oldest(view: &dyn KvRead, domain: &Domain) -> Result<Option<QueueEntry>, KvError> {
    let queued = query::queued(view, domain, None, 1)?.into_iter();
    let both = queued.chain(query::refused(view, domain, 1)?);
    match both.min_by_key(|row| row.seq) {
        None => query::oldest_on_hold(view, domain),
        oldest => Ok(oldest),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{Counting, TestState};
    use holdfast_ledger::level;

    use super::*;

    #[test]
    fn the_queues_of_domains_that_are_not_shown_are_not_read() {
        let mut state = TestState::at_level(level::NEWEST);
        // The oldest mail is in the domains that come last by name.
        for name in (1000..4000)
            .rev()
            .map(|number| format!("d{number}.example"))
        {
            state.add(&name);
            state.accept(&name);
        }
        let view = Counting::new(&state.kv);
        let found = OldestMail::read(&view, &Service::default(), 2, state.now).unwrap();
        let names: Vec<_> = found.domains.iter().map(|it| it.domain.as_str()).collect();
        assert_eq!(names, ["d3999.example", "d3998.example"]);
        assert_eq!((found.more, found.waiting), (2998, 3000));
        let reads = view.calls.get();
        assert!(reads < 100, "{reads}");
    }
}
