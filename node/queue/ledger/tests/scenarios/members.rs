//! The commands and questions about the cluster itself: members, certificates, access and drills.

use holdfast_ledger::members::drill::{
    DrillEvent, DrillPlan, DrillReport, DrillSchedule, DrillVerdict,
};
use holdfast_ledger::members::{drill, readiness, shared_settings};
use holdfast_ledger::{Command, KvRead, Member, Role, level, query};
use holdfast_mail::{NodeId, Timestamp};

use crate::Stage;
use crate::changes::acme_change;
use crate::words::{START, at, millis, node, padded, since, yes_no};

impl Stage {
    pub(crate) fn member_command(
        &mut self,
        line: &str,
        verb: &str,
        words: &[&str],
    ) -> Option<Command> {
        Some(match (verb, words) {
            ("bootstrap", [name]) => bootstrap(member(1, name), level::NEWEST),
            ("bootstrap", [name, "as", id]) => bootstrap(member(node(id).0, name), level::NEWEST),
            ("bootstrap", [name, "at", "level", level]) => {
                bootstrap(member(1, name), level.parse().expect(line))
            }
            ("share" | "offer", [postmaster, portal_url]) => {
                let value = |word: &str| match word {
                    "-" => None,
                    "none" => Some(String::new()),
                    word => Some(word.to_owned()),
                };
                Command::SetSharedSettings {
                    postmaster: value(postmaster),
                    portal_url: value(portal_url),
                    if_unset: verb == "offer",
                }
            }
            ("drain" | "undrain", [id]) => Command::SetDrained {
                node: node(id),
                drained: verb == "drain",
            },
            ("raise", ["to", level, "by", ids]) => Command::RaiseLevel {
                level: level.parse().expect(line),
                members: ids.split(',').map(node).collect(),
            },
            ("invite", [token, "secret", secret, "until", time]) => Command::Invite {
                token_id: padded(token),
                secret_hash: padded(secret),
                expires_at: at(time),
            },
            ("redeem", [token, "secret", secret, "as", name]) => Command::Redeem {
                token_id: padded(token),
                secret_hash: padded(secret),
                member: member(0, name),
            },
            ("leave", [id]) => Command::RemoveMember { node: node(id) },
            ("member", [id, "is", name]) => Command::ChangeMember {
                member: member(node(id).0, name),
            },
            (
                "drill",
                [
                    "begin",
                    id,
                    kind,
                    "at",
                    nodes,
                    "by",
                    coordinator,
                    "for",
                    time,
                ],
            ) => Command::BeginDrill {
                id: self.name(id, self.clock),
                plan: DrillPlan {
                    kind: drill::kind(kind).expect(kind).into(),
                    nodes: match *nodes {
                        "none" => Vec::new(),
                        nodes => nodes.split(',').map(|id| node(id).0).collect(),
                    },
                    coordinator: node(coordinator).0,
                    duration_ms: millis(time),
                    rate: 5,
                    ..DrillPlan::default()
                },
            },
            ("drill", ["tell", id, what @ ..]) => Command::NoteDrill {
                id: self.name(id, self.clock),
                event: DrillEvent {
                    at_ms: 100,
                    what: what.join(" "),
                },
            },
            ("drill", ["end", id, why @ ..]) => Command::EndDrill {
                id: self.name(id, self.clock),
                report: DrillReport {
                    verdict: DrillVerdict::Passed.into(),
                    why: why.join(" "),
                    ..DrillReport::default()
                },
            },
            ("drill", ["schedule", name, kind, "every", time]) => Command::ScheduleDrill {
                name: (*name).to_owned(),
                schedule: Some(DrillSchedule {
                    kind: drill::kind(kind).expect(kind).into(),
                    every_ms: millis(time),
                    duration_ms: 60_000,
                    rate: 5,
                    ..DrillSchedule::default()
                }),
            },
            ("drill", ["unschedule", name]) => Command::ScheduleDrill {
                name: (*name).to_owned(),
                schedule: None,
            },
            ("offer", [name]) => Command::OfferAuthority {
                authority: padded(name),
                certificate: name.as_bytes().to_vec(),
                key: vec![1],
                cross: vec![2],
            },
            ("retire", [name]) => Command::RetireAuthority {
                authority: padded(name),
            },
            ("trust", [name, "by", id, used @ ..]) => Command::TrustAuthority {
                node: node(id),
                authority: padded(name),
                used: used == ["used"],
            },
            ("grant", [name, role]) => Command::Grant {
                name: (*name).to_owned(),
                role: Role::parse(role).expect(line),
                certificate: [1; 32],
                authority: [2; 32],
                expires_at: Timestamp(START),
            },
            ("acme", [verb, rest @ ..]) => Command::Acme {
                change: acme_change(verb, rest).expect(line),
            },
            _ => return None,
        })
    }

