//! Senders. They keep a message until a node answers 250, and record every answer.

pub(crate) mod flood;
pub(crate) mod letter;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::wire::{Wire, stuffed};
use crate::history::{AttemptId, Digest, Event, Recorder, Stage};
use crate::random::Random;
use letter::Letter;

/// Between two letters of a sender: disks are small, and what is held for minutes must fit. Other tests need the
/// cores, too.
const PACE: Duration = Duration::from_millis(100);
/// The pause after all nodes have refused.
const PAUSE: Duration = Duration::from_millis(100);
/// After this many letters a sender opens a new connection.
const LETTERS_PER_CONNECTION_MAX: u32 = 10;
/// The sender closes the connection in the middle of one in this many attempts.
const CUT_ONE_IN: u64 = 25;
/// One in this many letters belongs to its sender's series.
const SERIES_ONE_IN: u64 = 3;
/// A varied letter may be deferred for days. After this many answers, its sender goes on with the next one.
const DEFERRALS_MAX: usize = 3;

/// The data that the senders of one run share.
#[derive(Debug)]
pub struct Load {
    pub nodes: Vec<(String, SocketAddr)>,
    pub domains: Vec<&'static str>,
    pub seed: u64,
    pub recorder: Arc<Recorder>,
    next_letter: AtomicU64,
    next_attempt: AtomicU64,
    stopped: AtomicBool,
    is_varied: AtomicBool,
}

/// A letter that a sender has not got rid of yet.
struct Errand {
    letter: Letter,
    /// An attempt without an answer after the dot. The next one has the same bytes.
    unanswered: Option<AttemptId>,
    deferrals: usize,
}

impl Load {
    pub fn new(
        nodes: Vec<(String, SocketAddr)>,
        domains: &[&'static str],
        seed: u64,
        recorder: Arc<Recorder>,
    ) -> Self {
        Self {
            nodes,
            domains: domains.to_vec(),
            seed,
            recorder,
            next_letter: AtomicU64::new(1),
            next_attempt: AtomicU64::new(1),
            stopped: AtomicBool::new(false),
            is_varied: AtomicBool::new(false),
        }
    }

    /// From now on the senders send from all kinds of addresses to all kinds of mailboxes.
    pub fn vary(&self) {
        self.is_varied.store(true, Ordering::Relaxed);
    }

    pub fn letter(&self) -> Letter {
        Letter::new(
            self.seed,
            self.next_letter.fetch_add(1, Ordering::Relaxed),
            &self.domains,
        )
    }

    /// The next attempt that will begin.
    pub fn next_attempt(&self) -> AttemptId {
        AttemptId(self.next_attempt.load(Ordering::Relaxed))
    }

    /// Starts senders that run until they are stopped.
    #[must_use]
    pub fn start(self: &Arc<Self>, senders: usize) -> Vec<JoinHandle<()>> {
        self.stopped.store(false, Ordering::Relaxed);
        (0..senders)
            .map(|at| {
                let load = Arc::clone(self);
                thread::spawn(move || load.work(at))
            })
            .collect()
    }

    /// Stops the senders: they begin no new letter and repeat none.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    fn work(&self, at: usize) {
        let mut random = Random::new(self.seed ^ at as u64);
        let mut sessions: Vec<Option<Session>> = self.nodes.iter().map(|_| None).collect();
        while !self.is_stopped() {
            thread::sleep(PACE);
            let mut letter = self.letter();
            let is_varied = self.is_varied.load(Ordering::Relaxed);
            if random.one_in(SERIES_ONE_IN) {
                letter.continue_series(at);
            } else if is_varied {
                letter.vary();
            }
            self.recorder.record(Event::Letter {
                letter: letter.number,
                recipients: letter.recipients.clone(),
            });
            let mut errand = Errand {
                letter,
                unanswered: None,
                deferrals: 0,
            };
            for turn in at.. {
                let node = turn % self.nodes.len();
                let cut = random.one_in(CUT_ONE_IN);
                if self.hand_over(&mut sessions[node], node, &mut errand, cut)
                    || self.is_stopped()
                    || is_varied && errand.deferrals >= DEFERRALS_MAX
                {
                    break;
                }
                if turn % self.nodes.len() == 0 {
                    thread::sleep(PAUSE);
                }
            }
        }
    }

