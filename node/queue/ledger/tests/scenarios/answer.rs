//! Answers the questions about the state.

use std::fmt::Write as _;

use holdfast_ledger::customers::allowance::{self, Allowance};
use holdfast_ledger::mail::domain::names;
use holdfast_ledger::members::{drill, readiness};
use holdfast_ledger::query::QueueEntry;
use holdfast_ledger::{Amount, KvRead, Member, Policy, Seq, Usage, query};
use holdfast_mail::{Address, Domain};

use crate::Stage;
use crate::words::{domain, node, padded, since, yes_no};

impl Stage {
    pub(crate) fn answer(&mut self, question: &str, out: &mut String) {
        let mut lines = self.answers(question);
        if lines.is_empty() {
            lines.push("nothing".to_owned());
        }
        for line in lines {
            writeln!(out, "| {line}").unwrap();
        }
    }

    fn answers(&mut self, question: &str) -> Vec<String> {
        let kv = &self.kv;
        let all = usize::MAX;
        let words: Vec<&str> = question.split_whitespace().collect();
        if let Some(lines) = self
            .notice_answers(&words)
            .or_else(|| self.provider_answers(&words))
            .or_else(|| self.people_answers(&words))
            .or_else(|| self.signing_answers(&words))
            .or_else(|| self.self_service_answers(&words))
        {
            return lines;
        }
        let counts = |counts: query::Counts| {
            vec![format!(
                "{} messages, {} bytes",
                counts.messages, counts.bytes
            )]
        };
        match words.as_slice() {
            ["queued", "domains"] => query::queued_domains(kv, None, all)
                .unwrap()
                .iter()
                .map(Domain::to_string)
                .collect(),
            ["stored", name] => {
                let name = Domain::parse(name).expect(name);
                vec![names::stored(kv, &name).unwrap().to_string()]
            }
            ["to", "merge"] => names::to_merge(kv)
                .unwrap()
                .iter()
                .map(|(stored, own)| format!("{stored} into {own}"))
                .collect(),
            ["queued", name] => self.queue(query::queued(kv, &domain(name), None, all).unwrap()),
            ["refused", name] => self.queue(query::refused(kv, &domain(name), all).unwrap()),
            ["suspended", name] => {
                self.queue(query::on_hold(kv, &domain(name), None, all).unwrap())
            }
            ["counts", name] => counts(query::counts(kv, &domain(name)).unwrap()),
            ["charged", name] => counts(query::charged(kv, &domain(name)).unwrap()),
            ["subdomains", name] => {
                let (queued, hosts) = query::subdomain_counts(kv, &domain(name)).unwrap();
                vec![format!(
                    "{} messages, {} bytes at {hosts} hosts",
                    queued.messages, queued.bytes
                )]
            }
            ["recipients", name] => query::recipients(kv, &domain(name), None, all).unwrap(),
            ["importing" | "list-in-doubt", name] => {
                let primary_may_have_it = query::is_list_in_doubt(kv, &domain(name), self.clock);
                vec![yes_no(primary_may_have_it.unwrap())]
            }
            ["takes", text] => {
                let address = Address::from_stored(text).expect(text);
                let of = address.domain().expect(text);
                vec![yes_no(
                    query::takes_mail_for(kv, of, address.local()).unwrap(),
                )]
            }
            ["status", text] => {
                let address = Address::from_stored(text).expect(text);
                let of = address.domain().expect(text);
                let status = query::recipient_status(kv, of, address.local(), self.clock);
                vec![format!("{:?}", status.unwrap())]
            }
            ["cached", name] => query::cached_answers(kv, &domain(name), None, all)
                .unwrap()
                .iter()
                .map(|(name, answer)| format!("{name} {}", yes_no(answer.takes)))
                .collect(),
            ["route", name] => vec![format!("{:?}", query::route(kv, &domain(name)).unwrap())],
            ["reach", name] => query::reach(kv, &domain(name))
                .unwrap()
                .iter()
                .map(|reach| {
                    let state = reach.down.as_deref().unwrap_or("up");
                    format!(
                        "{state} since {}, at {}",
                        since(reach.since),
                        since(reach.at)
                    )
                })
                .collect(),
            ["pickup-acl", name, "from", client] => {
                let pickup_acl = query::pickup_acl(kv, &domain(name)).unwrap();
                let may = pickup_acl.include(client.parse().expect(client));
                vec![if may { "may" } else { "may not" }.to_owned()]
            }
            ["plans"] => query::plans(kv)
                .unwrap()
                .iter()
                .map(|plan| {
                    format!(
                        "{} for {} {}, {}, {}, {}, {} domains",
                        plan.name,
                        plan.currency,
                        plan.price,
                        match plan.quota_bytes {
                            Some(bytes) => format!("{bytes} bytes"),
                            None => "no quota".to_owned(),
                        },
                        match plan.step_bytes {
                            0 => "no steps".to_owned(),
                            bytes => format!("steps of {bytes} for {}", plan.step_price),
                        },
                        match plan.mx_hosts {
                            0 => "any hosts".to_owned(),
                            hosts => format!("{hosts} hosts"),
                        },
                        plan.domains
                    )
                })
                .collect(),
            ["bounds", name] => {
                let name = domain(name);
                let now = query::now(kv).unwrap();
                let reached = Allowance::of(kv, &name)
                    .unwrap()
                    .reached(&query::policy(kv, &name).unwrap(), now);
                let stored = allowance::stored(kv, &name).unwrap();
                let used = query::quota_used(kv, &name).unwrap();
                vec![format!(
                    "stores {stored}, {} of the quota, reached {reached:?}",
                    used.bytes
                )]
            }
            ["quota", name] => {
                let policy = query::policy(kv, &domain(name)).unwrap();
                let number = |limit: Option<u64>| limit.map_or("any".to_owned(), |n| n.to_string());
                vec![format!(
                    "{} bytes, {} messages, held for {:?}, {}",
                    number(policy.quota_bytes),
                    number(policy.quota_messages),
                    policy.hold,
                    if policy.full_for_good { "552" } else { "452" }
                )]
            }
            ["usage", month] => {
                let month = month.parse().expect(month);
                query::used_domains(kv, month, None, all)
                    .unwrap()
                    .iter()
                    .flat_map(|domain| query::usage(kv, domain, month).unwrap())
                    .map(|usage| usage_line(&usage))
                    .collect()
            }
            ["policy", name] => {
                let fields = |policy: Policy| -> Vec<String> {
                    let text = format!("{policy:?}");
                    let text = text.trim_start_matches("Policy { ").trim_end_matches(" }");
                    text.split(", ").map(str::to_owned).collect()
                };
                let mut own = fields(query::policy(kv, &domain(name)).unwrap());
                own.retain(|field| !fields(Policy::default()).contains(field));
                own.push("otherwise the defaults".to_owned());
                own
            }
            ["health", name] => {
                let health = query::health(kv, &domain(name)).unwrap();
                if health.taken == 0 && health.refused == 0 {
                    return vec![];
                }
                vec![format!(
                    "taken {} and refused {} since {}, last {}",
                    health.taken,
                    health.refused,
                    if health.taken == 0 {
                        "ever".to_owned()
                    } else {
                        since(health.since)
                    },
                    if health.taken == 0 {
                        "never".to_owned()
                    } else {
                        since(health.last)
                    }
                )]
            }
            ["pending-dsns"] => query::pending_dsns(kv, None, all)
                .unwrap()
                .into_iter()
                .map(|pending| {
                    let who: Vec<_> = pending
                        .recipients
                        .iter()
                        .map(|who| format!("{} {:?} {}", who.recipient, who.why, who.reply))
                        .collect();
                    format!(
                        "{} {:?} version {} from {}{}: {}",
                        self.called(pending.about),
                        pending.kind,
                        Seq(pending.version),
                        since(pending.not_before),
                        if pending.is_merged { ", merged" } else { "" },
                        who.join(", ")
                    )
                    .trim_end()
                    .to_owned()
                })
                .collect(),
            ["refused-bounces"] => query::refused_bounces(kv, self.clock)
                .unwrap()
                .into_iter()
                .map(|it| format!("{} {}", it.domain, it.codes))
                .collect(),
            ["reports"] => query::reports(kv, None, all)
                .unwrap()
                .into_iter()
                .map(|report| {
                    format!(
                        "{} {} attempts {} next {} until {} {}",
                        report.seq,
                        self.called(report.message),
                        report.attempts,
                        since(report.next_at),
                        since(report.expires_at),
                        report.last_reply
                    )
                    .trim_end()
                    .to_owned()
                })
                .collect(),
            ["bounce-sender"] => query::bounce_sender(kv)
                .unwrap()
                .map(|lease| {
                    let epoch = Seq(lease.epoch);
                    format!(
                        "node {} epoch {epoch} until {}",
                        lease.node,
                        since(lease.until)
                    )
                })
                .into_iter()
                .collect(),
            ["audit"] => query::audit(kv)
                .unwrap()
                .into_iter()
                .map(|done| {
                    let names: Vec<_> = done.messages.iter().map(|id| self.called(*id)).collect();
                    let list = names.join(", ");
                    format!(
                        "{} {}{} {} {}: {list}",
                        since(done.at),
                        done.by,
                        if done.from.is_empty() {
                            String::new()
                        } else {
                            format!(" from {}", done.from)
                        },
                        done.what,
                        done.domain
                    )
                })
                .collect(),
            ["receive-session", name] => query::receive_session(kv, &domain(name))
                .unwrap()
                .map(|row| {
                    let (since, until) = (since(row.since), since(row.until));
                    format!("{} at {} since {since}, until {until}", row.account, row.to)
                })
                .into_iter()
                .collect(),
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
            ["account", name] => query::account(kv, name)
                .unwrap()
                .map(|account| {
                    let domains: Vec<_> = account.domains.iter().map(Domain::as_str).collect();
                    let tokens: Vec<_> = account.tokens.iter().map(|t| t.label.as_str()).collect();
                    format!(
                        "{} for [{}] epoch {}, {}, second factor {}, tokens [{}], signed in {}",
                        account.password,
                        domains.join(", "),
                        account.epoch,
                        if account.is_locked(self.clock) {
                            "locked"
                        } else {
                            "open"
                        },
                        yes_no(account.second_factor.is_some()),
                        tokens.join(", "),
                        account.signed_in_at.map_or("never".to_owned(), since),
                    )
                })
                .into_iter()
                .collect(),
            ["account", name, "from", client] => query::account(kv, name)
                .unwrap()
                .map(|account| {
                    if account.is_locked_for(client, self.clock) {
                        "locked".to_owned()
                    } else {
                        "open".to_owned()
                    }
                })
                .into_iter()
                .collect(),
            ["token", id] => query::access_token(kv, &padded(id))
                .unwrap()
                .map(|(account, token)| format!("{} of {}", token.label, account.name))
                .into_iter()
                .collect(),
            ["token", id, "scopes"] => query::access_token(kv, &padded(id))
                .unwrap()
                .map(|(_, token)| token.scopes.names().collect::<Vec<_>>().join(", "))
                .into_iter()
                .collect(),
            ["total"] => counts(query::total(kv).unwrap()),
            ["lease", name] => query::lease(kv, &domain(name))
                .unwrap()
                .map(|lease| {
                    let epoch = Seq(lease.epoch);
                    format!(
                        "node {} epoch {epoch} until {}",
                        lease.node,
                        since(lease.until)
                    )
                })
                .into_iter()
                .collect(),
            ["domain", name] => query::domain(kv, &domain(name))
                .unwrap()
                .iter()
                .map(record_line)
                .collect(),
            ["domains"] => query::domains(kv, None, all)
                .unwrap()
                .iter()
                .map(record_line)
                .collect(),
            ["envelope", name] => query::envelope(kv, self.messages[*name])
                .unwrap()
                .iter()
                .flat_map(|envelope| &envelope.recipients)
                .map(|recipient| format!("to {}", recipient.address))
                .collect(),
            ["cancelled", name] => {
                vec![yes_no(
                    query::is_cancelled(kv, self.messages[*name]).unwrap(),
                )]
            }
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
            ["damaged"] => (query::damaged(kv, None, all).unwrap().into_iter())
                .map(|(id, at)| format!("{} since {}", self.called(id), since(at)))
                .collect(),
            ["bodies"] => query::bodies(kv, None, all)
                .unwrap()
                .iter()
                .map(|body| format!("{} {} bytes", self.called(body.id), body.len))
                .collect(),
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
                        let at = since(holdfast_mail::Timestamp(left_out.since_ms));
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
            ["now"] => vec![since(query::now(kv).unwrap())],
            // No query lists tombstones and tokens, so this reads the tables (see `src/tables/mod.rs`).
            ["tombstones"] => vec![kv.scan(&[0x33], &[], all).unwrap().len().to_string()],
            ["staged"] => vec![kv.scan(&[0x2d], &[], all).unwrap().len().to_string()],
            ["invitations"] => vec![kv.scan(&[0x12], &[], all).unwrap().len().to_string()],
            ["level"] => vec![query::level(kv).unwrap().to_string()],
            ["on", "duty"] => query::on_duty(kv)
                .unwrap()
                .iter()
                .map(ToString::to_string)
                .collect(),
            words => {
                (self.about_ends(words)).unwrap_or_else(|| panic!("no such question: {question}"))
            }
        }
    }

