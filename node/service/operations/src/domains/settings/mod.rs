//! The settings of a domain, one row each: how people type it, what programs read, and what the ledger stores.
//!
//! The flags of the command line with their help, its JSON, files for `domain apply`, and the audit come from this
//! table. [`super::explain`] says what a setting does to mail now, and `commit.rs` commits a change.

pub(crate) mod commit;
mod values;

use std::time::Duration;

use holdfast_config::notation;
use holdfast_ledger::{Filter, PolicyChange, SenderCheck};
/// The longest lists that a domain can have beside its settings.
pub use holdfast_ledger::{NETWORKS_MAX, RECIPIENTS_MAX};
use holdfast_mail::readable::exact_span;
use holdfast_proto::with_plan_settings;
use prost::Message;
use serde_json::{Value, json};

use super::recipients::Mode;
use values::{character, one_of, parse_character, parse_count};
pub use values::{parse_size, size};

pub struct Setting {
    /// Its name in files: `quota-messages`. [`Self::flag`] is its name for people.
    pub name: &'static str,
    /// The placeholder for the value in the help: `N`.
    pub value: &'static str,
    /// What it does, with its default.
    pub help: &'static str,
    /// Its key in JSON: `quota_messages`.
    pub key: &'static str,
    kind: Kind,
}

/// Selects the field of a policy that stores a setting.
type FieldOf<T> = fn(&mut PolicyChange) -> &mut Option<T>;

enum Kind {
    Time(Time),
    /// Bytes; zero: no limit.
    Size(FieldOf<u64>),
    /// Zero: no limit.
    Count(FieldOf<u64>),
    /// A code point; zero: none.
    Character(FieldOf<u32>),
    YesNo(FieldOf<bool>),
    Word {
        words: &'static [&'static str],
        of: fn(&PolicyChange) -> Option<&'static str>,
        change: fn(&str) -> PolicyChange,
    },
}

/// A time in milliseconds.
struct Time {
    at: FieldOf<u64>,
    /// Words that stand for special values, such as `never` for zero.
    words: &'static [(&'static str, u64)],
    least: Duration,
    most: Duration,
    /// Whether JSON has `null` for zero.
    is_null_at_zero: bool,
}

/// The longest time of a setting. A typing error must not keep mail for a century.
const TIME_MAX: Duration = Duration::from_secs(400 * 24 * 3600);

/// The longest time for which finished mail is kept.
const KEEP_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

const YES_NO: &[&str] = &["yes", "no"];

