//! Three healthy nodes and senders. The delivery decides what else happens.

use holdfast_ledger::{Command, Reply};
use holdfast_mail::{Domain, MessageId};

use super::senders::{DOMAIN, propose};
use super::template::template;
use super::{Deliverer, Simulation};

/// Senders stop for the last milliseconds of a run.
const SILENCE_MS: u64 = 120_000;

/// Runs for this many simulated milliseconds. Returns the number of accepted messages, after checking the rules
/// that must always hold.
pub fn run(
    seed: u64,
    ms: u64,
    deliverer: Deliverer,
    mut at_silence: impl FnMut(),
) -> (Vec<MessageId>, Vec<String>) {
    let template = template();
    let mut simulation = Simulation::begin(&template, seed, deliverer);
    while simulation.now < ms && simulation.history.lock().broken.is_empty() {
        if simulation.now == ms - SILENCE_MS {
            simulation.history.lock().calm = true;
            at_silence();
            let flush = Command::Flush {
                domain: Domain::parse(DOMAIN).unwrap(),
                via: "operator".to_owned(),
            };
            let flushed = simulation.on(0, 10_000, move |replica| async move {
                propose(&replica, flush).await
            });
            assert!(matches!(flushed, Some(Ok(Reply::Flushed { .. }))));
        }
        simulation.step();
    }
    let history = std::mem::take(&mut *simulation.history.lock());
    simulation.end();
    (history.accepted.into_keys().collect(), history.broken)
}
