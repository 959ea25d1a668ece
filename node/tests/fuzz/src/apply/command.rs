//! Commands chosen by bytes.

use std::net::SocketAddr;

use holdfast_ledger::members::drill::{
    DrillEvent, DrillKind, DrillPlan, DrillReport, DrillSchedule,
};
use holdfast_ledger::{
    AttemptResult, AttemptStatus, Command, Disposal, Member, NETWORKS_MAX, Observation, Origin,
    PickupAcl, PlanChange, PolicyChange, Primary, ReportFate, ReportOutcome, Role, Route, RouteTls,
    Seq, State, level,
};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    Address, Authentication, BodyRef, Domain, Envelope, MessageId, Network, NodeId, Notify, Proof,
    Recipient, ReversePath, Timestamp,
};

use super::credentials::{account_change, acme};
use super::{HOUR_MS, Log, START, by_name, notices, people, provider, sign_on};
use crate::choices::Choices;

const DOMAINS: [&str; 4] = ["a.example", "b.example", "a.example.org", "example"];

/// Kinds of command to choose from. The last ones choose from the ledger's own list.
const KINDS: u64 = 64;

/// A command that wraps another is not nested further, because the decoder would not read it.
pub(super) fn command(choices: &mut Choices<'_>, now: u64, log: &Log) -> Command {
    match choices.below(KINDS) {
        32 => Command::Audited {
            who: "operator".to_owned(),
            from: "192.0.2.1".to_owned(),
            says: "did something".to_owned(),
            command: {
                let kind = choices.below(KINDS);
                Box::new(plain(kind, choices, now, log))
            },
        },
        5 => Command::Receive {
            command: Box::new(Command::Accept {
                envelope: envelope(choices, now),
            }),
            origin: Origin {
                fingerprint: [choices.below(3) as u8; 16],
                node: node(choices, log),
                client_may_be_gone: choices.flag(),
                besides: choices.flag().then(|| id(choices, now)),
                primary_may_have_it: choices.flag(),
                is_beyond_quota: choices.below(4) == 1,
                wants_confirmation: choices.below(4) == 1,
            },
        },
        kind => plain(kind, choices, now, log),
    }
}

