//! A customer's own mail server. It is down, or up and behaves more or less well.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use super::letter::{FULL, GHOST, answered, is_spam, opened, reported, traced_id};
use super::network::node_at;
use super::ports;
use super::wire::Wire;
use crate::history::{Answer, Digest, Event, Framing, Recorder};
use crate::random::Random;

const ACCEPT_POLL: Duration = Duration::from_millis(20);
const CHUNK_BYTES_MAX: usize = 64 << 20;

/// One in this many recipients is deferred.
const RECIPIENT_DEFERRED_ONE_IN: u64 = 20;
/// One in this many messages is deferred after its final dot.
const MESSAGE_DEFERRED_ONE_IN: u64 = 15;
/// After one in this many accepted messages, the answer is lost.
const ANSWER_LOST_ONE_IN: u64 = 40;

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

/// Where the mail of one node is stopped. Only a node with a machine of its own is known before its EHLO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Block {
    /// A firewall lets no connection through.
    Port,
    /// The server answers 554 about the node's address instead of its greeting.
    Greeting,
    /// The same to each RCPT, as Postfix does.
    Recipient,
}

const LISTED: &[u8] =
    b"554 5.7.1 Service unavailable; Client host [192.0.2.11] blocked using dnsbl.test\r\n";

/// A bad primary does each kind of misdeed at one in this many commands or lines,
const MISDEED_ONE_IN: u64 = 40;
/// at one in this many lines of text, because there are more of them,
const HANG_UP_ONE_IN: u64 = 500;
/// or at one in this many chunks, because most messages are only one chunk.
const HANG_UP_IN_A_CHUNK_ONE_IN: u64 = 4;
/// Longer than people wait, and shorter than a client must wait (RFC 5321 section 4.5.3.2).
const STALL: Duration = Duration::from_secs(6);
/// Longer than any reply may be (RFC 5321 section 4.5.3.1.5).
const NONSENSE_BYTES: usize = 100_000;

/// The primary of one domain. It is down at first.
#[derive(Debug)]
pub struct Primary {
    domain: &'static str,
    address: SocketAddr,
    seed: u64,
    recorder: Arc<Recorder>,
    behaviour: Arc<Mutex<Behaviour>>,
    /// The existing addresses. `None`: all addresses exist.
    users: Arc<Mutex<Option<BTreeSet<String>>>>,
    /// Whether it refuses ghosts and spam, and defers full mailboxes, in any mood.
    is_picky: Arc<AtomicBool>,
    /// By the names of the nodes.
    blocks: Arc<Mutex<BTreeMap<String, Block>>>,
    /// Whether the answers to accepted messages wait, as for a slow filter.
    is_withholding: Arc<AtomicBool>,
    /// The number of sessions since the beginning, so that each session behaves differently.
    visits: Arc<AtomicU64>,
    up: Option<Up>,
}

#[derive(Debug)]
struct Up {
    going_down: Arc<AtomicBool>,
    sessions: Arc<Mutex<Vec<TcpStream>>>,
    listening: JoinHandle<()>,
}

impl Primary {
    #[must_use]
    pub fn new(domain: &'static str, at: IpAddr, seed: u64, recorder: Arc<Recorder>) -> Self {
        Self::at(domain, (at, ports::free(1)).into(), seed, recorder)
    }

    /// A primary with a port of the test's choice.
    #[must_use]
    pub fn at(
        domain: &'static str,
        address: SocketAddr,
        seed: u64,
        recorder: Arc<Recorder>,
    ) -> Self {
        Self {
            domain,
            address,
            seed,
            recorder,
            behaviour: Arc::new(Mutex::new(Behaviour::Flaky)),
            users: Arc::default(),
            is_picky: Arc::default(),
            blocks: Arc::default(),
            is_withholding: Arc::default(),
            visits: Arc::default(),
            up: None,
        }
    }

    /// Another server for the domain, with the same behaviour and blocks. It is down at first.
    pub(super) fn successor(&self) -> Self {
        let recorder = Arc::clone(&self.recorder);
        let next = Self::new(self.domain, self.address.ip(), !self.seed, recorder);
        *next.behaviour.lock() = *self.behaviour.lock();
        next.blocks.lock().clone_from(&self.blocks.lock());
        next
    }

    /// Stops a node's mail from now on, or with `None` takes it again. If the node can open no session, its open ones
    /// end before their next message.
    pub fn block(&self, node: &str, block: Option<Block>) {
        let mut blocks = self.blocks.lock();
        blocks.remove(node);
        blocks.extend(block.map(|block| (node.to_owned(), block)));
    }

