//! The commands about zones, events and notices.

use holdfast_ledger::customers::notice::{Announcement, Event, EventKind, Target, TargetKind};
use holdfast_ledger::{Command, ReportFate, ReportOutcome, Seq, Zone, ZoneCheck};

use super::Log;
use super::command::{domain, epoch, id, node, seq};
use crate::choices::Choices;

pub(super) fn command(choices: &mut Choices<'_>, now: u64, log: &Log) -> Command {
    match choices.below(4) {
        0 => Command::RecordZones {
            checks: vec![ZoneCheck {
                domain: domain(choices),
                zone: choices.flag().then(Zone::default).ok_or_else(String::new),
                members: choices.below(2),
            }],
        },
        1 => Command::AddTarget {
            domain: choices.flag().then(|| domain(choices)),
            target: Target {
                id: choices.below(3) as u32,
                kind: [TargetKind::Mail, TargetKind::Json][choices.below(2) as usize].into(),
                address: choices.below(3).to_string(),
                secret: ["", "ann"][choices.below(2) as usize].to_owned(),
                ..Target::default()
            },
            event: id(choices, now),
        },
        2 => {
            let event = Event {
                id: id(choices, now).to_bytes().to_vec().into(),
                kind: choices.below(EventKind::Confirm as u64) as i32,
                outage: seq(choices, log).0,
                undelivered: choices.below(3),
                ..Event::default()
            };
            let announcements = vec![Announcement {
                domain: domain(choices),
                version: choices.below(3),
                raised: vec![event.kind()],
                events: vec![event],
            }];
            Command::Announce { announcements }
        }
        _ => Command::SettleNotices {
            node: node(choices, log),
            epoch: epoch(choices, log),
            domain: choices.flag().then(|| domain(choices)),
            target: choices.below(3) as u32,
            outcomes: vec![ReportOutcome {
                seq: Seq(choices.below(4)),
                fate: [ReportFate::Delivered, ReportFate::Deferred][choices.below(2) as usize],
                reply: "said".into(),
            }],
        },
    }
}
