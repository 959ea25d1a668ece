//! The changes to policies, plans, accounts and orders of certificates.

use holdfast_ledger::customers::account::{AccessToken, AccountChange, Scopes};
use holdfast_ledger::members::acme::{AcmeChange, AcmeDirectory, AcmeIssued, AcmeNextKey};
use holdfast_ledger::{Filter, PlanChange, PolicyChange, SenderCheck};

use crate::words::{at, domain, millis, padded};

pub(crate) fn change(options: &[&str]) -> PolicyChange {
    let mut change = PolicyChange::default();
    for option in options.chunks(2) {
        match *option {
            ["hold", "ever"] => change.lifetime_ms = Some(0),
            ["hold", time] => change.lifetime_ms = Some(millis(time)),
            ["keep-finished", time] => change.keep_finished_ms = Some(millis(time)),
            ["sends", number] => change.send_recipients = Some(number.parse().expect(number)),
            ["keep-delivered", time] => change.keep_delivered_ms = Some(millis(time)),
            ["keep-readable", which] => change.keep_readable = Some(which == "yes"),
            ["unlisted", "defer-by-default"] => change.defer_unlisted_by_default = Some(true),
            ["unlisted", how] => change.defer_unlisted = Some(how == "defer"),
            ["first-mx", which] => change.first_mx = Some(which == "yes"),
            ["delay", time] => change.delay_ms = Some(millis(time)),
            ["probation", "ever"] => change.probation_ms = Some(u64::MAX),
            ["probation", time] => change.probation_ms = Some(millis(time)),
            ["bytes", number] => change.quota_bytes = Some(number.parse().expect(number)),
            ["messages", number] => change.quota_messages = Some(number.parse().expect(number)),
            ["recipients", which] => {
                change.listed_only = Some(which == "listed");
                change.verify = Some(which == "verify");
            }
            ["yes", time] => change.yes_ms = Some(millis(time)),
            ["no", time] => change.no_ms = Some(millis(time)),
            ["signed-in-only", which] => change.signed_in_only = Some(which == "yes"),
            ["delimiter", "none"] => change.delimiter = Some(0),
            ["delimiter", text] => change.delimiter = text.chars().next().map(u32::from),
            ["full", how] => change.full_for_good = Some(how == "never"),
            ["probe", time] => change.probe_ms = Some(millis(time)),
            ["ping", which] => change.ping = Some(which == "yes"),
            ["server-change", time] => change.server_change_ms = Some(millis(time)),
            ["while-up", "pass"] => change.pass = Some(true),
            ["while-up", how] => change.defer = Some(how == "defer"),
            ["filter", "mark"] => change.filter = Some(Filter::Mark.into()),
            ["filter", "refuse"] => change.filter = Some(Filter::Refuse.into()),
            ["sender-check", how] => {
                let how = match how {
                    "mark" => SenderCheck::Mark,
                    "off" => SenderCheck::Off,
                    "refuse" => SenderCheck::Refuse,
                    _ => panic!("no such check: {how}"),
                };
                change.sender_check = Some(how.into());
            }
            _ => panic!("no such policy: {option:?}"),
        }
    }
    change
}

pub(crate) fn plan_change(mut options: &[&str]) -> PlanChange {
    let number = |text: &str| text.parse::<u64>().expect(text);
    let mut change = PlanChange::default();
    while !options.is_empty() {
        options = match options {
            ["price", currency, price, rest @ ..] => {
                change.currency = Some((*currency).to_owned());
                change.price = Some(number(price));
                rest
            }
            ["step", bytes, price, rest @ ..] => {
                change.step_bytes = Some(number(bytes));
                change.step_price = Some(number(price));
                rest
            }
            ["bytes", bytes, rest @ ..] => {
                change.quota_bytes = Some(number(bytes));
                rest
            }
            ["messages", messages, rest @ ..] => {
                change.quota_messages = Some(number(messages));
                rest
            }
            ["hosts", hosts, rest @ ..] => {
                change.mx_hosts = hosts.parse().ok();
                rest
            }
            ["hold", time, rest @ ..] => {
                change.lifetime_ms = Some(millis(time));
                rest
            }
            ["reading", may, rest @ ..] => {
                change.inboxes = Some(*may == "yes");
                rest
            }
            ["sends", number, rest @ ..] => {
                change.send_recipients = Some(number.parse().expect(number));
                rest
            }
            ["keep-finished", time, rest @ ..] => {
                change.keep_finished_ms = Some(millis(time));
                rest
            }
            ["probe", time, rest @ ..] => {
                change.probe_ms = Some(millis(time));
                rest
            }
            ["ping", which, rest @ ..] => {
                change.ping = Some(*which == "yes");
                rest
            }
            ["full", how, rest @ ..] => {
                change.full_for_good = Some(*how == "never");
                rest
            }
            _ => panic!("no such offer: {options:?}"),
        };
    }
    change
}