    pub fn withhold_answers(&self, is_withholding: bool) {
        self.is_withholding.store(is_withholding, Ordering::Relaxed);
    }

    #[must_use]
    pub fn domain(&self) -> &'static str {
        self.domain
    }

    pub fn behave(&self, behaviour: Behaviour) {
        self.recorder.note(format!(
            "the primary of {} is {behaviour:?} now",
            self.domain
        ));
        *self.behaviour.lock() = behaviour;
        self.record_service(self.up.is_some());
    }

    pub fn set_picky(&self, is_picky: bool) {
        self.is_picky.store(is_picky, Ordering::Relaxed);
    }

    /// From now on the primary refuses all other recipients.
    pub fn has_only(&self, users: &[&str]) {
        let domain = self.domain;
        self.recorder
            .note(format!("the primary of {domain} has only {users:?} now"));
        let users = users.iter().map(|user| (*user).to_owned()).collect();
        *self.users.lock() = Some(users);
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// # Panics
    /// Another program has taken the port.
    pub fn come_up(&mut self) {
        if self.up.is_some() {
            return;
        }
        self.record(true);
        let listener = ports::listen(self.address);
        listener.set_nonblocking(true).expect("a socket");
        let going_down = Arc::new(AtomicBool::new(false));
        let sessions = Arc::new(Mutex::new(Vec::new()));
        let listening = thread::spawn({
            let (going_down, sessions) = (Arc::clone(&going_down), Arc::clone(&sessions));
            let (domain, recorder, seed) = (self.domain, Arc::clone(&self.recorder), self.seed);
            let (behaviour, visits) = (Arc::clone(&self.behaviour), Arc::clone(&self.visits));
            let (users, is_picky) = (Arc::clone(&self.users), Arc::clone(&self.is_picky));
            let (blocks, port) = (Arc::clone(&self.blocks), self.address.port());
            let is_withholding = Arc::clone(&self.is_withholding);
            move || {
                while !going_down.load(Ordering::Relaxed) {
                    let Ok((stream, from)) = listener.accept() else {
                        thread::sleep(ACCEPT_POLL);
                        continue;
                    };
                    let mut random = Random::new(seed ^ visits.fetch_add(1, Ordering::Relaxed));
                    let offer = Offer::drawn(&mut random);
                    let session = || -> io::Result<Visit> {
                        stream.set_nonblocking(false)?;
                        let handle = stream.try_clone()?;
                        sessions.lock().push(handle);
                        Ok(Visit {
                            wire: Wire::new(stream)?,
                            domain,
                            recorder: Arc::clone(&recorder),
                            random,
                            offer,
                            behaviour: Arc::clone(&behaviour),
                            users: Arc::clone(&users),
                            is_picky: Arc::clone(&is_picky),
                            blocks: Arc::clone(&blocks),
                            is_withholding: Arc::clone(&is_withholding),
                            port,
                            machine: node_at(from.ip()),
                            stalled: Duration::ZERO,
                            client: String::new(),
                            unconfirmed: None,
                            mail: Transaction::default(),
                        })
                    };
                    if let Ok(mut visit) = session() {
                        let going_down = Arc::clone(&going_down);
                        thread::spawn(move || {
                            // An error means that the client closed the connection. Dropping the stream would not
                            // close it, because the list of sessions has another handle.
                            let is_aborted =
                                |error: io::Error| error.kind() == io::ErrorKind::ConnectionAborted;
                            let is_broken = visit.serve().is_err_and(is_aborted)
                                || going_down.load(Ordering::Relaxed);
                            if is_broken && !visit.client.is_empty() {
                                visit.hinder();
                            }
                            visit.reset();
                            visit.wire.hang_up();
                        });
                    }
                }
            }
        });
        self.up = Some(Up {
            going_down,
            sessions,
            listening,
        });
    }

    /// Stops listening and closes every connection.
    pub fn go_down(&mut self) {
        let Some(up) = self.up.take() else { return };
        up.going_down.store(true, Ordering::Relaxed);
        drop(up.listening.join());
        for session in up.sessions.lock().drain(..) {
            // The session may have ended already.
            drop(session.shutdown(Shutdown::Both));
        }
        self.record(false);
    }

    fn record(&self, is_up: bool) {
        let domain = self.domain.to_owned();
        self.recorder.record(Event::Primary { domain, is_up });
        self.record_service(is_up);
    }

    fn record_service(&self, is_up: bool) {
        let is_reliable = *self.behaviour.lock() == Behaviour::Reliable;
        self.recorder.record(Event::Serves {
            domain: self.domain.to_owned(),
            port: self.address.port(),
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

struct Visit {
    wire: Wire,
    domain: &'static str,
    recorder: Arc<Recorder>,
    random: Random,
    offer: Offer,
    behaviour: Arc<Mutex<Behaviour>>,
    users: Arc<Mutex<Option<BTreeSet<String>>>>,
    is_picky: Arc<AtomicBool>,
    blocks: Arc<Mutex<BTreeMap<String, Block>>>,
    is_withholding: Arc<AtomicBool>,
    port: u16,
    /// The node that has the client's address.
    machine: Option<String>,
    /// For how long the primary has read nothing, since the end of the last message.
    stalled: Duration,
    /// The client's name in EHLO.
    client: String,
    /// The last accepted message, until the client shows that it got the answer.
    unconfirmed: Option<u64>,
    mail: Transaction,
}

#[derive(Default)]
struct Transaction {
    has_begun: bool,
    reverse_path: String,
    parameters: Vec<String>,
    recipients: Vec<String>,
    /// RCPT commands with the sender of a probe, and their answers and times. If no content follows, they were only
    /// questions.
    questions: Vec<(f64, String, Answer)>,
    text: Vec<u8>,
}

/// Extensions that many servers have and many do not. A client must work in both cases, so each session offers them
/// at random.
#[derive(Clone, Copy)]
struct Offer {
    pipelining: bool,
    chunking: bool,
}

impl Offer {
    fn drawn(random: &mut Random) -> Self {
        Self {
            pipelining: random.one_in(2),
            chunking: random.one_in(2),
        }
    }

    fn reply(self) -> String {
        let mut lines = String::from("250-primary.test\r\n250-8BITMIME\r\n250-SMTPUTF8\r\n");
        if self.pipelining {
            lines += "250-PIPELINING\r\n";
        }
        if self.chunking {
            lines += "250-CHUNKING\r\n";
        }
        lines + "250 ENHANCEDSTATUSCODES\r\n"
    }
}

impl Visit {
    /// Whether the primary misbehaves now, with this probability. A willing primary never does.
    fn slips(&mut self, one_in: u64) -> bool {
        self.behaviour() != Behaviour::Reliable && self.random.one_in(one_in)
    }

    fn behaviour(&self) -> Behaviour {
        *self.behaviour.lock()
    }

    fn is_picky(&self) -> bool {
        self.is_picky.load(Ordering::Relaxed)
    }

    fn node(&self) -> &String {
        self.machine.as_ref().unwrap_or(&self.client)
    }

    fn block(&self) -> Option<Block> {
        self.blocks.lock().get(self.node()).copied()
    }

    fn turn_away(&mut self) -> io::Result<()> {
        self.recorder.record(Event::TurnedAway {
            primary: self.domain.to_owned(),
            node: self.node().clone(),
        });
        self.wire.write(LISTED)
    }

    /// Records that the current message, or the next one, does not get through.
    fn hinder(&self) {
        self.recorder.record(Event::Hindered {
            primary: self.domain.to_owned(),
            sender: self.mail.has_begun.then(|| self.mail.reverse_path.clone()),
        });
    }

    fn refuse(&self, recipient: &str, as_spam: bool) {
        let recipient = recipient.to_owned();
        self.recorder.record(Event::Refused { recipient, as_spam });
    }

    /// What a bad primary may do instead of answering.
    fn misbehave(&mut self) -> io::Result<()> {
        if self.behaviour() != Behaviour::Bad {
            return Ok(());
        }
        if self.random.one_in(MISDEED_ONE_IN) {
            thread::sleep(STALL);
            self.stalled += STALL;
        }
        if self.random.one_in(MISDEED_ONE_IN) {
            let nonsense: &[u8] = match self.random.between(0, 4) {
                0 => b"nonsense\r\n",
                1 => b"999 what\r\n",
                2 => b"250-it goes on\r\n354 and contradicts itself\r\n",
                3 => &[b'2'; NONSENSE_BYTES],
                _ => b"\0\xff\r\n",
            };
            self.wire.write(nonsense)?;
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        if self.random.one_in(MISDEED_ONE_IN) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }

    fn serve(&mut self) -> io::Result<()> {
        while self.behaviour() == Behaviour::Silent {
            // Until the client or the primary closes the connection.
            if self.wire.line()?.is_none() {
                return Ok(());
            }
        }
        if self.block() == Some(Block::Greeting) {
            return self.turn_away();
        }
        self.misbehave()?;
        self.wire.write(b"220 primary.test ESMTP\r\n")?;
        while let Some(line) = self.wire.line()? {
            if let Some(number) = self.unconfirmed.take() {
                self.recorder.record(Event::Confirmed { number });
            }
            self.misbehave()?;
            let line = String::from_utf8_lossy(&line).trim_end().to_owned();
            let path = line.split(['<', '>']).nth(1).unwrap_or_default().to_owned();
            let verb = line
                .split(' ')
                .next()
                .unwrap_or_default()
                .to_ascii_uppercase();
            if ["DATA", "BDAT"].contains(&verb.as_str()) {
                self.mail.questions.clear();
            }
            match verb.as_str() {
                "EHLO" => {
                    let name = line.split(' ').nth(1).unwrap_or_default();
                    // The first label of the name identifies the node.
                    self.client = name.split('.').next().unwrap_or_default().to_owned();
                    self.wire.write(self.offer.reply().as_bytes())?;
                }
                "HELO" | "NOOP" => self.wire.write(b"250 2.0.0 ok\r\n")?,
                "RSET" => {
                    self.reset();
                    self.wire.write(b"250 2.0.0 ok\r\n")?;
                }
                "MAIL" => {
                    self.reset();
                    self.mail = Transaction {
                        has_begun: true,
                        reverse_path: path,
                        parameters: declared(&line),
                        ..Transaction::default()
                    };
                    if matches!(self.block(), Some(Block::Port | Block::Greeting)) {
                        return Err(io::ErrorKind::ConnectionAborted.into());
                    }
                    self.wire.write(b"250 2.1.0 ok\r\n")?;
                }
                "RCPT" if self.block() == Some(Block::Recipient) => {
                    self.hinder();
                    self.turn_away()?;
                }
                "RCPT" => self.recipient(path)?,
                "DATA" if self.mail.recipients.is_empty() => {
                    self.wire.write(b"554 5.5.1 no valid recipients\r\n")?;
                }
                "DATA" => {
                    self.wire.write(b"354 go on\r\n")?;
                    self.data()?;
                    self.decide()?;
                }
                "BDAT" if self.offer.chunking => self.chunk(&line)?,
                "QUIT" => return self.wire.write(b"221 2.0.0 bye\r\n"),
                _ => self.wire.write(b"500 5.5.2 unknown\r\n")?,
            }
        }
        Ok(())
    }

    fn recipient(&mut self, path: String) -> io::Result<()> {
        let is_known = {
            let users = self.users.lock();
            users.as_ref().is_none_or(|users| users.contains(&path))
        };
        let is_picky = self.is_picky();
        let (answer, reply): (_, &[u8]) = if is_picky && path.starts_with(FULL) {
            (Answer::Later, b"450 4.2.2 the mailbox is full\r\n")
        } else if self.slips(RECIPIENT_DEFERRED_ONE_IN) {
            self.hinder();
            (Answer::Later, b"450 4.2.1 not now\r\n")
        } else if is_known && !(is_picky && path.starts_with(GHOST)) {
            self.mail.recipients.push(path.clone());
            (Answer::Yes, b"250 2.1.5 ok\r\n")
        } else {
            self.refuse(&path, false);
            (Answer::No, b"550 5.1.1 no such user\r\n")
        };
        // Older versions ask with the null sender.
        let sender = &self.mail.reverse_path;
        if sender.is_empty() || sender.starts_with("postmaster@") {
            let question = (self.recorder.now(), path, answer);
            self.mail.questions.push(question);
        }
        self.wire.write(reply)
    }

    /// Starts a new transaction. If the last one had no content, its RCPT commands were only questions.
    fn reset(&mut self) {
        let mail = std::mem::take(&mut self.mail);
        for (at, recipient, answer) in mail.questions {
            let by = self.client.clone();
            let asked = Event::Asked {
                recipient,
                by,
                answer,
            };
            self.recorder.record_at(at, asked);
        }
    }

    fn data(&mut self) -> io::Result<()> {
        while let Some(line) = self.wire.line()? {
            if self.behaviour() == Behaviour::Bad && self.random.one_in(HANG_UP_ONE_IN) {
                return Err(self.cut(Framing::Dot));
            }
            if line == b".\r\n" {
                self.record_content(Framing::Dot, false);
                return Ok(());
            }
            self.mail
                .text
                .extend_from_slice(line.strip_prefix(b".").unwrap_or(&line));
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    fn chunk(&mut self, line: &str) -> io::Result<()> {
        let mut words = line.split_ascii_whitespace().skip(1);
        let size = words
            .next()
            .and_then(|size| size.parse().ok())
            .filter(|size| *size <= CHUNK_BYTES_MAX)
            .ok_or(io::ErrorKind::InvalidData)?;
        if size > 0
            && self.behaviour() == Behaviour::Bad
            && self.random.one_in(HANG_UP_IN_A_CHUNK_ONE_IN)
        {
            let part = self.random.between(0, size as u64 - 1) as usize;
            self.wire.exact(part, &mut self.mail.text)?;
            return Err(self.cut(Framing::Chunks));
        }
        self.wire.exact(size, &mut self.mail.text)?;
        if self.mail.recipients.is_empty() {
            return self.wire.write(b"554 5.5.1 no valid recipients\r\n");
        }
        if words
            .next()
            .is_some_and(|word| word.eq_ignore_ascii_case("LAST"))
        {
            self.record_content(Framing::Chunks, false);
            return self.decide();
        }
        self.wire.write(b"250 2.0.0 ok\r\n")
    }

    /// The error that ends the session in the middle of a message.
    fn cut(&self, framing: Framing) -> io::Error {
        self.record_content(framing, true);
        io::ErrorKind::ConnectionAborted.into()
    }

    fn record_content(&self, framing: Framing, cut: bool) {
        self.recorder.record(Event::Content { framing, cut });
    }

    /// The message is complete. Accepts it, or not.
    fn decide(&mut self) -> io::Result<()> {
        let at = self.recorder.now() - std::mem::take(&mut self.stalled).as_secs_f64();
        let arrived = Event::Arrived {
            primary: self.domain.to_owned(),
            port: self.port,
            id: traced_id(&self.mail.text),
            by: self.client.clone(),
        };
        self.recorder.record_at(at, arrived);
        let is_deferred = self.slips(MESSAGE_DEFERRED_ONE_IN);
        if is_deferred {
            self.hinder();
        }
        let mail = std::mem::take(&mut self.mail);
        if is_deferred {
            return self.wire.write(b"451 4.3.0 not now\r\n");
        }
        if self.is_picky() && is_spam(&mail.text) {
            mail.recipients.iter().for_each(|to| self.refuse(to, true));
            return self.wire.write(b"550 5.7.1 message rejected as spam\r\n");
        }
        let answer = answered(&mail.text);
        let is_report = match answer {
            Some(_) => mail.reverse_path.is_empty(),
            None => self.domain == SENDERS,
        };
        if is_report {
            let (attempt, recipients) = reported(&mail.text);
            for recipient in recipients {
                self.recorder.record(Event::Bounced {
                    attempt,
                    sender: mail.recipients.join(","),
                    recipient,
                });
            }
            return self.wire.write(b"250 2.0.0 taken\r\n");
        }
        let (attempt, text) = answer.map_or_else(
            || opened(&mail.text),
            |(attempt, body)| (Some(attempt), body),
        );
        let number = self.recorder.next_delivery();
        self.recorder.record(Event::Delivered {
            number,
            attempt,
            id: traced_id(&mail.text),
            primary: self.domain.to_owned(),
            by: self.client.clone(),
            reverse_path: mail.reverse_path,
            parameters: mail.parameters,
            recipients: mail.recipients,
            digest: Digest::of(text),
        });
        if self.slips(ANSWER_LOST_ONE_IN) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        while self.is_withholding.load(Ordering::Relaxed) {
            thread::sleep(ACCEPT_POLL);
        }
        self.unconfirmed = Some(number);
        self.wire.write(b"250 2.0.0 taken\r\n")
    }
}

/// The parameters of MAIL without `SIZE`, because a trace line makes the message longer.
fn declared(line: &str) -> Vec<String> {
    let behind = line.rsplit('>').next().unwrap_or_default();
    let words = behind.split_ascii_whitespace();
    words
        .filter(|word| !word.to_ascii_uppercase().starts_with("SIZE="))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::harness::{Load, Session};
    use crate::history::{End, Try};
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
        crate::harness::wait_for("attempts of each kind", Duration::from_secs(120), || {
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
        crate::harness::wait_for("a cut in each", Duration::from_secs(60), || {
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