    /// Makes one attempt. Returns true if the letter is done.
    fn hand_over(
        &self,
        session: &mut Option<Session>,
        node: usize,
        errand: &mut Errand,
        cut: bool,
    ) -> bool {
        let (name, address) = &self.nodes[node];
        if session
            .as_ref()
            .is_some_and(|open| open.letters >= LETTERS_PER_CONNECTION_MAX)
        {
            *session = None;
        }
        let Some(open) = session
            .take()
            .or_else(|| Session::open(name, *address).ok())
        else {
            return false;
        };
        match open.carry(self, errand, cut) {
            Some((code, open)) => {
                errand.deferrals += 1;
                // After 421 the node closes the connection.
                *session = (code != 421).then_some(open);
                !(400..500).contains(&code)
            }
            None => false,
        }
    }
}

/// A connection after the answer to EHLO.
pub struct Session {
    wire: Wire,
    node: String,
    letters: u32,
    /// Whether the node offers BDAT.
    chunking: bool,
    /// The reason of the last refusal.
    cause: Cause,
}

/// The reasons of a refusal that a rule needs to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Other,
    /// A quota is used up.
    OverQuota,
    /// The primary cannot be asked about a recipient.
    Unverified,
}

/// A message of which everything except the end was sent.
pub struct Unfinished {
    wire: Wire,
    attempt: AttemptId,
    rest: Vec<u8>,
}

impl Session {
    /// # Errors
    /// The node does not answer, or refuses the session.
    pub fn open(node: &str, address: SocketAddr) -> io::Result<Self> {
        let mut wire = Wire::connect(address)?;
        let welcome = |code: u16| {
            if code < 400 {
                Ok(())
            } else {
                Err(io::Error::other(format!("{code}")))
            }
        };
        welcome(wire.reply()?)?;
        wire.write(b"EHLO sender.test\r\n")?;
        welcome(wire.reply()?)?;
        let chunking = wire.said.contains("CHUNKING");
        Ok(Self {
            wire,
            node: node.to_owned(),
            letters: 0,
            chunking,
            cause: Cause::Other,
        })
    }

    /// Sends a letter and records the result. Returns the code, and the session if the connection continues. `None`
    /// if there was no answer. With `cut`, closes the connection in the middle.
    pub fn give(self, load: &Load, letter: &Letter, cut: bool) -> Option<(u16, Self)> {
        let mut errand = Errand {
            letter: letter.clone(),
            unanswered: None,
            deferrals: 0,
        };
        self.carry(load, &mut errand, cut)
    }

    fn carry(mut self, load: &Load, errand: &mut Errand, cut: bool) -> Option<(u16, Self)> {
        self.letters += 1;
        let next = || AttemptId(load.next_attempt.fetch_add(1, Ordering::Relaxed));
        let attempt = errand.unanswered.unwrap_or_else(next);
        let text = errand.letter.bytes(attempt);
        if errand.unanswered.is_some() {
            let node = self.node.clone();
            load.recorder.record(Event::Repeated { attempt, node });
        } else {
            record_attempt(&load.recorder, attempt, &errand.letter, &self.node, &text);
        }
        let node = self.node.clone();
        let letters = self.letters;
        let chunking = self.chunking;
        let (wire, code) = self.transact(&load.recorder, attempt, errand, &text, cut)?;
        Some((
            code,
            Self {
                wire,
                node,
                letters,
                chunking,
                cause: Cause::Other,
            },
        ))
    }

    /// Sends the first half of a letter. `None` if the node refused it before.
    pub fn begin(mut self, load: &Load, letter: &Letter) -> Option<Unfinished> {
        let attempt = AttemptId(load.next_attempt.fetch_add(1, Ordering::Relaxed));
        let text = letter.bytes(attempt);
        record_attempt(&load.recorder, attempt, letter, &self.node, &text);
        let closed = |_| {
            load.recorder.record(Event::Closed {
                attempt,
                stage: Stage::BeforeTheDot,
            });
        };
        let code = self.envelope(letter).and_then(|code| match code {
            200..300 => {
                self.wire.write(b"DATA\r\n")?;
                self.wire.reply()
            }
            code => Ok(code),
        });
        let code = code.map_err(closed).ok()?;
        if code != 354 {
            load.recorder.record(Event::Replied {
                attempt,
                stage: Stage::BeforeTheDot,
                code,
            });
            return None;
        }
        let mut first = stuffed(&text);
        let rest = first.split_off(first.len() / 2);
        self.wire.write(&first).map_err(closed).ok()?;
        Some(Unfinished {
            wire: self.wire,
            attempt,
            rest,
        })
    }

