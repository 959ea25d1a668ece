//! Combines Postfix's relay domains, recipients and transports into the entries of a file for `domain apply`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::Domain;
use holdfast_operations::domains::settings::SETTINGS;

use super::addresses::{Addresses, Recipients};
use super::domains::{Domains, domain};
use super::report::Report;
use super::transport::{NextHop, Transports, destination, is_dead_end};
use super::{Postfix, restrictions, settings};
use crate::domain::recipients::some;
use crate::domain::{KeyValue as Value, Keys};

/// Postfix's parameter, the corresponding setting of a domain, and Postfix's default unit.
const TIMES: [(&str, &str, char); 2] = [
    ("maximal_queue_lifetime", "hold", 'd'),
    ("delay_warning_time", "delay-notice", 'h'),
];

/// Returns the domains to import, and a report of what cannot be imported.
pub(super) fn protected(postfix: &Postfix<'_>) -> (Vec<Keys>, Report) {
    let mut report = Report::default();
    let domains = Domains::of(postfix, &mut report);
    let is_known = |key: &str| domain_of(key).is_some_and(|name| domains.has(&name));
    let checks = restrictions::checks(postfix, &is_known, &mut report);
    let addresses = Addresses::of(postfix, &domains, &checks, &mut report);
    domains.report_final(postfix, |name| addresses.has_aliases(name), &mut report);
    let transports = Transports::of(postfix, &mut report);
    let usual = shared_settings(postfix, &mut report);
    let routed = transports.table.keys().filter_map(|key| domain_of(key));
    let others: Vec<Domain> = routed.chain(addresses.origin()).collect();
    let names = domains.to_import(addresses.domains().chain(&others));
    let mut relay = Relay {
        single: single_routes(&transports),
        transports,
        addresses: &addresses,
        report,
    };
    let mut all = Vec::new();
    let mut with_hosts = BTreeSet::new();
    for name in names {
        let Some(mut keys) = relay.domain(name) else {
            continue;
        };
        if addresses.accepts_unlisted() && domains.has_subdomains(name) {
            keys.extend([text("hosts", "direct")]);
            with_hosts.insert(name);
        }
        keys.extend(usual.clone());
        all.push(keys);
    }
    let mut report = relay.report;
    if addresses.accepts_unlisted() {
        report_subdomains(domains.parents(), &with_hosts, &mut report);
    }
    settings::check(postfix, &mut report);
    if !all.is_empty() {
        settings::report_counterparts(postfix, &mut report);
    }
    (all, report)
}

struct Relay<'a> {
    transports: Transports,
    /// The addresses that have a transport of their own, and that transport.
    single: BTreeMap<Domain, Vec<(String, String)>>,
    addresses: &'a Addresses,
    report: Report,
}

impl Relay<'_> {
    /// The domain's entry in the file. `None`: the domain cannot be imported.
    fn domain(&mut self, name: &Domain) -> Option<Keys> {
        let shown = name.to_unicode();
        let transport = self.transports.of_domain(name).map(str::to_owned);
        self.report_single_routes(name, transport.as_deref());
        let mut keys = match transport {
            Some(transport) => self.primary(name, &transport)?,
            // The primary is unknown. `domain apply` refuses a new domain until the operator names one.
            None => Keys::new(),
        };
        keys.extend([text("name", &shown)]);
        match self.addresses.recipients(name, &mut self.report) {
            Recipients::Any => {}
            Recipients::Verified => keys.extend([text("recipients", "verify")]),
            // An empty list would let mail for every address in.
            Recipients::Listed(listed) if listed.is_empty() => {
                self.report.note(format!(
                    "{shown} is left out: relay_recipient_maps has no address of it, so Postfix refuses its mail."
                ));
                return None;
            }
            Recipients::Listed(listed) => {
                let delimiter = self.addresses.delimiter.iter();
                keys.extend(delimiter.map(|it| text("delimiter", it)));
                keys.extend([text("recipients", "listed")]);
                keys.insert("listed".to_owned(), Value::List(listed));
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
                match (is_dead_end(transport), self.addresses.is_rewritten(name)) {
                    (true, false) => self.report.note(format!("{shown} is left out: {why}.")),
                    (true, true) => self.report.problem(format!(
                        "{shown} is left out: transport_maps leads it to no server, but Postfix accepts the addresses \
                         that it rewrites (virtual_alias_maps, canonical_maps). Add it with its primary."
                    )),
                    (false, _) => self.report.problem(format!(
                        "{shown} is left out: {why}, as transport_maps or relay_transport says. Add it with its \
                         primary."
                    )),
                }
                return None;
            }
        };
        if let Some(note) = to.note {
            self.report.note(format!("{shown}: {note}."));
        }
        let primary = match to.next_hop {
            NextHop::Server(server) => server,
            NextHop::ByMx => {
                self.report.note(format!(
                    "{shown}: Postfix looks its server up in the MX records. Name it as `primary`, or take the \
                     Postfix machine out of the MX records before you apply the file."
                ));
                "mx".to_owned()
            }
        };
        let mut keys = Keys::from([text("primary", &primary)]);
        keys.extend(to.lmtp.then(|| text("protocol", "lmtp")));
        Some(keys)
    }

    fn report_single_routes(&mut self, name: &Domain, of_domain: Option<&str>) {
        let single = self.single.get(name).into_iter().flatten();
        let others = single.filter(|(_, transport)| Some(transport.as_str()) != of_domain);
        let others: Vec<String> = others.map(|(address, _)| address.clone()).collect();
        if !others.is_empty() {
            self.report.problem(format!(
                "transport_maps has a route of its own for {}, but a domain has one primary. Name a primary that \
                 knows each address.",
                some(&others)
            ));
        }
    }
}

