//! A customer's own mail server. It is down, or up and behaves more or less well.
//!
//! Every mail server that the tests play is an [`SmtpServer`] with a [`Script`]. [`Primary`] is the one that writes
//! a history.

mod block;
mod script;
mod server;
mod visit;

pub use block::{Block, Point};
pub use script::{End, Reply, Script, Transaction, say};
pub(crate) use server::serve_over;
pub use server::{SmtpServer, stall_while};

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use self::visit::Visit;
use super::network::ports;
use crate::history::{Event, Recorder};

/// The domain of the senders. Its server accepts notifications.
pub(super) const SENDERS: &str = "sender.test";

/// How a primary treats its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    /// Accepts everything and always answers.
    Reliable,
    /// Sometimes defers mail, and sometimes an answer is lost.
    Flaky,
    /// Also stalls, sends invalid replies, contradicts itself and closes connections, at any point.
    Bad,
    /// Accepts connections and sends nothing.
    Silent,
}

/// The primary of one domain. It is down at first.
#[derive(Debug)]
pub struct Primary {
    shared: Arc<Shared>,
    server: Option<SmtpServer>,
}

/// What all sessions of a primary see.
#[derive(Debug)]
struct Shared {
    domain: &'static str,
    address: SocketAddr,
    seed: u64,
    recorder: Arc<Recorder>,
    behaviour: Mutex<Behaviour>,
    /// The existing addresses. `None`: all addresses exist.
    users: Mutex<Option<BTreeSet<String>>>,
    /// Whether it refuses ghosts and spam, and defers full mailboxes, in any mood.
    is_picky: AtomicBool,
    /// By the names of the nodes.
    blocks: Mutex<BTreeMap<String, Block>>,
    /// Whether the answers to accepted messages wait, as for a slow filter.
    is_withholding: AtomicBool,
    /// The number of sessions since the beginning, so that each session behaves differently.
    visits: AtomicU64,
}

impl Shared {
    fn behaviour(&self) -> Behaviour {
        *self.behaviour.lock()
    }

    fn has_user(&self, address: &str) -> bool {
        let users = self.users.lock();
        users.as_ref().is_none_or(|users| users.contains(address))
    }
}

impl Primary {
    pub fn new(domain: &'static str, at: IpAddr, seed: u64, recorder: Arc<Recorder>) -> Self {
        Self::at(domain, (at, ports::free(1)).into(), seed, recorder)
    }

    /// A primary with a port of the test's choice.
    pub fn at(
        domain: &'static str,
        address: SocketAddr,
        seed: u64,
        recorder: Arc<Recorder>,
    ) -> Self {
        let shared = Arc::new(Shared {
            domain,
            address,
            seed,
            recorder,
            behaviour: Mutex::new(Behaviour::Flaky),
            users: Mutex::default(),
            is_picky: AtomicBool::default(),
            blocks: Mutex::default(),
            is_withholding: AtomicBool::default(),
            visits: AtomicU64::default(),
        });
        Self {
            shared,
            server: None,
        }
    }

    /// Another server for the domain, with the same behaviour and blocks. It is down at first.
    pub(super) fn successor(&self) -> Self {
        let old = &self.shared;
        let recorder = Arc::clone(&old.recorder);
        let next = Self::new(old.domain, old.address.ip(), !old.seed, recorder);
        *next.shared.behaviour.lock() = old.behaviour();
        next.shared.blocks.lock().clone_from(&old.blocks.lock());
        next
    }

    /// Stops a node's mail from now on, or with `None` takes it again. If the node can open no session, its open ones
    /// end before their next message.
    pub fn block(&self, node: &str, block: Option<Block>) {
        let mut blocks = self.shared.blocks.lock();
        blocks.remove(node);
        blocks.extend(block.map(|block| (node.to_owned(), block)));
    }

    pub fn withhold_answers(&self, is_withholding: bool) {
        self.shared
            .is_withholding
            .store(is_withholding, Ordering::Relaxed);
    }

