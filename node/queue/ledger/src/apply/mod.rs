//! Applies an entry of the log, one command after the other. `command/` says which function carries out each command.

pub(crate) mod sweep;

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp, mutant};
use holdfast_proto::ledger as proto;

use crate::{
    Batch, Command, Effect, Kv, KvError, Refusal, Reply, Seq, level, migration, query, row, tables,
};

/// The version of the stored rows. A node refuses to apply entries to a state with a newer version.
pub const FORMAT: u32 = 1;

/// How long the ledger remembers that an id was cancelled or completed, counted from the id's own time. An older
/// Accept is refused. No proposal or SMTP transaction is repeated for longer with the same id.
pub const TOMBSTONE_KEPT: Duration = Duration::from_secs(24 * 3600);

/// Tombstones that one Sweep removes, so that it does not delay the commands after it.
pub const SWEEP_TOMBSTONES_MAX: usize = 2_000;

/// The most open invitations for new nodes. One Sweep can check all of them.
pub const TOKENS_MAX: usize = 1_000;

/// The longest lease. A delivering node renews it. If a node fails, its domains wait no longer than this.
pub const LEASE_TTL_MAX: Duration = Duration::from_secs(15 * 60);

/// Bytes of a stored answer: one reply line of RFC 5321 section 4.5.3.1.5.
pub const REPLY_TEXT_BYTES_MAX: usize = 512;

/// Bytes of a body: 1 TiB. This is much more than SMTP can transfer, and sums of such values cannot overflow.
/// Without this limit, one wrong length could break the counts, and so every replica.
pub const BODY_BYTES_MAX: u64 = 1 << 40;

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
    pub(crate) fn seq(self) -> Seq {
        Seq::new(self.index, self.position.try_into().unwrap_or(u16::MAX))
    }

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
/// earlier entries counts. An entry below [`level::PREVIOUS`] is an error, and writes nothing.
pub fn apply_batch(
    kv: &mut dyn Kv,
    index: u64,
    batch: &Batch,
    effects: &mut Vec<Effect>,
) -> Result<Vec<Reply>, KvError> {
    check_level(kv, batch)?;
    let at = advance_clock(kv, batch.at)?;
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
    // After the last position, two commands would share a Seq. The proposer limits the length of entries. This check
    // only makes a longer one harmless.
    if u16::try_from(when.position).is_err() {
        return refuse(Refusal::TryAgain);
    }
    Tx::new(kv, when, effects).apply(command)
}

/// The transaction of one command: the rows that it changes, its place in the log, and the effects that it causes.
pub(crate) struct Tx<'a> {
    pub(crate) kv: &'a mut dyn Kv,
    /// The logged time, which is the same on every replica.
    pub(crate) now: Timestamp,
    /// The Raft index of the command's entry.
    pub(crate) index: u64,
    pub(crate) seq: Seq,
    pub(crate) effects: &'a mut Vec<Effect>,
}

impl<'a> Tx<'a> {
    pub(crate) fn new(kv: &'a mut dyn Kv, when: Logged, effects: &'a mut Vec<Effect>) -> Self {
        Self {
            kv,
            now: when.at,
            index: when.index,
            seq: when.seq(),
            effects,
        }
    }

    /// Applies the command, unless it is above the cluster's feature level.
    pub(crate) fn apply(&mut self, command: &Command) -> Result<Reply, KvError> {
        let needed = match command {
            // An Audited is checked when its inner command is applied. RaiseLevel is what raises the level.
            Command::Audited { .. } | Command::RaiseLevel { .. } => level::PREVIOUS,
            other => other.level(),
        };
        if needed > level::PREVIOUS && needed > query::level(self.kv)? {
            return refuse(Refusal::NotFinalized);
        }
        command.carry_out(self)
    }

    pub(crate) fn domain_changed(&mut self, domain: &Domain) {
        let domain = domain.clone();
        self.effects.push(Effect::DomainChanged { domain });
    }

    pub(crate) fn policy_changed(&mut self, domain: &Domain) {
        let domain = domain.clone();
        self.effects.push(Effect::PolicyChanged { domain });
    }

    pub(crate) fn lease_changed(&mut self, domain: &Domain) {
        let domain = domain.clone();
        self.effects.push(Effect::LeaseChanged { domain });
    }

    /// Runs `change`, and discards the effects that it causes.
    pub(crate) fn without_effects<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.effects.len();
        let result = change(self);
        self.effects.truncate(before);
        result
    }
}

/// This version lacks the rules of older levels, so it would compute another state than the nodes that had them.
fn check_level(kv: &dyn Kv, batch: &Batch) -> Result<(), KvError> {
    let first_level = || {
        batch.commands.iter().find_map(|command| match command {
            Command::Bootstrap { level, .. } => Some(*level),
            _ => None,
        })
    };
    match query::recorded_level(kv)?.or_else(first_level) {
        Some(found) if found < level::PREVIOUS => Err(KvError(format!(
            "this node was given entries of an older feature level ({found}), and this version \
             applies those from level {} on; nothing was changed; start the node again, so that it \
             gets a snapshot",
            level::PREVIOUS
        ))),
        _ => Ok(()),
    }
}

/// Sets the logged time to `at`, unless it is later already.
pub(crate) fn advance_clock(kv: &mut dyn Kv, at: Timestamp) -> Result<Timestamp, KvError> {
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
        if clock.is_stopped {
            migration::waiting::extend_lifetimes(kv, at.since(Timestamp(clock.at_ms)))?;
        }
    }
    let moved = proto::ClockRow {
        format: FORMAT,
        at_ms: at.0,
        is_stopped: false,
    };
    row::put(kv, tables::CLOCK, &moved);
    Ok(at)
}

pub(crate) fn refuse(refusal: Refusal) -> Result<Reply, KvError> {
    Ok(Reply::Refused(refusal))
}

#[cfg(test)]
mod tests {
    use holdfast_mail::NodeId;

    use super::*;
    use crate::{Member, MemoryKv};

    fn enter(kv: &mut MemoryKv, command: Command) -> Result<Vec<Reply>, KvError> {
        let batch = Batch {
            at: Timestamp(7),
            commands: vec![command],
        };
        apply_batch(kv, 1, &batch, &mut Vec::new())
    }

    fn bootstrap(level: u32) -> Command {
        Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: Vec::new(),
            ca_key: Vec::new(),
            first: Member {
                id: NodeId(1),
                ..Member::from_proto(proto::Member::default())
            },
            level,
        }
    }

    #[test]
    fn the_first_entry_of_an_older_cluster_writes_nothing() {
        let mut kv = MemoryKv::new();
        let error = enter(&mut kv, bootstrap(level::PREVIOUS - 1)).unwrap_err();
        assert!(error.0.contains("snapshot"), "{error}");
        assert_eq!(kv, MemoryKv::new());
        assert!(enter(&mut kv, bootstrap(level::PREVIOUS)).is_ok());
    }

    #[test]
    fn no_entry_is_applied_to_a_state_of_an_older_level() {
        let mut kv = MemoryKv::new();
        let level = level::PREVIOUS - 1;
        row::put(&mut kv, tables::LEVEL, &proto::LevelRow { level });
        let before = kv.clone();
        assert!(enter(&mut kv, Command::Sweep).is_err());
        assert_eq!(kv, before);
    }
}
