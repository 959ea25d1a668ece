//! A very simple mail server of a customer. It is down at first.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::secure::{Ended, Secure};
use crate::harness::primary::{
    Reply, Script, SmtpServer, Transaction, say, serve_over, stall_while,
};
use crate::harness::{free_port, wait_for, wait_for_many};
use crate::history::Framing;

/// A message that was delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    pub from: String,
    pub to: Vec<String>,
    pub text: String,
}

/// Undoes what quoted-printable does to a link. After a soft line break, a hyphen is encoded too.
pub fn unquoted(text: &str) -> String {
    let joined = text.replace("=\r\n", "").replace("=\n", "");
    joined.replace("=2D", "-").replace("=3D", "=")
}

impl Received {
    /// The value of the Subject field.
    pub fn subject(&self) -> &str {
        let mut lines = self.text.lines();
        lines
            .find_map(|line| line.strip_prefix("Subject: "))
            .unwrap_or_default()
    }
}

#[derive(Default)]
struct Inside {
    received: Mutex<Vec<Received>>,
    /// The existing addresses. `None`: all addresses exist.
    users: Mutex<Option<BTreeSet<String>>>,
    /// Addresses that do not exist in any case.
    unknown: Mutex<BTreeSet<String>>,
    /// The address of every RCPT command.
    asked: Mutex<Vec<String>>,
    /// Whether the server defers every recipient.
    is_busy: AtomicBool,
    /// How many messages the server accepts before it stalls. `None`: it does not stall.
    wait_max: Mutex<Option<usize>>,
    /// The clients that wait in the middle of a message.
    stalled: Mutex<usize>,
}

/// A connection over which the server fetches mail.
pub struct Call {
    /// The answer to ATRN.
    pub answer: String,
    client: Ended,
}

impl Call {
    /// Waits until the node has closed the connection.
    pub fn wait_for_its_end(&mut self) {
        wait_for("the call to end", || {
            self.client.0.try_wait().expect("a process").map(drop)
        });
    }
}

pub struct Mailbox {
    address: SocketAddr,
    inside: Arc<Inside>,
    server: Option<SmtpServer>,
}

impl Mailbox {
    pub fn new() -> Self {
        Self::at(SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())))
    }

    pub fn at(address: SocketAddr) -> Self {
        Self {
            address,
            inside: Arc::default(),
            server: None,
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn come_up(&mut self) {
        let inside = Arc::clone(&self.inside);
        self.server = Some(SmtpServer::start(self.address, move |_| inside.clone()));
    }

    /// Fetches mail over a connection to `node` (RFC 2645). Logs in and sends ATRN with `domains`, if any. Returns
    /// with the answer to ATRN. After 250, mail comes over the connection until the node closes it or the call is
    /// dropped.
    ///
    /// There is no TLS session, or the login is refused.
    pub fn call(&self, node: SocketAddr, login: (&str, &str), domains: &str) -> Call {
        let mut session = Secure::connect(node);
        session.ask("EHLO mailbox.test");
        let answer = session.log_in(login);
        assert!(answer.starts_with("235"), "{answer}");
        let answer = session.ask(format!("ATRN {domains}").trim_end());
        let Secure { lines, out, client } = session;
        if answer.starts_with("250") {
            serve_over(lines, out, self.inside.clone());
        }
        Call { answer, client }
    }

    pub fn go_away(&mut self) {
        self.server = None;
        self.go_on();
    }

    /// From now on the server refuses all other recipients.
    pub fn has_only(&self, users: &[&str]) {
        let users = users.iter().map(|&user| user.to_owned());
        *self.inside.users.lock() = Some(users.collect());
    }

    /// From now on the server refuses this recipient.
    pub fn lacks(&self, user: &str) {
        self.inside.unknown.lock().insert(user.to_owned());
    }

    /// From now on the server defers every recipient that it has.
    pub fn be_busy(&self) {
        self.inside.is_busy.store(true, Ordering::Relaxed);
    }

    /// From now on the server accepts mail.
    pub fn be_ready(&self) {
        self.inside.is_busy.store(false, Ordering::Relaxed);
    }

    /// From now on the server accepts this many messages. Then it stalls in the middle of each one: it reads the
    /// beginning, and sends nothing more.
    pub fn stall_after(&self, messages: usize) {
        *self.inside.wait_max.lock() = Some(messages);
    }

    /// Waits until a client waits in the middle of a message.
    pub fn wait_until_stalled(&self) {
        wait_for("a client in the middle of a message", || {
            (*self.inside.stalled.lock() > 0).then_some(())
        });
    }

    /// Ends the stall and disconnects the waiting clients. Their messages are lost.
    pub fn go_on(&self) {
        *self.inside.wait_max.lock() = None;
    }

    /// How many connections the server has accepted since it came up.
    pub fn connections(&self) -> usize {
        self.server.as_ref().map_or(0, SmtpServer::connections)
    }

    /// How often the server was asked about an address.
    pub fn times_asked(&self, address: &str) -> usize {
        let asked = self.inside.asked.lock();
        asked.iter().filter(|name| *name == address).count()
    }

    pub fn received(&self) -> Vec<Received> {
        self.inside.received.lock().clone()
    }

    /// Waits until this many messages have arrived.
    pub fn wait_for(&self, count: usize) -> Vec<Received> {
        wait_for_many(count, "messages", || self.inside.received.lock().len());
        self.received()
    }
}

impl Default for Mailbox {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.go_away();
    }
}

impl Script for Arc<Inside> {
    const NAME: &str = "mailbox.test";

    fn rcpt(&mut self, _: &Transaction, recipient: &str) -> Reply {
        self.asked.lock().push(recipient.to_owned());
        say(match &*self.users.lock() {
            Some(users) if !users.contains(recipient) => "550 5.1.1 no such user",
            _ if self.unknown.lock().contains(recipient) => "550 5.1.1 no such user",
            _ if self.is_busy.load(Ordering::Relaxed) => "451 4.3.2 later",
            _ => "250 2.1.5 ok",
        })
    }

    fn content(&mut self, mail: &Transaction, _: Framing, _: usize) -> Option<usize> {
        if !mail.text.is_empty() {
            return None;
        }
        match &mut *self.wait_max.lock() {
            None => return None,
            Some(0) => {}
            Some(more) => {
                *more -= 1;
                return None;
            }
        }
        *self.stalled.lock() += 1;
        stall_while(|| self.wait_max.lock().is_some());
        *self.stalled.lock() -= 1;
        Some(0)
    }

    fn message(&mut self, mail: Transaction, _: Framing) -> Reply {
        self.received.lock().push(Received {
            from: mail.sender.unwrap_or_default(),
            to: mail.recipients,
            text: String::from_utf8_lossy(&mail.text).into_owned(),
        });
        say("250 2.0.0 taken")
    }
}
