//! Commands and values that only logs below level 10 have.

use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::command::Verb;
use prost::Message;
use prost::bytes::Bytes;

use crate::batch::verb;
use crate::{Command, Undecodable};

/// The pattern of the verbs that are no [`Command`].
macro_rules! retired_verbs {
    () => {
        Verb::NotePassed(_) | Verb::SetInboxNames(_) | Verb::SetPrivateAddresses(_)
    };
}

pub(crate) use retired_verbs;

/// Decodes a command of any release. A retired one becomes a Note, also inside an Audited. A Settle loses its skipped
/// attempts, so their recipients stay queued.
pub(in crate::migration) fn decode_command(bytes: &[u8]) -> Result<Command, Undecodable> {
    let current = match verb(bytes)? {
        Verb::Audited(mut audited) => {
            audited.command = encoded(successor(verb(&audited.command)?));
            Verb::Audited(audited)
        }
        other => successor(other),
    };
    Command::decode(&encoded(current))
}

fn successor(verb: Verb) -> Verb {
    match verb {
        retired_verbs!() => Verb::Note(proto::Note {}),
        Verb::Settle(mut settle) => {
            (settle.outcomes).retain(|outcome| outcome.verdict() != proto::Verdict::Spared);
            Verb::Settle(settle)
        }
        other => other,
    }
}

fn encoded(verb: Verb) -> Bytes {
    proto::Command { verb: Some(verb) }.encode_to_vec().into()
}
