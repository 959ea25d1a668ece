//! The script of a [`Primary`](super::Primary): its seeded faults, and what it records in the history.

use std::mem::take;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use super::block::{Point, TARPIT};
use super::{Behaviour, Block, End, Reply, SENDERS, Script, Shared, Transaction, say, stall_while};
use crate::harness::network::node_at;
use crate::harness::sender::letter::{
    FULL, GHOST, PRIVATE, answered, is_spam, opened, reported, traced_id, written_id,
};
use crate::history::{Answer, Digest, Event, Framing};
use crate::random::Random;

/// One in this many recipients is deferred.
const RECIPIENT_DEFERRED_ONE_IN: u64 = 20;
/// One in this many messages is deferred after its final dot.
const MESSAGE_DEFERRED_ONE_IN: u64 = 15;
/// After one in this many accepted messages, the answer is lost.
const ANSWER_LOST_ONE_IN: u64 = 40;

/// A bad primary does each kind of misdeed at one in this many commands or lines,
const MISDEED_ONE_IN: u64 = 40;
/// or at one in this many lines of text, because there are more of them.
const HANG_UP_ONE_IN: u64 = 500;
/// Longer than people wait, and shorter than a client must wait (RFC 5321 section 4.5.3.2).
const STALL: Duration = Duration::from_secs(6);

const NONSENSE: [&[u8]; 5] = [
    b"nonsense\r\n",
    b"999 what\r\n",
    b"250-it goes on\r\n354 and contradicts itself\r\n",
    // Longer than any reply may be (RFC 5321 section 4.5.3.1.5).
    &[b'2'; 100_000],
    b"\0\xff\r\n",
];

/// One session at a primary.
pub(super) struct Visit {
    primary: Arc<Shared>,
    random: Random,
    /// Many servers have these extensions and many do not. A client must work in both cases, so each session offers
    /// them at random.
    extensions: Vec<&'static str>,
    /// The node that has the client's address.
    machine: Option<String>,
    /// The first label of the client's name in EHLO, which identifies the node.
    client: String,
    /// For how long the primary has read nothing, since the end of the last message.
    stalled: Duration,
    /// The last accepted message, until the client shows that it got the answer.
    unconfirmed: Option<u64>,
    /// RCPT commands with the sender of a probe, and their times and answers. If no content follows, they were only
    /// questions.
    questions: Vec<(f64, String, Answer)>,
    /// The primary hangs up in the middle of content with this framing.
    cut: Option<Framing>,
}

impl Script for Visit {
    fn is_silent(&mut self) -> bool {
        self.primary.behaviour() == Behaviour::Silent
    }

    fn greeting(&mut self) -> Reply {
        if let Some(reply) = self.answer_of_block(Point::Greeting) {
            self.record_turned_away();
            return Err(End::HangUpAfter(format!("{reply}\r\n").into()));
        }
        self.misbehave()?;
        say("220 primary.test ESMTP")
    }

    fn command(&mut self, verb: &str) -> Result<(), End> {
        if let Some(number) = self.unconfirmed.take() {
            self.record(Event::Confirmed { number });
        }
        if verb != "BDAT" {
            self.misbehave()?;
        }
        match verb {
            "DATA" | "BDAT" => self.questions.clear(),
            "MAIL" | "RSET" => self.record_questions(),
            _ => {}
        }
        Ok(())
    }

    fn ehlo(&mut self, client: &str) -> Reply {
        self.client = client.split('.').next().unwrap_or_default().to_owned();
        let mut reply = String::from("250-primary.test\r\n250-8BITMIME\r\n250-SMTPUTF8\r\n");
        for extension in &self.extensions {
            reply += &format!("250-{extension}\r\n");
        }
        Ok(reply + "250 ENHANCEDSTATUSCODES")
    }

    fn mail(&mut self, mail: &Transaction) -> Reply {
        if self.block().is_some_and(Block::ends_sessions) {
            return Err(End::HangUp);
        }
        self.turn_away(Point::Mail, mail)
            .map_or_else(|| say("250 2.1.0 ok"), Ok)
    }

