//! The simulation's bookkeeping: every accepted recipient of one customer must be accounted for, whatever fails.
//!
//! Proven, unknown and forged senders write to mailboxes that work, are full or do not exist, and some send spam. The
//! domain has a quota. People shorten the queue lifetime by mistake, delete rows, and discard mail; content is evicted.
//! Then the server is mended, and an operator redelivers what was not delivered.
//!
//! `people.rs` acts, `rules.rs` judges, and this file is the servers outside and what they have seen.

mod people;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_cluster::simulation::Shared;
use holdfast_context::Cluster;
use holdfast_mail::{Domain, MessageId, Proof};

const DOMAIN: &str = "c.example";

/// The queue lifetime, unless a mistaken change has shortened it.
const LIFETIME: Duration = Duration::from_secs(30 * 3600);

/// When the senders stop and the server is mended, and when the operator redelivers.
const MENDED: Duration = Duration::from_secs(55);
const REDELIVERY: Duration = Duration::from_secs(70);

/// A message's number, and the address of one of its recipients.
type Who = (usize, String);

#[derive(Default)]
struct Books {
    is_set_up: bool,
    /// The mistaken change was proposed.
    is_shortened: bool,
    is_mended: bool,
    has_evicted: bool,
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
    id: MessageId,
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

/// Starts the people at a host.
pub(super) fn start(cluster: &Cluster, history: &Shared) {
    tokio::spawn(people::send(cluster.clone(), history.clone()));
    tokio::spawn(people::operate(cluster.clone(), history.clone()));
}

/// The server's refusal of a recipient, if any.
pub(super) fn refusal(history: &Shared, to: &str) -> Option<&'static str> {
    let is_mended = with(history, |books| books.is_mended);
    match to.split('@').next() {
        Some("gone") if !is_mended => Some("550 5.1.1 no such user"),
        Some("full") if !is_mended => Some("452 4.2.2 mailbox full"),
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
            if books.messages[number].is_spam && !books.is_mended {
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
