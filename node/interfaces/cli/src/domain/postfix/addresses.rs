//! Derives a domain's recipient list from the addresses that Postfix accepts for a relay domain.
//!
//! Postfix accepts an address that `relay_recipient_maps` has, and every address that it rewrites. It looks for the
//! whole address, for that without its extension, for the name alone if the domain is `myorigin`, and for `@domain`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::Domain;
use holdfast_operations::domains::recipients;
use holdfast_operations::domains::settings::RECIPIENTS_MAX;

use super::Postfix;
use super::domains::{Domains, domain};
use super::relay::setting;
use super::report::Report;
use super::restrictions::Checks;
use super::table::Maps;
use crate::domain::recipients::{some, unambiguous};

const MAPS: &str = "relay_recipient_maps";
const REWRITING: [&str; 3] = [
    "virtual_alias_maps",
    "recipient_canonical_maps",
    "canonical_maps",
];

/// How the nodes check a domain's recipients.
pub(super) enum Recipients {
    Any,
    Verified,
    /// Empty: Postfix accepts no address.
    Listed(Vec<String>),
}

/// An address that is a key in one of Postfix's lookup tables.
struct Key {
    /// The local part. It is empty for `@domain`, which matches every address.
    local: String,
    /// The parameter whose table rewrites this address.
    rewritten_by: Option<&'static str>,
}

pub(super) struct Addresses {
    by_domain: BTreeMap<Domain, Vec<Key>>,
    /// Names without a domain.
    bare: Vec<Key>,
    /// The domain of the names in `bare` (`myorigin`). `None`: it is unknown, and may be any domain.
    origin: Option<String>,
    /// Whether Postfix rejects every address that is not in the tables.
    rejects_unlisted: bool,
    /// Whether Postfix verifies recipients at the primary.
    is_verified: bool,
    /// Whether a table that rewrites could not be read.
    has_unknown_aliases: bool,
    /// `recipient_delimiter`, if it is not `+`, which the nodes use by default.
    pub(super) delimiter: Option<String>,
}

impl Addresses {
    pub(super) fn read(
        postfix: &Postfix<'_>,
        domains: &Domains,
        checks: &Checks,
        report: &mut Report,
    ) -> Self {
        let parameters = &postfix.parameters;
        let origin = parameters.value("myorigin").to_lowercase();
        let is_known = parameters.unresolved("myorigin").is_none() && !origin.starts_with('/');
        let mut all = Self {
            by_domain: BTreeMap::new(),
            bare: Vec::new(),
            origin: is_known.then_some(origin),
            rejects_unlisted: false,
            is_verified: checks.is_verified,
            has_unknown_aliases: false,
            delimiter: match parameters.value("recipient_delimiter").as_str() {
                "" => Some("none".to_owned()),
                "+" => None,
                other => setting("delimiter", other),
            },
        };
        let listed = Maps::read(postfix, MAPS);
        for (key, _) in &listed.entries {
            all.add(key, None);
        }
        for parameter in REWRITING {
            let maps = Maps::read(postfix, parameter);
            for (key, value) in &maps.entries {
                let is_same = value.to_lowercase() == *key;
                all.add(key, (!is_same).then_some(parameter));
            }
            for unread in &maps.unread {
                all.has_unknown_aliases = true;
                report.problem(format!(
                    "{unread}. The nodes accept every address, and rewrite none."
                ));
            }
        }
        // A table may also serve as the list of domains. Those keys are not local parts.
        let is_domain =
            |name: Domain| domains.is_relayed(&name) || all.by_domain.contains_key(&name);
        all.bare
            .retain(|key| !domain(&key.local).is_some_and(is_domain));
        if !parameters.value(MAPS).is_empty() || !listed.unread.is_empty() {
            let reasons = [listed.unread, reasons_against_list(postfix, checks)].concat();
            all.rejects_unlisted = reasons.is_empty() && !all.has_unknown_aliases;
            let instead = if all.is_verified {
                "ask the primary"
            } else {
                "accept every address"
            };
            for why in reasons {
                report.note(format!("{why}. Without a list, the nodes {instead}."));
            }
        }
        all
    }

    fn add(&mut self, key: &str, rewritten_by: Option<&'static str>) {
        let (local, host) = key.rsplit_once('@').unwrap_or((key, ""));
        let entry = Key {
            local: local.to_owned(),
            rewritten_by,
        };
        match domain(host) {
            Some(host) => self.by_domain.entry(host).or_default().push(entry),
            None if key.contains('@') => {}
            None => self.bare.push(entry),
        }
    }

    /// The domains that the tables have addresses of.
    pub(super) fn domains(&self) -> impl Iterator<Item = &Domain> {
        self.by_domain.keys()
    }

