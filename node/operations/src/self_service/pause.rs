//! Begins, prolongs and ends a pause of delivery.

use std::time::Duration;

use holdfast_ledger::{Command, PAUSE_MAX};

use super::{Act, Error};

const PAUSE_MIN: Duration = Duration::from_secs(60);

impl Act<'_> {
    /// The time counts from now, also for a pause that runs.
    pub async fn pause(&self, time: Duration) -> Result<(), Error> {
        if !(PAUSE_MIN..=PAUSE_MAX).contains(&time) {
            let why = "a pause lasts between a minute and 7 days, and can be prolonged";
            return Err(Error::Wrong(why.to_owned()));
        }
        let (domain, until) = (self.domain.clone(), self.cluster.time().plus(time));
        self.propose(Command::PauseDelivery { domain, until }).await
    }

    pub async fn end_pause(&self) -> Result<(), Error> {
        let domain = self.domain.clone();
        self.propose(Command::EndPause { domain }).await
    }
}
