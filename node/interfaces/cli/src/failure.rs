//! Every error of the command line: what happened, why, and what to do.

use std::error::Error;
use std::process::ExitCode;
use std::{fmt, io};

use holdfast_operations::domains::contract::orders::NOT_PROVEN;
use holdfast_operations::notices::targets;

/// The exit codes, the same for every command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Done = 0,
    Failed = 1,
    Usage = 2,
    /// The node answered, and the answer names a problem.
    Unhealthy = 3,
    Unreachable = 4,
    /// A safety check refused; nothing was changed.
    Refused = 5,
    NotFound = 6,
    /// Of `serve`: the node was removed from its cluster. Starting it again does not help.
    Removed = 7,
}

impl Exit {
    /// The exit code of a command that checks something.
    pub(crate) fn of_check(is_good: bool) -> Self {
        if is_good { Self::Done } else { Self::Unhealthy }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

#[derive(Debug)]
pub(crate) struct Failure {
    exit: Exit,
    what: String,
    why: String,
    fix: Option<String>,
    /// The node may have made the change.
    in_doubt: bool,
    /// What the command would add is there.
    exists: bool,
}

impl Failure {
    pub(crate) fn new(what: impl Into<String>, why: impl fmt::Display) -> Self {
        Self {
            exit: Exit::Failed,
            what: what.into(),
            why: why.to_string(),
            fix: None,
            in_doubt: false,
            exists: false,
        }
    }

    #[must_use]
    pub(crate) fn exit(mut self, exit: Exit) -> Self {
        self.exit = exit;
        self
    }

    #[must_use]
    pub(crate) fn fix(mut self, fix: impl Into<String>) -> Self {
        self.fix = Some(fix.into());
        self
    }

    /// Says `what` instead if the change may have been made.
    #[must_use]
    pub(crate) fn or_perhaps(mut self, what: impl Into<String>) -> Self {
        if self.in_doubt {
            self.what = what.into();
        }
        self
    }

    /// Adds the name to "No such …".
    #[must_use]
    pub(crate) fn of(mut self, what: &str, name: &str) -> Self {
        let named = if what == "access" { " named" } else { "" };
        if let Some(rest) = self.what.strip_prefix(&format!("No such {what}.")) {
            self.what = format!("No {what}{named} {name:?}.{rest}");
        }
        self
    }

    /// Begins with the line of a file, unless it does so already.
    #[must_use]
    pub(crate) fn in_line(mut self, line: usize) -> Self {
        let place = format!("line {line}: ");
        if !self.what.starts_with(&place) {
            self.what.insert_str(0, &place);
        }
        self
    }

    /// Adds to the reason.
    #[must_use]
    pub(crate) fn because(mut self, reasons: Vec<String>) -> Self {
        for reason in reasons {
            self.why.push_str("; ");
            self.why.push_str(&reason);
        }
        self
    }

    /// A request without an answer. The node may have made the change.
    pub(crate) fn unanswered(what: impl Into<String>, why: &str) -> Self {
        let failure = Self {
            in_doubt: true,
            ..Self::new(what, format!("{why}; a change may still be made"))
        };
        failure
            .exit(Exit::Unreachable)
            .fix("see `holdfast status` before you try again")
    }

    /// A request that a node refused or did not answer. `what` says what was not done.
    pub(crate) fn from_status(what: impl Into<String>, status: &tonic::Status) -> Self {
        use tonic::Code;
        // Only a status that tonic makes of an error on this side has a source. `Unavailable` names its cause.
        if status.source().is_some() && status.code() != Code::Unavailable {
            return Self::unanswered(what, "the connection to the node broke");
        }
        let exit = match status.code() {
            Code::Unavailable | Code::DeadlineExceeded => Exit::Unreachable,
            Code::FailedPrecondition | Code::PermissionDenied => Exit::Refused,
            Code::NotFound => Exit::NotFound,
            Code::InvalidArgument => Exit::Usage,
            _ => Exit::Failed,
        };
        // "No such …" and "No drill is running" say it all.
        if status.code() == Code::NotFound && status.message().starts_with("No ") {
            return Self::new(status.message(), "").exit(exit);
        }
        // A node can send advice in a second line.
        let (why, advice) = match status.message().split_once("\nfix: ") {
            Some((why, fix)) => (why, Some(fix)),
            None if status.code() == Code::Unimplemented => (
                "the node runs an older version, which does not know this",
                Some("upgrade the node, or ask another one"),
            ),
            None => (status.message(), None),
        };
        let mut failure = Self::new(
            what,
            if why.is_empty() {
                "the node gave no reason"
            } else {
                why
            },
        )
        .exit(exit);
        failure.in_doubt = status.code() == Code::DeadlineExceeded;
        failure.exists = status.code() == Code::AlreadyExists && !why.contains(NOT_PROVEN)
            || targets::says_it_exists(why);
        match (advice, exit) {
            (Some(fix), _) => failure.fix(fix),
            (None, Exit::Unreachable) => failure.fix("see `holdfast status`, and the node's log"),
            _ => failure,
        }
    }

    #[must_use]
    pub(crate) fn why(&self) -> &str {
        &self.why
    }

    pub(crate) fn exists(&self) -> bool {
        self.exists
    }

    pub(crate) fn is(&self, exit: Exit) -> bool {
        self.exit == exit
    }

    /// The same request may succeed a moment later.
    pub(crate) fn is_passing(&self) -> bool {
        self.exit == Exit::Unreachable
    }

    /// Prints the error, and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        eprintln!("{self}");
        self.exit.into()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", self.what)?;
        if !self.why.is_empty() {
            write!(f, "\n  why: {}", self.why)?;
        }
        match &self.fix {
            Some(fix) => write!(f, "\n  fix: {fix}"),
            None => Ok(()),
        }
    }
}

/// An error while writing to standard output.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::new("the output could not be written", error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_of_a_node_becomes_an_error_with_reason_and_advice() {
        let status =
            tonic::Status::failed_precondition("2 of 2 voters are needed\nfix: add a node first");
        let failure = Failure::from_status("n1 cannot leave", &status);
        assert_eq!(
            failure.to_string(),
            "error: n1 cannot leave\n  why: 2 of 2 voters are needed\n  fix: add a node first"
        );
        assert_eq!(failure.exit, Exit::Refused);
        let reported = |status: &tonic::Status| {
            let failure = Failure::from_status("n1 stays", status).or_perhaps("n1 may have left");
            failure.to_string()
        };
        assert!(reported(&status).starts_with("error: n1 stays\n"));
        let late = tonic::Status::deadline_exceeded("no answer in time");
        assert!(reported(&late).starts_with("error: n1 may have left\n"));
    }

    #[test]
    fn what_is_not_there_is_named_in_one_line() {
        let reported = |what: &str, name: &str| {
            let text = format!("No such {what}. See: holdfast {what} list");
            let status = tonic::Status::not_found(text);
            let failure = Failure::from_status("it was not shown", &status);
            assert_eq!(failure.exit, Exit::NotFound);
            failure.of("domain", name).of("access", name).to_string()
        };
        assert_eq!(
            reported("domain", "nope.example"),
            "error: No domain \"nope.example\". See: holdfast domain list"
        );
        assert_eq!(
            reported("access", "carl"),
            "error: No access named \"carl\". See: holdfast access list"
        );
        // Of another kind than was named.
        assert_eq!(
            reported("plan", "nope.example"),
            "error: No such plan. See: holdfast plan list"
        );
    }

    #[test]
    fn each_kind_of_answer_has_its_exit_code() {
        use tonic::Code;
        for (code, exit) in [
            (Code::Unavailable, Exit::Unreachable),
            (Code::DeadlineExceeded, Exit::Unreachable),
            (Code::FailedPrecondition, Exit::Refused),
            (Code::PermissionDenied, Exit::Refused),
            (Code::NotFound, Exit::NotFound),
            (Code::InvalidArgument, Exit::Usage),
            (Code::Internal, Exit::Failed),
            (Code::AlreadyExists, Exit::Failed),
        ] {
            let failure = Failure::from_status("x", &tonic::Status::new(code, "y"));
            assert_eq!(failure.exit, exit, "{code:?}");
        }
    }
}
