//! A customer's mail server that mishandles mail in the ways that public reports describe. Each mailbox has the name of
//! one way.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::harness::free_port;
use crate::harness::primary::{End, Reply, Script, SmtpServer, Transaction, say, stall_while};
use crate::history::Framing;

/// Mailboxes that it mistreats.
pub const MISTREATED: [&str; 11] = [
    "full",
    "greylisted",
    "hangs",
    "filtered",
    "rationed",
    "distrusts",
    "hangs-up",
    "wants-tls",
    "no-room",
    "sent-away",
    "left-at-data",
];

const GREYLISTED_FOR: Duration = Duration::from_secs(5);
const RATIONED_FOR: Duration = Duration::from_secs(5);
const FILTERED_FOR: Duration = Duration::from_secs(10);

/// How a message came.
#[derive(Clone, Debug)]
pub struct Arrival {
    pub at: Instant,
    /// The client heard the answer to it.
    pub is_answered: bool,
}

#[derive(Default)]
struct Inside {
    /// It treats all mail well.
    is_tame: AtomicBool,
    /// When a mailbox was first asked for, and when it last took a message.
    asked: Mutex<BTreeMap<String, Instant>>,
    took: Mutex<BTreeMap<String, Instant>>,
    /// By their subjects.
    arrivals: Mutex<BTreeMap<String, Vec<Arrival>>>,
}

/// It begins away.
pub struct MisbehavingPrimary {
    address: SocketAddr,
    inside: Arc<Inside>,
    server: OnceLock<SmtpServer>,
}

impl MisbehavingPrimary {
    #[expect(clippy::new_without_default, reason = "it takes a port")]
    pub fn new() -> Self {
        Self {
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())),
            inside: Arc::default(),
            server: OnceLock::new(),
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The server stays up until it is dropped.
    pub fn come_up(&self) {
        let inside = Arc::clone(&self.inside);
        let start = || SmtpServer::start(self.address, move |_| inside.clone());
        self.server.get_or_init(start);
    }

    /// It takes all mail from now on.
    pub fn calm_down(&self) {
        self.inside.is_tame.store(true, Ordering::Relaxed);
    }

    /// What came so far, by subject.
    pub fn arrivals(&self) -> BTreeMap<String, Vec<Arrival>> {
        self.inside.arrivals.lock().clone()
    }
}

impl Inside {
    fn is_tame(&self) -> bool {
        self.is_tame.load(Ordering::Relaxed)
    }

    /// One of [`MISTREATED`], or another text if the recipient is treated well.
    fn manner<'a>(&self, recipient: &'a str) -> &'a str {
        match recipient.split_once('@') {
            Some((mailbox, _)) if !self.is_tame() => mailbox,
            _ => "",
        }
    }
}

/// Each message has one recipient.
impl Script for Arc<Inside> {
    const NAME: &str = "zoo.test";

    fn rcpt(&mut self, _: &Transaction, recipient: &str) -> Reply {
        let now = Instant::now();
        let asked = *self.asked.lock().entry(recipient.into()).or_insert(now);
        let took = self.took.lock().get(recipient).copied();
        say(match self.manner(recipient) {
            "full" => "452 4.2.2 mailbox full",
            "greylisted" if asked.elapsed() < GREYLISTED_FOR => "451 4.7.1 Greylisted",
            "hangs" => {
                stall_while(|| !self.is_tame());
                return Err(End::HangUp);
            }
            "rationed" if took.is_some_and(|at| at.elapsed() < RATIONED_FOR) => {
                "550 5.2.1 The user is receiving mail at a rate that prevents additional messages"
            }
            "distrusts" => "550 5.7.23 SPF validation failed",
            "wants-tls" => "530 5.7.0 Must issue a STARTTLS command first",
            "sent-away" => {
                let reply = "421 4.7.0 Try again later, closing connection\r\n";
                return Err(End::HangUpAfter(reply.into()));
            }
            _ => "250 2.1.5 ok",
        })
    }

    fn data(&mut self, mail: &Transaction) -> Reply {
        match self.manner(&mail.recipients[0]) {
            "left-at-data" => Err(End::HangUp),
            _ => say("354 go on"),
        }
    }

    fn message(&mut self, mail: Transaction, _: Framing) -> Reply {
        let recipient = &mail.recipients[0];
        let manner = self.manner(recipient);
        match manner {
            "no-room" => return say("452 4.2.2 no room in the mailbox"),
            "filtered" => thread::sleep(FILTERED_FOR),
            _ => {}
        }
        let text = String::from_utf8_lossy(&mail.text);
        let subject = text.lines().find_map(|line| line.strip_prefix("Subject: "));
        let subject = subject.unwrap_or_default().to_owned();
        let at = Instant::now();
        let is_answered = manner != "hangs-up";
        self.took.lock().insert(recipient.clone(), at);
        let arrival = Arrival { at, is_answered };
        self.arrivals
            .lock()
            .entry(subject)
            .or_default()
            .push(arrival);
        if is_answered {
            say("250 2.0.0 taken")
        } else {
            Err(End::HangUp)
        }
    }
}
