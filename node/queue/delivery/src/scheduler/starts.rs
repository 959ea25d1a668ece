//! The deliveries to one server start a few at a time.
//!
//! Pure. A server that is back with thousands of domains would have thousands of deliveries at once, and each would
//! cost this node memory and a lease while it waits for a connection. A start is over when its delivery has nothing
//! more to send, or after a second. So no domain delays the others for longer, and domains of other servers do not wait
//! at all.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use holdfast_mail::Domain;

/// Starts at a time for one server.
const STARTS_MAX: usize = 16;

pub(crate) const START_TIME_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Starts<S> {
    servers: HashMap<S, Line>,
    /// Servers that may have room for a waiting domain.
    ready: VecDeque<S>,
    waiting: BTreeSet<Domain>,
}

#[derive(Debug, Default)]
struct Line {
    under_way: usize,
    waiting: VecDeque<Domain>,
}

impl<S> Default for Starts<S> {
    fn default() -> Self {
        Self {
            servers: HashMap::new(),
            ready: VecDeque::new(),
            waiting: BTreeSet::new(),
        }
    }
}

impl<S: Clone + Eq + Hash> Starts<S> {
    pub(crate) fn is_waiting(&self, domain: &Domain) -> bool {
        self.waiting.contains(domain)
    }

    /// Returns whether the domain starts now. Otherwise it waits until [`Self::next`] returns it.
    pub(crate) fn begin(&mut self, server: &S, domain: &Domain) -> bool {
        let line = self.servers.entry(server.clone()).or_default();
        let has_room = line.under_way < STARTS_MAX;
        if has_room {
            line.under_way += 1;
        } else if self.waiting.insert(domain.clone()) {
            line.waiting.push_back(domain.clone());
        }
        has_room
    }

    pub(crate) fn end(&mut self, server: S) {
        if let Some(line) = self.servers.get_mut(&server) {
            line.under_way = line.under_way.saturating_sub(1);
            self.ready.push_back(server);
        }
    }

    /// A domain whose turn has come. It may have no more mail, so it does not count until it begins.
    pub(crate) fn next(&mut self) -> Option<Domain> {
        while let Some(server) = self.ready.front() {
            if let Some(line) = self.servers.get_mut(server) {
                if line.under_way < STARTS_MAX
                    && let Some(domain) = line.waiting.pop_front()
                {
                    self.waiting.remove(&domain);
                    return Some(domain);
                }
                if line.under_way == 0 {
                    self.servers.remove(server);
                }
            }
            self.ready.pop_front();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain(number: usize) -> Domain {
        Domain::parse(&format!("d{number}.example")).unwrap()
    }

    #[test]
    fn the_domains_of_a_server_take_turns_and_delay_no_other_server() {
        let mut starts = Starts::default();
        let begun = (0..20).filter(|number| starts.begin(&"provider", &domain(*number)));
        assert_eq!(begun.count(), STARTS_MAX);
        assert!(starts.begin(&"other", &domain(99)));
        starts.end("other");
        assert_eq!(starts.next(), None);

        starts.end("provider");
        // Another node has delivered the mail of the first one, so it does not begin.
        assert_eq!(starts.next(), Some(domain(16)));
        assert_eq!(starts.next(), Some(domain(17)));
        assert!(starts.begin(&"provider", &domain(17)));
        assert_eq!(starts.next(), None);
        assert!(starts.is_waiting(&domain(18)));

        (0..STARTS_MAX).for_each(|_| starts.end("provider"));
        assert_eq!(std::iter::from_fn(|| starts.next()).count(), 2);
        assert!(starts.servers.is_empty() && starts.waiting.is_empty());
    }
}
