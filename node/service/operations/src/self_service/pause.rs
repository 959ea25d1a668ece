//! Begins, prolongs and ends a pause of delivery.

use std::time::Duration;

use holdfast_ledger::{Command, PAUSE_MAX};

use super::{DomainActor, Error};

const PAUSE_MIN: Duration = Duration::from_secs(60);

impl DomainActor<'_> {
    /// Pauses delivery for `time` from now. If a pause is running, this replaces its end.
    pub async fn pause(&self, time: Duration) -> Result<(), Error> {
        if !(PAUSE_MIN..=PAUSE_MAX).contains(&time) {
            let why = "a pause lasts between a minute and 7 days, and can be extended";
            return Err(Error::wrong(why));
        }
        let domain = self.domain.clone();
        let until = self.cluster.time().plus(time);
        self.propose(Command::PauseDelivery { domain, until }).await
    }

    pub async fn end_pause(&self) -> Result<(), Error> {
        let domain = self.domain.clone();
        self.propose(Command::EndPause { domain }).await
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain};
    use holdfast_ledger::query::{self, Leaving};
    use holdfast_ledger::{PolicyChange, Route, level};

    use super::*;

    #[test]
    fn a_pause_keeps_the_mail_of_a_domain_and_its_hosts_and_no_other() {
        let mut state = TestState::at_level(level::NEWEST);
        state.add("a.example");
        state.add("b.example");
        let ours = domain("a.example");
        let route = Route {
            direct: true,
            ..Route::default()
        };
        state.enter(Command::SetRoute {
            domain: ours.clone(),
            route,
        });
        let leaving = |state: &TestState| {
            ["a.example", "pc.a.example", "b.example", "external.example"].map(|name| {
                match query::may_leave(&state.kv, &domain(name), state.now).unwrap() {
                    Leaving::Cleared(_) => "leaves",
                    Leaving::NotSignedIn => "waits",
                    Leaving::Stopped(_) | Leaving::Rehearsal => "stays",
                }
            })
        };
        assert_eq!(leaving(&state), ["leaves"; 4]);
        let until = state.now.plus(PAUSE_MIN);
        state.enter(Command::PauseDelivery {
            domain: ours.clone(),
            until,
        });
        assert_eq!(leaving(&state), ["stays", "stays", "leaves", "leaves"]);
        state.enter(Command::EndPause { domain: ours });
        let signed_in_only = Some(true);
        state.set(
            "b.example",
            PolicyChange {
                signed_in_only,
                ..PolicyChange::default()
            },
        );
        assert_eq!(leaving(&state), ["leaves", "leaves", "waits", "leaves"]);
    }
}