    /// `myorigin`, if the tables have names without a domain.
    pub(super) fn origin(&self) -> Option<Domain> {
        domain(self.origin.as_ref()?).filter(|_| !self.bare.is_empty())
    }

    /// Whether Postfix accepts addresses that no table names.
    pub(super) fn accepts_unlisted(&self) -> bool {
        !self.rejects_unlisted
    }

    pub(super) fn has_aliases(&self, name: &Domain) -> bool {
        self.has_unknown_aliases
            || self.by_domain.contains_key(name)
            || self.origin().as_ref() == Some(name)
    }

    pub(super) fn is_rewritten(&self, name: &Domain) -> bool {
        self.has_unknown_aliases || self.keys(name).any(|key| key.rewritten_by.is_some())
    }

    fn keys(&self, name: &Domain) -> impl Iterator<Item = &Key> {
        let is_origin = self
            .origin
            .as_ref()
            .is_none_or(|it| domain(it).as_ref() == Some(name));
        let bare = if is_origin { &self.bare[..] } else { &[] };
        self.by_domain.get(name).into_iter().flatten().chain(bare)
    }

    pub(super) fn recipients(&self, name: &Domain, report: &mut Report) -> Recipients {
        self.report_rewritten(name, report);
        let recipients = self.choose(name, report);
        let instead = match recipients {
            Recipients::Any if self.is_verified => "accept every address",
            Recipients::Listed(_) if self.is_verified => "go by the list alone",
            _ => return recipients,
        };
        let note = format!("`reject_unverified_recipient` is not converted: the nodes {instead}.");
        report.note(note).about(name);
        recipients
    }

    fn choose(&self, name: &Domain, report: &mut Report) -> Recipients {
        if !self.rejects_unlisted || self.keys(name).any(|key| key.local.is_empty()) {
            // Postfix verifies the rewritten address. The nodes would verify the original, which may be unknown there.
            return if self.is_verified && !self.is_rewritten(name) {
                Recipients::Verified
            } else {
                Recipients::Any
            };
        }
        if self.origin.is_none() && !self.bare.is_empty() {
            report.note(
                "Only Postfix knows myorigin. Names without a domain are listed in every domain.",
            );
        }
        let locals: BTreeSet<&str> = self.keys(name).map(|key| key.local.as_str()).collect();
        let listed = locals.into_iter().map(|local| {
            let local = recipients::parse(&format!("{local}@{name}"), name)?;
            Ok(unambiguous(local, name.as_str()))
        });
        let why = match listed.collect::<Result<Vec<_>, recipients::NotARecipient>>() {
            Ok(listed) if listed.len() <= RECIPIENTS_MAX => return Recipients::Listed(listed),
            Ok(_) => format!("a list has at most {RECIPIENTS_MAX} names"),
            Err(why) => why.to_string(),
        };
        report.note(format!(
            "{}: {why}. Without a list, the nodes accept every address.",
            name.to_unicode()
        ));
        Recipients::Any
    }

    fn report_rewritten(&self, name: &Domain, report: &mut Report) {
        let shown = name.to_unicode();
        for parameter in REWRITING {
            let keys = self
                .keys(name)
                .filter(|key| key.rewritten_by == Some(parameter));
            let addresses: Vec<String> = keys.map(|key| format!("{}@{shown}", key.local)).collect();
            if !addresses.is_empty() {
                report.problem(format!(
                    "{parameter} rewrites {}. The nodes accept this mail, but rewrite nothing: make sure that the \
                     primary knows each address.",
                    some(&addresses)
                ));
            }
        }
    }
}

/// The reasons why a list of the tables' keys would reject mail that Postfix accepts or defers, without full stops.
fn reasons_against_list(postfix: &Postfix<'_>, checks: &Checks) -> Vec<String> {
    let value = |name: &str| postfix.parameters.value(name);
    let mut reasons = Vec::from_iter(checks.unchecked_by.map(str::to_owned));
    let code = value("unknown_relay_recipient_reject_code");
    if !code.starts_with('5') {
        reasons.push(format!(
            "unknown_relay_recipient_reject_code = {code}, but a list rejects with 550"
        ));
    }
    if !value("soft_bounce").eq_ignore_ascii_case("no") {
        reasons.push("soft_bounce = yes, but a list rejects with 550".to_owned());
    }
    let delimiter = value("recipient_delimiter");
    if !delimiter.is_empty() && setting("delimiter", &delimiter) != Some(delimiter.clone()) {
        reasons.push(format!(
            "recipient_delimiter = {delimiter}, but a list has one delimiter, such as + or -"
        ));
    }
    reasons
}
