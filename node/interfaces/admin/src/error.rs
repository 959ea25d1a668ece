//! The error of an operation, as the command line gets it: a gRPC status whose text may end with a line `fix: …`.

use holdfast_admin_proto::ErrorDetail;
use holdfast_ledger::Refusal;
use holdfast_operations::{Error, Fix, Kind};
use tonic::{Code, Status};

/// A longer text is not repeated in the metadata, because HTTP/2 limits the size of the headers.
const DETAIL_BYTES_MAX: usize = 2048;

pub(crate) fn status(error: Error) -> Status {
    let code = match error.kind {
        Kind::NotFound => Code::NotFound,
        Kind::Wrong => Code::InvalidArgument,
        Kind::Exists => Code::AlreadyExists,
        Kind::Conflict | Kind::NotFetched | Kind::TooOften => Code::FailedPrecondition,
        Kind::Unavailable => Code::Unavailable,
        Kind::InDoubt => Code::DeadlineExceeded,
        Kind::Unfinished => Code::Aborted,
        Kind::Unreadable | Kind::Broken => Code::Internal,
    };
    status_with(code, &error)
}

pub(crate) fn status_with(code: Code, error: &Error) -> Status {
    let advised = error.for_operators();
    let mut status = Status::new(code, advised.text());
    let missing = error.missing_noun();
    let is_ordered = matches!(error.fix, Some(Fix::CancelOrder(_)));
    let detail = ErrorDetail {
        why: advised.why,
        fix: advised.fix,
        exists: error.kind == Kind::Exists && !is_ordered
            || error.reason == Some(Refusal::TargetExists),
        not_fetched: error.kind == Kind::NotFetched,
        starting: matches!(error.fix, Some(Fix::AwaitStart | Fix::AwaitConversion)),
        stands_alone: missing.is_some()
            || error.reason == Some(Refusal::UnknownTarget)
            || error.fix == Some(Fix::NotNeeded),
        missing: missing.unwrap_or_default().to_owned(),
    };
    if status.message().len() <= DETAIL_BYTES_MAX {
        detail.attach_to(&mut status);
    }
    status
}

/// What has happened, and a line `fix: …` with what to run.
pub fn text_for_operators(error: &Error) -> String {
    error.for_operators().text()
}
