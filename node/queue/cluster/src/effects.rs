//! Passes each effect of the ledger to the tasks that have asked for its kind. So a message wakes no other task.

use holdfast_ledger::Effect;
use parking_lot::Mutex;
use tokio::sync::broadcast;

/// Effects that are kept for a slow receiver. A receiver that misses some scans the state.
const EFFECTS_KEPT: usize = 8192;

#[derive(Default)]
pub(crate) struct Effects(Mutex<Vec<Subscriber>>);

struct Subscriber {
    is_wanted: fn(&Effect) -> bool,
    sender: broadcast::Sender<Effect>,
}

impl Effects {
    pub(crate) fn subscribe(&self, is_wanted: fn(&Effect) -> bool) -> broadcast::Receiver<Effect> {
        let (sender, receiver) = broadcast::channel(EFFECTS_KEPT);
        let mut subscribers = self.0.lock();
        subscribers.retain(|it| it.sender.receiver_count() > 0);
        subscribers.push(Subscriber { is_wanted, sender });
        receiver
    }

    pub(crate) fn send(&self, effect: &Effect) {
        for subscriber in self.0.lock().iter().filter(|it| (it.is_wanted)(effect)) {
            let _receiver_gone = subscriber.sender.send(effect.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_other_effects_does_not_reach_a_receiver() {
        let effects = Effects::default();
        let mut drills = effects.subscribe(|it| *it == Effect::DrillChanged);
        let mut all = effects.subscribe(|_| true);
        effects.send(&Effect::DrillChanged);
        (0..EFFECTS_KEPT).for_each(|_| effects.send(&Effect::ReportDue));
        assert_eq!(drills.try_recv(), Ok(Effect::DrillChanged));
        assert!(drills.is_empty());
        assert_eq!(
            all.try_recv(),
            Err(broadcast::error::TryRecvError::Lagged(1))
        );
    }
}