fn plain(kind: u64, choices: &mut Choices<'_>, now: u64, log: &Log) -> Command {
    match kind {
        0..=5 => Command::Accept {
            envelope: envelope(choices, now),
        },
        44 => Command::Submit {
            account: "ann".to_owned(),
            envelope: envelope(choices, now),
        },
        6 => Command::Cancel {
            message: id(choices, now),
        },
        7 if choices.flag() => Command::SetPrimary {
            domain: domain(choices),
            primary: primary(choices),
            route: route(choices),
            must_be_new: choices.below(4) == 1,
            must_exist: choices.below(4) == 1,
        },
        7 => Command::SetDomain {
            domain: domain(choices),
            primary: primary(choices),
            must_be_new: choices.below(4) == 1,
            must_exist: choices.below(4) == 1,
        },
        8 => Command::RemoveDomain {
            domain: domain(choices),
        },
        9 => bootstrap(level::PREVIOUS),
        10 => Command::Invite {
            token_id: [choices.byte() % 4; 16],
            secret_hash: [choices.byte() % 2; 32],
            expires_at: Timestamp(now.saturating_add(choices.below(1000) * 1000)),
        },
        11 => Command::Redeem {
            token_id: [choices.byte() % 4; 16],
            secret_hash: [choices.byte() % 2; 32],
            member: member(choices.below(5)),
        },
        12 => Command::RemoveMember {
            node: node(choices, log),
        },
        13 => Command::AcquireLease {
            domain: domain(choices),
            node: node(choices, log),
            ttl_ms: choices.below(100_000) * 10,
        },
        14 => Command::RenewLeases {
            node: node(choices, log),
            leases: (0..choices.below(3))
                .map(|_| (domain(choices), epoch(choices, log)))
                .collect(),
            ttl_ms: choices.below(300) * 1000,
        },
        15 => Command::ReleaseLease {
            domain: domain(choices),
            node: node(choices, log),
            epoch: epoch(choices, log),
        },
        18 => Command::Flush {
            domain: domain(choices),
            via: "etrn".into(),
        },
        16 | 17 | 19 | 20 => Command::Settle {
            domain: domain(choices),
            node: node(choices, log),
            epoch: epoch(choices, log),
            outcomes: (0..choices.below(6))
                .map(|_| outcome(choices, now))
                .collect(),
        },
        21 => Command::LeaseBounceSender {
            node: node(choices, log),
            ttl_ms: choices.below(100_000) * 10,
            epoch: [0, epoch(choices, log)][choices.below(2) as usize],
        },
        22 => Command::Report {
            node: node(choices, log),
            epoch: epoch(choices, log),
            about: id(choices, now),
            kind: [Kind::Failed, Kind::Delayed][choices.below(2) as usize],
            version: seq(choices, log).0,
            envelope: envelope(choices, now),
            merged: (0..choices.below(4) / 3)
                .map(|_| (id(choices, now), seq(choices, log).0))
                .collect(),
        },
        23 => Command::SettleReports {
            node: node(choices, log),
            epoch: epoch(choices, log),
            outcomes: (0..choices.below(3))
                .map(|_| ReportOutcome {
                    seq: seq(choices, log),
                    fate: [
                        ReportFate::Delivered,
                        ReportFate::Deferred,
                        ReportFate::Dropped,
                    ][choices.below(3) as usize],
                    reply: "said".into(),
                })
                .collect(),
        },
        24 => Command::Dispose {
            domain: domain(choices),
            how: [
                Disposal::Requeue,
                Disposal::Discard,
                Disposal::Bounce,
                Disposal::Hold,
                Disposal::Release,
                Disposal::Delete,
                Disposal::Undelete,
                Disposal::Redeliver,
                Disposal::Dismiss,
                Disposal::Purge,
            ][choices.below(10) as usize],
            messages: (0..choices.below(3)).map(|_| id(choices, now)).collect(),
            queued: choices.flag(),
            by: "operator".into(),
            states: [State::OPEN, State::FINISHED]
                .concat()
                .into_iter()
                .skip(choices.below(16) as usize)
                .take(2)
                .collect(),
        },
        25 if choices.flag() => Command::Recheck {
            message: id(choices, now),
            proof: proof(choices),
        },
        25 | 26 => Command::Review {
            domain: domain(choices),
            seqs: (0..choices.below(4)).map(|_| seq(choices, log)).collect(),
            routine: (0..choices.below(2)).map(|_| seq(choices, log)).collect(),
        },
        27 => Command::SetPolicy {
            domain: domain(choices),
            change: policy(choices),
        },
        28 => Command::SetRecipients {
            domain: domain(choices),
            add: (0..choices.below(3)).map(|n| n.to_string()).collect(),
            remove: (0..choices.below(2)).map(|n| n.to_string()).collect(),
            clear: choices.flag(),
        },
        29 => Command::SetPickupAcl {
            domain: domain(choices),
            pickup_acl: match choices.below(3) {
                0 => PickupAcl::Anybody,
                1 => PickupAcl::Networks(Network::parse("192.0.2.0/24").into_iter().collect()),
                // One too many.
                _ => PickupAcl::Networks(
                    (0..=NETWORKS_MAX)
                        .filter_map(|_| Network::parse("::/0").ok())
                        .collect(),
                ),
            },
        },
        30 | 31 => Command::OfAccount {
            name: ["ann", "joe@a.example", "No Name"][choices.below(3) as usize].to_owned(),
            change: account_change(choices),
        },
        33 if choices.flag() => Command::SetDrained {
            node: node(choices, log),
            drained: choices.flag(),
        },
        33 => Command::RaiseLevel {
            level: level::NEWEST - choices.below(2) as u32,
            members: (0..choices.below(4)).map(|_| node(choices, log)).collect(),
        },
        34 => Command::RenewReceiveSession {
            domain: domain(choices),
            session: [choices.below(2) as u8; 16],
            account: "ann".to_owned(),
            to: SocketAddr::from(([192, 0, 2, 7], choices.below(2) as u16)),
            over: choices.flag().then_some(NodeId(1)),
            ttl_ms: choices.below(200_000),
        },
        35 => Command::EndReceiveSession {
            domain: domain(choices),
            session: [choices.below(2) as u8; 16],
        },
        45 => Command::BeginDrill {
            id: id(choices, now),
            plan: DrillPlan {
                kind: DrillKind::NodeLoss.into(),
                nodes: (0..choices.below(3)).collect(),
                coordinator: choices.below(4),
                duration_ms: choices.below(4_000_000),
                rate: choices.below(3) as u32,
                ..DrillPlan::default()
            },
        },
        46 => Command::NoteDrill {
            id: id(choices, now),
            event: DrillEvent {
                at_ms: choices.below(9),
                what: "x".repeat(choices.below(400) as usize),
            },
        },
        47 => Command::EndDrill {
            id: id(choices, now),
            report: DrillReport::default(),
        },
        48 => Command::ScheduleDrill {
            name: plan(choices),
            schedule: choices.flag().then(|| DrillSchedule {
                kind: DrillKind::LeaderLoss.into(),
                every_ms: choices.below(8_000_000),
                duration_ms: choices.below(9),
                rate: 1,
                ..DrillSchedule::default()
            }),
        },
        42 | 43 => Command::SetPlan {
            name: plan(choices),
            change: plan_change(choices),
            must_be_new: choices.below(4) == 1,
            must_exist: choices.below(4) == 1,
        },
        40 => Command::RemovePlan {
            name: plan(choices),
        },
        41 => Command::Subscribe {
            domain: domain(choices),
            plan: [None, Some(String::new()), Some(plan(choices))][choices.below(3) as usize]
                .clone(),
            extra_steps: [None, Some(0), Some(2), Some(u32::MAX)][choices.below(4) as usize],
            follow: choices.flag(),
        },
        36 => Command::CacheAnswer {
            domain: domain(choices),
            name: ["", "joe", "ann"][choices.below(3) as usize].to_owned(),
            node: node(choices, log),
            takes: choices.flag(),
            reply: "250 ok".to_owned(),
        },
        37 => Command::ForgetAnswers {
            domain: domain(choices),
            names: (0..choices.below(2)).map(|_| "joe".to_owned()).collect(),
        },
        38 => Command::Observe {
            node: node(choices, log),
            seen: (0..choices.below(3))
                .map(|_| Observation {
                    how: None,
                    domain: domain(choices),
                    down: choices.flag().then(|| "refused".to_owned()),
                    began: choices.flag().then(|| {
                        let hour_ago = now.saturating_sub(HOUR_MS);
                        Timestamp(hour_ago.saturating_add(choices.below(3) * HOUR_MS))
                    }),
                })
                .collect(),
        },
        39 if choices.flag() => Command::MergeDomain {
            from: domain(choices),
            into: domain(choices),
        },
        39 => Command::SetRoute {
            domain: domain(choices),
            route: route(choices),
        },
        49 => Command::OfferAuthority {
            authority: [choices.below(2) as u8; 32],
            certificate: vec![1],
            key: vec![2],
            cross: vec![3],
        },
        50 => Command::RetireAuthority {
            authority: [choices.below(2) as u8; 32],
        },
        51 => Command::TrustAuthority {
            node: node(choices, log),
            authority: [choices.below(2) as u8; 32],
            used: choices.flag(),
        },
        52 => Command::Grant {
            name: person(choices),
            role: [Role::Viewer, Role::Operator, Role::Admin][choices.below(3) as usize],
            certificate: [1; 32],
            authority: [2; 32],
            expires_at: Timestamp(now.saturating_add(HOUR_MS)),
        },
        53 => Command::Revoke {
            name: person(choices),
        },
        54 if choices.flag() => Command::ChangeMember {
            member: Member {
                id: node(choices, log),
                ..member(choices.below(5))
            },
        },
        54 if choices.flag() => Command::StageRecipients {
            domain: domain(choices),
            import: id(choices, now),
            piece: choices.byte().into(),
            add: (0..choices.below(3)).map(|n| n.to_string()).collect(),
            remove: (0..choices.below(2)).map(|n| n.to_string()).collect(),
        },
        54 if choices.flag() => Command::ImportRecipients {
            domain: domain(choices),
            import: id(choices, now),
            clear: choices.flag(),
            added: choices.below(3),
            removed: choices.below(2),
        },
        54 => Command::Note,
        55 => Command::Acme {
            change: acme(choices),
        },
        56 | 57 => notices::command(choices, now, log),
        58 | 59 => provider::command(choices),
        60 => people::command(choices, log),
        61 => sign_on::command(choices, now, log),
        _ => by_name::command(choices, now, log).unwrap_or(Command::Sweep),
    }
}

