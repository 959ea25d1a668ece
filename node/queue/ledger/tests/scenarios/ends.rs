//! Answers the questions about how and when mail ends.

use holdfast_ledger::{Content, Ended, FateCounts, Finished, State, query};
use holdfast_mail::Domain;

use crate::Stage;
use crate::words::{domain, since};

impl Stage {
    pub(crate) fn about_ends(&self, question: &[&str]) -> Option<Vec<String>> {
        let kv = &self.kv;
        let all = usize::MAX;
        let now = query::now(kv).unwrap();
        Some(match question {
            ["finished", name] => {
                let finished = query::finished(kv, &domain(name), None, all).unwrap();
                finished.iter().map(|mail| self.finished(mail)).collect()
            }
            ["fates"] => {
                let FateCounts {
                    delivered,
                    bounced,
                    dropped,
                    discarded,
                    missed,
                    reopened,
                } = query::fates(kv).unwrap();
                vec![format!(
                    "{delivered} delivered, {bounced} bounced, {dropped} dropped ({missed} missed), \
                     {discarded} discarded, {reopened} reopened"
                )]
            }
            ["missed", name] => {
                let counts = query::finished_counts(kv, &domain(name)).unwrap();
                vec![counts.missed.to_string()]
            }
            ["retired"] => {
                let line = |name: &Domain| {
                    let retired = query::retired(kv, name).unwrap().unwrap();
                    let undelivered = retired.messages(kv, &State::UNDELIVERED).unwrap();
                    format!(
                        "{name} since {}, {undelivered} undelivered",
                        since(retired.since)
                    )
                };
                query::retired_domains(kv)
                    .unwrap()
                    .iter()
                    .map(line)
                    .collect()
            }
            ["delayed", "cancellations"] => {
                let delayed = query::cancellations_with_damage(kv, now).unwrap();
                delayed.iter().map(ToString::to_string).collect()
            }
            ["for-former-owner", name] => {
                let report = query::envelope(kv, self.messages[*name]).unwrap().unwrap();
                vec![query::is_for_former_owner(kv, &report).unwrap().to_string()]
            }
            ["expiry", name] => {
                let policy = query::policy(kv, &domain(name)).unwrap();
                let queued = query::queued(kv, &domain(name), None, all).unwrap();
                let line = |row: &query::QueueEntry| {
                    let envelope = query::envelope(kv, row.message).unwrap().unwrap();
                    let end = row.expires_at(&policy, envelope.received_at);
                    let end = end.map_or("never".to_owned(), since);
                    format!("{} {end}", self.called(row.message))
                };
                queued.iter().map(line).collect()
            }
            ["grace", name] => {
                let grace = query::grace(kv, &domain(name), now).unwrap();
                let hosts = &mut query::Hosts::default();
                let mail = query::shortened(kv, &domain(name), hosts, now, u64::MAX).unwrap();
                let messages = mail.messages;
                let kept = mail.in_grace;
                let until = grace.map(|grace| since(grace.until()));
                Vec::from_iter(
                    until.map(|at| format!("until {at}: keeps {kept} of {messages} messages")),
                )
            }
            ["lost", name] => {
                let loss = query::loss(kv, &domain(name)).unwrap();
                Vec::from_iter(loss.map(|it| format!("{} names at {}", it.names, since(it.at))))
            }
            ["used", name] => {
                let used = query::quota_used(kv, &domain(name)).unwrap();
                vec![format!("{} messages, {} bytes", used.messages, used.bytes)]
            }
            _ => return None,
        })
    }

    fn finished(&self, mail: &Finished) -> String {
        let content = match mail.content {
            Content::Kept { until } => format!("content until {}", since(until)),
            Content::Removed => "no content".to_owned(),
            Content::Evicted => "gave way".to_owned(),
        };
        let listed = since(mail.listed_until);
        format!("{} ({content}, listed until {listed})", self.ended(mail))
    }

    pub(crate) fn ended(&self, mail: &Finished) -> String {
        let one = |to: &Ended| format!("{} {}", to.recipient, to.fate);
        let recipients: Vec<String> = mail.recipients.iter().map(one).collect();
        format!("{}/{}", self.called(mail.message), recipients.join(" /"))
    }
}
