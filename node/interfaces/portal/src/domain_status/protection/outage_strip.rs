//! The outages of a domain's server in the last 90 days, as one bar for each day (UTC), and the mail that was kept in them.

use std::time::Duration;

use askama::Template;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, OUTAGES_KEPT, Outage};
use holdfast_mail::Timestamp;
use holdfast_mail::readable::span_in_words;
use holdfast_operations::domains::state::outages;

use crate::web::filters;
use crate::web::time::date;

const DAYS: u64 = 90;
const DAY_MS: u64 = 86_400_000;

#[derive(Template)]
#[template(path = "protection/outage_strip.html")]
pub(crate) struct OutageStrip {
    /// The oldest first.
    days: Vec<StripDay>,
    /// When the records begin, if that is after the first day.
    known_since: Option<Timestamp>,
    pub(crate) outages: u64,
    downtime: Duration,
    mail: KeptMail,
}

struct StripDay {
    start: Timestamp,
    /// `None`: nothing is known about the day.
    downtime: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KeptMail {
    kept: u64,
    delivered: u64,
    /// Some messages waited through several outages, so both numbers may be too small.
    is_lower_bound: bool,
}

impl StripDay {
    /// A class in `protection.css`.
    fn class(&self) -> &'static str {
        match self.downtime {
            None => "is-unknown",
            Some(Duration::ZERO) => "is-fine",
            Some(_) => "is-lacking",
        }
    }

    fn title(&self) -> String {
        let day = date(self.start);
        match self.downtime {
            None => format!("{day}: no record"),
            Some(Duration::ZERO) => format!("{day}: no outage"),
            Some(down) => format!("{day}: down for {}", span_in_words(down)),
        }
    }
}

impl OutageStrip {
    pub(super) fn read(
        view: &dyn KvRead,
        record: &DomainRecord,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let outages = outages::listed(view, record)?;
        let open = query::not_deleted(view, &record.name)?;
        Ok(Self::new(&outages, record.created_at, open, now))
    }

    /// `all` has the oldest outage first. `open` is the number of the domain's messages now, without deleted ones.
    fn new(all: &[Outage], created_at: Timestamp, open: u64, now: Timestamp) -> Self {
        let first_day = (now.0 / DAY_MS).saturating_sub(DAYS - 1);
        let start = Timestamp(first_day * DAY_MS);
        let known_since = match all.first() {
            Some(oldest) if all.len() >= OUTAGES_KEPT => oldest.since,
            _ => created_at,
        };
        let recent = all.iter().filter(|it| it.until.unwrap_or(now) >= start);
        let recent = Vec::from_iter(recent);
        let day = |number: u64| {
            let (start, end) = (Timestamp(number * DAY_MS), Timestamp((number + 1) * DAY_MS));
            let down = recent.iter().map(|it| downtime_within(it, start, end, now));
            StripDay {
                start,
                downtime: (end > known_since).then(|| down.sum()),
            }
        };
        let days = Vec::from_iter((first_day..first_day + DAYS).map(day));
        Self {
            known_since: Some(known_since).filter(|since| *since > start),
            outages: recent.len() as u64,
            downtime: days.iter().filter_map(|it| it.downtime).sum(),
            mail: KeptMail::in_outages(&recent, open),
            days,
        }
    }
}

/// The ledger knows for how long a flapping server was up during an outage, but not when. So that time is spread evenly.
fn downtime_within(outage: &Outage, start: Timestamp, end: Timestamp, now: Timestamp) -> Duration {
    let until = outage.until.unwrap_or(now);
    let within = until.min(end).since(outage.since.max(start)).as_millis();
    let whole = until.since(outage.since).as_millis().max(1);
    let ms = outage.downtime(now).as_millis() * within / whole;
    Duration::from_millis(u64::try_from(ms).unwrap_or(u64::MAX))
}