fn person(choices: &mut Choices<'_>) -> String {
    ["ann", "joe", "No Name"][choices.below(3) as usize].to_owned()
}

/// Any one field by its tag, so that a new field is tried too.
fn any_setting(choices: &mut Choices<'_>) -> PolicyChange {
    let tag = 1 + choices.below(64) as u32;
    let mut bytes = Vec::new();
    let value = [0, 1, HOUR_MS, u64::MAX][choices.below(4) as usize];
    prost::encoding::uint64::encode(tag, &value, &mut bytes);
    prost::Message::decode(&bytes[..]).expect("each field of a policy is a number")
}

#[allow(clippy::needless_update, reason = "a new field needs no line here")]
fn policy(choices: &mut Choices<'_>) -> PolicyChange {
    let mut some = |values: [u64; 3]| values.get(choices.below(4) as usize).copied();
    PolicyChange {
        lifetime_ms: some([0, HOUR_MS, u64::MAX]),
        delay_ms: some([0, HOUR_MS / 4, u64::MAX]),
        probation_ms: some([0, HOUR_MS, u64::MAX]),
        quota_bytes: some([0, 300, u64::MAX]),
        quota_messages: some([0, 2, u64::MAX]),
        full_for_good: some([0, 1, 1]).map(|flag| flag == 1),
        listed_only: some([0, 1, 0]).map(|flag| flag == 1),
        signed_in_only: some([0, 1, 1]).map(|flag| flag == 1),
        delimiter: some([0, '+' as u64, u64::from(u32::MAX)]).map(|point| point as u32),
        verify: some([0, 1, 1]).map(|flag| flag == 1),
        yes_ms: some([0, HOUR_MS, u64::MAX]),
        no_ms: some([0, HOUR_MS, u64::MAX]),
        probe_ms: some([0, HOUR_MS, u64::MAX]),
        defer: some([0, 1, 1]).map(|flag| flag == 1),
        ping: some([0, 1, 1]).map(|flag| flag == 1),
        atrn: some([0, 1, 1]).map(|flag| flag == 1),
        at_host: some([0, 1, 1]).map(|flag| flag == 1),
        sender_check: some([0, 1, 99]).map(|what| what as i32),
        pass: some([0, 1, 1]).map(|flag| flag == 1),
        filter: some([0, 2, 99]).map(|what| what as i32),
        ..any_setting(choices)
    }
}