    fn rcpt(&mut self, mail: &Transaction, recipient: &str) -> Reply {
        if let Some(reply) = self.turn_away(Point::Recipient, mail) {
            return Ok(reply);
        }
        let is_picky = self.primary.is_picky.load(Ordering::Relaxed);
        let (answer, reply) = if is_picky && recipient.starts_with(FULL) {
            (Answer::Later, "450 4.2.2 the mailbox is full")
        } else if self.is_flaky(RECIPIENT_DEFERRED_ONE_IN) {
            self.record_hindered(mail);
            (Answer::Later, "450 4.2.1 not now")
        } else if self.primary.has_user(recipient) && !(is_picky && recipient.starts_with(GHOST)) {
            (Answer::Yes, "250 2.1.5 ok")
        } else {
            self.record_refused(recipient, false);
            (Answer::No, "550 5.1.1 no such user")
        };
        let sender = mail.sender.as_deref().unwrap_or_default();
        if sender.starts_with("postmaster@") {
            let now = self.primary.recorder.now();
            self.questions.push((now, recipient.to_owned(), answer));
        }
        say(reply)
    }

    fn content(&mut self, _: &Transaction, framing: Framing, size: usize) -> Option<usize> {
        if self.block() == Some(Block::NoContent) {
            self.record_turned_away();
            return Some(0);
        }
        // A node sends no chunk after its first break in one, so the first chunk is the only chance to cut one.
        if size > 0
            && self.is_bad()
            && (framing == Framing::Chunks || self.random.one_in(HANG_UP_ONE_IN))
        {
            self.cut = Some(framing);
            return Some(self.random.between(0, size as u64 - 1) as usize);
        }
        None
    }

    fn message(&mut self, mail: Transaction, framing: Framing) -> Reply {
        self.record_content(framing, false);
        self.record_arrived(&mail);
        if let Some(reply) = self.turn_away(Point::Message, &mail) {
            return Ok(reply);
        }
        if self.is_flaky(MESSAGE_DEFERRED_ONE_IN) {
            self.record_hindered(&mail);
            return say("451 4.3.0 not now");
        }
        if self.primary.is_picky.load(Ordering::Relaxed) && is_spam(&mail.text) {
            for recipient in &mail.recipients {
                self.record_refused(recipient, true);
            }
            return say("550 5.7.1 message rejected as spam");
        }
        let is_report = match answered(&mail.text) {
            Some(_) => mail.sender.as_deref() == Some(""),
            None => self.primary.domain == SENDERS,
        };
        if let Some(private) = mail.recipients.iter().find(|to| to.starts_with(PRIVATE)) {
            self.record(Event::PersonMailed {
                private: private.clone(),
                id: written_id(&mail.text),
            });
        } else if is_report {
            self.record_bounced(&mail);
        } else {
            let number = self.record_delivered(mail);
            if self.is_flaky(ANSWER_LOST_ONE_IN) {
                return Err(End::HangUp);
            }
            stall_while(|| self.primary.is_withholding.load(Ordering::Relaxed));
            self.unconfirmed = Some(number);
        }
        say("250 2.0.0 taken")
    }

    fn end(&mut self, unfinished: &Transaction, end: &End) {
        if let (Some(framing), End::HangUp) = (self.cut, end) {
            self.record_content(framing, true);
        }
        if *end != End::ClientLeft && !self.client.is_empty() {
            self.record_hindered(unfinished);
        }
        self.record_questions();
    }
}

impl Visit {
    pub(super) fn new(primary: &Arc<Shared>, client: IpAddr) -> Self {
        let mut random = Random::new(primary.seed ^ primary.visits.fetch_add(1, Ordering::Relaxed));
        let mut extensions = vec!["PIPELINING", "CHUNKING"];
        extensions.retain(|_| random.one_in(2));
        Self {
            primary: Arc::clone(primary),
            random,
            extensions,
            machine: node_at(client),
            client: String::new(),
            stalled: Duration::ZERO,
            unconfirmed: None,
            questions: Vec::new(),
            cut: None,
        }
    }

    /// Whether the primary fails now, with this probability. A reliable primary never does.
    fn is_flaky(&mut self, one_in: u64) -> bool {
        self.primary.behaviour() != Behaviour::Reliable && self.random.one_in(one_in)
    }