/// All settings, in the order of the help.
pub static SETTINGS: &[Setting] = &[
    Setting {
        name: "hold",
        value: "TIME",
        help: "The queue lifetime: how long mail is queued before it expires: 5d, 30d, …; `quota`: no time limit. A \
               shorter one applies to queued mail only after a day [unless set: 5d]",
        key: "hold_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.lifetime_ms,
            words: &[("quota", 0)],
            least: Duration::from_secs(60),
            most: TIME_MAX,
            is_null_at_zero: true,
        }),
    },
    Setting {
        name: "keep-finished",
        value: "TIME",
        help: "How long undelivered finished mail is kept for `mail redeliver`, outside the quota: up to 365d; \
               `none` [unless set: 7d, and 30d if it has expired unanswered and without a bounce]",
        key: "keep_finished_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.keep_finished_ms,
            words: &[("none", 0)],
            least: Duration::from_secs(60),
            most: KEEP_MAX,
            is_null_at_zero: false,
        }),
    },
    Setting {
        name: "keep-delivered",
        value: "TIME",
        help: "How long delivered mail is kept, to deliver it again after the primary was restored from a backup: up \
               to 365d; `none` [unless set: none, but 1d on a new domain's first day]",
        key: "keep_delivered_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.keep_delivered_ms,
            words: &[("none", 0)],
            least: Duration::from_secs(60),
            most: KEEP_MAX,
            is_null_at_zero: false,
        }),
    },
    Setting {
        name: "keep-readable",
        value: "WHETHER",
        help: "While the customer has webmail turned on, keep delivered mail for 3d, so that it stays readable in the \
               inboxes [unless set: yes]",
        key: "keep_readable",
        kind: Kind::YesNo(|policy| &mut policy.keep_readable),
    },
    Setting {
        name: "delay-notice",
        value: "TIME",
        help: "How long before a sender gets a delay warning: 4h, …; `never` [unless set: never]",
        key: "delay_notice_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.delay_ms,
            words: &[("never", 0)],
            least: Duration::from_secs(60),
            most: TIME_MAX,
            is_null_at_zero: true,
        }),
    },
    Setting {
        name: "probation",
        value: "TIME",
        help: "When mail that the primary refuses (5xx) is tried again; it bounces after seven times that long: \
               10m, …; `none` bounces at once, `endless` keeps all until you decide [unless set: 10m]",
        key: "probation_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.probation_ms,
            words: &[("none", 0), ("endless", u64::MAX)],
            least: Duration::from_secs(1),
            most: TIME_MAX,
            is_null_at_zero: false,
        }),
    },
    Setting {
        name: "quota",
        value: "BYTES",
        help: "The size limit of the domain's queue: 500MB, 10GB, …; `none`: no limit [unless set: none]",
        key: "quota_bytes",
        kind: Kind::Size(|policy| &mut policy.quota_bytes),
    },
    Setting {
        name: "quota-messages",
        value: "N",
        help: "How many messages may be queued at once; `none`: no limit [unless set: none]",
        key: "quota_messages",
        kind: Kind::Count(|policy| &mut policy.quota_messages),
    },
    Setting {
        name: "when-full",
        value: "WHEN",
        help: "The answer to senders when the quota is full: try again `later` (452), or `never` (552) [unless set: \
               later]",
        key: "when_full",
        kind: Kind::Word {
            words: &["later", "never"],
            of: |policy| {
                policy
                    .full_for_good
                    .map(|never| if never { "never" } else { "later" })
            },
            change: |word| PolicyChange {
                full_for_good: Some(word == "never"),
                ..PolicyChange::default()
            },
        },
    },
    Setting {
        name: "recipients",
        value: "WHOSE",
        help: "Recipient validation: accept mail for `any` recipient, or only for those `listed` with `domain \
            recipients`; or `verify`: ask the primary, and remember its answers (`domain verify-cache`) [unless set: \
            any]",
        key: "recipients",
        kind: Kind::Word {
            words: &["any", "listed", "verify"],
            of: |policy| match (policy.verify, policy.listed_only) {
                (None, None) => None,
                (Some(true), _) => Some("verify"),
                (_, Some(true)) => Some("listed"),
                _ => Some("any"),
            },
            change: |word| Mode::named(word).map(Mode::change).unwrap_or_default(),
        },
    },
    Setting {
        name: "unlisted",
        value: "WHAT",
        help: "The answer for a recipient who is not listed: `defer` (451), so that an outdated list bounces no mail, or \
               `reject` (550), which also trusts the primary's cached and early refusals [unless set: defer]",
        key: "unlisted",
        kind: Kind::Word {
            words: &["defer", "reject"],
            of: |policy| {
                policy
                    .defer_unlisted
                    .map(|defers| if defers { "defer" } else { "reject" })
            },
            change: |word| PolicyChange {
                defer_unlisted: Some(word == "defer"),
                ..PolicyChange::default()
            },
        },
    },
    Setting {
        name: "ask-primary",
        value: "WHETHER",
        help: "Before accepting mail while the primary answers, ask it about a recipient who is on no list, or whose \
               sender was deferred and kept trying [unless set: yes, or no with `--recipients any`]",
        key: "ask_primary",
        kind: Kind::YesNo(|policy| &mut policy.ask_primary),
    },
    Setting {
        name: "delimiter",
        value: "CHAR",
        help: "The delimiter between a listed name and a sub-address, as in joe+lists; `none` [unless set: +]",
        key: "delimiter",
        kind: Kind::Character(|policy| &mut policy.delimiter),
    },
    Setting {
        name: "keep-yes",
        value: "TIME",
        help: "How long the primary's acceptance of a recipient is cached [unless set: 24h]",
        key: "keep_yes_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.yes_ms,
            words: &[],
            least: Duration::ZERO,
            most: TIME_MAX,
            is_null_at_zero: true,
        }),
    },
    Setting {
        name: "keep-no",
        value: "TIME",
        help: "With `--unlisted reject`: how long the primary's rejection of a recipient is cached \
               [unless set: 30m]",
        key: "keep_no_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.no_ms,
            words: &[],
            least: Duration::ZERO,
            most: TIME_MAX,
            is_null_at_zero: true,
        }),
    },
    Setting {
        name: "probe",
        value: "TIME",
        help: "How often the primary is checked while no mail is queued: 10s to 24h [unless set: 5m]",
        key: "probe_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.probe_ms,
            words: &[],
            least: Duration::from_secs(1),
            most: TIME_MAX,
            is_null_at_zero: true,
        }),
    },
    Setting {
        name: "notify-after",
        value: "TIME",
        help: "How long the primary must be down before notices go out, and up before the outage is over: 1s to 24h \
               [unless set: 5m]",
        key: "notify_after_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.notify_after_ms,
            words: &[],
            least: Duration::from_secs(1),
            most: Duration::from_secs(86_400),
            is_null_at_zero: true,
        }),
    },
    Setting {
        name: "ping",
        value: "WHETHER",
        help: "Ping a primary that cannot be reached, to show whether its mail server is down, or its machine or \
               network; nothing else depends on it [unless set: no]",
        key: "ping",
        kind: Kind::YesNo(|policy| &mut policy.ping),
    },
    Setting {
        name: "atrn",
        value: "WHETHER",
        help: "Offer on-demand delivery by ATRN (RFC 2645) to clients that log in with an account of the domain, from \
            an address that may ask for delivery (`domain pickup-acl`) [unless set: no]",
        key: "atrn",
        kind: Kind::YesNo(|policy| &mut policy.atrn),
    },
    Setting {
        name: "first-mx",
        value: "WHETHER",
        help: "The nodes are the domain's first MX hosts, and pass all its mail on to a named primary; `domain dns` and \
               `domain check` take this into account [unless set: no]",
        key: "first_mx",
        kind: Kind::YesNo(|policy| &mut policy.first_mx),
    },
    Setting {
        name: "while-up",
        value: "WHAT",
        help: "While the primary is up: `defer` senders (451) if a host before the nodes answers, so that they go there; \
               `relay` mail to it at once; or `pass` their sessions through, so that the primary answers itself \
               [unless set: defer, or relay with `--first-mx yes`]",
        key: "while_up",
        kind: Kind::Word {
            words: &["relay", "defer", "pass"],
            of: |policy| match (policy.pass, policy.defer) {
                (None, None) => None,
                (Some(true), _) => Some("pass"),
                (_, Some(true)) => Some("defer"),
                _ => Some("relay"),
            },
            // A change of `defer` alone ends `pass`.
            change: |word| PolicyChange {
                defer: Some(word == "defer"),
                pass: (word == "pass").then_some(true),
                ..PolicyChange::default()
            },
        },
    },
    Setting {
        name: "deliver",
        value: "WHEN",
        help: "Deliver to the primary `always`; only while a user is `signed-in` in the portal, and to the address \
               that the user is signed in from; or, with `signed-in-host`, to the primary while a user is signed in \
               [unless set: always]",
        key: "deliver",
        kind: Kind::Word {
            words: &["always", "signed-in", "signed-in-host"],
            of: |policy| match (policy.signed_in_only, policy.at_host) {
                (None, None) => None,
                (Some(true), Some(true)) => Some("signed-in-host"),
                (Some(true), _) => Some("signed-in"),
                _ => Some("always"),
            },
            change: |word| PolicyChange {
                signed_in_only: Some(word != "always"),
                at_host: Some(word == "signed-in-host"),
                ..PolicyChange::default()
            },
        },
    },
    Setting {
        name: "server-change",
        value: "TIME",
        help: "Let the customer change the primary in the portal, after this delay, during which the change is \
            announced and can be cancelled: 10m to 30d; `never` [unless set: never]",
        key: "server_change_seconds",
        kind: Kind::Time(Time {
            at: |policy| &mut policy.server_change_ms,
            words: &[("never", 0)],
            least: Duration::from_secs(600),
            most: Duration::from_secs(30 * 86_400),
            is_null_at_zero: true,
        }),
    },
    Setting {
        name: "send-recipients",
        value: "N",
        help: "How many recipients outside its own domains an account may send to in an hour, with its colleagues \
               and inboxes, unless it has a limit of its own; `none`: no limit [unless set: 1000]",
        key: "send_recipients",
        kind: Kind::Count(|policy| &mut policy.send_recipients),
    },
    Setting {
        name: "connections",
        value: "N",
        help: "How many connections may deliver queued mail at a time, for a small server or a slow network link; \
            `none`: as many as the node allows [unless set: none]",
        key: "connections",
        kind: Kind::Count(|policy| &mut policy.connections),
    },
    Setting {
        name: "sender-check",
        value: "WHAT",
        help: "Check senders by SPF, DKIM and DMARC: `mark` adds the results, `refuse` also rejects what the owner \
               of the From domain asks to reject, `off` checks nothing [unless set: mark]",
        key: "sender_check",
        kind: Kind::Word {
            words: &["off", "mark", "refuse"],
            of: |policy| policy.sender_check.map(|_| policy.sender_check().word()),
            change: |word| {
                let check = [SenderCheck::Off, SenderCheck::Mark, SenderCheck::Refuse]
                    .into_iter()
                    .find(|check| check.word() == word);
                PolicyChange {
                    sender_check: check.map(Into::into),
                    ..PolicyChange::default()
                }
            },
        },
    },
    Setting {
        name: "filter",
        value: "WHAT",
        help: "How to handle mail that the nodes' filters flag: `mark` accepts it with their results, `refuse` \
               rejects it; while the primary is up, both ask the sender to go there (451). `off` asks no filter \
               [unless set: off]",
        key: "filter",
        kind: Kind::Word {
            words: &["off", "mark", "refuse"],
            of: |policy| policy.filter.map(|_| policy.filter().word()),
            change: |word| {
                let filter = [Filter::Off, Filter::Mark, Filter::Refuse]
                    .into_iter()
                    .find(|filter| filter.word() == word);
                PolicyChange {
                    filter: filter.map(Into::into),
                    ..PolicyChange::default()
                }
            },
        },
    },
];