    pub fn domain(&self) -> &'static str {
        self.shared.domain
    }

    pub fn behave(&self, behaviour: Behaviour) {
        self.note(&format!("is {behaviour:?}"));
        *self.shared.behaviour.lock() = behaviour;
        self.record_service(self.server.is_some());
    }

    pub fn set_picky(&self, is_picky: bool) {
        self.shared.is_picky.store(is_picky, Ordering::Relaxed);
    }

    /// From now on the primary refuses all other recipients.
    pub fn has_only(&self, users: &[&str]) {
        self.note(&format!("has only {users:?}"));
        let users = users.iter().map(|user| (*user).to_owned()).collect();
        *self.shared.users.lock() = Some(users);
    }

    pub fn address(&self) -> SocketAddr {
        self.shared.address
    }

    pub fn come_up(&mut self) {
        if self.server.is_none() {
            self.record(true);
            let shared = Arc::clone(&self.shared);
            let script_for = move |client| Visit::new(&shared, client);
            self.server = Some(SmtpServer::start(self.address(), script_for));
        }
    }

    /// Stops listening and closes every connection.
    pub fn go_down(&mut self) {
        if let Some(server) = self.server.take() {
            drop(server);
            self.record(false);
        }
    }

    fn note(&self, change: &str) {
        let note = format!("the primary of {} {change} now", self.shared.domain);
        self.shared.recorder.note(note);
    }

    fn record(&self, is_up: bool) {
        let domain = self.shared.domain.to_owned();
        self.shared
            .recorder
            .record(Event::Primary { domain, is_up });
        self.record_service(is_up);
    }

    fn record_service(&self, is_up: bool) {
        let is_reliable = self.shared.behaviour() == Behaviour::Reliable;
        self.shared.recorder.record(Event::Serves {
            domain: self.shared.domain.to_owned(),
            port: self.shared.address.port(),
            is_up,
            is_reliable,
        });
    }
}

impl Drop for Primary {
    fn drop(&mut self) {
        self.go_down();
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::harness::{Load, Session};
    use crate::history::{End, Framing, Try};
    use crate::invariants;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// A test of the harness itself: the primary takes the place of the node. So every rule except those about
    /// refusals sees correct mail.
    #[test]
    fn what_senders_send_the_primary_records() {
        let recorder = Arc::new(Recorder::default());
        let mut primary = Primary::new("example.test", HERE, 1, Arc::clone(&recorder));
        primary.come_up();
        let nodes = vec![("n1".to_owned(), primary.address())];
        let load = Arc::new(Load::new(
            nodes,
            &["example.test"],
            1,
            Arc::clone(&recorder),
        ));
        let senders = load.start(3);
        // The order of the threads decides which letter meets which fault, so no number of letters is enough.
        crate::harness::wait_for("attempts of each kind", || {
            let history = recorder.history();
            let tries = history.tries();
            let has = |end| tries.iter().any(|a_try| a_try.end == end);
            let is_repeated = |it: &Try<'_>| it.unanswered > 0 && it.end == End::Acknowledged;
            let is_enough = history.acknowledged() > 200
                && has(End::BeforeTheDot)
                && has(End::RefusedAfterTheDot)
                && tries.iter().any(is_repeated);
            is_enough.then_some(())
        });
        load.stop();
        for sender in senders {
            sender.join().unwrap();
        }
        let history = recorder.history();
        let report = invariants::check(&history);
        assert!(!report.is_broken(), "{report}");
        for rule in [
            "acknowledged mail lost",
            "bytes changed",
            "delivered although refused",
        ] {
            assert!(report.is_tried(rule), "{report}");
        }
        for framing in [Framing::Dot, Framing::Chunks] {
            assert!(history.contents(framing, false) > 0, "{framing:?}");
        }
    }

    #[test]
    fn a_primary_in_a_bad_mood_hangs_up_in_the_middle_of_both_framings() {
        let recorder = Arc::new(Recorder::default());
        let mut primary = Primary::new("example.test", HERE, 1, Arc::clone(&recorder));
        primary.behave(Behaviour::Bad);
        primary.come_up();
        let load = Load::new(vec![], &["example.test"], 1, Arc::clone(&recorder));
        crate::harness::wait_for("a cut in each", || {
            if let Ok(session) = Session::open("n1", primary.address()) {
                session.give(&load, &load.letter(), false);
            }
            let history = recorder.history();
            let is_cut = |framing| history.contents(framing, true) > 0;
            (is_cut(Framing::Dot) && is_cut(Framing::Chunks)).then_some(())
        });
    }

    #[test]
    fn a_message_can_be_finished_later_or_never() {
        let recorder = Arc::new(Recorder::default());
        let mut primary = Primary::new("example.test", HERE, 1, Arc::clone(&recorder));
        primary.come_up();
        let load = Load::new(vec![], &["example.test"], 1, Arc::clone(&recorder));
        let begin = || {
            Session::open("n1", primary.address())
                .unwrap()
                .begin(&load, &load.letter())
        };
        let (first, second) = (begin().unwrap(), begin().unwrap());
        assert_eq!(first.finish(&recorder), Some(250));
        primary.go_down();
        assert_eq!(second.finish(&recorder), None);
        assert_eq!(recorder.history().acknowledged(), 1);
    }
}
