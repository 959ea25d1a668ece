//! The commands and questions about orders, sources, and what operators have.

use holdfast_ledger::{
    Brand, Command, Month, OperatorToken, Primary, Role, Seq, Source, Terms, Usage, query,
};

use crate::Stage;
use crate::answer::usage_line;
use crate::changes::change;
use crate::words::{at, domain, epoch, since};

pub(crate) fn command(verb: &str, words: &[&str]) -> Option<Command> {
    Some(match (verb, words) {
        ("order", [name, reference, code, plan, settings @ ..]) => Command::PlaceOrder {
            domain: domain(name),
            reference: (*reference).to_owned(),
            code: (*code).to_owned(),
            terms: terms(plan, settings),
            source: None,
        },
        ("change-order", [name, code, plan, settings @ ..]) => Command::ChangeOrder {
            domain: domain(name),
            code: (*code).to_owned(),
            terms: terms(plan, settings),
        },
        ("source", [name, url, options @ ..]) => Command::SetSource {
            domain: domain(name),
            source: (*url != "none").then(|| Source {
                url: (*url).to_owned(),
                every_ms: 3_600_000,
                whole: options == ["whole"],
                token_url: option(options, "token"),
                secret: option(options, "secret"),
                ..Source::default()
            }),
        },
        ("fetched", [name, version]) => Command::RecordFetch {
            is_partial: false,
            domain: domain(name),
            version: version.parse().ok()?,
            error: String::new(),
        },
        ("operator-token", [name, letter]) => Command::AddOperatorToken {
            token: OperatorToken {
                name: (*name).to_owned(),
                id: letter.repeat(16).into(),
                secret_hash: letter.repeat(32).into(),
                scopes: vec!["read".to_owned()],
                ..OperatorToken::default()
            },
        },
        ("operator" | "viewer", [name]) => Command::AddOperator {
            name: (*name).to_owned(),
            role: Role::parse(verb)?,
            password: "hash".to_owned(),
            second_factor: b"secret".to_vec(),
        },
        ("brand", [name]) => Command::SetBrand {
            brand: Brand {
                name: (*name).to_owned(),
                ..Brand::default()
            },
            logo: b"GIF8".to_vec(),
        },
        _ => return None,
    })
}

fn terms(plan: &str, settings: &[&str]) -> Terms {
    Terms {
        primary: Primary {
            host: "mail.customer.example".to_owned(),
            port: 25,
        },
        by_mx: false,
        policy: change(settings),
        plan: plan.replace("none", ""),
        extra_steps: 0,
    }
}

fn option(options: &[&str], name: &str) -> String {
    match options {
        [given, value] if *given == name => (*value).to_owned(),
        _ => String::new(),
    }
}

