//! The domains that wait until the scheduler has room to request their leases.

use std::collections::{BTreeSet, VecDeque};

use holdfast_mail::Domain;

/// Each domain once, in the order of arrival. Domains whose primary is down come after all others.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    up: VecDeque<Domain>,
    down: VecDeque<Domain>,
    all: BTreeSet<Domain>,
}

impl Waiting {
    pub(crate) fn has(&self, domain: &Domain) -> bool {
        self.all.contains(domain)
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn push(&mut self, domain: Domain, is_down: bool) {
        if self.all.insert(domain.clone()) {
            if is_down {
                self.down.push_back(domain)
            } else {
                self.up.push_back(domain)
            }
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Domain> {
        let domain = self.up.pop_front().or_else(|| self.down.pop_front())?;
        self.all.remove(&domain);
        Some(domain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_that_is_up_does_not_wait_for_those_that_are_down() {
        let mut waiting = Waiting::default();
        for name in ["down.test", "z.test", "a.test", "z.test"] {
            waiting.push(Domain::parse(name).unwrap(), name == "down.test");
        }
        let order = std::iter::from_fn(|| Some(waiting.pop()?.to_string()));
        assert_eq!(order.collect::<Vec<_>>(), ["z.test", "a.test", "down.test"]);
    }
}