fn single_routes(transports: &Transports) -> BTreeMap<Domain, Vec<(String, String)>> {
    let mut single: BTreeMap<Domain, Vec<_>> = BTreeMap::new();
    for (key, transport) in &transports.table {
        if let Some(name) = domain_of(key).filter(|_| key.contains('@') && !is_dead_end(transport))
        {
            single
                .entry(name)
                .or_default()
                .push((key.clone(), transport.clone()));
        }
    }
    single
}

/// Postfix accepts every address in the subdomains of `parents`. The nodes do so below a domain with `hosts`.
fn report_subdomains(
    parents: &BTreeSet<Domain>,
    with_hosts: &BTreeSet<&Domain>,
    report: &mut Report,
) {
    if !with_hosts.is_empty() {
        report.note(
            "Postfix also accepts mail for subdomains (parent_domain_matches_subdomains), so the file has \
             hosts = \"direct\": the nodes deliver such mail to the subdomain's own server.",
        );
    }
    for parent in parents.iter().filter(|name| !with_hosts.contains(name)) {
        report.problem(format!(
            "relay_domains: Postfix accepts mail for the subdomains of {}, which is not in the file. Add each that \
             gets mail.",
            parent.to_unicode()
        ));
    }
}

/// Settings that are the same for all domains.
fn shared_settings(postfix: &Postfix<'_>, report: &mut Report) -> Keys {
    let mut keys = Keys::new();
    for (parameter, name, unit) in TIMES {
        let value = postfix.parameters.own_value(parameter);
        let time = if value.bytes().all(|byte| byte.is_ascii_digit()) {
            format!("{value}{unit}")
        } else {
            value.clone()
        };
        let is_zero = value.starts_with('0');
        if value.is_empty() || is_zero && name == "delay-notice" {
            continue;
        }
        match setting(name, &time) {
            Some(time) => keys.extend([text(&name.replace('-', "_"), &time)]),
            None => report.note(format!(
                "{parameter} = {value} is not a time that `{name}` can have."
            )),
        }
    }
    match &postfix.parameters.value("smtp_tls_security_level")[..] {
        "encrypt" => keys.extend([text("tls", "required")]),
        "verify" | "secure" => keys.extend([text("tls", "verified")]),
        "" | "none" | "may" => {}
        level => report.note(format!(
            "smtp_tls_security_level = {level} has no counterpart; the nodes use TLS where it is offered."
        )),
    }
    keys
}

/// The domain of a table's key, which is an address or a domain.
fn domain_of(key: &str) -> Option<Domain> {
    domain(key.rsplit('@').next()?)
}

fn text(key: &str, text: &str) -> (String, Value) {
    (key.to_owned(), Value::Text(text.to_owned()))
}

/// Normalizes a value for the domain setting `name`. Returns `None` if the value is invalid.
pub(super) fn setting(name: &str, text: &str) -> Option<String> {
    let setting = SETTINGS.iter().find(|setting| setting.name == name)?;
    setting.text(&setting.parse(text).ok()?)
}
