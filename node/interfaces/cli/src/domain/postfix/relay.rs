//! Combines Postfix's relay domains, recipients and transports into the entries of a file for `domain apply`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::Domain;
use holdfast_operations::domains::settings::SETTINGS;

use super::addresses::{Addresses, Recipients};
use super::domains::{Domains, domain};
use super::primary::{Delivery, NoPrimary};
use super::report::Report;
use super::transport::{Route, Transports};
use super::{Postfix, restrictions, settings};
use crate::domain::recipients::some;
use crate::domain::{KeyValue as Value, Keys};

/// Postfix's parameter, its default unit, the corresponding setting of a domain, and its key in the file.
const TIMES: [(&str, char, &str, &str); 2] = [
    ("maximal_queue_lifetime", 'd', "hold", "lifetime"),
    ("delay_warning_time", 'h', "delay-notice", "delay_notice"),
];

/// Returns the domains to import, and a report of what cannot be imported.
pub(super) fn protected(postfix: &Postfix<'_>) -> (Vec<Keys>, Report) {
    let mut report = Report::default();
    let domains = Domains::read(postfix, &mut report);
    let is_known = |key: &str| domain_of(key).is_some_and(|name| domains.has(&name));
    let checks = restrictions::checks(postfix, &is_known, &mut report);
    let addresses = Addresses::read(postfix, &domains, &checks, &mut report);
    domains.report_final(postfix, |name| addresses.has_aliases(name), &mut report);
    let transports = Transports::read(postfix, &mut report);
    let usual = shared_settings(postfix, &mut report);
    let routed = transports
        .table
        .keys()
        .filter_map(|key| domain_of(key.trim_start_matches('.')));
    let others: Vec<Domain> = routed.chain(addresses.origin()).collect();
    let names = domains.to_import(addresses.domains().chain(&others));
    let mut relay = Relay {
        postfix,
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
            relay.report_route_below(name);
        }
        keys.extend(usual.clone());
        all.push(keys);
    }
    let mut report = relay.report;
    if addresses.accepts_unlisted() {
        report_subdomains(&domains, &with_hosts, &mut report);
    }
    settings::check(postfix, &mut report);
    (all, report)
}

struct Relay<'a> {
    postfix: &'a Postfix<'a>,
    transports: Transports,
    /// The addresses that have a transport of their own, and that transport.
    single: BTreeMap<Domain, Vec<(String, Route)>>,
    addresses: &'a Addresses,
    report: Report,
}

