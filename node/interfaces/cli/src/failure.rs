//! Every error of the command line: what happened, why, and what to do.

use std::error::Error;
use std::process::ExitCode;
use std::{fmt, io};

use holdfast_admin_proto::ErrorDetail;
use holdfast_mail::{Advised, own_sentences};
use tonic::{Code, Status};

use crate::output::non_empty;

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
    /// Only `serve`: the node was removed from its cluster. A restart does not help.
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
    /// The outcome is unknown: the node may have made the change.
    in_doubt: bool,
    /// What the node has said about the error. It is empty if the error arose in this process.
    pub(crate) detail: Box<ErrorDetail>,
}

impl Failure {
    pub(crate) fn new(what: impl Into<String>, why: impl fmt::Display) -> Self {
        Self {
            exit: Exit::Failed,
            what: what.into(),
            why: why.to_string(),
            fix: None,
            in_doubt: false,
            detail: Box::default(),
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

    /// Replaces the first line.
    #[must_use]
    pub(crate) fn reworded(mut self, what: impl Into<String>) -> Self {
        self.what = what.into();
        self
    }

    /// Replaces the first line by `what` if the node may have made the change after all.
    #[must_use]
    pub(crate) fn or_perhaps(mut self, what: impl Into<String>) -> Self {
        if self.in_doubt {
            self.what = what.into();
        }
        self
    }

    /// If the node has not found a thing of this `kind`, puts its `name` into the error.
    #[must_use]
    pub(crate) fn about(mut self, kind: &str, name: &str) -> Self {
        if self.detail.missing == kind {
            let named = if kind == "access" { " named" } else { "" };
            self.what = format!("No {kind}{named} {name:?}. See: holdfast {kind} list");
            self.detail.missing.clear();
        }
        self
    }

    /// Prefixes the line number if the node's message has replaced the caller's message, which had that number.
    #[must_use]
    pub(crate) fn in_line(mut self, line: usize) -> Self {
        if self.detail.stands_alone {
            self.what = format!("line {line}: {}", self.what);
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
    pub(crate) fn from_status(what: impl Into<String>, status: &Status) -> Self {
        // A status has a source only if tonic made it from a transport error. With `Unavailable`, its text is useful.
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
        let detail = ErrorDetail::from_status(status).unwrap_or_else(|| detail_in_text(status));
        let mut failure = if detail.stands_alone {
            Self::new(status.message(), "")
        } else if status.code() == Code::Unimplemented && detail.fix.is_none() {
            let why = "the node runs an older version, which does not support this";
            Self::new(what, why).fix("upgrade the node, or ask another one")
        } else {
            let why = non_empty(&detail.why).unwrap_or("the node gave no reason");
            Self {
                fix: detail.fix.clone(),
                ..Self::new(what, why)
            }
        };
        if exit == Exit::Unreachable && failure.fix.is_none() {
            failure = failure.fix("see `holdfast status`, and the node's log");
        }
        failure.in_doubt = status.code() == Code::DeadlineExceeded;
        *failure.detail = detail;
        failure.exit(exit)
    }

    pub(crate) fn why(&self) -> &str {
        &self.why
    }

    /// [`Self::why`], or the node's sentence if that is the whole error.
    pub(crate) fn reason(&self) -> &str {
        non_empty(&self.why).unwrap_or(&self.what)
    }

    pub(crate) fn is(&self, exit: Exit) -> bool {
        self.exit == exit
    }

    /// Prints the error, and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        eprintln!("{self}");
        self.exit.into()
    }
}

/// The reason and the fix of a status without details: one that is too long for them, or that no operation has made.
fn detail_in_text(status: &Status) -> ErrorDetail {
    let Advised { why, fix } = own_sentences::advised(status.message());
    ErrorDetail {
        why,
        fix,
        ..ErrorDetail::default()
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
        let status = Status::failed_precondition("2 of 2 voters are needed\nfix: add a node first");
        let failure = Failure::from_status("n1 cannot leave", &status);
        assert_eq!(
            failure.to_string(),
            "error: n1 cannot leave\n  why: 2 of 2 voters are needed\n  fix: add a node first"
        );
        assert_eq!(failure.exit, Exit::Refused);
        let reported = |status: &Status| {
            let failure = Failure::from_status("n1 stays", status).or_perhaps("n1 may have left");
            failure.to_string()
        };
        assert!(reported(&status).starts_with("error: n1 stays\n"));
        let late = Status::deadline_exceeded("no answer in time");
        assert!(reported(&late).starts_with("error: n1 may have left\n"));
    }

    #[test]
    fn what_is_not_there_is_named_in_one_line() {
        let reported = |what: &str, name: &str| {
            let text = format!("No such {what}. See: holdfast {what} list");
            let mut status = Status::not_found(text);
            let detail = ErrorDetail {
                stands_alone: true,
                missing: what.to_owned(),
                ..ErrorDetail::default()
            };
            detail.attach_to(&mut status);
            let failure = Failure::from_status("it was not shown", &status);
            assert_eq!(failure.exit, Exit::NotFound);
            failure
                .about("domain", name)
                .about("access", name)
                .to_string()
        };
        assert_eq!(
            reported("domain", "nope.example"),
            "error: No domain \"nope.example\". See: holdfast domain list"
        );
        assert_eq!(
            reported("access", "carl"),
            "error: No access named \"carl\". See: holdfast access list"
        );
        // The error is about a plan, so it does not get the domain's name.
        assert_eq!(
            reported("plan", "nope.example"),
            "error: No such plan. See: holdfast plan list"
        );
    }

    #[test]
    fn each_kind_of_answer_has_its_exit_code() {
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
            let failure = Failure::from_status("x", &Status::new(code, "y"));
            assert_eq!(failure.exit, exit, "{code:?}");
        }
    }
}
