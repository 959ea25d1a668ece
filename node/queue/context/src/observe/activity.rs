//! This node's counters since its start, and its next delivery attempts, for `holdfast status` and `top`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use holdfast_cluster_proto as wire;
use holdfast_ledger::query;
use holdfast_mail::{Domain, Timestamp};
use holdfast_storage::View;
use parking_lot::Mutex;

use super::blocked::Blocked;
use super::transfers::Transfers;

/// How many domains a status lists with their next attempt, the earliest first.
const TRIES_REPORTED_MAX: usize = 256;

/// How many domains a status lists with expired mail, the latest first.
const EXPIRED_REPORTED_MAX: usize = 20;

/// For how many domains expired mail is counted. Senders can make up any number of subdomains.
const EXPIRED_DOMAINS_MAX: usize = 1024;

/// How many domains a status lists whose primary refuses XCLIENT or the PROXY header. There may be thousands.
const CLIENTS_UNKNOWN_REPORTED_MAX: usize = 256;

/// How many addresses of clients are kept. That is more than the nodes of a cluster have.
const CLIENTS_KEPT: usize = 64;

/// Why mail was returned to its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bounced {
    /// The primary was down for longer than the domain's queue lifetime.
    Expired,
    /// The primary refused the mail permanently.
    Refused,
    /// An operator or a customer returned it.
    ByHand,
}

impl Bounced {
    const ALL: [(Self, &'static str); 3] = [
        (Self::Expired, "expired"),
        (Self::Refused, "refused"),
        (Self::ByHand, "by_hand"),
    ];
}

#[derive(Clone, Debug, Default)]
struct Attempts {
    /// When the next attempt is. `None` if it is under way, or if another node makes it.
    next: Option<Timestamp>,
    /// Attempts that failed since the last success.
    failed: u32,
    failed_at: Timestamp,
    why: String,
}

/// What the other nodes have found at this node's port 25 (`operations/src/readiness/inbound/`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Port25Faults {
    pub is_unreachable: bool,
    /// The addresses of the node's MX name that do not answer.
    pub dead_addresses: Vec<String>,
}

#[derive(Default)]
pub struct Activity {
    accepted: AtomicU64,
    delivered: AtomicU64,
    closed: AtomicBool,
    port_25: Mutex<Port25Faults>,
    /// In milliseconds of the cluster's time. 0: not since the node started.
    reached_ms: AtomicU64,
    first_clients: Mutex<BTreeSet<IpAddr>>,
    tries: Mutex<BTreeMap<Domain, Attempts>>,
    bounced: Mutex<BTreeMap<Bounced, u64>>,
    /// How many messages of a domain expired, and when that happened last.
    bounced_by_domain: Mutex<BTreeMap<Domain, (u64, Timestamp)>>,
    /// Domains whose primaries refuse XCLIENT or the PROXY header, and why.
    clients_unknown: Mutex<BTreeMap<Domain, String>>,
    blocked: Blocked,
    transfers: Transfers,
}

impl Activity {
    pub fn blocked(&self) -> &Blocked {
        &self.blocked
    }

    pub fn transfers(&self) -> &Transfers {
        &self.transfers
    }

    pub fn accepted(&self) {
        self.accepted.fetch_add(1, Ordering::Relaxed);
    }

