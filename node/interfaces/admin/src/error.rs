//! The error of an operation, as the command line gets it: a gRPC status whose text may end with a line `fix: …`.

use holdfast_operations::{Error, Kind};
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

/// What has happened, and a line `fix: …` with what to type.
#[must_use]
pub fn text_for_operators(error: &Error) -> String {
    error.for_operators().text()
}