fn proof(choices: &mut Choices<'_>) -> Proof {
    [
        Proof::Authenticated,
        Proof::Unknown,
        Proof::DnsFailed,
        Proof::Forged,
    ][choices.below(4) as usize]
}

fn plan(choices: &mut Choices<'_>) -> String {
    ["small", "large", "no name"][choices.below(3) as usize].to_owned()
}

fn plan_change(choices: &mut Choices<'_>) -> PlanChange {
    let mut some = |values: [u64; 3]| values.get(choices.below(4) as usize).copied();
    PlanChange {
        currency: some([0, 0, 1]).map(|which| ["EUR", "money"][which as usize].to_owned()),
        price: some([0, 500, u64::MAX]),
        quota_bytes: some([0, 300, holdfast_ledger::QUOTA_BYTES_MAX]),
        quota_messages: some([0, 2, u64::MAX]),
        step_bytes: some([0, 100, holdfast_ledger::QUOTA_BYTES_MAX]),
        step_price: some([0, 100, holdfast_ledger::PRICE_MAX]),
        inboxes: some([0, 1, 1]).map(|flag| flag == 1),
        mx_hosts: some([0, 1, 3]).map(|hosts| hosts as u32),
        lifetime_ms: some([0, HOUR_MS, u64::MAX]),
        full_for_good: some([0, 1, 1]).map(|flag| flag == 1),
        probe_ms: some([0, HOUR_MS, u64::MAX]),
        ping: some([0, 1, 1]).map(|flag| flag == 1),
        keep_finished_ms: some([0, HOUR_MS, u64::MAX]),
        send_recipients: some([0, 1, u64::MAX]),
        ..PlanChange::default()
    }
}

/// Usually a value that the log has used.
pub(super) fn seq(choices: &mut Choices<'_>, log: &Log) -> Seq {
    Seq::new(choices.below(log.index + 2), choices.below(2) as u16)
}

