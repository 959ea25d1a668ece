//! A removed person gets nothing: no mail at the private address, and no inbox with an old session or code.
//!
//! No test has a link mailed to a person before the removal, so none can still be on its way.

use std::collections::HashSet;

use crate::history::{Event, History};
use crate::invariants::Verdict;

pub fn check(history: &History) -> Verdict {
    let mut removed = HashSet::new();
    let mut tried = 0;
    let mut broken = Vec::new();
    for event in &history.events {
        match event {
            Event::PersonRemoved { private } => {
                removed.insert(private);
            }
            Event::PersonMailed { private, .. } if !removed.is_empty() => {
                tried += 1;
                if removed.contains(private) {
                    broken.push(format!("{private} is removed, and got mail"));
                }
            }
            Event::InboxTried { private, is_open } if removed.contains(private) => {
                tried += 1;
                if *is_open {
                    broken.push(format!("{private} is removed, and opened an inbox"));
                }
            }
            _ => {}
        }
    }
    Verdict::new(tried, broken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::history;

    const BEN: &str = "ben@home.test";

    fn removed() -> Event {
        Event::PersonRemoved {
            private: BEN.into(),
        }
    }

    fn mailed(private: &str) -> Event {
        Event::PersonMailed {
            private: private.into(),
            id: None,
        }
    }

    fn tried(is_open: bool) -> Event {
        Event::InboxTried {
            private: BEN.into(),
            is_open,
        }
    }

    #[test]
    fn mail_or_an_open_inbox_breaks_the_rule_only_after_the_removal() {
        for served in [mailed(BEN), tried(true)] {
            let after = history(&[removed(), served.clone()]);
            assert!(matches!(check(&after), Verdict::Broken { .. }));
            assert_eq!(check(&history(&[served, removed()])), Verdict::Unknown);
        }
    }

    #[test]
    fn colleagues_get_their_links() {
        let events = [removed(), tried(false), mailed("anna@home.test")];
        assert_eq!(check(&history(&events)), Verdict::Holds { tried: 2 });
    }
}
