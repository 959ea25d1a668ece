//! If the delivering node dies or loses its lease, only the messages on its connections and those of one commit arrive
//! again.
//!
//! A *stint* is what one node delivers to one primary, until one of these messages comes again. A delivery counts if
//! the node has read the primary's 250. Mail that a person has delivered again does not count.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use crate::history::{Event, History};
use crate::invariants::Verdict;

/// The default of `[courier] connections_max`, and the messages that one commit records.
pub const MESSAGES_MAX: usize = 10 + 64;

/// The primary, the node, and the number of the stint.
type Stint<'a> = (&'a str, &'a str, usize);

pub fn check(history: &History) -> Verdict {
    let mut stints: HashMap<(&str, &str), usize> = HashMap::new();
    let mut confirmed: HashSet<u64> = HashSet::new();
    // The last delivery of each message to each recipient.
    let mut last: HashMap<(&str, &str), (u64, Stint<'_>)> = HashMap::new();
    let mut again: BTreeMap<Stint<'_>, BTreeSet<&str>> = BTreeMap::new();
    for event in &history.events {
        match event {
            Event::Confirmed { number } => drop(confirmed.insert(*number)),
            // A copy of the cluster knows nothing of later deliveries.
            Event::Founded => last.clear(),
            Event::Acted { id, recipients, .. } => {
                for to in recipients {
                    last.remove(&(id.as_str(), to.as_str()));
                }
            }
            Event::Delivered {
                number,
                id: Some(id),
                primary,
                by,
                recipients,
                ..
            } => {
                for to in recipients {
                    let earlier = last.get(&(id.as_str(), to.as_str()));
                    if let Some((_, stint)) =
                        earlier.filter(|(number, _)| confirmed.contains(number))
                    {
                        again.entry(*stint).or_default().insert(id);
                        let current = stints.entry((stint.0, stint.1)).or_default();
                        *current = (*current).max(stint.2 + 1);
                    }
                    let current = *stints.entry((primary, by)).or_default();
                    last.insert((id, to), (*number, (primary, by, current)));
                }
            }
            _ => {}
        }
    }
    let many = again
        .iter()
        .filter(|(_, messages)| messages.len() > MESSAGES_MAX);
    let many = many.map(|((primary, node, _), messages)| {
        format!(
            "{} messages that {node} delivered to {primary} arrived again",
            messages.len()
        )
    });
    Verdict::new(again.len(), many.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::{delivered, history};

    /// This many messages arrive, each of them this many times.
    fn arrive(messages: usize, times: usize) -> Verdict {
        let once = (0..messages as u64).flat_map(|number| {
            [
                delivered(number, &["a@example.test"]),
                Event::Confirmed { number },
            ]
        });
        let events: Vec<Event> = once.cycle().take(2 * messages * times).collect();
        check(&history(&events))
    }

    #[test]
    fn one_copy_too_many_is_noticed() {
        assert_eq!(arrive(MESSAGES_MAX, 2), Verdict::Holds { tried: 1 });
        assert!(matches!(
            arrive(MESSAGES_MAX + 1, 2),
            Verdict::Broken { .. }
        ));
        assert_eq!(arrive(1000, 1), Verdict::Unknown);
    }

    #[test]
    fn each_crash_has_its_own_copies() {
        assert_eq!(arrive(MESSAGES_MAX, 3), Verdict::Holds { tried: 2 });
    }
}
