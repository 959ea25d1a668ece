//! The metrics of the domains' states, and of the longest queues.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use holdfast_mail::Domain;
use holdfast_operations::domains::state::{Kind, PROTECTED};
use holdfast_operations::watch::Survey;

use super::Page;

/// Domains whose queues get a label.
const QUEUES_MAX: usize = 100;

/// The longest queues, each with its messages and the age of its oldest.
#[derive(Debug, Default)]
pub(super) struct Longest(BTreeSet<(Reverse<u64>, Domain, Duration)>);

impl Longest {
    pub(super) fn add(&mut self, domain: &Domain, messages: u64, age: Duration) {
        self.0.insert((Reverse(messages), domain.clone(), age));
        if self.0.len() > QUEUES_MAX {
            self.0.pop_last();
        }
    }
}

impl Page<'_, '_> {
    /// `survey` has the numbers of domains by state. A node that has just started has none yet.
    pub(super) fn domains(&mut self, survey: Option<&Survey>, longest: &Longest) -> fmt::Result {
        let words = Kind::WORDS
            .into_iter()
            .map(|(word, _)| word)
            .chain([PROTECTED]);
        let of = |word: &str| {
            Some((
                word.to_owned(),
                *survey?.states.get(word).unwrap_or(&0) as f64,
            ))
        };
        self.labelled(
            "domains",
            "Domains by their most severe problem",
            "state",
            words.filter_map(of),
        )?;
        self.gauge_if_known(
            "domains_protection_lost",
            "Domains that were protected, and whose MX records now name no node that accepts mail, or a former one",
            survey.map(|it| it.lost as f64),
        )?;
        let queues = || longest.0.iter();
        self.labelled(
            "domain_queued_messages",
            "Queued messages of a domain. Only the 100 longest queues have this metric",
            "domain",
            queues().map(|(messages, domain, _)| (domain.to_string(), messages.0 as f64)),
        )?;
        self.labelled(
            "domain_oldest_seconds",
            "Age of a domain's oldest queued message. Only the 100 longest queues have this metric",
            "domain",
            queues().map(|(_, domain, age)| (domain.to_string(), age.as_secs_f64())),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_longest_queues_get_a_label() {
        let mut longest = Longest::default();
        for messages in 1..=1_000 {
            let domain = Domain::parse(&format!("d{messages}.example")).unwrap();
            longest.add(&domain, messages, Duration::ZERO);
        }
        assert!(longest.0.iter().map(|it| it.0.0).eq((901..=1_000).rev()));
    }
}
