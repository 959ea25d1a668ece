//! The error of an operation, as the command line gets it: a gRPC status whose text may end with a line `fix: …`.

use holdfast_ledger::Refusal;
use holdfast_operations::{Error, Fix, Kind};
use tonic::{Code, Status};

pub(crate) fn status(error: Error) -> Status {
    let code = match error.kind {
        Kind::NotFound => Code::NotFound,
        Kind::Wrong => Code::InvalidArgument,
        Kind::Exists => Code::AlreadyExists,
        Kind::Conflict | Kind::TooOften => Code::FailedPrecondition,
        Kind::Unavailable => Code::Unavailable,
        Kind::InDoubt => Code::DeadlineExceeded,
        Kind::Unfinished => Code::Aborted,
        Kind::Unreadable | Kind::Broken => Code::Internal,
    };
    Status::new(code, text_for_operators(&error))
}

/// What has happened, and what to type.
#[must_use]
pub fn text_for_operators(error: &Error) -> String {
    let why = &error.why;
    let fix = match (&error.fix, error.reason) {
        (None, None) => return why.clone(),
        (None, Some(refusal)) => return refused(refusal),
        (Some(Fix::TryAgain), _) => return format!("{why}; nothing was changed, try again"),
        (Some(Fix::LookFirst), _) => {
            return format!("{why}; it may still happen: look before trying again");
        }
        (Some(Fix::AllowPrivate), _) => {
            return format!("{why}; an operator can allow that with --private-addresses allow");
        }
        (Some(Fix::Anywhere(fix) | Fix::Operator(fix)), _) => fix,
        (Some(Fix::GoOn), _) => "type the same command again",
        (Some(Fix::ExpireNow), _) => "if that mail should expire, add --expire-now",
        (Some(Fix::ConfirmRemoval), _) => {
            "check the export; if the names should go, add --confirm-removal"
        }
        (Some(Fix::CancelOrder(name)), _) => &format!(
            "if that is not the domain's owner, cancel the order: holdfast domain remove {name}"
        ),
        (Some(Fix::KeepFinishedMail), _) => {
            "holdfast cluster finalize-upgrade; until then, `holdfast mail trace` tells what became of mail"
        }
    };
    format!("{why}\nfix: {fix}")
}

/// If a name does not exist, the answer says how to list those that do.
fn refused(refusal: Refusal) -> String {
    let missing = |what: &str| format!("No such {what}. See: holdfast {what} list");
    match refusal {
        Refusal::UnknownDomain => missing("domain"),
        Refusal::UnknownAccount => missing("account"),
        Refusal::UnknownPlan => missing("plan"),
        Refusal::NotGranted => missing("access"),
        Refusal::UnknownToken => missing("access token"),
        Refusal::UnknownTarget => {
            "No such target. See: holdfast notify list, with the same --domain".to_owned()
        }
        Refusal::NotProven => {
            format!(
                "{refusal}\nfix: see whose order it is: holdfast domain show DOMAIN. `domain remove` cancels it"
            )
        }
        _ => refusal.to_string(),
    }
}