pub(crate) fn account_change(words: &[&str]) -> Option<AccountChange> {
    let domains = |list: &str| list.split(',').map(domain).collect();
    Some(match words {
        ["add", password, "for", list] => AccountChange::Add {
            password: (*password).to_owned(),
            domains: domains(list),
        },
        ["remove"] => AccountChange::Remove,
        ["password", hash] => AccountChange::Password((*hash).to_owned()),
        ["codes", secret] => {
            AccountChange::SecondFactor((*secret != "off").then(|| secret.as_bytes().to_vec()))
        }
        ["domains", list] => AccountChange::Domains(domains(list)),
        ["signs", "out"] => AccountChange::SignOut,
        ["unlock"] => AccountChange::Unlock,
        ["reads", may] => AccountChange::MayRead(*may == "yes"),
        [
            first @ ("password" | "link"),
            "and",
            "code",
            step,
            "from",
            client,
        ] => AccountChange::Code {
            step: step.parse().ok()?,
            from: (*client).to_owned(),
            has_link: *first == "link",
        },
        ["signs", "in", rest @ ..] => {
            let (rest, from) = match rest {
                [rest @ .., "from", client] => (rest, *client),
                rest => (rest, "192.0.2.7"),
            };
            AccountChange::SignIn {
                good: rest != ["badly"],
                step: match rest {
                    ["code", step] => step.parse().ok()?,
                    _ => 0,
                },
                from: from.to_owned(),
            }
        }
        ["token", id, label, rest @ ..] => AccountChange::AddToken(AccessToken {
            id: padded(id),
            secret_hash: [1; 32],
            scopes: match rest {
                [] => Scopes::ALL,
                ["may", list] => Scopes::from_names(list.split(',')).ok()?,
                _ => return None,
            },
            label: (*label).to_owned(),
            expires_at: None,
            cram_key: None,
        }),
        ["token", id] => AccountChange::RemoveToken(padded(id)),
        ["sends", recipients, bytes] => AccountChange::SendLimits {
            recipients: recipients.parse().ok()?,
            bytes: bytes.parse().ok()?,
        },
        _ => return None,
    })
}

pub(crate) fn acme_change(verb: &str, rest: &[&str]) -> Option<AcmeChange> {
    let directory = |url: &str| url.to_owned();
    Some(match (verb, rest) {
        ("use", [url, contacts @ ..]) => AcmeChange::Use(AcmeDirectory {
            url: directory(url),
            contacts: contacts.iter().skip(1).map(|it| (*it).to_owned()).collect(),
            ..AcmeDirectory::default()
        }),
        ("stop", []) => AcmeChange::Stop,
        ("try", [tries]) => AcmeChange::Try {
            tries: tries.parse().ok()?,
        },
        ("failed", why) => AcmeChange::Failed { why: why.join(" ") },
        ("portal", names) => {
            AcmeChange::PortalNames(names.iter().map(|name| (*name).to_owned()).collect())
        }
        ("left", ["out", why @ ..]) => AcmeChange::LeftOut { why: why.join(" ") },
        ("account", [url]) => AcmeChange::Account {
            directory: directory(url),
            credentials: vec![1],
        },
        ("answer", [token]) => AcmeChange::Answer {
            token: (*token).to_owned(),
            key_authorization: format!("{token}.key"),
        },
        ("issued", [url, rest @ ..]) => {
            let (key, names) = match rest {
                ["key", key, names @ ..] => (*key, names),
                names => ("key", names),
            };
            AcmeChange::Issued(AcmeIssued {
                directory: directory(url),
                chain: "chain".to_owned(),
                key: key.to_owned(),
                names: names.iter().map(|name| (*name).to_owned()).collect(),
            })
        }
        ("next", ["key", key, "at", time]) => AcmeChange::NextKey(AcmeNextKey {
            key: (*key).to_owned(),
            use_at: at(time),
        }),
        _ => return None,
    })
}
