//! Every written value can be read, today and by every later version.

mod accounts;
mod cluster;
mod domains;
#[path = "../scenarios/files.rs"]
mod files;
mod messages;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

use holdfast_ledger::{Batch, Command, Refusal, Replies, Reply, Seq, level};
use holdfast_mail::{Domain, MessageId, NodeId, Timestamp};

const NODE: NodeId = NodeId(12);
const ID: MessageId = MessageId(10);

#[test]
fn every_command_is_read_back_as_written() {
    let commands = commands();
    for verb in Command::VERBS {
        let has_example = commands.iter().any(|command| command.verb() == *verb);
        assert!(
            has_example,
            "{verb} has no example; add a line `bytes` to its scenario"
        );
    }
    for command in &commands {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(command));
    }
    let batch = Batch {
        at: Timestamp(1_800_000_000_000),
        commands,
    };
    assert_eq!(Batch::decode(&batch.encode()), Ok(batch));
}

#[test]
fn every_reply_is_read_back_as_written() {
    let replies = replies();
    for reply in &replies {
        assert_eq!(Reply::decode(&reply.encode()).as_ref(), Ok(reply));
    }
    let replies = Replies(replies);
    assert_eq!(Replies::decode(&replies.encode()), Ok(replies));
}

/// `released.txt` has the bytes that released versions wrote. If an example has other bytes now, a tag was renumbered
/// or reused, and existing logs could no longer be read. `BLESS=1` adds the lines of new examples. No line may change.
#[test]
fn the_encoding_is_the_one_that_is_in_the_field() {
    let commands = examples();
    let commands = commands
        .iter()
        .map(|command| format!("{} {}", command.verb(), hex(&command.encode())));
    let replies = replies();
    let replies = replies
        .iter()
        .map(|reply| format!("{reply:?} {}", hex(&reply.encode())));
    let now: BTreeSet<String> = commands.chain(replies).collect();

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/encoding/released.txt");
    let mut text = fs::read_to_string(&path).unwrap();
    let written: BTreeSet<String> = text.lines().map(str::to_owned).collect();
    let changed: Vec<_> = written.difference(&now).collect();
    assert!(
        changed.is_empty(),
        "no example has these bytes: {changed:#?}"
    );
    let new: Vec<_> = now.difference(&written).collect();
    if env::var_os("BLESS").is_some() {
        for line in new {
            writeln!(text, "{line}").unwrap();
        }
        fs::write(&path, text).unwrap();
    } else {
        assert!(new.is_empty(), "new examples: {new:#?}");
    }
}

#[test]
fn what_a_newer_version_wrote_is_not_guessed_at() {
    let unknown_verb = [0xfa, 0x3f, 0x00]; // tag 1023, an empty message
    assert!(Command::decode(&unknown_verb).is_err());
    assert!(Reply::decode(&unknown_verb).is_err());
    assert!(Command::decode(b"").is_err() && Reply::decode(b"").is_err());

    let unknown_refusal = [0x50, 0x7f];
    assert!(Reply::decode(&unknown_refusal).is_err());

    let mut unknown_verdict = messages::settle().encode();
    let verdict = unknown_verdict
        .windows(2)
        .position(|pair| pair == [0x18, 0x01])
        .unwrap();
    unknown_verdict[verdict + 1] = 0x7f;
    assert!(Command::decode(&unknown_verdict).is_err());

    // One unknown command makes the whole batch invalid, because half an entry must not be applied.
    let mut batch = Batch {
        at: Timestamp(1),
        commands: vec![Command::Sweep],
    }
    .encode();
    batch.extend([0x12, unknown_verb.len() as u8]);
    batch.extend(unknown_verb);
    assert!(Batch::decode(&batch).is_err());
}

#[test]
fn however_deep_bytes_are_nested_the_stack_is_not() {
    let by = |command| Command::Audited {
        who: String::new(),
        from: String::new(),
        says: String::new(),
        command: Box::new(command),
    };
    assert!(Command::decode(&by(Command::Sweep).encode()).is_ok());
    assert!(Command::decode(&by(by(Command::Sweep)).encode()).is_err());
}

/// A version that guessed the meaning would have different state.
#[test]
fn a_level_of_a_later_version_is_not_understood() {
    let raise = |level| Command::RaiseLevel {
        level,
        members: Vec::new(),
    };
    assert!(Command::decode(&raise(level::NEWEST).encode()).is_ok());
    assert!(Command::decode(&raise(level::NEWEST + 1).encode()).is_err());
}

