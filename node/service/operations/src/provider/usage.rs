//! What domains used in a month.

use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::{KvError, KvRead, Month, ReadAhead, USAGE_MONTHS, Usage, query};
use holdfast_mail::Domain;

use crate::Error;

/// The domains that are read together.
const DOMAINS_PER_PART: usize = 250;

/// A page reads at most so many parts, however few of their domains have usage.
const PARTS_PER_PAGE_MAX: usize = 20;

pub struct UsageRows {
    pub rows: Vec<Usage>,
    /// Where the next page begins. `None`: this is the last one. A page before the last can be short or empty.
    pub after: Option<Domain>,
}

/// Parses a month for which usage is stored, and says whether it is over. An empty text means this month.
pub fn month(view: &dyn KvRead, text: &str) -> Result<(Month, bool), Error> {
    let now = Month::containing(query::now(view)?);
    let month = match text {
        "" => now,
        text => text
            .parse()
            .map_err(|why| Error::wrong(format!("{text:?} is {why}")))?,
    };
    if month > now {
        return Err(Error::wrong(format!(
            "{month} has not begun: for the cluster it is {now}"
        )));
    }
    if month.is_over_long_ago(now) {
        return Err(Error::wrong(format!(
            "usage is kept for {USAGE_MONTHS} months, and that of {month} is gone"
        )));
    }
    Ok((month, month < now))
}

/// The next usage rows by domain name, also of removed domains. The page exceeds `limit` only to complete its last
/// domain.
pub fn page(
    view: &dyn KvRead,
    month: Month,
    mut after: Option<Domain>,
    limit: usize,
) -> Result<UsageRows, KvError> {
    let view = &ReadAhead::new(view);
    let mut rows = Vec::new();
    for _ in 0..PARTS_PER_PAGE_MAX {
        let domains = query::used_domains(view, month, after.as_ref(), DOMAINS_PER_PART)?;
        let is_last_part = domains.len() < DOMAINS_PER_PART;
        for domain in domains {
            // The messages of drills are no customer's.
            if domain.as_str() != DRILL_DOMAIN {
                let more = query::usage(view, &domain, month)?;
                if rows.len() >= limit && !more.is_empty() {
                    return Ok(UsageRows { rows, after });
                }
                rows.extend(more);
            }
            after = Some(domain);
        }
        if is_last_part {
            return Ok(UsageRows { rows, after: None });
        }
    }
    Ok(UsageRows { rows, after })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use holdfast_ledger::{
        Batch, Command, Member, MemoryKv, Part, PlanChange, Primary, Reply, Row, apply_batch, level,
    };
    use holdfast_mail::{NodeId, Timestamp};

    use super::*;

    const START: Timestamp = Timestamp(1_800_000_000_000);
    const DOMAINS_PER_PAGE_MAX: usize = DOMAINS_PER_PART * PARTS_PER_PAGE_MAX;

    fn name(number: usize) -> Domain {
        Domain::parse(&format!("d{number:05}.example")).unwrap()
    }

    /// So many domains, of which those with these numbers are on a plan.
    fn state(domains: usize, on_plan: &[usize]) -> MemoryKv {
        let bootstrap = Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: Vec::new(),
            ca_key: Vec::new(),
            first: Member {
                id: NodeId(1),
                name: "n1".to_owned(),
                region: "eu".to_owned(),
                cluster_address: "n1.example:7400".to_owned(),
                smtp_name: "n1.example".to_owned(),
                smtp_address: "n1.example:25".to_owned(),
            },
            level: level::NEWEST,
        };
        let plan = Command::SetPlan {
            name: "basic".to_owned(),
            change: PlanChange {
                currency: Some("EUR".to_owned()),
                ..PlanChange::default()
            },
            must_be_new: true,
            must_exist: false,
        };
        let add = |number| Command::SetDomain {
            domain: name(number),
            primary: Primary {
                host: "mx.example".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        };
        let subscribe = |number: &usize| Command::Subscribe {
            domain: name(*number),
            plan: Some("basic".to_owned()),
            extra_steps: None,
            follow: false,
        };
        let mut commands = vec![bootstrap, plan];
        commands.extend((0..domains).map(add));
        commands.extend(on_plan.iter().map(subscribe));
        let mut kv = MemoryKv::new();
        let replies = enter(&mut kv, START, commands);
        assert!(!replies.iter().any(|it| matches!(it, Reply::Refused(_))));
        kv
    }

    fn enter(kv: &mut MemoryKv, at: Timestamp, commands: Vec<Command>) -> Vec<Reply> {
        apply_batch(kv, at.0, &Batch { at, commands }, &mut Vec::new()).unwrap()
    }

    /// The domains of each page.
    fn pages(kv: &MemoryKv, month: Month, limit: usize) -> Vec<Vec<Domain>> {
        let mut pages = Vec::new();
        let mut next = Some(None);
        while let Some(after) = next {
            let UsageRows { rows, after } = page(kv, month, after, limit).unwrap();
            pages.push(rows.into_iter().map(|row| row.domain).collect());
            next = after.map(Some);
        }
        pages
    }

    struct CountedReads<'a>(&'a MemoryKv, Cell<usize>);

    impl CountedReads<'_> {
        fn counted(&self) -> &MemoryKv {
            self.1.update(|reads| reads + 1);
            self.0
        }
    }

    impl KvRead for CountedReads<'_> {
        fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            self.counted().get(key)
        }

        fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
            self.counted().scan(prefix, from, limit)
        }

        fn scan_part(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Part, KvError> {
            self.counted().scan_part(from, before, limit)
        }
    }

    #[test]
    fn a_page_of_usage_does_not_read_all_idle_domains() {
        let last = 2 * DOMAINS_PER_PAGE_MAX;
        let kv = state(last + 1, &[0, last]);
        let month = Month::containing(START);
        let view = CountedReads(&kv, Cell::new(0));
        page(&view, month, None, 1).unwrap();
        assert!(view.1.get() < 2 * DOMAINS_PER_PAGE_MAX, "{:?}", view.1);
        assert_eq!(
            pages(&kv, month, 500),
            [vec![name(0)], vec![], vec![name(last)]]
        );
    }

    #[test]
    fn pages_of_usage_have_each_bill_once_also_in_a_month_without_an_event() {
        let on_plan = [0, 1, 249, 250, 251, 499];
        let mut kv = state(2 * DOMAINS_PER_PART, &on_plan);
        let first = Month::containing(START);
        enter(&mut kv, first.next().next().start(), vec![Command::Sweep]);
        for month in [first, first.next(), first.next().next()] {
            for limit in 1..=7 {
                let expected = on_plan.map(name);
                let expected = Vec::from_iter(expected.chunks(limit));
                assert_eq!(pages(&kv, month, limit), expected, "{month}, {limit}");
            }
        }
    }
}
