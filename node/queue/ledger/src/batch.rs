//! The entries of the log, and the bytes of their commands.

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::command::Verb;
use prost::Message;

use crate::{Command, Undecodable, level};

/// Memory is reserved for so many commands before they are decoded. A damaged entry can have millions of empty ones.
const RESERVED_COMMANDS_MAX: usize = 256;

/// One entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The time on the proposer's clock. The logged time is the latest one of all entries.
    pub at: Timestamp,
    pub commands: Vec<Command>,
}

impl Batch {
    pub fn encode(&self) -> Vec<u8> {
        proto::Batch {
            at_ms: self.at.0,
            commands: self.commands.iter().map(|c| c.encode().into()).collect(),
        }
        .encode_to_vec()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Undecodable> {
        let batch = proto::Batch::decode(bytes).map_err(|e| Undecodable::damaged("batch", &e))?;
        let mut commands = Vec::with_capacity(batch.commands.len().min(RESERVED_COMMANDS_MAX));
        for command in &batch.commands {
            commands.push(Command::decode(command)?);
        }
        let at = Timestamp(batch.at_ms);
        Ok(Self { at, commands })
    }
}

impl Command {
    pub fn encode(&self) -> Vec<u8> {
        let verb = Some(self.to_wire());
        proto::Command { verb }.encode_to_vec()
    }

    /// # Errors
    /// The bytes are damaged, or have something that only a newer version knows.
    pub fn decode(bytes: &[u8]) -> Result<Self, Undecodable> {
        Self::from_known_verb(verb(bytes)?)
    }

    fn from_known_verb(verb: Verb) -> Result<Self, Undecodable> {
        let command = Self::from_wire(verb)?;
        if let Self::RaiseLevel { level, .. } | Self::Bootstrap { level, .. } = &command {
            level::known(*level)?;
        }
        Ok(command)
    }

    /// Decodes a command that contains no other. So deeply nested bytes cannot use up the stack.
    pub(crate) fn decode_plain(bytes: &[u8]) -> Result<Self, Undecodable> {
        match verb(bytes)? {
            Verb::Audited(_) | Verb::Receive(_) => Err(Undecodable::field("command")),
            plain => Self::from_known_verb(plain),
        }
    }
}

pub(crate) fn verb(bytes: &[u8]) -> Result<Verb, Undecodable> {
    let command = proto::Command::decode(bytes).map_err(|e| Undecodable::damaged("command", &e))?;
    command.verb.ok_or(Undecodable::unknown("command"))
}