/// What people call the setting with this name. Files and JSON keep the names that were released.
pub fn flag_of(name: &str) -> &str {
    match name {
        "hold" => "lifetime",
        name => name,
    }
}

impl Setting {
    /// Whether a plan can have this setting, as a default for its domains.
    pub fn in_plans(&self) -> bool {
        let all = holdfast_ledger::Policy::default().complete();
        self.text(&with_plan_settings!(PolicyChange::default(), all))
            .is_some()
    }

    /// Whether every plan has a value for this setting, even if no operator has set one.
    pub fn in_every_plan(&self) -> bool {
        self.text(&holdfast_ledger::settings_of_every_plan())
            .is_some()
    }

    /// Its name on the command line and in the provisioning API: `lifetime`.
    pub fn flag(&self) -> &'static str {
        flag_of(self.name)
    }

    /// The words that the setting accepts. Empty: its value is not a word from a list.
    pub fn words(&self) -> &'static [&'static str] {
        match self.kind {
            Kind::Word { words, .. } => words,
            Kind::YesNo(_) => YES_NO,
            _ => &[],
        }
    }

    /// Parses a value of this setting into a change of the policy.
    ///
    /// # Errors
    /// What the setting takes instead, with an example.
    pub fn parse(&self, text: &str) -> Result<PolicyChange, String> {
        let text = text.trim();
        let mut change = PolicyChange::default();
        match self.kind {
            Kind::Time(ref time) => *(time.at)(&mut change) = Some(time.parse(text)?),
            Kind::Size(at) => *at(&mut change) = Some(parse_size(text)?),
            Kind::Count(at) => *at(&mut change) = Some(parse_count(text)?),
            Kind::Character(at) => *at(&mut change) = Some(parse_character(text)?),
            Kind::YesNo(at) => *at(&mut change) = Some(one_of(YES_NO, text)? == "yes"),
            Kind::Word {
                words,
                change: meant_by,
                ..
            } => change = meant_by(one_of(words, text)?),
        }
        Ok(change)
    }

    /// The value in a policy, as [`Self::parse`] reads it back. `None`: the policy does not name the setting.
    pub fn text(&self, policy: &PolicyChange) -> Option<String> {
        let mut policy = *policy;
        match self.kind {
            Kind::Time(ref time) => (time.at)(&mut policy).map(|ms| time.text(ms)),
            Kind::Size(at) => at(&mut policy).map(size),
            Kind::Count(at) => at(&mut policy).map(|number| match number {
                0 => "none".to_owned(),
                number => number.to_string(),
            }),
            Kind::Character(at) => at(&mut policy)
                .map(|code| character(code).map_or_else(|| "none".to_owned(), String::from)),
            Kind::YesNo(at) => at(&mut policy).map(|is| if is { "yes" } else { "no" }.to_owned()),
            Kind::Word { of, .. } => of(&policy).map(str::to_owned),
        }
    }

    /// The value in a policy for programs: times in seconds, and `null` for no limit and no end. `None`: the policy
    /// does not name the setting.
    pub fn json(&self, policy: &PolicyChange) -> Option<Value> {
        let mut policy = *policy;
        match self.kind {
            Kind::Time(ref time) => (time.at)(&mut policy).map(|ms| time.json(ms)),
            Kind::Size(at) | Kind::Count(at) => {
                at(&mut policy).map(|number| json!((number > 0).then_some(number)))
            }
            Kind::Character(at) => at(&mut policy).map(|code| json!(character(code))),
            Kind::YesNo(at) => at(&mut policy).map(Value::from),
            Kind::Word { of, .. } => of(&policy).map(Value::from),
        }
    }
}

