//! Conversions of old states with the ends of their logs. `cluster-tests/releases/` has the real data of each release.

use std::time::Duration;

use holdfast_mail::{Address, BodyRef, Domain, Envelope, NodeId, Recipient, Timestamp};

use super::*;
use crate::{
    AttemptResult, AttemptStatus, Batch, Command, Member, MemoryKv, PolicyChange, Primary, Reply,
    Seq, apply, apply_batch,
};

const BEGIN: Timestamp = Timestamp(1_800_000_000_000);
const DAY: Duration = Duration::from_secs(24 * 3600);
const NODE: NodeId = NodeId(1);
const OLD: u32 = level::PREVIOUS - 1;

fn home() -> Domain {
    Domain::parse("home.example").unwrap()
}

/// The first commands of a cluster with one domain, whose quota has room for two messages.
fn founding(level: u32) -> Vec<Command> {
    let first = Member {
        id: NODE,
        name: "n1".into(),
        region: "eu".into(),
        cluster_address: "n1.example:7400".into(),
        smtp_name: "n1.example".into(),
        smtp_address: "n1.example:25".into(),
    };
    let (host, port) = ("mx.example".into(), 25);
    vec![
        Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: Vec::new(),
            ca_key: Vec::new(),
            first,
            level,
        },
        Command::SetDomain {
            domain: home(),
            primary: Primary { host, port },
            must_be_new: true,
            must_exist: false,
        },
        quota(2),
    ]
}

fn quota(messages: u64) -> Command {
    let change = PolicyChange {
        quota_messages: Some(messages),
        ..PolicyChange::default()
    };
    let domain = home();
    Command::SetPolicy { domain, change }
}

fn id(number: u64) -> MessageId {
    MessageId::new(BEGIN, number.into())
}

fn accept(number: u64) -> Command {
    let body = BodyRef {
        id: id(number),
        len: 100,
        digest: [0; 32],
    };
    let to = Recipient::new(Address::parse("joe@home.example", false).unwrap());
    let envelope = Envelope::new(body, vec![to]);
    Command::Accept { envelope }
}

/// Each command of the state and of the tail is an entry. The first one has the index 1.
fn converted(state: Vec<Command>, tail: Vec<Command>) -> (MemoryKv, ConversionReport) {
    let mut kv = MemoryKv::new();
    for (index, command) in (1..).zip(&state) {
        let at = apply::advance_clock(&mut kv, BEGIN).unwrap();
        let position = 0;
        let when = Logged {
            index,
            position,
            at,
        };
        apply(&mut kv, when, command, &mut Vec::new()).unwrap();
    }
    let applied = state.len() as u64;
    let tail = (applied + 1..).zip(tail).map(|(index, command)| {
        let (at, commands) = (BEGIN, vec![command]);
        Ok((index, Batch { at, commands }.encode()))
    });
    let report = convert(&mut kv, applied, tail).unwrap();
    assert_eq!(query::level(&kv), Ok(level::NEWEST));
    assert_eq!(is_rewriting(&kv), Ok(false));
    (kv, report)
}

fn enter(kv: &mut MemoryKv, index: u64, at: Timestamp, command: Command) -> Result<Reply, KvError> {
    let commands = vec![command];
    Ok(apply_batch(kv, index, &Batch { at, commands }, &mut Vec::new())?.remove(0))
}

fn queued(kv: &MemoryKv) -> Vec<MessageId> {
    let rows = query::queued(kv, &home(), None, 99).unwrap();
    rows.iter().map(|row| row.message).collect()
}

#[test]
fn mail_in_the_tail_is_queued_and_what_todays_rules_refuse_is_on_hold() {
    let cancel = Command::Cancel { message: id(4) };
    let tail = vec![accept(1), accept(2), accept(3), cancel, accept(4)];
    let (kv, report) = converted(founding(OLD), tail);
    assert_eq!(queued(&kv), [id(1), id(2)]);
    let held = query::on_hold(&kv, &home(), None, 99).unwrap();
    let held = Vec::from_iter(
        held.iter()
            .map(|row| (row.message, row.last_reply.as_str())),
    );
    assert_eq!(held, [(id(3), HELD_REPLY)]);
    assert_eq!(report.on_hold, [(id(3), Refusal::FullForNow)]);
    assert_eq!(query::total(&kv).unwrap().messages, 3);
    let audit = format!("{:?}", query::audit(&kv).unwrap());
    assert!(audit.contains("hold"), "{audit}");
}

#[test]
fn a_node_that_has_applied_nothing_converts_its_whole_log() {
    let (kv, _) = converted(Vec::new(), [founding(OLD), vec![accept(1)]].concat());
    assert_eq!(queued(&kv), [id(1)]);
    assert_eq!(query::members(&kv).unwrap().len(), 1);
}

#[test]
fn deliveries_in_the_tail_count_and_other_results_do_not() {
    let result = |number, verdict| AttemptResult {
        message: id(number),
        recipient: 0,
        verdict,
        reply: "an answer".into(),
        is_by_filter: false,
        is_client_named: false,
    };
    let lease = Command::AcquireLease {
        domain: home(),
        node: NODE,
        ttl_ms: 6_000,
    };
    let settle = Command::Settle {
        domain: home(),
        node: NODE,
        epoch: Seq::new(4, 0).0,
        outcomes: vec![
            result(1, AttemptStatus::Delivered),
            result(2, AttemptStatus::RefusedForAll),
            result(3, AttemptStatus::Delivered),
        ],
    };
    let tail = vec![lease, accept(1), accept(2), accept(3), settle];
    let (kv, report) = converted(founding(OLD), tail);
    assert_eq!(queued(&kv), [id(2)]);
    assert_eq!(
        report.on_hold,
        [],
        "the message beyond the quota was delivered"
    );
    assert_eq!(query::total(&kv).unwrap().messages, 1);
}