    fn is_bad(&self) -> bool {
        self.primary.behaviour() == Behaviour::Bad
    }

    fn node(&self) -> &String {
        self.machine.as_ref().unwrap_or(&self.client)
    }

    fn block(&self) -> Option<Block> {
        self.primary.blocks.lock().get(self.node()).copied()
    }

    fn answer_of_block(&self, point: Point) -> Option<String> {
        self.block()?.answer(point, self.primary.seed)
    }

    /// The answer, if the node's mail is stopped at this point.
    fn turn_away(&mut self, point: Point, mail: &Transaction) -> Option<String> {
        let reply = self.answer_of_block(point)?;
        if self.block() == Some(Block::Tarpit) {
            thread::sleep(TARPIT);
            self.stalled += TARPIT;
        }
        self.record_hindered(mail);
        self.record_turned_away();
        Some(reply)
    }

    /// What a bad primary may do instead of answering.
    fn misbehave(&mut self) -> Result<(), End> {
        if !self.is_bad() {
            return Ok(());
        }
        if self.random.one_in(MISDEED_ONE_IN) {
            thread::sleep(STALL);
            self.stalled += STALL;
        }
        if self.random.one_in(MISDEED_ONE_IN) {
            return Err(End::HangUpAfter(self.random.pick(&NONSENSE).to_vec()));
        }
        if self.random.one_in(MISDEED_ONE_IN) {
            return Err(End::HangUp);
        }
        Ok(())
    }

    fn record(&self, event: Event) {
        self.primary.recorder.record(event);
    }

    fn record_turned_away(&self) {
        self.record(Event::TurnedAway {
            primary: self.primary.domain.to_owned(),
            node: self.node().clone(),
        });
    }

    /// Records that the current message, or the next one, does not get through.
    fn record_hindered(&self, mail: &Transaction) {
        self.record(Event::Hindered {
            primary: self.primary.domain.to_owned(),
            sender: mail.sender.clone(),
        });
    }

    fn record_refused(&self, recipient: &str, as_spam: bool) {
        let recipient = recipient.to_owned();
        self.record(Event::Refused { recipient, as_spam });
    }

    fn record_questions(&mut self) {
        for (at, recipient, answer) in self.questions.drain(..) {
            let asked = Event::Asked {
                recipient,
                by: self.client.clone(),
                answer,
            };
            self.primary.recorder.record_at(at, asked);
        }
    }

    fn record_content(&self, framing: Framing, cut: bool) {
        self.record(Event::Content { framing, cut });
    }

    /// Records when the message would have arrived without the primary's stalls.
    fn record_arrived(&mut self, mail: &Transaction) {
        let at = self.primary.recorder.now() - take(&mut self.stalled).as_secs_f64();
        let arrived = Event::Arrived {
            primary: self.primary.domain.to_owned(),
            port: self.primary.address.port(),
            id: traced_id(&mail.text),
            by: self.client.clone(),
        };
        self.primary.recorder.record_at(at, arrived);
    }

    fn record_bounced(&self, report: &Transaction) {
        let (attempt, recipients) = reported(&report.text);
        for recipient in recipients {
            self.record(Event::Bounced {
                attempt,
                sender: report.recipients.join(","),
                recipient,
            });
        }
    }

    /// Returns the number of the delivery.
    fn record_delivered(&self, mut mail: Transaction) -> u64 {
        let (attempt, text) = answered(&mail.text).map_or_else(
            || opened(&mail.text),
            |(attempt, body)| (Some(attempt), body),
        );
        // The size is not the sender's, because a trace line makes the message longer.
        let is_size = |parameter: &str| parameter.to_ascii_uppercase().starts_with("SIZE=");
        mail.parameters.retain(|parameter| !is_size(parameter));
        let number = self.primary.recorder.next_delivery();
        self.record(Event::Delivered {
            number,
            attempt,
            id: traced_id(&mail.text),
            primary: self.primary.domain.to_owned(),
            by: self.client.clone(),
            reverse_path: mail.sender.unwrap_or_default(),
            parameters: mail.parameters,
            recipients: mail.recipients,
            digest: Digest::compute(text),
        });
        number
    }
}
