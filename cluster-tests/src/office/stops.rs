//! An operator's commands that stop mail. The record has each one from its confirmation until just before it is undone.

use super::Desk;
use crate::books::{Act, Row, State};
use crate::history::{Event, Stop, Stopped};

impl Desk {
    pub fn pause(&self, domain: &str) {
        let command = ["domain", "pause", domain, "--for", "7d"];
        let is_paused = self.stop(&command, stop(domain, Stopped::Delivery));
        assert!(is_paused, "{command:?} is not possible");
    }

    pub fn end_pause(&self, domain: &str) {
        let pause = stop(domain, Stopped::Delivery);
        self.recorder.record(Event::Undone(pause));
        self.must(&["domain", "pause", domain, "--end"]);
    }

    /// Puts the oldest queued message of the domain on hold, and deletes the next one. Returns the commands that the
    /// cluster has confirmed.
    pub fn hold_and_delete(&self, domain: &str) -> Vec<Stop> {
        let mut rows = self.rows();
        rows.retain(|row| row.domain == domain && row.status == State::Queued);
        rows.sort_by_key(|row| std::cmp::Reverse(row.age_ms));
        let acts = [(Act::Hold, "hold"), (Act::Delete, "delete")];
        let carry_out = |(row, (act, verb)): (Row, (Act, &str))| {
            let stop = stop(domain, Stopped::Message(row.id.clone()));
            self.recorder.record(Event::Acted {
                act,
                id: row.id.clone(),
                state: row.status,
                recipients: row.to,
            });
            let command = ["mail", verb, &row.id, "--domain", domain, "--yes"];
            self.stop(&command, stop.clone()).then_some(stop)
        };
        rows.into_iter().zip(acts).filter_map(carry_out).collect()
    }

    /// Queues all mail of the domain again that is on hold or deleted, if there is any.
    pub fn queue_again(&self, domain: &str, stops: Vec<Stop>) {
        for stop in stops {
            self.recorder.record(Event::Undone(stop));
        }
        for verb in ["release", "undelete"] {
            self.ask(&["mail", verb, "--domain", domain, "--yes"]);
        }
    }

    pub(crate) fn change_primary(&self, domain: &str, former_port: u16, primary: &str) {
        let command = ["domain", "set", domain, "--primary", primary];
        let is_changed = self.stop(&command, stop(domain, Stopped::Server(former_port)));
        assert!(is_changed, "{command:?} is not possible");
    }

    fn stop(&self, command: &[&str], stop: Stop) -> bool {
        let is_confirmed = self.ask(command).is_some();
        if is_confirmed {
            self.recorder.record(Event::Commanded(stop));
        }
        is_confirmed
    }
}

fn stop(domain: &str, of: Stopped) -> Stop {
    let domain = domain.to_owned();
    Stop { domain, of }
}