#[test]
fn a_persons_change_that_is_refused_is_reported() {
    let remove = Command::Audited {
        who: "ann".into(),
        from: String::new(),
        says: "domain removed".into(),
        command: Box::new(Command::RemoveDomain { domain: home() }),
    };
    let (kv, report) = converted(founding(OLD), vec![accept(1), remove]);
    assert_eq!(queued(&kv), [id(1)]);
    assert_eq!(report.not_applied.len(), 1);
    let audit = format!("{:?}", query::audit(&kv).unwrap());
    assert!(audit.contains("not applied: domain removed"), "{audit}");
}

#[test]
fn an_entry_that_cannot_be_decoded_fails_the_conversion() {
    let tail = [Ok((1, [0xff]))];
    assert!(convert(&mut MemoryKv::new(), 0, tail).is_err());
}

#[test]
fn the_wait_for_a_conversion_is_added_to_the_lifetime_once() {
    let (mut kv, _) = converted([founding(OLD), vec![accept(1)]].concat(), Vec::new());
    let policy = query::policy(&kv, &home()).unwrap();
    let end = |kv: &MemoryKv| {
        let rows = query::queued(kv, &home(), None, 1).unwrap();
        rows[0].expires_at(&policy, BEGIN).unwrap()
    };
    let before = end(&kv);
    let waited = 100 * DAY;
    let review = Command::Review {
        domain: home(),
        seqs: vec![Seq::new(4, 0)],
        routine: Vec::new(),
    };
    assert!(BEGIN.plus(waited) > before);
    enter(&mut kv, 5, BEGIN.plus(waited), review.clone()).unwrap();
    assert_eq!(queued(&kv), [id(1)]);
    enter(&mut kv, 6, BEGIN.plus(waited + DAY), Command::Note).unwrap();
    assert_eq!(end(&kv), before.plus(waited));
    enter(&mut kv, 7, before.plus(waited + DAY), review).unwrap();
    assert_eq!(queued(&kv), []);
}

#[test]
fn no_entry_is_applied_below_the_previous_level() {
    let mut kv = MemoryKv::new();
    let bootstrap = founding(OLD).remove(0);
    assert!(enter(&mut kv.clone(), 1, BEGIN, bootstrap.clone()).is_err());
    let (index, position, at) = (1, 0, BEGIN);
    apply(
        &mut kv,
        Logged {
            index,
            position,
            at,
        },
        &bootstrap,
        &mut Vec::new(),
    )
    .unwrap();
    assert!(enter(&mut kv, 2, BEGIN, Command::Note).is_err());
}

#[test]
fn sweeps_rewrite_the_rows_in_bounded_steps_after_a_finalization() {
    let mut kv = MemoryKv::new();
    let mut index = 0;
    let mut next = |kv: &mut MemoryKv, command| {
        index += 1;
        enter(kv, index, BEGIN, command).unwrap()
    };
    let rows = 3 * rewrite::ROWS_A_STEP;
    let note = Command::Audited {
        who: "ann".into(),
        from: String::new(),
        says: "a note".into(),
        command: Box::new(Command::Note),
    };
    for command in founding(level::PREVIOUS)
        .into_iter()
        .chain(vec![note; rows])
    {
        next(&mut kv, command);
    }
    assert_eq!(is_rewriting(&kv), Ok(false));
    let (level, members) = (level::NEWEST, vec![NODE]);
    next(&mut kv, Command::RaiseLevel { level, members });
    let mut steps = 0;
    while is_rewriting(&kv).unwrap() {
        steps += 1;
        let more = next(&mut kv, Command::Sweep) == Reply::Swept { more: true };
        assert_eq!(is_rewriting(&kv), Ok(more));
    }
    assert!((3..=8).contains(&steps), "{steps}");
}

/// `level5.log` has random logs of the second release 0.1.0. A line has the index of an entry, and its bytes.
#[test]
fn random_logs_of_an_old_release_convert_without_losing_a_message() {
    let mut logs: Vec<Vec<(u64, Vec<u8>)>> = Vec::new();
    for line in include_str!("level5.log").lines() {
        let (index, hex) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        if index == "1" {
            logs.push(Vec::new());
        }
        let entry = (0..hex.len()).step_by(2).map(byte).collect();
        logs.last_mut()
            .unwrap()
            .push((index.parse().unwrap(), entry));
    }
    let mut checked = 0;
    for log in &logs {
        // Each cut ends with a message, so that no later entry has ended it.
        for (end, (_, entry)) in log.iter().enumerate() {
            let last = Batch::decode(entry).unwrap().commands.pop();
            let Some(Command::Accept { envelope }) = last else {
                continue;
            };
            let mut kv = MemoryKv::new();
            convert(&mut kv, 0, log[..=end].iter().cloned().map(Ok)).unwrap();
            let is_stored = query::envelope(&kv, envelope.id).unwrap().is_some();
            let has_ended = query::marked_at(&kv, envelope.id).unwrap().is_some();
            assert!(is_stored || has_ended, "entry {end}");
            checked += 1;
        }
    }
    assert!(checked >= 100, "{checked}");
}
