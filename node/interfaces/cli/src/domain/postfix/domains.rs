//! The domains whose mail Postfix accepts, by their class (ADDRESS_CLASS_README).

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::Domain;

use super::Postfix;
use super::main_cf::items;
use super::report::Report;
use super::table;

const RELAY: &str = "relay_domains";
const ALIAS: &str = "virtual_alias_domains";

/// Parameters with domains whose mail Postfix does not relay. The first that has a domain counts.
const FINAL: [&str; 3] = ["mydestination", ALIAS, "virtual_mailbox_domains"];

pub(super) struct Domains {
    /// The domains in `relay_domains`, in their order there.
    named: Vec<Domain>,
    relayed: BTreeSet<Domain>,
    /// Domains whose subdomains are relayed.
    parents: BTreeSet<Domain>,
    /// Domains that `relay_domains` excludes with `!name`.
    excluded: BTreeSet<Domain>,
    /// Domains for which Postfix is the final destination, each with the parameter that lists it.
    kept: BTreeMap<Domain, &'static str>,
}

/// The expanded value of a parameter that lists domains.
#[derive(Default)]
struct List {
    names: Vec<String>,
    excluded: BTreeSet<String>,
}

impl Domains {
    pub(super) fn read(postfix: &Postfix<'_>, report: &mut Report) -> Self {
        let parameters = &postfix.parameters;
        if parameters.own_value(RELAY).is_empty() && parameters.unresolved(RELAY).is_none() {
            report.note("relay_domains is empty: this Postfix relays for no domain by name.");
        }
        let List { names, excluded } = List::read(postfix, RELAY, report);
        let mut domains = Self {
            named: Vec::new(),
            relayed: BTreeSet::new(),
            parents: BTreeSet::new(),
            excluded: excluded.iter().filter_map(|name| domain(name)).collect(),
            kept: BTreeMap::new(),
        };
        for parameter in FINAL {
            let names = List::read(postfix, parameter, report).names;
            for name in names.iter().filter_map(|name| domain(name)) {
                domains.kept.entry(name).or_insert(parameter);
            }
        }
        let is_parent_enough = parameters.has("parent_domain_matches_subdomains", RELAY);
        for name in names {
            match (name.strip_prefix('.').and_then(domain), domain(&name)) {
                (Some(parent), _) => drop(domains.parents.insert(parent)),
                (None, Some(name)) if domains.relayed.insert(name.clone()) => {
                    domains
                        .parents
                        .extend(is_parent_enough.then(|| name.clone()));
                    domains.named.push(name);
                }
                (None, None) if !is_own_host(&name, postfix) => {
                    report.problem(format!(
                        "relay_domains: `{name}` is not a domain, and is left out."
                    ));
                }
                (None, _) => {}
            }
        }
        let is_customers = |name: &Domain| !is_own_host(name.as_str(), postfix);
        let is_named = |name: &Domain| {
            parameters
                .written()
                .get(RELAY)
                .is_some_and(|it| it.contains(name.as_str()))
        };
        let kept = &domains.kept;
        domains
            .parents
            .retain(|name| is_customers(name) || !kept.contains_key(name));
        for name in domains
            .kept
            .keys()
            .filter(|it| !is_customers(it) && !is_named(it))
        {
            domains.relayed.remove(name);
        }
        domains
    }

