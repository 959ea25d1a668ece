//! Groups the effects of the ledger by domain, for the scheduler.

use std::collections::BTreeSet;

use holdfast_ledger::Effect;
use holdfast_mail::Domain;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};

const EFFECTS_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct PendingWork {
    /// Some effects were missed, so everything may have changed.
    pub(crate) all: bool,
    pub(crate) look: BTreeSet<Domain>,
    pub(crate) new_mail: BTreeSet<Domain>,
    pub(crate) flush: BTreeSet<Domain>,
    /// Domains in `flush` whose record has changed.
    pub(crate) changed: BTreeSet<Domain>,
    /// Domains with mail that was requeued at its old position.
    pub(crate) requeued: BTreeSet<Domain>,
}

impl PendingWork {
    pub(crate) fn gather(
        first: Result<Effect, RecvError>,
        effects: &mut broadcast::Receiver<Effect>,
    ) -> Self {
        let mut pending = Self::default();
        match first {
            Ok(effect) => pending.add(effect),
            Err(RecvError::Lagged(_)) => pending.all = true,
            Err(RecvError::Closed) => return pending,
        }
        for _ in 0..EFFECTS_MAX {
            match effects.try_recv() {
                Ok(effect) => pending.add(effect),
                Err(TryRecvError::Lagged(_)) => pending.all = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        pending
    }

    fn add(&mut self, effect: Effect) {
        match effect {
            Effect::MailQueued { domain } => {
                self.new_mail.insert(domain);
            }
            // A pause may have begun.
            Effect::LeaseChanged { domain } | Effect::PolicyChanged { domain } => {
                self.look.insert(domain);
            }
            Effect::FlushRequested { domain } => {
                self.flush.insert(domain);
            }
            // A changed primary is tried at once, like one that is back.
            Effect::DomainChanged { domain } => {
                self.changed.insert(domain.clone());
                self.flush.insert(domain);
            }
            Effect::Requeued { domain } => {
                self.requeued.insert(domain);
            }
            Effect::MembersChanged => self.all = true,
            Effect::BodyReleased { .. }
            | Effect::ReportDue
            | Effect::Ended { .. }
            | Effect::DrillChanged => {}
        }
    }
}
