//! The simulation's bookkeeping: every accepted recipient of one customer must be accounted for, whatever fails.
//!
//! Authenticated, unknown and forged senders write to mailboxes that work, are full or do not exist, and some send
//! spam. The domain has a quota. People shorten the queue lifetime by mistake, delete rows, and discard mail; content
//! is evicted. Then the server is fixed, and an operator redelivers what was not delivered.
//!
//! `senders.rs` and `people.rs` act, `rules.rs` judges, and this file is the servers outside and what they have seen.

mod people;
mod rules;
mod senders;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_cluster::simulation::Shared;
use holdfast_context::Cluster;
use holdfast_mail::{Domain, MessageId, Proof};
use holdfast_net::simulated::{SimulatedZone, ZoneRecord, ip};

use super::primary::PRIMARY_NAME;
use super::process::{PRIMARY, SENDERS};
use super::world::World;
pub(super) use senders::send;

const DOMAIN: &str = "c.example";

/// The subject of a message is this and its number.
const SUBJECT: &str = "Number ";

/// The queue lifetime, unless a mistaken change has shortened it.
const LIFETIME: Duration = Duration::from_secs(30 * 3600);

/// After the last episode: when the senders stop and the server is fixed, when the operator redelivers, and the end.
const FIXED_AFTER_MS: u64 = 15_000;
const REDELIVERY_AFTER_MS: u64 = 15_000;
const END_AFTER_MS: u64 = 30_000;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum BooksPhase {
    #[default]
    Sending,
    Fixing,
    Redelivering,
}

/// A message's number, and the address of one of its recipients.
type Who = (usize, String);

#[derive(Default)]
struct Books {
    phase: BooksPhase,
    is_set_up: bool,
    /// The mistaken change was proposed.
    is_shortened: bool,
    is_fixed: bool,
    has_evicted: bool,
    in_doubt_max: usize,
    messages: Vec<Message>,
    /// The first copies that the primary accepted, in their order.
    arrived: Vec<Who>,
    /// The messages that a notification was about, with its text.
    notices: BTreeMap<usize, String>,
    /// The recipients that a person saw in a row, and ended.
    ended_by_hand: BTreeSet<Who>,
    /// Those of them that were deleted. They keep no content once the time to undo that is over.
    deleted: BTreeSet<Who>,
    /// The recipients that were finished without delivery at some time.
    finished: BTreeSet<Who>,
    redelivered: BTreeSet<Who>,
    broken: BTreeSet<String>,
}

struct Message {
    /// From the `250`.
    id: Option<MessageId>,
    from: String,
    proof: Proof,
    to: Vec<String>,
    is_spam: bool,
    answer: Answer,
    /// The message of the same sender that was acknowledged before this one began.
    follows: Option<usize>,
    /// It was acknowledged before the mistaken change.
    is_protected: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    None,
    Accepted,
    Refused,
}

fn domain() -> Domain {
    Domain::parse(DOMAIN).unwrap()
}

fn with<T>(history: &Shared, work: impl FnOnce(&mut Books) -> T) -> T {
    let mut history = history.lock();
    work(history.story())
}

/// Notifications to the senders go to the one server outside.
pub(super) fn publish(zone: &SimulatedZone) {
    let mx = || ZoneRecord::Mx(10, PRIMARY_NAME.into());
    let spf = |host| ZoneRecord::Txt(format!("v=spf1 ip4:{} -all", ip(host)));
    zone.set(DOMAIN, [mx()]);
    zone.set("unknown.example", [mx()]);
    zone.set("proven.example", [mx(), spf(SENDERS)]);
    zone.set("forged.example", [mx(), spf(PRIMARY)]);
}

fn pick<T: Copy>(values: &[T]) -> T {
    values[usize::from(holdfast_system::random::<1>()[0]) % values.len()]
}

/// Plays what follows the last episode.
pub(super) async fn finish(world: &World) {
    let in_doubt_max = world.faults.borrow().in_doubt_max;
    with(&world.history, |books| books.in_doubt_max = in_doubt_max);
    world.sleep(FIXED_AFTER_MS).await;
    with(&world.history, |books| books.phase = BooksPhase::Fixing);
    world.sleep(REDELIVERY_AFTER_MS).await;
    with(&world.history, |books| {
        books.phase = BooksPhase::Redelivering
    });
    world.sleep(END_AFTER_MS).await;
}

/// Starts the people at a host.
pub(super) fn start(cluster: &Cluster, history: &Shared) {
    tokio::spawn(people::operate(cluster.clone(), history.clone()));
}

/// The server's refusal of a recipient, if any.
pub(super) fn refusal(history: &Shared, to: &str) -> Option<&'static str> {
    let is_fixed = with(history, |books| books.is_fixed);
    match to.split('@').next() {
        Some("gone") if !is_fixed => Some("550 5.1.1 no such user"),
        Some("full") if !is_fixed => Some("452 4.2.2 mailbox full"),
        Some("unreachable") => Some("550 5.1.1 no such user"),
        _ => None,
    }
}

/// A message or a notification has come. Returns what the server says against it.
pub(super) fn arrives(history: &Shared, to: &[String], content: &str) -> Option<&'static str> {
    let numbers = content.split("Message-ID: <letter-").skip(1);
    let numbers = numbers.map(|rest| rest.split('@').next().unwrap().parse::<usize>().unwrap());
    with(history, |books| {
        for number in numbers {
            if !to[0].ends_with(DOMAIN) {
                books.notices.entry(number).or_default().push_str(content);
                continue;
            }
            if books.messages[number].is_spam && !books.is_fixed {
                return Some("550 5.7.1 rejected as spam");
            }
            for to in to {
                let who = (number, to.clone());
                if !books.arrived.contains(&who) {
                    books.arrived.push(who);
                }
            }
        }
        None
    })
}
