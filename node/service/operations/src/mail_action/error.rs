//! The error of an action, with the amount of mail that was changed before it.

use std::fmt;

use holdfast_ledger::KvError;
use holdfast_mail::readable::count;

use crate::{Error, Fix, Kind};

#[derive(Clone, Debug)]
pub struct ActionError {
    /// So many messages were changed, or more. Those changes stay in force.
    pub changed: u64,
    /// It is about the last commands only, so it may say that nothing was changed.
    pub cause: Error,
}

impl ActionError {
    /// `None`: no change is known.
    pub fn changed_in_words(&self) -> Option<String> {
        let messages = count(self.changed, "message");
        (self.changed > 0).then(|| format!("the action stopped after changing at least {messages}"))
    }

    /// The cause in words that are true for the whole action. The caller reports the number.
    pub fn into_cause(self) -> Error {
        if self.changed == 0 && self.cause.kind != Kind::InDoubt {
            return self.cause;
        }
        let why = self.cause.brief().to_owned();
        let cause = self.cause.reworded(why);
        match cause.fix {
            Some(Fix::TryAgain | Fix::LookFirst) => {
                cause.with(Fix::Advice("repeat the action to finish it".to_owned()))
            }
            _ => cause,
        }
    }
}

impl fmt::Display for ActionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Error::from(self.clone()).fmt(f)
    }
}

/// For an error before the first change.
impl From<Error> for ActionError {
    fn from(cause: Error) -> Self {
        Self { changed: 0, cause }
    }
}

impl From<KvError> for ActionError {
    fn from(error: KvError) -> Self {
        Error::from(error).into()
    }
}

/// For operators.
impl From<ActionError> for Error {
    fn from(error: ActionError) -> Self {
        let changed = error.changed_in_words();
        let cause = error.into_cause();
        match changed {
            Some(changed) => {
                let why = format!("{changed}: {}", cause.why);
                cause.reworded(why)
            }
            None => cause,
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::ProposeError;

    use super::*;

    fn text(changed: u64, cause: ProposeError) -> String {
        let cause = cause.into();
        Error::from(ActionError { changed, cause })
            .for_operators()
            .text()
    }

    #[test]
    fn an_error_says_that_nothing_was_changed_only_if_that_is_so() {
        let no_leader = || ProposeError::NotProposed("there is no leader".into());
        assert_eq!(
            text(0, no_leader()),
            "there is no leader; nothing was changed, try again"
        );
        assert_eq!(
            text(346, no_leader()),
            "the action stopped after changing at least 346 messages: there is no leader\n\
             fix: repeat the action to finish it"
        );
        assert_eq!(
            text(0, ProposeError::Unknown("no answer".into())),
            "no answer\nfix: repeat the action to finish it"
        );
    }
}