impl KeptMail {
    /// A message counts in each outage that it has waited in. So of outages that share mail, only the largest counts.
    fn in_outages(outages: &[&Outage], open: u64) -> Self {
        let kept = |outage: &&Outage| match outage.until {
            Some(_) => outage.messages(),
            None => outage.messages() - outage.waiting + open,
        };
        let share_mail = |earlier: &&Outage, later: &&Outage| {
            earlier.waiting > 0 || earlier.counted_at.is_some_and(|at| at > later.since)
        };
        let mut total = Self::default();
        for run in outages.chunk_by(share_mail) {
            total.kept += run.iter().map(kept).max().unwrap_or(0);
            total.delivered += run.iter().map(|it| it.delivered).max().unwrap_or(0);
            total.is_lower_bound |= run.len() > 1;
        }
        total
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::ledger as proto;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// Noon of day 1000.
    const NOW: Timestamp = Timestamp(1000 * DAY_MS + 12 * HOUR_MS);

    /// Both times are in hours before [`NOW`]. The mail has left when the server was back.
    fn outage(since: u64, until: Option<u64>, delivered: u64) -> Outage {
        let until_ms = until.map_or(0, |hours| NOW.0 - hours * HOUR_MS);
        Outage::from(&proto::Outage {
            since_ms: NOW.0 - since * HOUR_MS,
            until_ms,
            counted_ms: until_ms,
            delivered,
            ..proto::Outage::default()
        })
    }

    /// The hours of downtime of each of the last days. `-`: not known.
    fn last_days(strip: &OutageStrip, days: usize) -> String {
        let hours = |day: &StripDay| match day.downtime {
            Some(down) => (down.as_secs() / 3600).to_string(),
            None => "-".to_owned(),
        };
        Vec::from_iter(strip.days[strip.days.len() - days..].iter().map(hours)).join(" ")
    }

    #[test]
    fn an_outage_marks_each_of_its_days_and_none_before_the_domain_was_added() {
        let added = NOW.minus(Duration::from_secs(4 * 86_400));
        let outages = [outage(62, Some(33), 5), outage(2, None, 0)];
        let strip = OutageStrip::new(&outages, added, 3, NOW);
        assert_eq!(last_days(&strip, 6), "- 0 2 24 3 2");
        assert_eq!(strip.days.len(), 90);
        assert_eq!(strip.downtime, Duration::from_secs(31 * 3600));
        assert_eq!((strip.outages, strip.mail.kept), (2, 8));
        assert_eq!((strip.mail.delivered, strip.known_since), (5, Some(added)));
    }

    #[test]
    fn older_outages_and_the_time_in_which_a_flapping_server_was_up_do_not_count() {
        let mut flapping = outage(16, Some(8), 1);
        flapping.up = Duration::from_secs(4 * 3600);
        let outages = [outage(2400, Some(2300), 100), flapping];
        let strip = OutageStrip::new(&outages, Timestamp(1), 0, NOW);
        assert_eq!(last_days(&strip, 2), "2 2");
        assert_eq!((strip.outages, strip.mail.kept), (1, 1));
        assert_eq!(strip.known_since, None);
    }

    #[test]
    fn days_before_the_oldest_outage_are_unknown_if_older_ones_were_deleted() {
        let outages = vec![outage(30, Some(30), 0); OUTAGES_KEPT];
        let strip = OutageStrip::new(&outages, Timestamp(1), 0, NOW);
        assert_eq!(last_days(&strip, 3), "- 0 0");
    }

    #[test]
    fn a_message_that_waited_through_two_outages_counts_once() {
        let (mut first, second) = (outage(50, Some(40), 7), outage(30, Some(20), 9));
        first.counted_at = second.counted_at;
        let strip = OutageStrip::new(&[first, second], Timestamp(1), 0, NOW);
        let expected = KeptMail {
            kept: 9,
            delivered: 9,
            is_lower_bound: true,
        };
        assert_eq!(strip.mail, expected);
    }
}
