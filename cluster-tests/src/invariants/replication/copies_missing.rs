//! When `status` has said that all is well, every node can read every body. After the same entry they have the same.

use std::collections::BTreeMap;

use crate::history::{Event, History};
use crate::invariants::Verdict;

pub fn check(history: &History) -> Verdict {
    let mut tried = 0;
    let mut broken = Vec::new();
    let mut first_at = BTreeMap::new();
    for event in &history.events {
        match event {
            Event::Founded => first_at.clear(),
            Event::Bodies {
                node,
                applied,
                hash,
                good,
                bad,
            } => {
                tried += usize::from(good + bad > 0);
                let (other, theirs) = *first_at.entry(applied).or_insert((node, hash));
                if *bad > 0 {
                    broken.push(format!("{node} cannot read {bad} of {} bodies", good + bad));
                } else if theirs != hash {
                    broken.push(format!(
                        "after entry {applied}, {node} has other bodies than {other}"
                    ));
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

    fn bodies(node: &str, hash: &str, good: u64, bad: u64) -> Event {
        Event::Bodies {
            node: node.into(),
            applied: 7,
            hash: hash.into(),
            good,
            bad,
        }
    }

    #[test]
    fn a_missing_copy_and_another_one_are_noticed_and_an_empty_queue_says_nothing() {
        let with = |second| check(&history(&[bodies("n1", "aa", 20, 0), second]));
        assert_eq!(with(bodies("n2", "aa", 20, 0)), Verdict::Holds { tried: 2 });
        assert!(matches!(
            with(bodies("n2", "ab", 19, 1)),
            Verdict::Broken { .. }
        ));
        assert!(matches!(
            with(bodies("n2", "ab", 20, 0)),
            Verdict::Broken { .. }
        ));
        assert_eq!(check(&history(&[bodies("n1", "", 0, 0)])), Verdict::Unknown);
    }
}
