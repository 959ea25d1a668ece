//! The commands and questions about zones, outages and notices.

use holdfast_ledger::customers::notice::{Announcement, Event, EventKind, Target, TargetKind};
use holdfast_ledger::{Command, ReportFate, ReportOutcome, Seq, Zone, ZoneCheck, query};
use holdfast_mail::Domain;

use crate::Stage;
use crate::words::{domain, epoch, node, since, yes_no};

fn owner(word: &str) -> Option<Domain> {
    (word != "operator").then(|| domain(word))
}

fn kind(word: &str) -> EventKind {
    EventKind::from_str_name(&format!("EVENT_KIND_{}", word.to_uppercase())).expect(word)
}

impl Stage {
    pub(crate) fn notice_command(&mut self, verb: &str, words: &[&str]) -> Option<Command> {
        Some(match (verb, words) {
            ("zone", [name, "names", nodes]) => Command::RecordZones {
                checks: vec![ZoneCheck {
                    domain: domain(name),
                    zone: match *nodes {
                        "silence" => Err("timeout".to_owned()),
                        "none" => Ok(Zone {
                            fault: "no node".to_owned(),
                            ..Zone::default()
                        }),
                        nodes => Ok(Zone {
                            nodes: nodes.split(',').map(str::to_owned).collect(),
                            ..Zone::default()
                        }),
                    },
                    members: 1,
                }],
            },
            ("zone", [name, "first", host, history @ ..]) => {
                let first_primary = history.last().copied().unwrap_or_default();
                let has_moved = !first_primary.is_empty() && first_primary != *host;
                let zone = Zone {
                    nodes: vec!["oslo".to_owned()],
                    first_mx: vec![(*host).to_owned()],
                    first_primary: first_primary.to_owned(),
                    moved_to: if has_moved { *host } else { "" }.to_owned(),
                    ..Zone::default()
                };
                Command::RecordZones {
                    checks: vec![ZoneCheck {
                        domain: domain(name),
                        zone: Ok(zone),
                        members: 1,
                    }],
                }
            }
            ("announce", [name, "version", version, what, rest @ ..]) => {
                let mut event = Event {
                    id: self.name("event", self.clock).to_bytes().to_vec().into(),
                    kind: kind(what).into(),
                    ..Event::default()
                };
                match rest {
                    ["of", outage] => event.outage = epoch(outage),
                    [messages] => event.undelivered = messages.parse().ok()?,
                    _ => {}
                }
                let announcements = vec![Announcement {
                    domain: domain(name),
                    version: version.parse().ok()?,
                    raised: Vec::new(),
                    events: vec![event],
                }];
                Command::Announce { announcements }
            }
            ("target", [whose, id, address, secret]) => {
                let kind = if address.contains('@') {
                    TargetKind::Mail
                } else {
                    TargetKind::Json
                };
                Command::AddTarget {
                    domain: owner(whose),
                    target: Target {
                        id: id.parse().ok()?,
                        kind: kind.into(),
                        address: (*address).to_owned(),
                        secret: (*secret).to_owned(),
                        ..Target::default()
                    },
                    event: self.name(address, self.clock),
                }
            }
            ("notice", [number, "to", whose, id, "by", by, "epoch", lease, fate]) => {
                Command::SettleNotices {
                    node: node(by),
                    epoch: epoch(lease),
                    domain: owner(whose),
                    target: id.parse().ok()?,
                    outcomes: vec![ReportOutcome {
                        seq: Seq(number.parse().ok()?),
                        fate: match *fate {
                            "delivered" => ReportFate::Delivered,
                            "deferred" => ReportFate::Deferred,
                            _ => ReportFate::Dropped,
                        },
                        reply: (*fate).to_owned(),
                    }],
                }
            }
            _ => return None,
        })
    }

    pub(crate) fn notice_answers(&self, words: &[&str]) -> Option<Vec<String>> {
        let kv = &self.kv;
        let mut lines = Vec::new();
        match words {
            ["zone", name] => lines.extend(query::zone(kv, &domain(name)).unwrap().map(|record| {
                let nodes = record.zone.map(|zone| zone.nodes);
                let was = yes_no(record.was_protected);
                format!(
                    "{nodes:?} since {}, was protected: {was}, error: {:?}",
                    since(record.since),
                    record.error
                )
            })),
            ["outages", name] => {
                for it in query::outages(kv, &domain(name)).unwrap() {
                    let until = it.until.map_or("now".to_owned(), since);
                    let down = it.downtime(self.clock).as_secs();
                    lines.push(format!(
                        "{} from {} until {until}, down for {down}s, over: {}; {} waiting, {} delivered, {} bounced, {} dropped; {:?}",
                        it.id, since(it.since), yes_no(it.is_over(self.clock)), it.waiting, it.delivered, it.bounced, it.dropped, it.announced
                    ));
                }
            }
            ["curve", name] => {
                for outage in query::outages(kv, &domain(name)).unwrap() {
                    let curve =
                        query::outage_curve(kv, &domain(name), &outage, self.clock).unwrap();
                    let points = Vec::from_iter(curve.iter().map(|point| {
                        let at = since(holdfast_mail::Timestamp(point.at_ms));
                        let state = if point.is_down { " down" } else { "" };
                        format!("{at} {}{state}", point.messages)
                    }));
                    lines.extend((!points.is_empty()).then(|| points.join(", ")));
                    lines.extend(
                        outage
                            .resumed_at
                            .map(|at| format!("resumed at {}", since(at))),
                    );
                    lines.extend(
                        outage
                            .notified_at
                            .map(|at| format!("notice at {}", since(at))),
                    );
                    lines.extend(
                        outage
                            .emptied_at()
                            .map(|at| format!("empty at {}", since(at))),
                    );
                }
            }
            ["announced", name] => {
                let it = query::announced(kv, &domain(name)).unwrap();
                lines.push(format!(
                    "version {}, {} undelivered, {} expired",
                    it.version, it.undelivered, it.expired
                ));
            }
            ["notices"] => {
                let mut last = None;
                while let Some(first) = query::next_notice(kv, last.as_ref()).unwrap() {
                    let whose = first.owner.as_ref();
                    for it in query::notices(kv, whose, first.target, usize::MAX).unwrap() {
                        let whose = whose.map_or("operator", Domain::as_str);
                        let kind = it.event.kind();
                        let at = since(it.next_at);
                        lines.push(format!(
                            "{} to {whose} {}: {kind:?} at {at}",
                            it.number.0, it.target
                        ));
                    }
                    last = Some(first);
                }
            }
            ["sent", whose] => {
                for it in query::sent_notices(kv, owner(whose).as_ref()).unwrap() {
                    let kind = it.event.unwrap_or_default().kind();
                    lines.push(format!("to {}: {kind:?} {}", it.target, it.reply));
                }
            }
            _ => return None,
        }
        Some(lines)
    }
}
