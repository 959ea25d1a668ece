//! Events about cancelled domains. At the end of its cancellation a domain is retired: only its finished mail is kept.

use std::collections::BTreeSet;

use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};

use super::{Events, Fault, kinds};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Cancellations {
    /// The domains whose damaged mail delays the end.
    pub(super) delayed: BTreeSet<Domain>,
    pub(super) retired: BTreeSet<Domain>,
}

impl Cancellations {
    pub(super) fn at(view: &dyn KvRead, now: Timestamp) -> Result<Self, KvError> {
        Ok(Self {
            delayed: query::cancellations_with_damage(view, now)?,
            retired: query::retired_domains(view)?.into_iter().collect(),
        })
    }
}

impl Events {
    pub(super) fn of_cancellations(&mut self, was: &Cancellations, is: &Cancellations) {
        for name in was.delayed.union(&is.delayed) {
            let fault = Fault {
                was: was.delayed.contains(name),
                is: is.delayed.contains(name),
                kind: kinds::CANCELLATION_DELAYED,
                begins: format!(
                    "the cancellation of {name} does not end while the domain has damaged mail: `holdfast mail list \
                     --on-hold --reply damaged`"
                ),
                ends: format!("no damaged mail delays the cancellation of {name} any more"),
            };
            if let Some(event) = self.of_fault(fault) {
                event.domain = name.to_string();
            }
        }
        for name in is.retired.difference(&was.retired) {
            let text = format!(
                "{name} is retired: its cancellation has ended, and its finished mail is still kept. To bring it back: \
                 `holdfast domain resume {name}`"
            );
            self.add(kinds::DOMAIN_RETIRED, true, text).domain = name.to_string();
        }
    }
}
