//! What a Postfix backup MX protects, in the keys of a file for `domain apply`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::Domain;
use holdfast_node::domains::recipients;
use holdfast_node::domains::settings::SETTINGS;

use super::main_cf::{Parameters, items, logical_lines};
use super::table::{self, Files};
use super::transport::{NextHop, destination};
use crate::domain::{KeyValue as Value, Keys};
use crate::recipients::understood;

/// Parameters with domains whose mail stays on the Postfix machine.
const FINAL: [&str; 3] = [
    "mydestination",
    "virtual_mailbox_domains",
    "virtual_alias_domains",
];

/// Parameters that have a setting of a domain beside them, and the unit of a number without one.
const TIMES: [(&str, &str, char); 2] = [
    ("maximal_queue_lifetime", "hold", 'd'),
    ("delay_warning_time", "delay-notice", 'h'),
];

/// Parameters with a counterpart that no file for `domain apply` has.
const ELSEWHERE: [(&str, &str); 4] = [
    ("relayhost", "the nodes deliver to the primaries themselves"),
    (
        "message_size_limit",
        "set limits.message_bytes_max in the file of each node",
    ),
    (
        "smtp_sasl_password_maps",
        "where a primary needs a login, add `login` and `secret_file`",
    ),
    (
        "smtp_tls_policy_maps",
        "add `tls` to the domains that need it",
    ),
];

/// What is taken over, and in sentences what is not.
pub(super) struct Found {
    pub(super) domains: Vec<Keys>,
    pub(super) notes: Vec<String>,
}

/// Reads main.cf, or what `postconf -n` prints, and the tables that it names.
pub(super) fn protected(main_cf: &str, files: Files<'_>) -> Found {
    let parameters = Parameters::parse(main_cf);
    let mut postfix = Postfix {
        parameters: &parameters,
        files,
        notes: Vec::new(),
    };
    let names = postfix.relayed();
    let notes = postfix.notes.len();
    let table = postfix.tables("transport_maps", "name the primary of each domain by hand");
    let transports = Transports {
        is_whole: postfix.notes.len() == notes,
        table,
    };
    if transports.table.keys().any(|key| key.contains('@')) {
        postfix.note("transport_maps: entries for single addresses are not taken over.".to_owned());
    }
    let recipients = postfix.recipients();
    let usual = postfix.usual();
    let mut domains = Vec::new();
    for name in names {
        if let Some(mut keys) = postfix.domain(&name, &transports, &recipients) {
            keys.extend(usual.clone());
            domains.push(keys);
        }
    }
    postfix.tell_the_rest(!domains.is_empty());
    Found {
        domains,
        notes: postfix.notes,
    }
}

struct Postfix<'a> {
    parameters: &'a Parameters,
    files: Files<'a>,
    notes: Vec<String>,
}

/// Whose mail Postfix takes.
enum Recipients {
    Any,
    /// `reject_unverified_recipient`
    Verified,
    /// The addresses of each domain; `@domain` stands for all of them.
    Listed(BTreeMap<Domain, Vec<String>>),
}

type Table = BTreeMap<String, String>;

/// Where mail goes, by domain.
struct Transports {
    table: Table,
    /// Whether all of `transport_maps` could be read.
    is_whole: bool,
}

