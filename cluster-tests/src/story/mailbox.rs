//! A very simple mail server of a customer. It is down at first.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use super::secure::{Ended, Secure};
use crate::harness::{free_port, listen, wait_for};

/// A message that was delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    pub from: String,
    pub to: Vec<String>,
    pub text: String,
}

impl Received {
    /// The value of the Subject field.
    #[must_use]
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
    /// The address of every RCPT command.
    asked: Mutex<Vec<String>>,
    /// Whether the server defers every recipient.
    is_busy: AtomicBool,
    /// How many messages the server accepts before it stalls. `None`: it does not stall.
    wait_max: Mutex<Option<usize>>,
    /// The clients that wait in the middle of a message.
    stalled: Mutex<usize>,
    open: Mutex<Vec<TcpStream>>,
}

/// A connection over which the server fetches mail.
pub struct Call {
    /// The answer to ATRN.
    pub answer: String,
    client: Ended,
}

impl Call {
    /// Waits until the node has closed the connection.
    ///
    /// # Panics
    /// The node does not close it in time.
    pub fn wait_for_its_end(&mut self, limit: Duration) {
        wait_for("the call to end", limit, || {
            self.client.0.try_wait().expect("a process").map(drop)
        });
    }
}

pub struct Mailbox {
    address: SocketAddr,
    inside: Arc<Inside>,
    up: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
}

impl Mailbox {
    #[must_use]
    pub fn new() -> Self {
        Self::at(SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())))
    }

    #[must_use]
    pub fn at(address: SocketAddr) -> Self {
        Self {
            address,
            inside: Arc::default(),
            up: None,
        }
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// # Panics
    /// Another program has taken the port.
    pub fn come_up(&mut self) {
        let listener = listen(self.address);
        listener.set_nonblocking(true).expect("a socket");
        let (going, inside) = (Arc::new(AtomicBool::new(false)), self.inside.clone());
        let stop = going.clone();
        let listening = thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let Ok((stream, _)) = listener.accept() else {
                    thread::sleep(Duration::from_millis(20));
                    continue;
                };
                stream.set_nonblocking(false).expect("a socket");
                inside
                    .open
                    .lock()
                    .push(stream.try_clone().expect("a socket"));
                let inside = inside.clone();
                // A client may disconnect at any time.
                thread::spawn(move || drop(serve(BufReader::new(&stream), &stream, &inside)));
            }
        });
        self.up = Some((going, listening));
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
            let inside = self.inside.clone();
            // The node may disconnect at any time.
            thread::spawn(move || drop(serve(lines, out, &inside)));
        }
        Call { answer, client }
    }

    pub fn go_away(&mut self) {
        if let Some((going, listening)) = self.up.take() {
            going.store(true, Ordering::Relaxed);
            drop(listening.join());
        }
        for stream in self.inside.open.lock().drain(..) {
            drop(stream.shutdown(Shutdown::Both));
        }
        self.go_on();
    }

    /// From now on the server refuses all other recipients.
    pub fn has_only(&self, users: &[&str]) {
        let users = users.iter().map(|&user| user.to_owned());
        *self.inside.users.lock() = Some(users.collect());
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
    ///
    /// # Panics
    /// No client does so in time.
    pub fn wait_until_stalled(&self, limit: Duration) {
        wait_for("a client in the middle of a message", limit, || {
            (*self.inside.stalled.lock() > 0).then_some(())
        });
    }

    /// Ends the stall and disconnects the waiting clients. Their messages are lost.
    pub fn go_on(&self) {
        *self.inside.wait_max.lock() = None;
    }

    /// How many connections the server has accepted since it came up.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.inside.open.lock().len()
    }

    /// How often the server was asked about an address.
    #[must_use]
    pub fn times_asked(&self, address: &str) -> usize {
        let asked = self.inside.asked.lock();
        asked.iter().filter(|name| *name == address).count()
    }

    #[must_use]
    pub fn received(&self) -> Vec<Received> {
        self.inside.received.lock().clone()
    }

    /// Waits until this many messages have arrived.
    ///
    /// # Panics
    /// The messages do not arrive in time.
    pub fn wait_for(&self, count: usize, limit: Duration) -> Vec<Received> {
        wait_for(&format!("{count} messages"), limit, || {
            let received = self.received();
            (received.len() >= count).then_some(received)
        })
    }
}

impl Inside {
    /// Whether the server reads a message to its end.
    fn is_patient(&self) -> bool {
        match &mut *self.wait_max.lock() {
            None => true,
            Some(0) => false,
            Some(more) => {
                *more -= 1;
                true
            }
        }
    }

    fn stall(&self) {
        *self.stalled.lock() += 1;
        while self.wait_max.lock().is_some() {
            thread::sleep(Duration::from_millis(20));
        }
        *self.stalled.lock() -= 1;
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

fn serve(mut lines: impl BufRead, mut out: impl Write, inside: &Inside) -> std::io::Result<()> {
    let mut say = |text: &str| {
        out.write_all(format!("{text}\r\n").as_bytes())?;
        out.flush()
    };
    say("220 mailbox.test ESMTP")?;
    let (mut from, mut to) = (String::new(), Vec::new());
    loop {
        let mut line = String::new();
        if lines.read_line(&mut line)? == 0 {
            return Ok(());
        }
        let line = line.trim_end().to_owned();
        let path = || {
            let inner = line
                .split_once('<')
                .and_then(|(_, rest)| rest.split_once('>'));
            inner.map_or(String::new(), |(path, _)| path.to_owned())
        };
        match line
            .get(..4)
            .unwrap_or_default()
            .to_ascii_uppercase()
            .as_str()
        {
            "EHLO" => say("250-mailbox.test\r\n250 8BITMIME")?,
            "MAIL" => {
                (from, to) = (path(), Vec::new());
                say("250 2.1.0 ok")?;
            }
            "RCPT" => {
                let name = path();
                inside.asked.lock().push(name.clone());
                let users = inside.users.lock().clone();
                if users.is_some_and(|users| !users.contains(&name)) {
                    say("550 5.1.1 no such user")?;
                } else if inside.is_busy.load(Ordering::Relaxed) {
                    say("451 4.3.2 later")?;
                } else {
                    to.push(name);
                    say("250 2.1.5 ok")?;
                }
            }
            "DATA" if to.is_empty() => say("554 5.5.1 no recipients")?,
            "DATA" => {
                let is_patient = inside.is_patient();
                say("354 go on")?;
                if !is_patient {
                    lines.read_line(&mut String::new())?;
                    inside.stall();
                    return Ok(());
                }
                let mut text = String::new();
                loop {
                    let mut line = String::new();
                    if lines.read_line(&mut line)? == 0 {
                        return Ok(());
                    }
                    if line == ".\r\n" {
                        break;
                    }
                    text.push_str(line.strip_prefix('.').unwrap_or(&line));
                }
                let (from, to) = (from.clone(), std::mem::take(&mut to));
                inside.received.lock().push(Received { from, to, text });
                say("250 2.0.0 taken")?;
            }
            "QUIT" => return say("221 2.0.0 bye"),
            "RSET" | "NOOP" => say("250 2.0.0 ok")?,
            _ => say("502 5.5.1 what?")?,
        }
    }
}
