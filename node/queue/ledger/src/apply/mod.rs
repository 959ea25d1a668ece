//! The commands, and how they change the state.
//!
//! `command/mod.rs` lists the commands. The other files have their rules, one for each verb or noun.

pub(crate) mod sweep;

pub use crate::command::{Command, Repeat};
pub use crate::customers::audit::apply::MAILBOX_OWNER;
pub(crate) use crate::customers::cancellation::apply::begin_again as begin_cancellations_again;
pub use crate::customers::submission::apply::SENT_PERIOD;
pub use crate::customers::usage::apply::SWEEP_USAGE_MAX;
pub(crate) use crate::customers::usage::apply::begin as begin_usage;
pub(crate) use crate::mail::accept::tombstone::is_stale;
pub use crate::mail::finished::apply::SWEEP_FINISHED_MAX;
pub use crate::mail::message::damage::{DAMAGED_REPLY, MARK_MAX};
pub use crate::mail::notification::pending_dsn::NOTIFICATIONS_PER_HOUR;
pub use crate::mail::notification::report::{MERGED_MAX, REPORT_KEPT};
pub use crate::mail::outage::observe::{Observation, SEEN_MAX};
pub use crate::mail::pickup::receive_session::RECEIVE_SESSION_TTL_MAX;
pub use crate::mail::queue::dispose::{DISPOSE_MAX, Disposal, UNDELETE_TIME};
pub use crate::mail::queue::review::REVIEW_MAX;
pub use crate::mail::recipients::apply::{RECIPIENTS_MAX, RECIPIENTS_PER_COMMAND_MAX};
pub use crate::mail::recipients::lost_names::{LONG_LIST, is_collapse};
pub use crate::mail::verify_cache::apply::{CACHED_ANSWERS_MAX, SWEEP_ANSWERS_MAX};
pub(crate) use crate::members::apply::remember_name;
pub(crate) use crate::members::restore_cluster::lost::give_up;
pub(crate) use crate::members::restore_cluster::survivor::{take_over, take_over_domain};

use std::time::Duration;

use holdfast_mail::{Timestamp, mutant};
use holdfast_proto::ledger as proto;

use crate::{Batch, Effect, Kv, KvError, Refusal, Reply, Seq, level, query, row, tables};

/// The version of the stored rows. Rows of a newer version are not changed.
pub const FORMAT: u32 = 1;

/// How long the ledger remembers that an id was cancelled or completed, counted from the id's own time. An older
/// Accept is refused. No proposal or SMTP transaction is repeated for longer with the same id.
pub const TOMBSTONE_KEPT: Duration = Duration::from_secs(24 * 3600);

/// Tombstones that one Sweep removes, so that it does not delay the commands after it.
pub const SWEEP_TOMBSTONES_MAX: usize = 2_000;

/// Open invitations. One Sweep can check all of them.
pub const TOKENS_MAX: usize = 1_000;

/// The longest lease. A delivering node renews it. If a node fails, its domains wait no longer than this.
pub const LEASE_TTL_MAX: Duration = Duration::from_secs(15 * 60);

/// Octets of a stored answer: one reply line of RFC 5321 section 4.5.3.1.5.
pub const REPLY_TEXT_OCTETS_MAX: usize = 512;

/// Octets of a body: 1 TiB. This is much more than SMTP can transfer, and sums of such values cannot overflow.
/// Without this limit, one wrong length could break the counts, and so every replica.
pub const BODY_OCTETS_MAX: u64 = 1 << 40;

/// Commands in one entry. The position in the entry has 16 bits in a [`Seq`].
pub const COMMANDS_PER_BATCH_MAX: usize = 1 << 16;

/// The position of a command in the log, and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Logged {
    pub index: u64,
    /// The position in its batch, from 0.
    pub position: u32,
    /// The logged time.
    pub at: Timestamp,
}

impl Logged {
    /// Moves to the next position. An entry has 2^16 positions, and after these the next entry begins. Two commands
    /// at one position would overwrite each other's rows.
    pub(crate) fn step(&mut self) {
        match u16::try_from(self.position + 1) {
            Ok(position) => self.position = position.into(),
            Err(_) => (self.index, self.position) = (self.index + 1, 0),
        }
    }
}

/// Applies one entry of the log. Logged time never runs back: if the proposer's clock is behind, the time of the
/// earlier entries counts.
pub fn apply_batch(
    kv: &mut dyn Kv,
    index: u64,
    batch: &Batch,
    effects: &mut Vec<Effect>,
) -> Result<Vec<Reply>, KvError> {
    let at = advance(kv, batch.at)?;
    (0..)
        .zip(&batch.commands)
        .map(|(position, command)| {
            let when = Logged {
                index,
                position,
                at,
            };
            apply(kv, when, command, effects)
        })
        .collect()
}

/// Applies one command. If the command cannot be carried out, the reply is [`Reply::Refused`], and nothing has
/// changed. `Err` means that the state could not be read. Then the caller must discard everything that the batch
/// has written.
pub fn apply(
    kv: &mut dyn Kv,
    when: Logged,
    command: &Command,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    // After the last position, two commands would share a Seq. The proposer limits the length of entries. Here a
    // longer one must only do no harm.
    let Ok(position) = u16::try_from(when.position) else {
        return Ok(Reply::Refused(Refusal::TryAgain));
    };
    let seq = Seq::new(when.index, position);
    // An Audited is checked when its inner command is applied. RaiseLevel is the command that raises the level.
    let judged = !matches!(
        command,
        Command::Audited { .. } | Command::RaiseLevel { .. }
    );
    if judged && command.level() > level::FIRST && command.level() > query::level(kv)? {
        return refuse(Refusal::NotFinalized);
    }
    command.carry_out(kv, when, seq, effects)
}

/// Sets the logged time to `at`, unless it is later already.
fn advance(kv: &mut dyn Kv, at: Timestamp) -> Result<Timestamp, KvError> {
    let clock: Option<proto::ClockRow> = row::get(kv, tables::CLOCK)?;
    if let Some(clock) = &clock {
        if clock.format > FORMAT {
            return Err(KvError(format!(
                "it has format {}, and this version reads formats up to {FORMAT}; nothing was \
                 changed; run the version that wrote it, or a newer one",
                clock.format
            )));
        }
        if clock.at_ms >= at.0 && !mutant("time-runs-back") {
            return Ok(Timestamp(clock.at_ms));
        }
    }
    let moved = proto::ClockRow {
        format: FORMAT,
        at_ms: at.0,
    };
    row::put(kv, tables::CLOCK, &moved);
    Ok(at)
}

pub(crate) fn refuse(refusal: Refusal) -> Result<Reply, KvError> {
    Ok(Reply::Refused(refusal))
}