    fn queue(&self, rows: Vec<QueueEntry>) -> Vec<String> {
        rows.into_iter()
            .map(|row| {
                let name = self.called(row.message);
                let QueueEntry {
                    seq,
                    pending,
                    attempts,
                    last_reply,
                    retry_at,
                    doubts,
                    delay_notified,
                    on_hold,
                    discard_at,
                    kept_until,
                    round,
                    message: _,
                } = row;
                let mut line = format!("{seq} {name} {pending:?} attempts {attempts} {last_reply}");
                if let Some(at) = retry_at {
                    write!(line, " (again at {})", since(at)).unwrap();
                }
                if doubts > 0 {
                    write!(line, " (in doubt {doubts} times)").unwrap();
                }
                if round.is_open() {
                    let nodes: Vec<u64> = round.failed.iter().map(|node| node.0).collect();
                    write!(line, " (blocked {nodes:?})").unwrap();
                }
                if let Some(at) = kept_until {
                    write!(line, " (kept until {})", since(at)).unwrap();
                }
                if delay_notified {
                    line.push_str(" (told)");
                }
                if on_hold {
                    line.push_str(" (on hold)");
                }
                if let Some(at) = discard_at {
                    write!(line, " (gone at {})", since(at)).unwrap();
                }
                line.trim_end().to_owned()
            })
            .collect()
    }
}

fn record_line(record: &query::DomainRecord) -> String {
    let query::DomainRecord {
        name,
        primary,
        created_at,
        ..
    } = record;
    format!(
        "{name} at {}:{}, since {}",
        primary.host,
        primary.port,
        since(*created_at)
    )
}

pub(crate) fn usage_line(usage: &Usage) -> String {
    let amounts = [
        (usage.accepted, "in"),
        (usage.delivered, "delivered"),
        (usage.returned, "returned"),
        (usage.discarded, "discarded"),
        (usage.sent, "sent"),
    ];
    let mut line = usage.domain.to_string();
    for (Amount { messages, bytes }, word) in amounts {
        if messages > 0 {
            write!(line, " {word} {messages}/{bytes},").unwrap();
        }
    }
    let peak = usage.peak_bytes;
    let days = usage.byte_days;
    write!(line, " peak {peak}, {days} byte-days").unwrap();
    if let Some(bill) = &usage.bill {
        let plan = &bill.plan;
        let steps = bill.extra_steps;
        let currency = &bill.currency;
        let amount = bill.amount;
        write!(line, "; {plan} and {steps} steps: {currency} {amount}").unwrap();
    }
    line
}
