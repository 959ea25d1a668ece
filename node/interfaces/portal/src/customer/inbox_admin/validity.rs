//! Until when a link is said to be valid. All pages name the same time: the earliest at which the link can expire.

use holdfast_ledger::customers::inbox::{AWAY_LINGERS, KEY_TIME_MAX, Key};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Validity {
    pub(super) until: Timestamp,
    pub(super) may_last_longer: bool,
}

impl Validity {
    /// `None`: the link has ended.
    pub(super) fn read(
        view: &dyn KvRead,
        domain: &Domain,
        key: &Key,
        now: Timestamp,
    ) -> Result<Option<Self>, KvError> {
        if query::key_maker(view, domain, key, now)?.is_none() {
            return Ok(None);
        }
        let until = earliest_end(key.expires_at, query::key_end(view, domain, key)?, now);
        Ok(Some(Self {
            until,
            may_last_longer: key.is_prolonged && until < key.made_at.plus(KEY_TIME_MAX),
        }))
    }
}

/// In an outage, `end` assumes that the server stays down. But the server can be back at any moment.
fn earliest_end(expires_at: Timestamp, end: Timestamp, now: Timestamp) -> Timestamp {
    expires_at.max(end.min(now.plus(AWAY_LINGERS)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_neither_past_nor_more_than_is_certain() {
        let hour = |number: u64| Timestamp(number * 3_600_000);
        for (case, end, now, shown) in [
            ("no outage", 72, 70, 72),
            ("early in an outage", 720, 1, 72),
            ("in a long outage", 720, 100, 124),
            ("after a long outage", 124, 110, 124),
            ("on the last day", 720, 710, 720),
        ] {
            let until = earliest_end(hour(72), hour(end), hour(now));
            assert_eq!(until, hour(shown), "{case}");
        }
    }
}