/// Otherwise a node of an intermediate version would get a command that it does not know.
#[test]
fn no_command_is_of_a_level_that_is_still_to_come() {
    for command in commands() {
        assert!(
            (level::PREVIOUS..=level::NEWEST).contains(&command.level()),
            "{command:?}"
        );
    }
}

#[test]
fn bytes_cut_short_are_an_error_and_no_panic() {
    for command in commands() {
        let whole = command.encode();
        for end in 0..whole.len() {
            assert_ne!(Command::decode(&whole[..end]).as_ref(), Ok(&command));
        }
    }
}

#[test]
fn neither_addresses_nor_keys_are_in_the_debug_text() {
    for command in commands() {
        assert_eq!(format!("{command:?}"), format!("<{}>", command.verb()));
    }
}

fn commands() -> Vec<Command> {
    [examples(), of_scenarios()].concat()
}

/// The commands whose bytes stand in a scenario. The scenario checks that they stay the same.
fn of_scenarios() -> Vec<Command> {
    let mut commands = Vec::new();
    for file in files::scenarios() {
        let text = fs::read_to_string(file).unwrap();
        for line in text.lines().filter_map(|line| line.strip_prefix("bytes ")) {
            let (hex, _) = line.split_once(' ').expect(line);
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect(line);
            let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
            commands.push(Command::decode(&bytes).expect(line));
        }
    }
    commands
}

/// Commands with values that a scenario has no words for.
fn examples() -> Vec<Command> {
    [
        messages::commands(),
        domains::commands(),
        accounts::commands(),
        cluster::commands(),
    ]
    .concat()
}

fn domain() -> Domain {
    Domain::parse("example.org").unwrap()
}

fn replies() -> Vec<Reply> {
    use Refusal as R;
    let until = Timestamp(1_800_000_000_000);
    let mut replies = vec![
        Reply::Done,
        Reply::Accepted { seq: Seq(0) },
        Reply::Accepted { seq: Seq(u64::MAX) },
        Reply::Cancelled,
        Reply::AlreadyAccepted,
        Reply::Equal {
            message: MessageId(5),
            client_may_be_gone: true,
        },
        Reply::Lease { epoch: 1, until },
        Reply::LeaseHeld {
            node: NodeId(2),
            until,
        },
        Reply::Renewed { epochs: vec![] },
        Reply::Renewed { epochs: vec![0, 3] },
        Reply::Member(NodeId(4)),
        Reply::Flushed { messages: 0 },
        Reply::Swept { more: false },
        Reply::Swept { more: true },
    ];
    replies.extend(
        [
            R::UnknownDomain,
            R::DomainExists,
            R::DomainHasMail,
            R::Cancelled,
            R::Stale,
            R::Malformed,
            R::Fenced,
            R::BadToken,
            R::TooManyInvitations,
            R::NameTaken,
            R::TryAgain,
            R::AlreadyBootstrapped,
            R::UnknownNode,
            R::LastMember,
        ]
        .map(Reply::Refused),
    );
    replies.extend(
        [
            R::DsnChanged,
            R::FullForNow,
            R::FullForGood,
            R::VerifyCacheFull,
        ]
        .map(Reply::Refused),
    );
    replies.extend(
        [
            R::UnknownPlan,
            R::PlanExists,
            R::PlanInUse,
            R::TooManyPlans,
            R::NoSteps,
        ]
        .map(Reply::Refused),
    );
    replies.extend(
        [
            R::UnknownAccount,
            R::AccountExists,
            R::AccountLocked,
            R::CodeUsed,
            R::TooManyTokens,
            R::NeedsNoReceiveSession,
            R::OtherReceiveSession,
            R::DrillUnderWay,
            R::UnknownDrill,
            R::TooManySchedules,
            R::TooManyRecipients,
            R::RotationUnderWay,
            R::NoRotation,
            R::AuthorityInUse,
            R::NotGranted,
            R::TooManyGranted,
            R::NoAcme,
            R::WouldStop,
            R::NotFinalized,
        ]
        .map(Reply::Refused),
    );
    replies.push(Reply::Disposed {
        messages: 3,
        more: true,
    });
    replies
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}
