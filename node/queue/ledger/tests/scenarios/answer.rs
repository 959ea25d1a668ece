//! Answers a question. Those about mail, plans and accounts are here, and the others in the file of their noun.

use std::fmt::Write as _;

use holdfast_ledger::customers::allowance::{self, Allowance};
use holdfast_ledger::query::QueueEntry;
use holdfast_ledger::{Amount, KvRead, Seq, Usage, query};
use holdfast_mail::Domain;

use crate::Stage;
use crate::words::{domain, padded, since, yes_no};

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
            .or_else(|| self.sign_on_answers(&words))
            .or_else(|| self.signing_answers(&words))
            .or_else(|| self.self_service_answers(&words))
            .or_else(|| self.member_answers(&words))
            .or_else(|| self.domain_answers(&words))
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
                let reached = Allowance::read(kv, &name)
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
                    policy.lifetime,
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
            ["answers", name] => {
                let log = query::answer_log(kv, &domain(name)).unwrap();
                let entries = log.entries().iter().map(|it| {
                    format!(
                        "{:08x} {:?} of {}",
                        it.sender,
                        it.kind(),
                        since(holdfast_mail::Timestamp(it.received_ms))
                    )
                });
                entries.collect()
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
            ["damaged"] => (query::damaged(kv, None, all).unwrap().into_iter())
                .map(|(id, at)| format!("{} since {}", self.called(id), since(at)))
                .collect(),
            ["bodies"] => query::bodies(kv, None, all)
                .unwrap()
                .iter()
                .map(|body| format!("{} {} bytes", self.called(body.id), body.len))
                .collect(),
            ["now"] => vec![since(query::now(kv).unwrap())],
            // No query lists tombstones and tokens, so this reads the tables (see `src/tables/mod.rs`).
            ["tombstones"] => vec![kv.scan(&[0x33], &[], all).unwrap().len().to_string()],
            ["staged"] => vec![kv.scan(&[0x2d], &[], all).unwrap().len().to_string()],
            ["invitations"] => vec![kv.scan(&[0x12], &[], all).unwrap().len().to_string()],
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
                    is_refused: _,
                    is_redelivered: _,
                    was_client_named: _,
                    first_codes: _,
                    was_refused: _,
                    first_answered_at: _,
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

pub(crate) fn usage_line(usage: &Usage) -> String {
    let amounts = [
        (usage.accepted, "in"),
        (usage.delivered, "delivered"),
        (usage.bounced, "returned"),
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