impl Relay<'_> {
    /// The domain's entry in the file. `None`: the domain cannot be imported.
    fn domain(&mut self, name: &Domain) -> Option<Keys> {
        let shown = name.to_unicode();
        let route = self.transports.of_domain(name);
        self.report_single_routes(name, route.as_ref());
        let mut keys = match route {
            Some(route) => self.primary(name, &route)?,
            // The primary is unknown. `domain apply` refuses a new domain until the operator names one.
            None => Delivery::new(self.postfix, &self.transports.usual, name)
                .keys_without_primary(&mut self.report),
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
    fn primary(&mut self, name: &Domain, route: &Route) -> Option<Keys> {
        let left_out = format!("{} is left out: {route}", name.to_unicode());
        if route.is_dead_end() {
            if self.addresses.is_rewritten(name) {
                self.report.problem(format!(
                    "{left_out} leads to no server, but Postfix accepts the addresses that it rewrites \
                     (virtual_alias_maps, canonical_maps). Add it with its primary."
                ));
            } else {
                // Senders try again after `retry`, but not after the 550 of a node.
                let is_problem = route.transport == "retry";
                let text = format!("{left_out} leads to no server. The nodes reject its mail.");
                self.report.add(text, is_problem);
            }
            return None;
        }
        let delivery = Delivery::new(self.postfix, route, name);
        match delivery.keys(&mut self.report) {
            Ok(keys) => Some(keys),
            Err(NoPrimary::Local(why)) => {
                self.report
                    .problem(format!("{left_out} {why}. Add it with its primary."));
                None
            }
            Err(NoPrimary::Unknown(why)) => {
                let problem = format!("{route} {why}. Write the `primary` into the file.");
                self.report.problem(problem).about(name);
                Some(delivery.keys_without_primary(&mut self.report))
            }
        }
    }

    fn report_single_routes(&mut self, name: &Domain, of_domain: Option<&Route>) {
        for is_dead_end in [false, true] {
            let single = self.single.get(name).into_iter().flatten();
            let others: Vec<String> = single
                .filter(|(_, route)| route.is_dead_end() == is_dead_end)
                .filter(|(_, route)| !of_domain.is_some_and(|usual| usual.is_same(route)))
                .map(|(address, route)| {
                    format!("`{address} {}:{}`", route.transport, route.next_hops)
                })
                .collect();
            let advice = if is_dead_end {
                "The nodes treat each address like the others"
            } else {
                "Name a primary that knows each address"
            };
            if !others.is_empty() {
                let others = some(&others);
                let text =
                    format!("transport_maps has {others}, but a domain has one primary. {advice}.");
                self.report.add(text, !is_dead_end);
            }
        }
    }

    /// With `hosts`, the nodes deliver a subdomain's mail by its own records in the DNS.
    fn report_route_below(&mut self, name: &Domain) {
        if let Some(route) = self.transports.below(name)
            && !Delivery::new(self.postfix, &route, name).is_direct()
        {
            let text = format!(
                "Postfix sends the mail of subdomains to {route}, and the nodes do not. Remove `hosts`, and add each \
                 subdomain that gets mail."
            );
            self.report.add(text, !route.is_dead_end()).about(name);
        }
    }
}

fn single_routes(transports: &Transports) -> BTreeMap<Domain, Vec<(String, Route)>> {
    let mut single: BTreeMap<Domain, Vec<_>> = BTreeMap::new();
    for (key, entry) in &transports.table {
        if let Some(name) = domain_of(key).filter(|_| key.contains('@'))
            && let Some(route) = transports.of_entry(entry)
        {
            single.entry(name).or_default().push((key.clone(), route));
        }
    }
    single
}

/// Postfix accepts every address in the subdomains of some domains. The nodes do so below a domain with `hosts`.
fn report_subdomains(domains: &Domains, with_hosts: &BTreeSet<&Domain>, report: &mut Report) {
    if !with_hosts.is_empty() {
        report.note(
            "Postfix also accepts mail for subdomains (parent_domain_matches_subdomains), so the file has \
             hosts = \"direct\": the nodes deliver such mail to the subdomain's own server.",
        );
    }
    for name in domains.excluded_below() {
        let note = "relay_domains excludes it with `!`, but `hosts` accepts all subdomains.";
        report.note(note).about(name);
    }
    for parent in domains
        .parents()
        .iter()
        .filter(|name| !with_hosts.contains(name))
    {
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
    for (parameter, unit, name, key) in TIMES {
        let value = postfix.parameters.own_value(parameter);
        let time = if value.bytes().all(|byte| byte.is_ascii_digit()) {
            format!("{value}{unit}")
        } else {
            value.clone()
        };
        let is_zero = !value.contains(|digit| ('1'..='9').contains(&digit));
        if value.is_empty() || is_zero && name == "delay-notice" {
            continue;
        }
        if let Some(time) = setting(name, &time) {
            keys.extend([text(key, &time)]);
        } else {
            let text = format!("{parameter} = {value} is not a time that `{key}` can have.");
            // The nodes' usual lifetime may be shorter.
            report.add(text, name == "hold" && !is_zero);
        }
    }
    keys
}

/// The domain of a table's key, which is an address or a domain.
fn domain_of(key: &str) -> Option<Domain> {
    domain(key.rsplit('@').next()?)
}

pub(super) fn text(key: &str, text: &str) -> (String, Value) {
    (key.to_owned(), Value::Text(text.to_owned()))
}

/// Normalizes a value for the domain setting `name`. Returns `None` if the value is invalid.
pub(super) fn setting(name: &str, text: &str) -> Option<String> {
    let setting = SETTINGS.iter().find(|setting| setting.name == name)?;
    setting.text(&setting.parse(text).ok()?)
}
