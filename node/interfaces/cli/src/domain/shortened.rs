//! Tells what a shorter queue lifetime does to queued mail, and what to run about it.
//!
//! Mail that the new lifetime would end gets a day of grace, in which the operator can undo a mistaken change.

use std::time::Duration;

use holdfast_admin_proto::Shortened;
use holdfast_mail::readable::span_in_words;
use holdfast_operations::domains::settings;
use holdfast_proto::ledger::Policy;
use serde_json::{Value, json};

use crate::failure::{Exit, Failure};
use crate::output;

/// The help of `--expire-now`.
pub(crate) const EXPIRE_NOW: &str = "A shorter --lifetime applies to queued mail now, without the one-day grace \
    period; also without --lifetime, to end that day early";

/// The answer to `--expire-now` where it ends nothing.
pub(crate) const NO_GRACE: &str = "No queued mail is in a grace period.";

/// The help of `--yes`.
pub(crate) const YES: &str = "Confirm a --lifetime below one hour";

const HOUR_MS: u64 = 3_600_000;

/// Fails for a lifetime below one hour, unless it is confirmed: `1m` is easily meant as a month.
pub(crate) fn check_unit(
    failed: &str,
    lifetime_ms: Option<u64>,
    is_confirmed: bool,
) -> Result<(), Failure> {
    let Some(ms) = lifetime_ms.filter(|ms| (1..HOUR_MS).contains(ms) && !is_confirmed) else {
        return Ok(());
    };
    let lifetime = span_in_words(Duration::from_millis(ms));
    Err(
        Failure::new(failed, format!("mail would expire after {lifetime}"))
            .exit(Exit::Refused)
            .fix("for a month, write 30d. If you mean less than an hour, add --yes"),
    )
}

/// The node's sentences, and the commands that undo the change and that end the grace. `set` is the command that
/// changes the lifetime, as in `domain set example.org`, and `undo` has the options that restore the old lifetime.
pub(crate) fn lines(shortened: &Shortened, set: &str, undo: &str, is_done: bool) -> Vec<String> {
    let mut lines = shortened.says.clone();
    let how = match (shortened.ending, is_done) {
        (0, true) => "To undo the change",
        (0, false) => "To undo it afterwards",
        _ => "To undo it for the mail that has not expired",
    };
    lines.push(format!("{how}: holdfast {set} {undo}"));
    if is_done && shortened.in_grace > 0 {
        lines.push(format!(
            "To end the grace period now: holdfast {set} --expire-now"
        ));
    }
    lines
}

/// The option that brings the former lifetime back: `--lifetime 30d`.
pub(crate) fn former_lifetime(shortened: &Shortened) -> String {
    let former = Policy {
        lifetime_ms: Some(shortened.lifetime_before_ms),
        ..Policy::default()
    };
    let is_short = (1..HOUR_MS).contains(&shortened.lifetime_before_ms);
    format!(
        "--{}{}",
        settings::sentence(&former),
        if is_short { " --yes" } else { "" }
    )
}

/// `null`: no queued mail is affected.
pub(crate) fn as_json(shortened: Option<&Shortened>) -> Value {
    let Some(shortened) = shortened else {
        return Value::Null;
    };
    let seconds = |ms: u64| (ms > 0).then(|| ms as f64 / 1000.0);
    json!({
        "messages": shortened.messages,
        "domains": shortened.domains,
        "in_grace": shortened.in_grace,
        "ending": shortened.ending,
        "lifetime_seconds": seconds(shortened.lifetime_ms),
        "lifetime_before_seconds": seconds(shortened.lifetime_before_ms),
        "first_expires_at": output::time(shortened.first_expires_ms),
        "grace_until": output::time(shortened.grace_until_ms),
    })
}