    pub(crate) fn member_answers(&self, words: &[&str]) -> Option<Vec<String>> {
        let kv = &self.kv;
        let all = usize::MAX;
        Some(match words {
            ["readiness"] => {
                let stored = readiness::stored(kv).unwrap();
                let checked = stored
                    .checked_at
                    .map(|at| format!("checked at {}", since(at)));
                let backup = stored
                    .backup_at
                    .map(|at| format!("backup at {}", since(at)));
                let remarks = stored.remarks.into_iter();
                let remarks = remarks.map(|it| format!("{} of {}", it.subject, it.of));
                checked.into_iter().chain(backup).chain(remarks).collect()
            }
            ["shared_settings"] => {
                let values = [
                    ("postmaster", shared_settings::postmaster(kv).unwrap()),
                    ("portal", shared_settings::portal_url(kv).unwrap()),
                ];
                let lines = values.map(|(name, value)| Some(format!("{name} {}", value?)));
                lines.into_iter().flatten().collect()
            }
            ["drills"] => drill::drills(kv)
                .unwrap()
                .into_iter()
                .map(|drill| {
                    let events: Vec<_> = drill.events.iter().map(|e| e.what.as_str()).collect();
                    format!(
                        "{:?} of {:?} since {}, [{}], {}",
                        drill.plan.kind(),
                        drill.plan.nodes,
                        since(drill.began_at),
                        events.join(", "),
                        match &drill.report {
                            Some(report) => format!("{:?}: {}", report.verdict(), report.why),
                            None if drill.is_under_way(self.clock) => "under way".to_owned(),
                            None => "without an end".to_owned(),
                        }
                    )
                })
                .collect(),
            ["schedules"] => drill::schedules(kv)
                .unwrap()
                .into_iter()
                .map(|(name, schedule)| {
                    format!(
                        "{name}: {:?} every {} ms",
                        schedule.kind(),
                        schedule.every_ms
                    )
                })
                .collect(),
            ["member", id] => query::members(kv)
                .unwrap()
                .iter()
                .filter(|member| member.id == node(id))
                .map(|it| format!("{} {} {}", it.name, it.smtp_name, it.cluster_address))
                .collect(),
            ["members"] => query::members(kv)
                .unwrap()
                .iter()
                .map(|member| format!("{} {}", member.id, member.name))
                .collect(),
            ["former", "names"] => query::former_names(kv).unwrap(),
            ["removed", "as", name] => vec![
                query::removed_as(kv, name)
                    .unwrap()
                    .map_or_else(|| "none".to_owned(), |node| node.to_string()),
            ],
            ["removed", id] => vec![yes_no(query::is_removed(kv, node(id)).unwrap())],
            ["cluster"] => query::cluster(kv)
                .unwrap()
                .map(|cluster| String::from_utf8(cluster.ca_certificate).unwrap())
                .into_iter()
                .collect(),
            ["rotation"] => query::rotation(kv)
                .unwrap()
                .map(|rotation| {
                    let names = |members: &[Member]| {
                        let names: Vec<_> = members.iter().map(|m| m.name.clone()).collect();
                        names.join(" ")
                    };
                    format!(
                        "{} not trusted by [{}] not used by [{}]",
                        String::from_utf8(rotation.certificate).unwrap(),
                        names(&rotation.not_trusting),
                        names(&rotation.not_using)
                    )
                })
                .into_iter()
                .collect(),
            ["grants"] => query::all_granted(kv)
                .unwrap()
                .into_iter()
                .map(|granted| format!("{} {}", granted.name, granted.role))
                .collect(),
            ["acme"] => {
                let mut lines = Vec::new();
                if let Some(acme) = query::acme(kv).unwrap() {
                    let tried = acme.tried_at.map_or("never".to_owned(), since);
                    lines.push(format!(
                        "{} {:?} account {} tries {} at {tried} {}",
                        acme.directory.url,
                        acme.directory.contacts,
                        yes_no(acme.credentials.is_some()),
                        acme.tries,
                        acme.why
                    ));
                    lines.extend(acme.portal_names.iter().map(|it| format!("portal {it}")));
                    if let Some(left_out) = &acme.left_out {
                        let at = since(Timestamp(left_out.since_ms));
                        lines.push(format!("left out since {at}: {}", left_out.why));
                    }
                    let next = acme.next_key.iter();
                    lines.extend(
                        next.map(|it| format!("next key {} at {}", it.key, since(it.use_at))),
                    );
                }
                // No query lists them, so this reads the table (see `src/tables/mod.rs`).
                for (key, _) in kv.scan(&[0x5a], &[], all).unwrap() {
                    let token = String::from_utf8_lossy(&key[1..]).into_owned();
                    let answer = query::acme_answer(kv, &token).unwrap().unwrap();
                    lines.push(format!("{token} is answered {answer}"));
                }
                if let Some((issued, at)) = query::ordered(kv).unwrap() {
                    let names = issued.names.join(" ");
                    lines.push(format!(
                        "issued by {} for {names} at {}",
                        issued.directory,
                        since(at)
                    ));
                }
                lines
            }
            ["level"] => vec![query::level(kv).unwrap().to_string()],
            ["on", "duty"] => query::on_duty(kv)
                .unwrap()
                .iter()
                .map(ToString::to_string)
                .collect(),
            _ => return None,
        })
    }
}

fn bootstrap(first: Member, level: u32) -> Command {
    Command::Bootstrap {
        cluster_id: [7; 16],
        ca_certificate: b"certificate".to_vec(),
        ca_key: b"key".to_vec(),
        first,
        level,
    }
}

fn member(id: u64, name: &str) -> Member {
    Member {
        id: NodeId(id),
        name: name.to_owned(),
        region: "north".to_owned(),
        cluster_address: format!("{name}.example:7100"),
        smtp_name: format!("{name}.example"),
        smtp_address: format!("{name}.example:25"),
    }
}
