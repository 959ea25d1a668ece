//! The commands, and how they change the state.
//!
//! `command.rs` lists the commands. The other files have their rules, one for each verb or noun.

mod accept;
mod access;
mod account;
mod acme;
mod allowance;
mod announce;
mod audit;
mod authority;
mod books;
mod bounce_sender;
mod brand;
mod cancel;
mod cancellation;
mod colleague;
mod command;
mod counts;
mod damage;
mod define;
mod dispose;
mod domain;
mod drill;
mod duty;
mod erasure;
mod exit;
mod finished;
mod flush;
mod grace;
mod health;
mod import;
mod inbox;
mod lease;
mod lost;
mod lost_names;
mod member;
mod merge;
mod message;
mod message_rows;
mod notice;
mod observe;
mod order;
mod outage;
mod pause;
mod pending_dsn;
mod plan;
mod receive_session;
mod recheck;
mod recipients;
mod record;
mod redeliver;
mod refusals;
mod repeated_message;
mod report;
mod retirement;
mod review;
mod round;
mod sent;
mod server_change;
mod sign_in;
mod signing;
mod source;
mod submit;
mod survivor;
mod suspension;
mod sweep;
mod target;
mod tombstone;
mod usage;
mod verify_cache;
mod zone;

pub use audit::MAILBOX_OWNER;
pub(crate) use cancellation::begin_again as begin_cancellations_again;
pub use command::{Command, Repeat};
pub use damage::{DAMAGED_REPLY, MARK_MAX};
pub use dispose::{DISPOSE_MAX, Disposal, UNDELETE_TIME};
pub use finished::SWEEP_FINISHED_MAX;
pub(crate) use lost::give_up;
pub use lost_names::{LONG_LIST, is_collapse};
pub(crate) use member::remember_name;
pub use observe::{Observation, SEEN_MAX};
pub use pending_dsn::NOTIFICATIONS_PER_HOUR;
pub use receive_session::RECEIVE_SESSION_TTL_MAX;
pub use recipients::{RECIPIENTS_MAX, RECIPIENTS_PER_COMMAND_MAX};
pub use report::{MERGED_MAX, REPORT_KEPT};
pub use review::REVIEW_MAX;
pub use submit::SENT_PERIOD;
pub(crate) use survivor::{take_over, take_over_domain};
pub(crate) use tombstone::is_stale;
pub use usage::SWEEP_USAGE_MAX;
pub(crate) use usage::begin as begin_usage;
pub use verify_cache::{CACHED_ANSWERS_MAX, SWEEP_ANSWERS_MAX};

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

fn refuse(refusal: Refusal) -> Result<Reply, KvError> {
    Ok(Reply::Refused(refusal))
}
