//! The cluster, its members, operators, drills and certificates.

use holdfast_ledger::members::acme::{AcmeChange, AcmeDirectory, AcmeIssued, AcmeNextKey};
use holdfast_ledger::members::drill::{
    DrillEvent, DrillKind, DrillPlan, DrillReport, DrillSchedule, DrillTime, DrillVerdict,
};
use holdfast_ledger::{Command, Member, Role};
use holdfast_mail::Timestamp;

use crate::{ID, NODE};

pub(crate) fn commands() -> Vec<Command> {
    let node = NODE;
    let member = Member {
        id: node,
        name: "oslo".to_owned(),
        region: "north".to_owned(),
        cluster_address: "192.0.2.1:7100".to_owned(),
        smtp_name: "mx1.holdfast.example".to_owned(),
        smtp_address: "192.0.2.1:25".to_owned(),
    };
    vec![
        Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: vec![2; 5],
            ca_key: vec![3; 5],
            first: member.clone(),
            level: 0,
        },
        Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: vec![2; 5],
            ca_key: vec![3; 5],
            first: member.clone(),
            level: 2,
        },
        Command::Invite {
            token_id: [4; 16],
            secret_hash: [5; 32],
            expires_at: Timestamp(6),
        },
        Command::Redeem {
            token_id: [4; 16],
            secret_hash: [5; 32],
            member: member.clone(),
        },
        Command::ChangeMember { member },
        Command::BeginDrill {
            id: ID,
            plan: DrillPlan {
                kind: DrillKind::RegionLoss.into(),
                nodes: vec![2, 3],
                region: "eu".to_owned(),
                coordinator: 1,
                duration_ms: 60_000,
                rate: 5,
            },
        },
        Command::NoteDrill {
            id: ID,
            event: DrillEvent {
                at_ms: 7,
                what: "node n2 leads".to_owned(),
            },
        },
        Command::EndDrill {
            id: ID,
            report: DrillReport {
                verdict: DrillVerdict::Failed.into(),
                why: "one canary was lost".to_owned(),
                injected_ms: 5_000,
                healed_ms: 65_000,
                leader_ms: Some(900),
                accept_gap_ms: Some(0),
                takeover_ms: Some(1),
                drain_ms: Some(2),
                sent: 300,
                accepted: 299,
                delivered: 298,
                lost: 1,
                doubled: 2,
                put_off: 3,
                accepted_per_s: vec![5, 0],
                delivered_per_s: vec![0, 5],
                unknown: 4,
            },
        },
        Command::ScheduleDrill {
            name: "weekly".to_owned(),
            schedule: Some(DrillSchedule {
                kind: DrillKind::DiskFull.into(),
                region: "eu".to_owned(),
                every_ms: 1,
                next_at_ms: 2,
                duration_ms: 3,
                rate: 4,
                ..DrillSchedule::default()
            }),
        },
        Command::ScheduleDrill {
            name: "nightly".to_owned(),
            schedule: Some(DrillSchedule {
                kind: DrillKind::DiskFull.into(),
                time: Some(DrillTime {
                    minute: 180,
                    weekdays: 32,
                    zone: "Europe/Berlin".to_owned(),
                }),
                not_run: "n3 does not answer".to_owned(),
                not_run_at_ms: 5,
                ..DrillSchedule::default()
            }),
        },
        Command::OfferAuthority {
            authority: [6; 32],
            certificate: vec![1, 2],
            key: vec![3, 4],
            cross: vec![5, 6],
        },
        Command::RetireAuthority { authority: [6; 32] },
        Command::TrustAuthority {
            node,
            authority: [6; 32],
            used: true,
        },
        Command::Grant {
            name: "ann".to_owned(),
            role: Role::Operator,
            certificate: [7; 32],
            authority: [6; 32],
            expires_at: Timestamp(9),
        },
        acme(AcmeChange::Use(AcmeDirectory {
            url: "https://ca.example/dir".to_owned(),
            contacts: vec!["mailto:ann@example.org".to_owned()],
            authorities: "PEM".to_owned(),
            mx_names: Vec::new(),
        })),
        acme(AcmeChange::Stop),
        acme(AcmeChange::Try { tries: 2 }),
        acme(AcmeChange::Failed {
            why: "no address".to_owned(),
        }),
        acme(AcmeChange::Account {
            directory: "https://ca.example/dir".to_owned(),
            credentials: vec![1, 2],
        }),
        acme(AcmeChange::Answer {
            token: "abc".to_owned(),
            key_authorization: "abc.def".to_owned(),
        }),
        acme(AcmeChange::Issued(AcmeIssued {
            directory: "https://ca.example/dir".to_owned(),
            chain: "chain".to_owned(),
            key: "key".to_owned(),
            names: vec!["mx1.example".to_owned(), "mx2.example".to_owned()],
        })),
        acme(AcmeChange::NextKey(AcmeNextKey {
            key: "key".to_owned(),
            use_at: Timestamp(9),
        })),
        Command::Audited {
            who: "operator".to_owned(),
            from: "192.0.2.1".to_owned(),
            says: "sweep".to_owned(),
            command: Box::new(Command::Sweep),
        },
    ]
}

fn acme(change: AcmeChange) -> Command {
    Command::Acme { change }
}