    /// A message was delivered to at least one of its recipients.
    pub fn delivered(&self) {
        self.delivered.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether this node has closed port 25.
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    pub fn close(&self, closed: bool) {
        self.closed.store(closed, Ordering::Relaxed);
    }

    pub fn port_25_faults(&self) -> Port25Faults {
        self.port_25.lock().clone()
    }

    pub fn set_port_25_faults(&self, faults: Port25Faults) {
        *self.port_25.lock() = faults;
    }

    /// A client with a public address has connected to port 25, or another node has read the greeting there.
    pub fn reached_from_outside(&self, at: Timestamp) {
        self.reached_ms.store(at.0, Ordering::Relaxed);
    }

    pub fn note_public_client(&self, client: IpAddr) {
        let mut clients = self.first_clients.lock();
        if clients.len() < CLIENTS_KEPT {
            clients.insert(client.to_canonical());
        }
    }

    /// The first public addresses that have connected to port 25 since the node started.
    pub fn first_clients(&self) -> BTreeSet<IpAddr> {
        self.first_clients.lock().clone()
    }

    /// Notes when the domain is tried next. `None` if it is tried now, or by another node.
    pub fn next_try(&self, domain: &Domain, at: Option<Timestamp>) {
        let mut tries = self.tries.lock();
        match at {
            Some(_) => tries.entry(domain.clone()).or_default().next = at,
            None => match tries.get_mut(domain) {
                Some(tried) if tried.failed > 0 => tried.next = None,
                _ => drop(tries.remove(domain)),
            },
        }
    }

    /// The domain's primary could not be reached.
    pub fn failed(&self, domain: &Domain, why: &str, at: Timestamp) {
        let mut tries = self.tries.lock();
        let tried = tries.entry(domain.clone()).or_default();
        tried.failed = tried.failed.saturating_add(1);
        tried.failed_at = at;
        why.clone_into(&mut tried.why);
    }

    /// The domain's primary was reached, or no mail is left for it.
    pub fn reached(&self, domain: &Domain) {
        self.tries.lock().remove(domain);
    }

    /// Records why the primary refuses the XCLIENT or PROXY header that its route asks for. `None` clears the record.
    pub fn client_refused(&self, domain: &Domain, why: Option<&str>) {
        let mut unknown = self.clients_unknown.lock();
        match why {
            Some(why) => drop(unknown.insert(domain.clone(), why.to_owned())),
            None => drop(unknown.remove(domain)),
        }
    }

    pub fn count_bounced(&self, domain: &Domain, messages: u64, why: Bounced) {
        *self.bounced.lock().entry(why).or_default() += messages;
        if why == Bounced::Expired {
            let mut bounced_by_domain = self.bounced_by_domain.lock();
            let (count, last) = bounced_by_domain.entry(domain.clone()).or_default();
            (*count, *last) = (*count + messages, holdfast_cluster::now());
            if bounced_by_domain.len() > EXPIRED_DOMAINS_MAX {
                let others = bounced_by_domain
                    .iter()
                    .filter(|(other, _)| *other != domain);
                let oldest = others.min_by_key(|(_, (_, last))| *last);
                if let Some(oldest) = oldest.map(|(domain, _)| domain.clone()) {
                    bounced_by_domain.remove(&oldest);
                }
            }
        }
    }

    /// Messages that were returned since the node started, by reason.
    pub fn bounced(&self) -> [(&'static str, u64); 3] {
        let counted = self.bounced.lock();
        Bounced::ALL.map(|(why, name)| (name, counted.get(&why).copied().unwrap_or(0)))
    }

    /// Adds the activity to this node's status from now on.
    pub(crate) fn add_to_status(self: Arc<Self>, cluster: &holdfast_cluster::Replica) {
        cluster.extend_status(move |view, asked, status| self.fill_status(view, asked, status));
    }

    /// Returns the domains' next delivery attempts, the earliest first. A failure no longer counts once any node has
    /// delivered mail of its domain, or has seen its primary return.
    fn next_tries(&self, last_success: impl Fn(&Domain) -> Option<Timestamp>) -> Vec<wire::Try> {
        let mut tries = Vec::from_iter(self.tries.lock().clone());
        tries.sort_by_key(|(_, tried)| tried.next);
        let current = tries.into_iter().filter_map(|(domain, mut tried)| {
            if tried.failed > 0 && last_success(&domain) > Some(tried.failed_at) {
                tried = Attempts {
                    next: Some(tried.next?),
                    ..Attempts::default()
                };
            }
            Some(wire::Try {
                domain: domain.to_string(),
                at_ms: tried.next.map_or(0, |at| at.0),
                tries: tried.failed,
                why: tried.why,
            })
        });
        current.take(TRIES_REPORTED_MAX).collect()
    }

    fn fill_status(
        &self,
        view: &View,
        asked: &wire::MemberStatusRequest,
        status: &mut wire::MemberStatus,
    ) {
        status.tally = Some(wire::Tally {
            accepted: self.accepted.load(Ordering::Relaxed),
            delivered: self.delivered.load(Ordering::Relaxed),
            stored: query::total(view).map_or(0, |total| total.messages),
        });
        status.closed = self.is_closed();
        let port_25 = self.port_25_faults();
        status.port_25_unreachable = port_25.is_unreachable;
        status.dead_mx_addresses = port_25.dead_addresses;
        status.port_25_reached_ms = self.reached_ms.load(Ordering::Relaxed);
        status.blocked = self.blocked.list();
        if asked.with_tries {
            status.transfers = self.transfers.list();
            status.tries = self.next_tries(|domain| {
                let delivered = query::health(view, domain).ok().map(|it| it.last);
                let reach = query::reach(view, domain).ok().flatten();
                delivered.max(reach.filter(|it| it.down.is_none()).map(|it| it.since))
            });
            let of = |(domain, (messages, last)): (&Domain, &(u64, Timestamp))| wire::Bounced {
                domain: domain.to_string(),
                messages: *messages,
                last_ms: last.0,
            };
            status.bounced = self.bounced_by_domain.lock().iter().map(of).collect();
            let bounced_by_domain = &mut status.bounced;
            bounced_by_domain.sort_by_key(|one| Reverse(one.last_ms));
            bounced_by_domain.truncate(EXPIRED_REPORTED_MAX);
            let of = |(domain, why): (&Domain, &String)| wire::ClientUnknown {
                domain: domain.to_string(),
                why: why.clone(),
            };
            let unknown = self.clients_unknown.lock();
            let first = unknown.iter().take(CLIENTS_UNKNOWN_REPORTED_MAX);
            status.clients_unknown = first.map(of).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_that_is_not_reached_is_in_the_status_until_it_is() {
        let activity = Activity::default();
        let domain = Domain::parse("example.org").unwrap();
        let tried = || {
            let tries = activity.tries.lock();
            let tried = tries.get(&domain).cloned();
            tried.map(|it| (it.failed, it.why, it.next))
        };
        activity.failed(&domain, "no route", Timestamp(1));
        activity.failed(&domain, "connection refused", Timestamp(2));
        let refused = "connection refused".to_owned();
        activity.next_try(&domain, Some(Timestamp(7)));
        assert_eq!(tried(), Some((2, refused.clone(), Some(Timestamp(7)))));
        // The attempt is over, and its failure is still known.
        activity.next_try(&domain, None);
        assert_eq!(tried(), Some((2, refused, None)));
        activity.reached(&domain);
        assert_eq!(tried(), None);
        activity.next_try(&domain, Some(Timestamp(7)));
        activity.next_try(&domain, None);
        assert_eq!(tried(), None);
    }

    #[test]
    fn a_failure_is_not_reported_after_another_node_has_delivered() {
        let activity = Activity::default();
        let domain = Domain::parse("example.org").unwrap();
        activity.failed(&domain, "connection refused", Timestamp(5));
        assert_eq!(activity.next_tries(|_| Some(Timestamp(4))).len(), 1);
        assert_eq!(activity.next_tries(|_| Some(Timestamp(6))), []);
    }

    #[test]
    fn the_hosts_whose_mail_has_expired_are_not_remembered_for_ever() {
        let activity = Activity::default();
        let host = |number| Domain::parse(&format!("pc{number}.example.org")).unwrap();
        for number in 0..=2 * EXPIRED_DOMAINS_MAX {
            activity.count_bounced(&host(number), 1, Bounced::Expired);
        }
        let bounced_by_domain = activity.bounced_by_domain.lock();
        assert_eq!(bounced_by_domain.len(), EXPIRED_DOMAINS_MAX);
        assert!(bounced_by_domain.contains_key(&host(2 * EXPIRED_DOMAINS_MAX)));
    }

    #[test]
    fn returned_mail_is_counted_by_reason() {
        let activity = Activity::default();
        let domain = Domain::parse("example.org").unwrap();
        activity.count_bounced(&domain, 2, Bounced::Expired);
        activity.count_bounced(&domain, 3, Bounced::ByHand);
        assert_eq!(
            activity.bounced(),
            [("expired", 2), ("refused", 0), ("by_hand", 3)]
        );
        assert_eq!(activity.bounced_by_domain.lock()[&domain].0, 2);
    }
}