impl Time {
    fn parse(&self, text: &str) -> Result<u64, String> {
        if let Some((_, ms)) = self.words.iter().find(|(word, _)| *word == text) {
            return Ok(*ms);
        }
        let words = |before: &str| -> String {
            let words = self.words.iter();
            words
                .map(|(word, _)| format!(", {before} `{word}`"))
                .collect()
        };
        let wrong = format!("not a time span such as 5d, 12h or 30m{}", words("nor"));
        let time = notation::span(text).map_err(|why| why.or(&wrong))?;
        if time < self.least || time > self.most {
            return Err(format!(
                "must be between {}s and {}d{}",
                self.least.as_secs(),
                self.most.as_secs() / 86_400,
                words("or")
            ));
        }
        u64::try_from(time.as_millis()).map_err(|error| error.to_string())
    }

    fn text(&self, ms: u64) -> String {
        let word = self.words.iter().find(|(_, known)| *known == ms);
        word.map_or_else(
            || exact_span(Duration::from_millis(ms)),
            |(word, _)| (*word).to_owned(),
        )
    }

    fn json(&self, ms: u64) -> Value {
        match ms {
            u64::MAX => json!("endless"),
            0 if self.is_null_at_zero => Value::Null,
            ms => json!(ms as f64 / 1000.0),
        }
    }
}

/// Merges changes of different settings into one.
pub fn together(changes: impl IntoIterator<Item = PolicyChange>) -> PolicyChange {
    let mut all = PolicyChange::default();
    for change in changes {
        // A protobuf merge takes over each field that is given. What was just encoded can be decoded.
        let merged = all.merge(&change.encode_to_vec()[..]);
        debug_assert!(merged.is_ok());
    }
    all
}

/// The settings in a change, as people type them: `lifetime 10d, recipients listed`.
pub fn sentence(change: &PolicyChange) -> String {
    let named = SETTINGS
        .iter()
        .filter_map(|setting| Some(format!("{} {}", setting.flag(), setting.text(change)?)));
    named.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
