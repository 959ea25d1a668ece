//! Counts the retries of senders that get 451 because the primary is up (`--while-up defer`).
//!
//! A sender may be cut off from a primary that this cluster reaches. So the mail of a sender that keeps trying is
//! accepted. Tries are counted in memory, without a log entry. Senders try node after node, so nodes tell each other
//! the number of tries once a second, and the greatest number counts: a try that several nodes saw is one try, and a
//! node that was restarted gets the number again with the next try.
//!
//! A sender is recognised by its network, or by its envelope: a large provider retries from many networks.

pub(crate) mod gossip;

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_mail::{Address, Domain, ReversePath, Timestamp};
use holdfast_system::ticker::Ticker;
use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;

use gossip::{DeferredTry, SHARED_MAX};

/// After this many tries, over at least this time, a sender's mail is accepted. A mail server tries that often within a
/// quarter of an hour. A program that sends spam seldom does.
const TRIES_MIN: u32 = 3;
const SPAN_MIN: Duration = Duration::from_secs(5 * 60);

/// Tries within this time count as one, because a sender tries all nodes, and all its messages, at once.
const TRY_GAP_MIN: Duration = Duration::from_secs(30);

/// How long a sender is remembered after its last try. It may soon have more mail for the same domain.
const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

/// The number of senders in one table, about 150 bytes each. If there are more, the oldest senders with a single try
/// are dropped, so that a client with addresses in many networks does not displace honest senders. If every sender has
/// retried, a new one is not remembered, and is deferred as long as the primary is up.
const SENDERS_MAX: usize = 20_000;

const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The key by which a sender is recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Sender {
    Network(IpAddr),
    /// A hash of the envelope's sender and recipient.
    Envelope([u8; 8]),
}

/// One client can invent any number of envelopes, so they have a table of their own.
#[derive(Debug, Default)]
pub(super) struct DeferredSenders {
    networks: Table,
    envelopes: Table,
}

#[derive(Debug, Default)]
struct Table {
    senders: HashMap<(Sender, Domain), Tries>,
    /// The senders to report next, at most [`SHARED_MAX`]. Others are reported after their next try.
    unreported: Vec<(Sender, Domain)>,
}

#[derive(Debug)]
struct Tries {
    first: Timestamp,
    last: Timestamp,
    count: u32,
}

impl DeferredSenders {
    /// Counts a try. Returns whether the sender has tried long enough for its mail to be accepted.
    pub(super) fn count_try(
        &mut self,
        client: IpAddr,
        from: &ReversePath,
        to: &Address,
        domain: &Domain,
        now: Timestamp,
    ) -> bool {
        let by_network = self.networks.count_try(Sender::at(client), domain, now);
        self.envelopes
            .count_try(Sender::from_envelope(from, to), domain, now)
            || by_network
    }
}

impl Table {
    fn count_try(&mut self, sender: Sender, domain: &Domain, now: Timestamp) -> bool {
        let key = (sender, domain.clone());
        if !self.has_room(&key, now) {
            return false;
        }
        let none = Tries {
            first: now,
            last: now,
            count: 0,
        };
        let tries = self.senders.entry(key.clone()).or_insert(none);
        if now.since(tries.last) >= REMEMBERED {
            tries.first = now;
            tries.count = 0;
        }
        let is_new = tries.count == 0 || now.since(tries.last) >= TRY_GAP_MIN;
        if is_new {
            tries.last = now;
            tries.count = tries.count.saturating_add(1);
        }
        let accepts = tries.count >= TRIES_MIN && now.since(tries.first) >= SPAN_MIN;
        if is_new && self.unreported.len() < SHARED_MAX {
            self.unreported.push(key);
        }
        accepts
    }

    /// Merges another node's count.
    fn hear(&mut self, shared: DeferredTry, now: Timestamp) {
        // Reports take a second or two, so the last try counts as happening now.
        let first = Timestamp(now.0.saturating_sub(millis(shared.span)));
        let key = (shared.sender, shared.domain);
        if !self.has_room(&key, now) {
            return;
        }
        let known = self.senders.entry(key).or_insert(Tries {
            first,
            last: now,
            count: 0,
        });
        if now.since(known.last) >= REMEMBERED {
            known.first = first;
            known.count = 0;
        }
        known.first = known.first.min(first);
        known.last = now;
        known.count = known.count.max(shared.tries);
    }

