//! Counts the retries of senders that get 451 because a better host answers (`--while-up defer`).
//!
//! A sender may be cut off from a host that this cluster reaches. So the mail of a sender that keeps trying is
//! accepted. Tries are counted in memory, without a log entry. Senders try node after node, so nodes tell each other
//! the number of tries once a second, and the greatest number counts: a try that several nodes saw is one try, and a
//! node that was restarted gets the number again with the next try.
//!
//! A retry is recognised by its envelope, because a large provider retries from many networks. The client's address is no
//! evidence: a host that sends three spams has not retried any of them.

pub(crate) mod gossip;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_mail::ip::network::enclosing_networks;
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

/// How long a sender is remembered after its last try. It may soon have more mail for the same recipient.
const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

/// The number of senders, about 150 bytes each. If there are more, the oldest senders with a single try are dropped, so
/// that a flood does not displace those that have retried. If every sender has retried, a new one is not remembered, and
/// is deferred as long as the better host answers.
const SENDERS_MAX: usize = 50_000;

const REPORT_EVERY: Duration = Duration::from_secs(1);

/// A hash of the envelope's sender and recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Sender([u8; 8]);

#[derive(Debug, Default)]
pub struct DeferredSenders {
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
    pub fn count_try(
        &mut self,
        client: IpAddr,
        from: &ReversePath,
        to: &Address,
        domain: &Domain,
        now: Timestamp,
    ) -> bool {
        let key = (Sender::of(client, from, to), domain.clone());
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
    gossip::listen(&cluster, move |shared| heard.lock().hear(shared, now()));
    let mut ticks = tokio::time::interval(REPORT_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ticker = Ticker::for_task("deferred senders");
    loop {
        ticker.after(ticks.tick()).await;
        let unreported = senders.lock().take_unreported(now());
        if !unreported.is_empty() {
            gossip::share(&cluster, &unreported).await;
        }
    }
}

impl Sender {
    fn of(client: IpAddr, from: &ReversePath, to: &Address) -> Self {
        let from = match (from, enclosing_networks(client).next()) {
            // All notifications have this sender, so only the client tells them apart.
            (ReversePath::Null, Some((network, _))) => network.to_string(),
            _ => from.as_str().to_owned(),
        };
        let addresses = format!("{from}\n{to}").to_lowercase();
        let mut hash = [0; 8];
        blake3::Hasher::new()
            .update(addresses.as_bytes())
            .finalize_xof()
            .fill(&mut hash);
        Self(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(1_800_000_000_000 + seconds * 1000)
    }

    /// A try of `from` for joe@a.example, by the client 198.18.`network`.1.
    fn accepts(senders: &mut DeferredSenders, network: u8, from: &str, seconds: u64) -> bool {
        let address = |text| Address::parse(text, false).unwrap();
        let from = match from {
            "" => ReversePath::Null,
            from => ReversePath::Mailbox(address(from)),
        };
        let client = IpAddr::from([198, 18, network, 1]);
        let domain = Domain::parse("a.example").unwrap();
        senders.count_try(
            client,
            &from,
            &address("joe@a.example"),
            &domain,
            at(seconds),
        )
    }

    const ANN: &str = "ann@large.example";

    #[test]
    fn a_sender_that_comes_back_is_believed_from_any_network() {
        let mut senders = DeferredSenders::default();
        for burst in 0..10 {
            assert!(!accepts(&mut senders, 1, ANN, burst));
        }
        assert!(!accepts(&mut senders, 2, ANN, 300), "twice");
        assert!(accepts(&mut senders, 3, ANN, 900), "three times");
        assert!(accepts(&mut senders, 1, ANN, 901), "and so it stays");
        assert!(!accepts(&mut senders, 1, ANN, 2 * 24 * 3600), "for a day");
        // Three tries in a row are no proof.
        for seconds in [0, 40, 80, 120] {
            assert!(!accepts(&mut senders, 1, "eve@b.example", seconds));
        }
        assert!(accepts(&mut senders, 1, "eve@b.example", 300));
    }

    #[test]
    fn many_messages_that_are_tried_once_are_no_retry() {
        let mut senders = DeferredSenders::default();
        for number in 0..10 {
            let seconds = u64::from(number) * 600;
            assert!(!accepts(
                &mut senders,
                1,
                &format!("{number}@spam.example"),
                seconds
            ));
            assert!(!accepts(&mut senders, number, "", seconds));
        }
        assert!(!accepts(&mut senders, 9, "", 6_000) && accepts(&mut senders, 9, "", 6_600));
    }

    #[test]
    fn a_flood_is_bounded_and_displaces_no_sender_that_has_retried() {
        let mut senders = DeferredSenders::default();
        assert!(!accepts(&mut senders, 1, ANN, 60) && !accepts(&mut senders, 1, ANN, 120));
        for number in 0..=SENDERS_MAX {
            accepts(&mut senders, 2, &format!("{number}@spam.example"), 200);
        }
        assert!(accepts(&mut senders, 1, ANN, 400));
        assert!(senders.senders.len() <= SENDERS_MAX);
        assert_eq!(senders.unreported.len(), SHARED_MAX);
    }

    #[test]
    fn a_sender_that_tries_node_after_node_is_believed_and_one_try_at_all_of_them_is_one() {
        let share = |nodes: &mut [DeferredSenders; 3], seconds| {
            for from in 0..3 {
                for shared in nodes[from].take_unreported(at(seconds)) {
                    for to in (0..3).filter(|to| *to != from) {
                        nodes[to].hear(shared.clone(), at(seconds));
                    }
                }
            }
        };
        let mut nodes = <[DeferredSenders; 3]>::default();
        // Each attempt is made at all nodes, before they can tell each other.
        for seconds in [0, 150] {
            for node in &mut nodes {
                assert!(!accepts(node, 1, ANN, seconds), "{seconds}");
            }
            share(&mut nodes, seconds + 1);
        }
        let mut all = nodes.iter().flat_map(|node| node.senders.values());
        assert!(all.all(|tries| tries.count == 2));
        // One that has forgotten everything hears it with the next try at another.
        nodes[0] = DeferredSenders::default();
        assert!(accepts(&mut nodes[2], 1, ANN, 301));
        share(&mut nodes, 302);
        assert!(accepts(&mut nodes[0], 1, ANN, 303));
        // One try at each node in turn is enough as well.
        let mut nodes = <[DeferredSenders; 3]>::default();
        for (turn, seconds) in [0, 150].into_iter().enumerate() {
            assert!(!accepts(&mut nodes[turn], 1, ANN, seconds));
            share(&mut nodes, seconds + 1);
        }
        assert!(accepts(&mut nodes[2], 1, ANN, 301));
    }
}