    /// The relay domains by name, and then those of `others` that are relayed as subdomains.
    pub(super) fn to_import<'a>(
        &'a self,
        others: impl Iterator<Item = &'a Domain>,
    ) -> Vec<&'a Domain> {
        let below = others.filter(|name| !self.relayed.contains(name) && self.is_below(name));
        let all = self.named.iter().chain(below.collect::<BTreeSet<_>>());
        all.filter(|name| !self.kept.contains_key(name)).collect()
    }

    pub(super) fn parents(&self) -> &BTreeSet<Domain> {
        &self.parents
    }

    /// The excluded domains whose parents are relayed with their subdomains.
    pub(super) fn excluded_below(&self) -> impl Iterator<Item = &Domain> {
        self.excluded.iter().filter(|name| self.has_parent(name))
    }

    /// Whether Postfix knows the domain, in any class.
    pub(super) fn has(&self, name: &Domain) -> bool {
        self.is_relayed(name) || self.kept.contains_key(name)
    }

    pub(super) fn is_relayed(&self, name: &Domain) -> bool {
        self.relayed.contains(name) || self.is_below(name)
    }

    pub(super) fn has_subdomains(&self, name: &Domain) -> bool {
        self.parents.contains(name) || self.is_below(name)
    }

    fn is_below(&self, name: &Domain) -> bool {
        !self.excluded.contains(name) && self.has_parent(name)
    }

    fn has_parent(&self, name: &Domain) -> bool {
        let dots = name.as_str().match_indices('.');
        let mut above = dots.filter_map(|(at, _)| Domain::parse(&name.as_str()[at + 1..]).ok());
        above.any(|parent| self.parents.contains(&parent))
    }

    /// Names the domains that Postfix accepts mail for and does not relay. A table of aliases has other words too, so
    /// such a domain counts only if it `has_aliases`.
    pub(super) fn report_final(
        &self,
        postfix: &Postfix<'_>,
        has_aliases: impl Fn(&Domain) -> bool,
        report: &mut Report,
    ) {
        for (name, parameter) in &self.kept {
            let shown = name.to_unicode();
            match *parameter {
                ALIAS if has_aliases(name) => report.problem(format!(
                    "{shown} is left out: Postfix rewrites all its addresses ({ALIAS}), and the nodes rewrite none. \
                     Add it with a primary that knows these addresses."
                )),
                ALIAS => continue,
                _ if is_own_host(name.as_str(), postfix) && !self.relayed.contains(name) => continue,
                _ => report.problem(format!(
                    "{shown} is left out: Postfix delivers its mail itself ({parameter}). If the nodes are to accept \
                     it, add it with its primary."
                )),
            };
        }
    }
}

/// Parses a fully qualified domain name. Returns `None` for an address literal or a single label.
pub(super) fn domain(name: &str) -> Option<Domain> {
    let domain = Domain::parse(name).ok();
    domain.filter(|it| !it.is_literal() && it.as_str().contains('.'))
}

/// Whether `name` is a name of the Postfix machine itself.
pub(super) fn is_own_host(name: &str, postfix: &Postfix<'_>) -> bool {
    let host = postfix.parameters.value("myhostname").to_lowercase();
    let first = |name: &str| name.split('.').next().unwrap_or_default().to_owned();
    first(name) == "localhost"
        || name == host
        || name == first(&host)
        || name.ends_with(".localdomain")
}

impl List {
    /// Reads the names in the parameter itself, in files (`/name`) and in tables (`type:name`). The first match counts,
    /// so a name that follows its `!name` is left out.
    fn read(postfix: &Postfix<'_>, parameter: &str, report: &mut Report) -> Self {
        let mut report_unread = |unread: String| {
            report.problem(format!("{unread}. Its domains are missing."));
        };
        if let Some(doubt) = postfix.parameters.unresolved(parameter) {
            report_unread(doubt);
        }
        let mut left = items(&postfix.parameters.value(parameter));
        left.reverse();
        let mut list = Self::default();
        let mut opened = BTreeSet::new();
        let mut unread_exclusions = Vec::new();
        while let Some(item) = left.pop() {
            let pattern = item.trim_start_matches('!');
            let is_excluded = (item.len() - pattern.len()) % 2 == 1;
            let found: Result<Vec<String>, String> = if pattern.starts_with('/') {
                if !opened.insert(item.clone()) {
                    continue;
                }
                let sign = if is_excluded { "!" } else { "" };
                postfix.tables.text(pattern).map(|text| {
                    let lines = text
                        .lines()
                        .map(|line| line.split('#').next().unwrap_or_default());
                    let items = lines.rev().flat_map(|line| items(line).into_iter().rev());
                    let items = items.map(|item| format!("{sign}{item}"));
                    left.extend(items.map(|item| item.replace("!!", "")));
                    Vec::new()
                })
            } else if pattern.contains(':') && !pattern.starts_with('[') {
                let entries = table::entries(pattern, postfix.tables);
                entries.map(|entries| entries.into_iter().map(|(key, _)| key).collect())
            } else {
                Ok(vec![pattern.to_lowercase()])
            };
            match found {
                Ok(names) if is_excluded => list.excluded.extend(names),
                Ok(names) => list.add(names),
                Err(why) if is_excluded => {
                    unread_exclusions.push(table::unread(parameter, &item, &why))
                }
                Err(why) => report_unread(table::unread(parameter, pattern, &why)),
            }
        }
        for unread in unread_exclusions {
            report.note(format!("{unread}. Its domains are not excluded."));
        }
        list
    }

    /// Skips addresses and `*`, which occur if a transport table also serves as the list of domains.
    fn add(&mut self, names: Vec<String>) {
        let is_name =
            |name: &String| !self.excluded.contains(name) && !name.contains('@') && name != "*";
        self.names.extend(names.into_iter().filter(is_name));
    }
}
