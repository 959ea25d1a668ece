//! Which `transport:nexthop` Postfix chooses for a relay domain (transport(5), and `relay_transport` in postconf(5)).

use std::collections::BTreeMap;
use std::fmt;

use holdfast_mail::Domain;

use super::Postfix;
use super::report::Report;
use super::table::Maps;

#[derive(Clone)]
pub(super) struct Route {
    /// The name of a service in master.cf.
    pub(super) transport: String,
    /// Empty: the recipient's domain.
    pub(super) next_hops: String,
    /// The parameter that has decided the next hops.
    pub(super) set_by: &'static str,
}

impl Route {
    fn parse(text: &str, set_by: &'static str) -> Self {
        let (transport, next_hops) = text.split_once(':').unwrap_or((text, ""));
        Self {
            transport: transport.trim().to_owned(),
            next_hops: next_hops.trim().to_owned(),
            set_by,
        }
    }

    /// Whether this transport rejects, defers or discards all mail.
    pub(super) fn is_dead_end(&self) -> bool {
        matches!(self.transport.as_str(), "error" | "retry" | "discard")
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.transport == other.transport && self.next_hops == other.next_hops
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}:{}` ({})",
            self.transport, self.next_hops, self.set_by
        )
    }
}

/// `transport_maps`, and the route of the domains that they do not have.
pub(super) struct Transports {
    pub(super) table: BTreeMap<String, String>,
    pub(super) usual: Route,
    /// Whether all tables and parameters could be read. If not, `usual` may not apply.
    is_complete: bool,
    /// Whether `shop.example` stands for its subdomains too, instead of `.shop.example`.
    is_parent_enough: bool,
}

impl Transports {
    pub(super) fn read(postfix: &Postfix<'_>, report: &mut Report) -> Self {
        let parameters = &postfix.parameters;
        let mut maps = Maps::read(postfix, "transport_maps");
        maps.unread.extend(parameters.unresolved("relay_transport"));
        let mut usual = Route::parse(&parameters.value("relay_transport"), "relay_transport");
        if usual.next_hops.is_empty() {
            maps.unread.extend(parameters.unresolved("relayhost"));
            usual.next_hops = parameters.value("relayhost");
            if !usual.next_hops.is_empty() {
                usual.set_by = "relayhost";
            }
        }
        for unread in &maps.unread {
            report.problem(format!("{unread}. Primaries may be missing or wrong."));
        }
        Self {
            // Reversed, so that the first entry of a key wins, as in Postfix.
            table: maps.entries.into_iter().rev().collect(),
            usual,
            is_complete: maps.unread.is_empty(),
            is_parent_enough: parameters.has("parent_domain_matches_subdomains", "transport_maps"),
        }
    }

    /// `None`: the route may be in something that cannot be read.
    pub(super) fn of_domain(&self, domain: &Domain) -> Option<Route> {
        self.look_up("", domain)
    }

    /// The route of a subdomain that has no entry of its own.
    pub(super) fn below(&self, domain: &Domain) -> Option<Route> {
        // No key has a space.
        self.look_up(" .", domain)
    }

    /// Looks for the name, its parents and `*`. Tables may have an international name in either form.
    fn look_up(&self, prefix: &str, domain: &Domain) -> Option<Route> {
        let entries = |name: &str| -> Vec<Option<&String>> {
            let name = format!("{prefix}{name}");
            let dots = name.match_indices('.');
            let above = dots.map(|(at, _)| &name[at + usize::from(self.is_parent_enough)..]);
            let patterns = std::iter::once(name.as_str()).chain(above);
            patterns.map(|pattern| self.table.get(pattern)).collect()
        };
        let mut forms = std::iter::zip(entries(domain.as_str()), entries(&domain.to_unicode()));
        let found = forms.find_map(|(ascii, unicode)| ascii.or(unicode));
        let found = found.or_else(|| self.table.get("*"));
        self.of_entry(found.map_or(":", String::as_str))
    }

    /// An entry without a transport keeps the usual one, and `:` also keeps the usual next hops.
    pub(super) fn of_entry(&self, entry: &str) -> Option<Route> {
        let mut route = Route::parse(entry, "transport_maps");
        if route.transport.is_empty() {
            if route.next_hops.is_empty() {
                return self.is_complete.then(|| self.usual.clone());
            }
            route.transport.clone_from(&self.usual.transport);
        }
        Some(route)
    }
}
