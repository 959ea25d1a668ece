//! Applies the entries that an old log has beyond its state. Applying an entry is not flushed, so after a crash these
//! have acknowledged mail. The rules that acknowledged it are gone, so each command gets the treatment that costs least
//! if today's rules differ:
//!
//! | command | treatment |
//! |---|---|
//! | a message | It is queued. If today's rules refuse it, it goes on hold. |
//! | results of deliveries | Only successes are recorded. Other recipients are tried again. |
//! | expiry, eviction, a new level | It is skipped. What is due is done later. |
//! | any other | It is applied. If a person's change is refused, the audit says so. |

use std::collections::BTreeMap;

use holdfast_mail::{Domain, Envelope, MessageId};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::command::Verb;
use prost::Message;

use super::{ConversionReport, customers, mail};
use crate::apply::advance_clock;
use crate::mail::accept;
use crate::{
    CLUSTER, Command, DISPOSE_MAX, Disposal, Kv, KvError, Logged, Origin, Refusal, Reply, Seq, Tx,
    apply, query, row, tables,
};

/// The last reply of mail that a conversion has put on hold. Operators filter by its first word.
pub const HELD_REPLY: &str =
    "converted: an older release may have accepted this message, and today's rules refuse it";

/// The level at which this batch founds a cluster, if it does.
pub fn founding_level(batch: &[u8]) -> Result<Option<u32>, KvError> {
    let batch = proto::Batch::decode(batch).map_err(unreadable)?;
    for command in &batch.commands {
        if let Some(Verb::Bootstrap(bootstrap)) = verb(command)? {
            return Ok(Some(bootstrap.level));
        }
    }
    Ok(None)
}

#[derive(Default)]
pub(super) struct LogTail {
    report: ConversionReport,
    /// Refused messages stay queued until the end of the tail, so that a later delivery or disposal finds them.
    refused: BTreeMap<Domain, Vec<(MessageId, Seq)>>,
    /// The position of the last command.
    last: Option<Logged>,
}

impl LogTail {
    pub(super) fn apply(
        &mut self,
        kv: &mut dyn Kv,
        index: u64,
        batch: &[u8],
    ) -> Result<(), KvError> {
        let batch = proto::Batch::decode(batch).map_err(unreadable)?;
        let at = advance_clock(kv, holdfast_mail::Timestamp(batch.at_ms))?;
        for (position, bytes) in (0..).zip(&batch.commands) {
            let when = Logged {
                index,
                position,
                at,
            };
            self.last = Some(when);
            let effects = &mut Vec::new();
            let tx = &mut Tx::new(kv, when, effects);
            if !self.apply_retired(tx, bytes)? {
                let command = mail::retired::decode_command(bytes).map_err(unreadable)?;
                self.apply_command(tx, command)?;
            }
        }
        Ok(())
    }

    /// Applies the command if it is one that today's nodes do not have. Returns whether it is.
    fn apply_retired(&mut self, tx: &mut Tx<'_>, command: &[u8]) -> Result<bool, KvError> {
        let (inner, person) = match verb(command)? {
            Some(Verb::Audited(audited)) => (verb(&audited.command)?, Some(audited)),
            other => (other, None),
        };
        let Some(inner) = inner else { return Ok(false) };
        let Some(reply) = customers::apply_retired(tx, &inner)? else {
            return Ok(false);
        };
        if let Some(proto::Audited {
            who, from, says, ..
        }) = person
        {
            self.note(tx, who, from, says, reply)?;
        }
        Ok(true)
    }

    /// Adds the audit's entry for a person's change that has got this reply.
    fn note(
        &mut self,
        tx: &mut Tx<'_>,
        who: String,
        from: String,
        mut says: String,
        reply: Reply,
    ) -> Result<(), KvError> {
        if let Reply::Refused(refusal) = reply {
            self.report.not_applied.push((says.clone(), refusal));
            says = format!("not applied: {says}");
        }
        let command = Box::new(Command::Note);
        tx.apply(&Command::Audited {
            who,
            from,
            says,
            command,
        })
        .map(drop)
    }