    fn has_room(&mut self, key: &(Sender, Domain), now: Timestamp) -> bool {
        if !self.senders.contains_key(key) && self.senders.len() >= SENDERS_MAX {
            self.senders
                .retain(|_, tries| now.since(tries.last) < REMEMBERED);
            if self.senders.len() >= SENDERS_MAX {
                self.drop_single_tries();
            }
            return self.senders.len() < SENDERS_MAX;
        }
        true
    }

    /// Drops the older half of the senders with a single try. So not every try in a flood has to search all senders.
    fn drop_single_tries(&mut self) {
        let once = self.senders.values().filter(|tries| tries.count == 1);
        let mut since: Vec<Timestamp> = once.map(|tries| tries.last).collect();
        if since.is_empty() {
            return;
        }
        let middle = since.len() / 2;
        let (_, &mut middle, _) = since.select_nth_unstable(middle);
        self.senders
            .retain(|_, tries| tries.count > 1 || tries.last > middle);
    }

    fn take_unreported(&mut self, now: Timestamp) -> Vec<DeferredTry> {
        let unreported = std::mem::take(&mut self.unreported);
        let shared = |key: (Sender, Domain)| {
            let known = self.senders.get(&key)?;
            let (sender, domain) = key;
            Some(DeferredTry {
                sender,
                domain,
                tries: known.count,
                span: now.since(known.first),
            })
        };
        unreported.into_iter().filter_map(shared).collect()
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Exchanges the counts of tries with the other nodes, until the task is aborted.
pub(super) async fn share(senders: Arc<Mutex<DeferredSenders>>, cluster: Cluster) {
    let heard = senders.clone();
    gossip::listen(&cluster, move |shared| {
        let mut heard = heard.lock();
        match shared.sender {
            Sender::Network(_) => heard.networks.hear(shared, now()),
            Sender::Envelope(_) => heard.envelopes.hear(shared, now()),
        }
    });
    let mut ticks = tokio::time::interval(REPORT_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ticker = Ticker::for_task("deferred senders");
    loop {
        ticker.after(ticks.tick()).await;
        let unreported = {
            let mut senders = senders.lock();
            [
                senders.networks.take_unreported(now()),
                senders.envelopes.take_unreported(now()),
            ]
        };
        for unreported in unreported
            .iter()
            .filter(|unreported| !unreported.is_empty())
        {
            gossip::share(&cluster, unreported).await;
        }
    }
}

impl Sender {
    /// The client's /24 or /64, because many senders retry from another address of the same network.
    fn at(client: IpAddr) -> Self {
        Self::Network(match client.to_canonical() {
            IpAddr::V4(ip) => Ipv4Addr::from(u32::from(ip) & 0xffff_ff00).into(),
            IpAddr::V6(ip) => Ipv6Addr::from(u128::from(ip) & !u128::from(u64::MAX)).into(),
        })
    }

    fn from_envelope(from: &ReversePath, to: &Address) -> Self {
        let addresses = format!("{}\n{to}", from.as_str()).to_lowercase();
        let mut hash = [0; 8];
        blake3::Hasher::new()
            .update(addresses.as_bytes())
            .finalize_xof()
            .fill(&mut hash);
        Self::Envelope(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_from_many_networks_do_not_keep_an_honest_one_from_being_believed() {
        let mut senders = Table::default();
        let domain = Domain::parse("a.example").unwrap();
        let at = |seconds: u64| Timestamp(1_800_000_000_000 + seconds * 1000);
        let flood = |senders: &mut Table, seconds: u64| {
            for network in 0..2 * SENDERS_MAX as u32 {
                let client = Ipv4Addr::from((10 << 24) + (network << 8)).into();
                senders.count_try(Sender::at(client), &domain, at(seconds));
            }
        };
        let honest = "192.0.2.1".parse().unwrap();
        flood(&mut senders, 0);
        assert!(!senders.count_try(Sender::at(honest), &domain, at(60)));
        assert!(!senders.count_try(Sender::at(honest), &domain, at(120)));
        flood(&mut senders, 200);
        assert!(senders.count_try(Sender::at(honest), &domain, at(400)));
        assert!(senders.senders.len() <= SENDERS_MAX);
    }

    #[test]
    fn a_sender_that_comes_back_is_believed_wherever_in_its_network_it_is() {
        let mut senders = Table::default();
        let domain = Domain::parse("a.example").unwrap();
        let other = Domain::parse("b.example").unwrap();
        let mut accepts = |client: &str, domain: &Domain, seconds: u64| {
            let now = Timestamp(1_800_000_000_000 + seconds * 1000);
            senders.count_try(Sender::at(client.parse().unwrap()), domain, now)
        };
        for burst in 0..10 {
            assert!(!accepts("192.0.2.1", &domain, burst));
        }
        assert!(!accepts("192.0.2.1", &domain, 300), "twice");
        assert!(accepts("192.0.2.200", &domain, 900), "three times");
        assert!(accepts("192.0.2.1", &domain, 901), "and so it stays");
        assert!(!accepts("192.0.2.1", &other, 902), "for this domain");
        assert!(!accepts("198.51.100.1", &domain, 903), "and this network");
        assert!(!accepts("192.0.2.1", &domain, 2 * 24 * 3600), "for a day");
        // Three tries in a row are no proof.
        for seconds in [0, 40, 80, 120] {
            assert!(!accepts("2001:db8::1", &domain, seconds));
        }
        assert!(accepts("2001:db8::ffff:1", &domain, 300));
    }

    #[test]
    fn a_sender_that_tries_node_after_node_is_believed_and_one_try_at_all_of_them_is_one() {
        let domain = Domain::parse("a.example").unwrap();
        let client = "192.0.2.1".parse().unwrap();
        let at = |seconds: u64| Timestamp(1_800_000_000_000 + seconds * 1000);
        let mut nodes = [Table::default(), Table::default(), Table::default()];
        let share = |nodes: &mut [Table; 3], seconds| {
            for from in 0..3 {
                for shared in nodes[from].take_unreported(at(seconds)) {
                    for to in (0..3).filter(|to| *to != from) {
                        nodes[to].hear(shared.clone(), at(seconds));
                    }
                }
            }
        };
        // Each attempt is made at all nodes, before they can tell each other.
        for (attempt, seconds) in [0, 150].into_iter().enumerate() {
            for node in &mut nodes {
                assert!(
                    !node.count_try(Sender::at(client), &domain, at(seconds)),
                    "{attempt}"
                );
            }
            share(&mut nodes, seconds + 1);
        }
        assert!(
            nodes
                .iter()
                .all(|node| { node.senders.values().all(|tries| tries.count == 2) })
        );
        // One that has forgotten everything hears it with the next try at another.
        nodes[0] = Table::default();
        assert!(nodes[2].count_try(Sender::at(client), &domain, at(301)));
        share(&mut nodes, 302);
        assert!(nodes[0].count_try(Sender::at(client), &domain, at(303)));
        // One try at each node in turn is enough as well.
        let mut nodes = [Table::default(), Table::default(), Table::default()];
        for (turn, seconds) in [0, 150].into_iter().enumerate() {
            assert!(!nodes[turn].count_try(Sender::at(client), &domain, at(seconds)));
            share(&mut nodes, seconds + 1);
        }
        assert!(nodes[2].count_try(Sender::at(client), &domain, at(301)));
    }

    #[test]
    fn a_sender_that_comes_back_from_other_networks_is_known_by_its_envelope() {
        let mut senders = DeferredSenders::default();
        let domain = Domain::parse("a.example").unwrap();
        let address = |text| Address::parse(text, false).unwrap();
        let from = ReversePath::Mailbox(address("ann@large.example"));
        let mut accepts = |network: u8, to| {
            let now = Timestamp(1_800_000_000_000 + u64::from(network) * 200_000);
            let client = Ipv4Addr::new(198, 18, network, 1).into();
            senders.count_try(client, &from, &address(to), &domain, now)
        };
        assert!(!accepts(1, "joe@a.example") && !accepts(2, "joe@a.example"));
        assert!(!accepts(3, "eve@a.example"));
        assert!(accepts(4, "joe@a.example"));
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let mut senders = Table::default();
        let domain = Domain::parse("a.example").unwrap();
        for number in 0..2 * SENDERS_MAX as u32 {
            let client = IpAddr::from(Ipv4Addr::from(number << 8));
            senders.count_try(Sender::at(client), &domain, Timestamp(u64::from(number)));
        }
        assert!(senders.senders.len() <= SENDERS_MAX);
        assert_eq!(senders.unreported.len(), SHARED_MAX);
    }
}