    fn transact(
        mut self,
        recorder: &Recorder,
        attempt: AttemptId,
        errand: &mut Errand,
        text: &[u8],
        cut: bool,
    ) -> Option<(Wire, u16)> {
        // Odd attempts use BDAT if it is offered, the others DATA.
        let by_chunk = attempt.0 % 2 == 1 && self.chunking;
        let mut stage = Stage::BeforeTheDot;
        let ended: io::Result<u16> = (|| {
            let code = self.envelope(&errand.letter)?;
            if code >= 300 {
                return Ok(code);
            }
            self.cause = Cause::Other;
            let payload = if by_chunk {
                [format!("BDAT {} LAST\r\n", text.len()).as_bytes(), text].concat()
            } else {
                self.wire.write(b"DATA\r\n")?;
                let code = self.wire.reply()?;
                if code != 354 {
                    return Ok(code);
                }
                stuffed(text)
            };
            if cut {
                self.wire.write(&payload[..payload.len() / 2])?;
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            // An error means that at least the last byte was not sent.
            self.wire.write(&payload)?;
            stage = Stage::AfterTheDot;
            let code = self.wire.reply()?;
            self.cause = Cause::from_reply(&self.wire.said);
            Ok(code)
        })();
        match ended {
            Ok(code) => {
                match self.cause {
                    Cause::Other => {}
                    Cause::OverQuota => recorder.record(Event::OverQuota { attempt }),
                    Cause::Unverified => recorder.record(Event::Unverified { attempt }),
                }
                record_reply(recorder, attempt, (stage, code), &self.wire);
                if stage == Stage::BeforeTheDot {
                    self.wire
                        .write(b"RSET\r\n")
                        .and_then(|()| self.wire.reply())
                        .ok()?;
                }
                Some((self.wire, code))
            }
            Err(_) => {
                recorder.record(Event::Closed { attempt, stage });
                if stage == Stage::AfterTheDot {
                    errand.unanswered = Some(attempt);
                }
                None
            }
        }
    }

    /// Sends MAIL and RCPT in one group. Returns the code of the first refusal, or of the last reply.
    fn envelope(&mut self, letter: &Letter) -> io::Result<u16> {
        let mut commands = format!("MAIL FROM:<{}>", letter.reverse_path);
        for parameter in &letter.parameters {
            commands += &format!(" {parameter}");
        }
        commands += "\r\n";
        for recipient in &letter.recipients {
            commands += &format!("RCPT TO:<{recipient}>\r\n");
        }
        self.wire.write(commands.as_bytes())?;
        let mut refused = None;
        let mut last = 250;
        self.cause = Cause::Other;
        for _ in 0..=letter.recipients.len() {
            last = self.wire.reply()?;
            if last >= 300 && refused.is_none() {
                refused = Some(last);
                self.cause = Cause::from_reply(&self.wire.said);
            }
        }
        Ok(refused.unwrap_or(last))
    }
}

impl Cause {
    fn from_reply(reply: &str) -> Self {
        let last = reply.lines().last().unwrap_or_default();
        // RFC 3463 section 3.3: "X.2.2 Mailbox full".
        if last.starts_with("452 4.2.2 ") || last.starts_with("552 5.2.2 ") {
            return Self::OverQuota;
        }
        // RFC 3463 section 3.5 has "X.4.1 No answer from host" for any host.
        if last.starts_with("451 4.4.1 ") && last.contains("cannot be asked about") {
            return Self::Unverified;
        }
        Self::Other
    }
}

impl Unfinished {
    /// Sends the rest and waits for the reply. `None` if there is none.
    pub fn finish(mut self, recorder: &Recorder) -> Option<u16> {
        let attempt = self.attempt;
        let (stage, code) = match self.wire.write(&self.rest) {
            Ok(()) => (Stage::AfterTheDot, self.wire.reply().ok()),
            Err(_) => (Stage::BeforeTheDot, None),
        };
        match code {
            Some(code) => record_reply(recorder, attempt, (stage, code), &self.wire),
            None => recorder.record(Event::Closed { attempt, stage }),
        }
        code
    }
}

fn record_reply(recorder: &Recorder, attempt: AttemptId, (stage, code): (Stage, u16), wire: &Wire) {
    let behind = wire.said.split_once(" Ok: ").map(|(_, behind)| behind);
    if let Some(id) = behind.and_then(|behind| behind.split_whitespace().next()) {
        let id = id.to_owned();
        recorder.record(Event::Named { attempt, id });
    }
    recorder.record(Event::Replied {
        attempt,
        stage,
        code,
    });
}

fn record_attempt(
    recorder: &Recorder,
    attempt: AttemptId,
    letter: &Letter,
    node: &str,
    text: &[u8],
) {
    recorder.record(Event::Attempt {
        attempt,
        letter: letter.number,
        node: node.to_owned(),
        reverse_path: letter.reverse_path.clone(),
        parameters: letter.parameters.clone(),
        recipients: letter.recipients.clone(),
        digest: Digest::compute(text),
    });
}