    fn apply_command(&mut self, tx: &mut Tx<'_>, mut command: Command) -> Result<(), KvError> {
        match &mut command {
            skipped if is_skipped(skipped) => return Ok(()),
            Command::Settle { outcomes, .. } => outcomes.retain(|it| it.verdict.is_delivered()),
            // No node can be asked whether it has answered an equal message. A duplicate costs less than a loss.
            Command::Receive { origin, .. } => {
                *origin = Origin {
                    wants_confirmation: false,
                    ..*origin
                };
            }
            _ => {}
        }
        match (tx.apply(&command)?, command) {
            (Reply::Done, Command::Bootstrap { .. }) => super::raise(tx),
            (
                reply @ Reply::Refused(_),
                Command::Audited {
                    who, from, says, ..
                },
            ) => self.note(tx, who, from, says, reply),
            (Reply::Refused(refusal), command) => match message_in(&command) {
                Some(envelope) => self.keep(tx, envelope, refusal),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Stores a refused message, unless no release would have accepted it.
    fn keep(
        &mut self,
        tx: &mut Tx<'_>,
        envelope: &Envelope,
        refusal: Refusal,
    ) -> Result<(), KvError> {
        if matches!(
            refusal,
            Refusal::Cancelled | Refusal::Stale | Refusal::Malformed
        ) {
            return Ok(());
        }
        let Reply::Accepted { seq } = accept::queue_unchecked(tx, envelope)? else {
            // It has a recipient without a domain.
            return Ok(());
        };
        for domain in envelope.domains() {
            self.refused
                .entry(domain)
                .or_default()
                .push((envelope.id, seq));
        }
        self.report.on_hold.push((envelope.id, refusal));
        Ok(())
    }

    /// Puts the refused messages on hold.
    pub(super) fn finish(self, kv: &mut dyn Kv) -> Result<ConversionReport, KvError> {
        let Some(mut when) = self.last else {
            return Ok(self.report);
        };
        for (domain, messages) in &self.refused {
            for part in messages.chunks(DISPOSE_MAX) {
                // Each change needs its own position in the audit.
                when.step();
                let hold = Command::Dispose {
                    domain: domain.clone(),
                    how: Disposal::Hold,
                    messages: part.iter().map(|(id, _)| *id).collect(),
                    queued: false,
                    by: CLUSTER.to_owned(),
                    states: Vec::new(),
                };
                apply(kv, when, &hold, &mut Vec::new())?;
            }
            for (_, seq) in messages {
                let key = tables::in_queue(tables::ON_HOLD, domain, *seq);
                if let Some(held) = row::get(kv, &key)? {
                    let last_reply = HELD_REPLY.to_owned();
                    row::put(kv, &key, &proto::QueueRow { last_reply, ..held });
                }
            }
        }
        let mut report = self.report;
        let mut open = Vec::new();
        for (id, refusal) in report.on_hold {
            open.extend(query::is_open(kv, id)?.then_some((id, refusal)));
        }
        report.on_hold = open;
        Ok(report)
    }
}

fn is_skipped(command: &Command) -> bool {
    match command {
        Command::Audited { command, .. } => is_skipped(command),
        Command::Review { .. }
        | Command::Sweep
        | Command::EvictContent { .. }
        | Command::EvictCopies { .. }
        | Command::ExpireHeldMail { .. }
        | Command::RaiseLevel { .. } => true,
        _ => false,
    }
}

fn message_in(command: &Command) -> Option<&Envelope> {
    match command {
        Command::Accept { envelope } | Command::Submit { envelope, .. } => Some(envelope),
        Command::Receive { command, .. } => message_in(command),
        _ => None,
    }
}

fn verb(command: &[u8]) -> Result<Option<Verb>, KvError> {
    Ok(proto::Command::decode(command).map_err(unreadable)?.verb)
}

fn unreadable(error: impl std::fmt::Display) -> KvError {
    KvError(format!("an entry of the log cannot be decoded: {error}"))
}