impl Stage {
    pub(crate) fn provider_answers(&self, words: &[&str]) -> Option<Vec<String>> {
        let kv = &self.kv;
        Some(match words {
            ["orders"] => (query::orders(kv, None, usize::MAX).unwrap().iter())
                .map(|order| {
                    format!(
                        "{} as {}, code {}, plan [{}]",
                        order.name, order.reference, order.code, order.terms.plan
                    )
                })
                .collect(),
            ["may-act"] => {
                let all = query::accounts(kv, None, usize::MAX).unwrap().into_iter();
                all.filter(|it| it.may_act).map(|it| it.name).collect()
            }
            ["rights", name] => (query::account(kv, name).unwrap().iter())
                .map(|account| {
                    let [has, ordered] = [&account.domains, &account.ordered]
                        .map(|all| Vec::from_iter(all.iter().map(|it| it.as_str())));
                    format!(
                        "has {has:?}, has ordered {ordered:?}, role {:?}",
                        account.role
                    )
                })
                .collect(),
            ["people-feed", name] => {
                let feed = query::source(kv, &domain(name))
                    .unwrap()
                    .and_then(|it| it.people);
                let feeder = query::people_feeder(kv, &domain(name)).unwrap();
                Vec::from_iter(feed.zip(feeder).map(|(feed, by)| {
                    format!(
                        "by {}, {} missing, may remove {}",
                        by.name, feed.missing, feed.may_remove
                    )
                }))
            }
            ["source", name] => (query::source(kv, &domain(name)).unwrap().iter())
                .map(|record| {
                    let fault = record
                        .fault(self.clock)
                        .map(|(at, why)| format!(", since {}: {why}", since(at)));
                    format!(
                        "{} version {}, due {}{}",
                        record.source.url,
                        record.version,
                        since(record.due_at()),
                        fault.unwrap_or_default()
                    )
                })
                .collect(),
            ["inboxes", name] => {
                let name = domain(name);
                let mut lines = vec![format!(
                    "inboxes: {:?}",
                    query::policy(kv, &name).unwrap().inboxes
                )];
                for inbox in query::inboxes(kv, &name).unwrap() {
                    let keys = inbox.keys.iter().map(|key| {
                        let is_valid = query::key_maker(kv, &name, key, self.clock)
                            .unwrap()
                            .is_some();
                        let word = if !is_valid {
                            "ended"
                        } else if key.used_at.is_some() {
                            "used"
                        } else {
                            "new"
                        };
                        format!("{} {word}", char::from(key.hash[0]))
                    });
                    lines.push(format!(
                        "{} {:?}: {}",
                        inbox.name,
                        inbox.aliases,
                        Vec::from_iter(keys).join(", ")
                    ));
                }
                lines
            }
            ["key-ends", name, inbox] => {
                let inbox = query::inbox(kv, &domain(name), inbox).unwrap().unwrap();
                let end = |key| query::key_end(kv, &domain(name), key).unwrap();
                let hours = |key| end(key).since(at("0s")).as_secs() / 3600;
                inbox
                    .keys
                    .iter()
                    .map(|key| format!("{} at {}h", char::from(key.hash[0]), hours(key)))
                    .collect()
            }
            ["marks", name, inbox, positions @ ..] => {
                let marks = query::marks(kv, &domain(name), inbox).unwrap();
                let line = |text: &&str| {
                    let at = Seq(epoch(text));
                    format!(
                        "{text} read: {}, answered: {}",
                        marks.is_read(at),
                        marks.is_answered(at)
                    )
                };
                positions.iter().map(line).collect()
            }
            ["undelivered", message] => vec![format!(
                "{:?}",
                query::undelivered_of_sent(kv, self.messages[*message])
                    .unwrap()
                    .unwrap()
            )],
            ["waiting-outside", name] => (query::waiting_outside(kv, &domain(name), 10)
                .unwrap()
                .iter())
            .map(|it| format!("for {}: {}", it.to, it.last_reply))
            .collect(),
            ["inbox-has", name, inbox, locals @ ..] => {
                let inbox = query::inbox(kv, &domain(name), inbox).unwrap().unwrap();
                let has =
                    |local: &&&str| query::is_in_inbox(kv, &domain(name), &inbox, local).unwrap();
                locals
                    .iter()
                    .filter(has)
                    .map(|it| (*it).to_owned())
                    .collect()
            }
            ["bills", name, month] => {
                let line = |usage: Usage| {
                    let days = usage.days.iter().map(|stay| {
                        format!(
                            ", {} from {} for {} at {} {}",
                            stay.bill.plan,
                            stay.first_day,
                            stay.days,
                            stay.bill.currency,
                            stay.bill.amount
                        )
                    });
                    format!(
                        "{:?} pays {}{}",
                        usage.reference,
                        usage.bill.map_or(0, |it| it.amount),
                        String::from_iter(days)
                    )
                };
                query::usage(kv, &domain(name), month.parse().unwrap())
                    .unwrap()
                    .into_iter()
                    .map(line)
                    .collect()
            }
            ["own-usage", name] => {
                let usage = query::own_usage(kv, &domain(name), Month::containing(self.clock));
                usage.unwrap().iter().map(usage_line).collect()
            }
            _ => return None,
        })
    }
}