impl Postfix<'_> {
    fn note(&mut self, text: String) {
        if !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }

    /// The domains of `relay_domains` that are not final on the Postfix machine.
    fn relayed(&mut self) -> Vec<Domain> {
        let names = self.names("relay_domains");
        let mut local = BTreeMap::new();
        for parameter in FINAL {
            // What cannot be read there is no loss here.
            let notes = std::mem::take(&mut self.notes);
            for name in self.names(parameter) {
                local.insert(name, parameter);
            }
            self.notes = notes;
        }
        if let Some(machine) = self.parameters.name_of_machine_in("relay_domains") {
            self.note(format!(
                "relay_domains has ${machine}, which main.cf does not set: Postfix takes it from the name of its \
                 machine. Add that domain by hand."
            ));
        }
        let mut domains = Vec::new();
        let mut known = BTreeSet::new();
        for name in names {
            // A word without a dot is a machine, such as localhost.
            let domain = Domain::parse(&name).ok();
            let domain = domain.filter(|it| !it.is_literal() && it.as_str().contains('.'));
            match (local.get(&name), domain) {
                (Some(parameter), _) => self.note(format!(
                    "{name} is left out: Postfix delivers its mail itself ({parameter})."
                )),
                (None, Some(domain)) if known.insert(domain.clone()) => domains.push(domain),
                (None, Some(_)) => {}
                (None, None) => self.note(format!(
                    "relay_domains: `{name}` is not a domain, and is left out."
                )),
            }
        }
        domains
    }

    /// The names in a list of domains: in itself, in files (`/name`) and in tables (`type:name`). The first that
    /// matches counts, so a name behind its `!name` is none.
    fn names(&mut self, parameter: &str) -> Vec<String> {
        let mut left = items(&self.parameters.value(parameter));
        left.reverse();
        let mut names: Vec<String> = Vec::new();
        let mut excluded = BTreeSet::new();
        let mut opened = BTreeSet::new();
        while let Some(item) = left.pop() {
            let pattern = item.trim_start_matches('!');
            let is_excluded = (item.len() - pattern.len()) % 2 == 1;
            let found: Result<Vec<String>, String> = if pattern.starts_with('/') {
                if !opened.insert(pattern.to_owned()) {
                    continue;
                }
                let sign = if is_excluded { "!" } else { "" };
                (self.files)(pattern).map(|text| {
                    let lines = logical_lines(&text).into_iter().rev();
                    let items = lines.flat_map(|line| items(&line).into_iter().rev());
                    left.extend(items.map(|item| format!("{sign}{item}")));
                    Vec::new()
                })
            } else if pattern.contains(':') && !pattern.starts_with('[') {
                let entries = table::entries(pattern, self.files);
                entries.map(|entries| entries.into_iter().map(|(key, _)| key).collect())
            } else {
                Ok(vec![pattern.to_lowercase()])
            };
            let found = found.unwrap_or_else(|why| {
                self.note(format!(
                    "{parameter}: `{pattern}` could not be read: {why}. Add its domains by hand."
                ));
                Vec::new()
            });
            for name in found {
                if let Some(domain) = name.strip_prefix('.') {
                    self.note(format!(
                        "{parameter}: `{name}` means the subdomains of {domain}. Add each that gets mail."
                    ));
                } else if is_excluded {
                    excluded.insert(name);
                } else if !excluded.contains(&name) && !name.contains('@') && name != "*" {
                    names.push(name);
                }
            }
        }
        names
    }

    /// The entries of all tables that a parameter names; the first of a key counts.
    fn tables(&mut self, parameter: &str, instead: &str) -> Table {
        let mut all = Table::new();
        for name in items(&self.parameters.value(parameter)) {
            match table::entries(&name, self.files) {
                Ok(entries) => {
                    for (key, value) in entries {
                        all.entry(key).or_insert(value);
                    }
                }
                Err(why) => self.note(format!(
                    "{parameter}: `{name}` could not be read: {why}. Instead, {instead}."
                )),
            }
        }
        all
    }

    fn recipients(&mut self) -> Recipients {
        const MAPS: &str = "relay_recipient_maps";
        let restrictions = ["smtpd_recipient_restrictions", "smtpd_relay_restrictions"];
        let is_verified = restrictions.iter().any(|name| {
            let words = items(&self.parameters.value(name));
            words
                .iter()
                .any(|word| word == "reject_unverified_recipient")
        });
        let notes = self.notes.len();
        let listed = self.tables(
            MAPS,
            "import the recipients, or set `recipients = \"verify\"`",
        );
        match (self.parameters.value(MAPS).is_empty(), is_verified) {
            // Part of a list would refuse mail for the rest.
            (false, _) if self.notes.len() > notes => Recipients::Any,
            (false, _) => Recipients::Listed(by_domain(listed.into_keys())),
            (true, true) => Recipients::Verified,
            (true, false) => Recipients::Any,
        }
    }

    /// Settings that are the same for all domains.
    fn usual(&mut self) -> Keys {
        let mut keys = Keys::new();
        for (parameter, name, unit) in TIMES {
            let value = self.parameters.value(parameter);
            let time = match value.bytes().all(|byte| byte.is_ascii_digit()) {
                true => format!("{value}{unit}"),
                false => value.clone(),
            };
            let is_zero = value.starts_with('0');
            if value.is_empty() || is_zero && name == "delay-notice" {
                continue;
            }
            match setting(name, &time) {
                Some(text) => {
                    keys.insert(name.replace('-', "_"), Value::Text(text));
                }
                None => self.note(format!(
                    "{parameter} = {value} is not a time that `{name}` can have."
                )),
            }
        }
        let level = self.parameters.value("smtp_tls_security_level");
        let tls = match &level[..] {
            "encrypt" => Some("required"),
            "verify" | "secure" => Some("verified"),
            "" | "none" | "may" => None,
            _ => {
                self.note(format!(
                    "smtp_tls_security_level = {level} has no counterpart; the nodes use TLS where it is offered."
                ));
                None
            }
        };
        keys.extend(tls.map(|tls| ("tls".to_owned(), Value::Text(tls.to_owned()))));
        keys
    }

    /// `None`: nothing of the domain can be taken over.
    fn domain(
        &mut self,
        name: &Domain,
        transports: &Transports,
        whose: &Recipients,
    ) -> Option<Keys> {
        let shown = name.to_unicode();
        let mut keys = match self.transport(name, transports) {
            Some(text) => self.primary(name, &text)?,
            // Only the operator knows it, and a file without it is refused.
            None => Keys::new(),
        };
        let mut add = |key: &str, text: &str| {
            keys.insert(key.to_owned(), Value::Text(text.to_owned()));
        };
        add("name", &shown);
        match whose {
            Recipients::Any => {}
            Recipients::Verified => add("recipients", "verify"),
            Recipients::Listed(all) => {
                let addresses = all.get(name).map_or(&[][..], Vec::as_slice);
                if !addresses.iter().any(|address| address.starts_with('@')) {
                    let listed = self.listed(name, addresses);
                    // An empty list would let mail for every address in.
                    if listed.is_empty() {
                        self.note(format!(
                            "{shown} is left out: relay_recipient_maps has no address of it, so Postfix refuses its \
                             mail."
                        ));
                        return None;
                    }
                    add("recipients", "listed");
                    if let Some(delimiter) = self.delimiter() {
                        add("delimiter", &delimiter);
                    }
                    keys.insert("listed".to_owned(), Value::List(listed));
                }
            }
        }
        Some(keys)
    }

    /// The server that a domain's mail goes to. `None`: it goes to none.
    fn primary(&mut self, name: &Domain, transport: &str) -> Option<Keys> {
        let shown = name.to_unicode();
        let to = match destination(transport, name.as_str()) {
            Ok(to) => to,
            Err(why) => {
                self.note(format!("{shown} is left out: {why}."));
                return None;
            }
        };
        if let Some(note) = to.note {
            self.note(format!("{shown}: {note}."));
        }
        let primary = match to.next_hop {
            NextHop::Server(server) => server,
            NextHop::ByMx => {
                self.note(format!(
                    "{shown}: Postfix looks its server up in the MX records. Name it as `primary`, or take the \
                     Postfix machine out of the MX records before you apply the file."
                ));
                "mx".to_owned()
            }
        };
        let mut keys = Keys::from([("primary".to_owned(), Value::Text(primary))]);
        if to.lmtp {
            keys.insert("protocol".to_owned(), Value::Text("lmtp".to_owned()));
        }
        Some(keys)
    }

    /// Another delimiter than the nodes' own.
    fn delimiter(&self) -> Option<String> {
        let delimiters = self.parameters.value("recipient_delimiter");
        let first: String = delimiters.chars().take(1).collect();
        setting("delimiter", &first).filter(|delimiter| delimiter != "+")
    }

    /// The local parts of a domain's addresses.
    fn listed(&mut self, domain: &Domain, addresses: &[String]) -> Vec<String> {
        let mut listed = Vec::new();
        for address in addresses {
            match recipients::parse(address, domain) {
                Ok(local) => listed.push(understood(local, domain.as_str())),
                Err(why) => self.note(format!("relay_recipient_maps: {why}.")),
            }
        }
        listed
    }

    /// `transport:nexthop` of a domain: its own, that of a domain above it, that of all, or the usual one. `None`: it
    /// may be in a table that cannot be read.
    fn transport(&self, domain: &Domain, transports: &Transports) -> Option<String> {
        let table = &transports.table;
        let matches = self.parameters.value("parent_domain_matches_subdomains");
        let is_parent_enough = items(&matches).iter().any(|it| it == "transport_maps");
        let of = |name: &str| {
            let above = name
                .match_indices('.')
                .map(|(at, _)| match is_parent_enough {
                    true => &name[at + 1..],
                    false => &name[at..],
                });
            let mut patterns = std::iter::once(name).chain(above);
            patterns.find_map(|pattern| table.get(pattern).cloned())
        };
        // Tables may have an international name in either form.
        let found = of(domain.as_str()).or_else(|| of(&domain.to_unicode()));
        let found = found.or_else(|| table.get("*").cloned());
        match found {
            None if !transports.is_whole => None,
            // A colon alone changes nothing.
            Some(found) if found != ":" => Some(found),
            _ => Some(self.parameters.value("relay_transport")),
        }
    }

    /// What matters beside the domains.
    fn tell_the_rest(&mut self, has_domains: bool) {
        if self.parameters.value("relay_domains").is_empty() {
            self.note(
                "relay_domains is empty: this Postfix relays for no domain by name.".to_owned(),
            );
        }
        let restrictions = ["smtpd_recipient_restrictions", "smtpd_relay_restrictions"];
        for name in restrictions {
            if self.parameters.value(name).contains("permit_mx_backup") {
                self.note(format!(
                    "{name} has permit_mx_backup: Postfix also takes mail for domains whose MX records name it. Add \
                     each of them."
                ));
            }
        }
        if !has_domains {
            return;
        }
        let matches = self.parameters.value("parent_domain_matches_subdomains");
        if items(&matches).iter().any(|it| it == "relay_domains") {
            self.note(
                "Postfix also takes mail for the subdomains of these domains. Add each that gets mail.".to_owned(),
            );
        }
        for (parameter, instead) in ELSEWHERE {
            if !self.parameters.value(parameter).is_empty() {
                self.note(format!("{parameter} is not taken over: {instead}."));
            }
        }
    }
}

fn by_domain(addresses: impl Iterator<Item = String>) -> BTreeMap<Domain, Vec<String>> {
    let mut all: BTreeMap<Domain, Vec<String>> = BTreeMap::new();
    for address in addresses {
        let domain = address.rsplit_once('@').map(|(_, domain)| domain);
        if let Some(domain) = domain.and_then(|domain| Domain::parse(domain).ok()) {
            all.entry(domain).or_default().push(address);
        }
    }
    all
}

/// The value of a domain's setting, if it can have this one.
fn setting(name: &str, text: &str) -> Option<String> {
    let setting = SETTINGS.iter().find(|setting| setting.name == name)?;
    setting.text(&setting.parse(text).ok()?)
}
