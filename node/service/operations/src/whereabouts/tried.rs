//! Failed connections to a domain's server, and running transfers. Each node keeps its own in memory.

use std::collections::HashMap;

use holdfast_cluster::{NodeReport, now};
use holdfast_ledger::State;
use holdfast_mail::{Domain, MessageId};

use super::Recipient;

/// The messages that the nodes are transferring, each with the domain of its queue.
pub(crate) fn transfers(reports: &[NodeReport]) -> impl Iterator<Item = (MessageId, Domain)> {
    let answers = reports.iter().flat_map(|report| &report.status);
    let all = answers.flat_map(|status| &status.transfers);
    all.filter_map(|it| MessageId::from_bytes(&it.message).zip(Domain::parse(&it.domain).ok()))
}

/// The domains to whose servers the nodes are transferring each message.
#[derive(Debug, Default)]
pub struct RunningTransfers(pub(super) HashMap<MessageId, Vec<Domain>>);

impl RunningTransfers {
    pub fn from_reports(reports: &[NodeReport]) -> Self {
        let mut all = Self::default();
        for (id, domain) in transfers(reports) {
            all.0.entry(id).or_default().push(domain);
        }
        all
    }

    /// A transfer is for the domain's queued recipients. If none is left, it began before a person stopped them.
    pub fn mark(&self, id: MessageId, recipients: &mut [Recipient]) {
        for domain in self.0.get(&id).into_iter().flatten() {
            let is_in = |to: &Recipient, states: &[State]| {
                to.domain.as_ref() == Some(domain)
                    && to.state.is_some_and(|it| states.contains(&it))
            };
            let states: &[State] = if recipients.iter().any(|to| is_in(to, &[State::Queued])) {
                &[State::Queued]
            } else {
                &[State::OnHold, State::Deleted]
            };
            for to in &mut *recipients {
                to.schedule.is_in_transfer |= is_in(to, states);
            }
        }
    }
}

/// The tries of all nodes to reach a domain's primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailedTries {
    /// Failed tries since the last session.
    pub failed: u32,
    /// The error of the node with the most tries.
    pub why: String,
    /// The time of the next attempt. 0: now, or not known.
    pub next_ms: u64,
}

impl FailedTries {
    pub fn at_domain(reports: &[NodeReport], domain: &Domain) -> Self {
        let mut found = Self::by_domain(reports, |name| name == domain.as_str());
        found.remove(domain.as_str()).unwrap_or_default()
    }

    /// The tries at each wanted domain, in one pass over the reports.
    pub fn by_domain(
        reports: &[NodeReport],
        is_wanted: impl Fn(&str) -> bool,
    ) -> HashMap<String, Self> {
        let answers = reports.iter().flat_map(|report| &report.status);
        let all = answers.flat_map(|status| &status.tries);
        let mut tries = Vec::from_iter(all.filter(|it| is_wanted(&it.domain)));
        tries.sort_by_key(|it| it.tries);
        let now = now().0;
        let mut found = HashMap::<String, Self>::new();
        for of_node in tries {
            let tried = found.entry(of_node.domain.clone()).or_default();
            tried.failed += of_node.tries;
            tried.why.clone_from(&of_node.why);
            if of_node.at_ms > now && (tried.next_ms == 0 || of_node.at_ms < tried.next_ms) {
                tried.next_ms = of_node.at_ms;
            }
        }
        found
    }
}