pub(super) fn bootstrap(level: u32) -> Command {
    Command::Bootstrap {
        cluster_id: [7; 16],
        ca_certificate: vec![],
        ca_key: vec![],
        first: member(1),
        level,
    }
}

fn member(number: u64) -> Member {
    Member {
        id: NodeId(number),
        name: format!("node{number}"),
        region: String::new(),
        cluster_address: String::new(),
        smtp_name: String::new(),
        smtp_address: String::new(),
    }
}

fn primary(choices: &mut Choices<'_>) -> Primary {
    Primary {
        host: ["mx.example", ""][choices.below(2) as usize].into(),
        port: choices.byte().into(),
    }
}

fn route(choices: &mut Choices<'_>) -> Route {
    Route {
        by_mx: choices.flag(),
        lmtp: choices.flag(),
        tls: [RouteTls::Opportunistic, RouteTls::Verified][choices.below(2) as usize],
        key: choices.flag().then_some([1; 32]),
        direct: choices.flag(),
        certificate: choices.flag(),
        ..Route::default()
    }
}

pub(super) fn domain(choices: &mut Choices<'_>) -> Domain {
    let name = DOMAINS[choices.below(DOMAINS.len() as u64) as usize];
    Domain::parse(name).expect("a domain")
}

/// Usually a present or former member.
pub(super) fn node(choices: &mut Choices<'_>, log: &Log) -> NodeId {
    let place = choices.byte();
    let known = log.given.iter().nth(usize::from(place / 4));
    NodeId(*known.filter(|_| place % 4 == 3).unwrap_or(&1))
}

/// Usually the epoch of a granted lease.
pub(super) fn epoch(choices: &mut Choices<'_>, log: &Log) -> u64 {
    let back = usize::from(choices.byte() % 8);
    *log.epochs.iter().rev().nth(back).unwrap_or(&5)
}

/// One of a few ids, so that commands refer to the same message. Some ids are too old.
pub(super) fn id(choices: &mut Choices<'_>, now: u64) -> MessageId {
    let byte = choices.byte();
    let born = match byte >> 4 {
        0 => now.saturating_sub(25 * HOUR_MS),
        1 => u64::MAX >> 16,
        _ => START,
    };
    MessageId::new(Timestamp(born), (byte & 15).into())
}

fn envelope(choices: &mut Choices<'_>, now: u64) -> Envelope {
    let id = id(choices, now);
    let recipients = (0..choices.below(5))
        .map(|n| {
            let text = match choices.byte() {
                255 => "postmaster".into(),
                _ => format!("{n}@{}", domain(choices)),
            };
            Recipient {
                notify: choices.flag().then(|| Notify {
                    success: choices.flag(),
                    failure: choices.flag(),
                    delay: choices.flag(),
                }),
                ..Recipient::new(Address::parse(&text, false).expect("an address"))
            }
        })
        .collect();
    let len = match choices.byte() {
        255 => u64::MAX,
        254 => holdfast_ledger::BODY_BYTES_MAX,
        253 => holdfast_ledger::BODY_BYTES_MAX + 1,
        small => small.into(),
    };
    let reverse_path = match choices.below(3) {
        0 => ReversePath::Null,
        1 => ReversePath::Mailbox(Address::parse("joe@far.example", false).expect("an address")),
        _ => ReversePath::Mailbox(
            Address::parse(&format!("ann@{}", domain(choices)), false).expect("an address"),
        ),
    };
    let body = BodyRef {
        id,
        len,
        digest: [0; 32],
    };
    Envelope {
        reverse_path,
        received_at: Timestamp(now),
        summary: (len % 4 == 1).then(Box::default),
        authentication: choices.flag().then(|| Authentication {
            proof: proof(choices),
            results: String::new(),
            spam_status: None,
            relies_on_spf: false,
        }),
        ..Envelope::new(body, recipients)
    }
}

fn outcome(choices: &mut Choices<'_>, now: u64) -> AttemptResult {
    AttemptResult {
        message: id(choices, now),
        recipient: choices.below(5) as u32,
        verdict: match choices.below(4) {
            0 => AttemptStatus::Deferred,
            1 => AttemptStatus::Refused,
            _ => AttemptStatus::Delivered,
        },
        reply: "said".into(),
        is_by_filter: choices.below(8) == 0,
        is_client_named: false,
    }
}
