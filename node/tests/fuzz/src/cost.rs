//! The memory and the time of every parser grow no faster than its input.
//!
//! A fuzzer's inputs are too short to show that. So an input is a *recipe*: its pieces between `~` and `~` are repeated
//! until the text is long. Every test run checks the memory. Only `ops/dev/fuzz` checks the time, because that needs a
//! clock.

use std::hint::black_box;
use std::path::Path;
use std::time::Duration;

use holdfast_mail::auth::authentication_results;
use holdfast_mail::auth::canonical_body::{CanonicalBody, Form};
use holdfast_mail::content::{header_fields, opening, spam_status, trace};
use holdfast_mail::routing::sts;
use holdfast_mail::{Address, Domain, MessageId, Timestamp};
use holdfast_message::{
    Answer, Draft, Header, Message, Summarizer, answer, form, links, mailboxes, only_address,
    reply_to, without_blind_copies,
};
use holdfast_smtp::finger;
use holdfast_smtp::seven_bit::SevenBit;

use crate::smtp::server::Server;
use crate::{Random, play};

const LONG_BYTES: usize = 128 << 10;

/// The size of one read from a connection.
const PIECE_BYTES: usize = 16 << 10;

/// What a parser may take for tables and buffers, whatever its input.
const FIXED_BYTES: u64 = 1 << 20;

/// With the fuzzer's counters, on a slow machine.
const TIME_PER_BYTE: Duration = Duration::from_micros(30);

/// A shorter time says nothing about growth.
const NOISE: Duration = Duration::from_millis(100);

/// Some parsers, as one target.
#[derive(Clone, Copy)]
pub struct Parsers {
    pub name: &'static str,
    pub read: fn(&[u8]),
    /// Bytes of memory for each byte of input.
    pub memory: u64,
    pub words: &'static [&'static [u8]],
}

pub const PARSERS: &[Parsers] = &[
    Parsers {
        name: "cost_smtp",
        read: smtp,
        memory: 64,
        words: crate::smtp::server::WORDS,
    },
    Parsers {
        name: "cost_header",
        read: header,
        memory: 64,
        words: crate::message::WORDS,
    },
    Parsers {
        name: "cost_message",
        read: message,
        memory: 400,
        words: crate::message::WORDS,
    },
    Parsers {
        name: "cost_form",
        read: form,
        memory: 16,
        words: &[
            b"\r\n",
            b"\r\n--b",
            b"--",
            b"; name=\"",
            b"; filename=\"",
            b"%22",
            b"Content-Type: ",
        ],
    },
];

/// Runs its argument, and returns the most memory that it had at one time.
pub type Peak = fn(&dyn Fn()) -> u64;

/// Runs its argument, and returns how long that took.
pub type Stopwatch = fn(&dyn Fn()) -> Duration;

impl Parsers {
    /// # Panics
    /// The text of the recipe takes too much.
    pub fn check_memory(&self, recipe: &[u8], peak: Peak) {
        let text = grown(recipe, LONG_BYTES);
        let taken = peak(&|| (self.read)(&text));
        let most = FIXED_BYTES + self.memory * text.len() as u64;
        assert!(
            taken <= most,
            "{}: {taken} octets for {} of {}",
            self.name,
            text.len(),
            recipe.escape_ascii()
        );
    }

    /// # Panics
    /// The text takes too long, or more than twice as long for each byte as a quarter of it.
    pub fn check_time(&self, recipe: &[u8], stopwatch: Stopwatch) {
        let [short, long] = [LONG_BYTES / 4, LONG_BYTES].map(|bytes| grown(recipe, bytes));
        let time = |text: &[u8]| stopwatch(&|| (self.read)(text));
        let is_linear = |_| {
            let taken = time(&long);
            taken <= NOISE
                || taken <= 8 * time(&short) && taken <= TIME_PER_BYTE * long.len() as u32
        };
        // Another process can only make a run slower.
        assert!(
            (0..5).any(is_linear),
            "{}: {:?} after {:?} for {}",
            self.name,
            time(&long),
            time(&short),
            recipe.escape_ascii()
        );
    }

    /// The recipes in `corpus/NAME`, and so many seeded mutations of them.
    pub fn recipes(&self, corpus: &Path, mutations: u64) -> Vec<Vec<u8>> {
        let seeds = play::files(&corpus.join(self.name));
        let mut random = Random::new(play::seed());
        assert!(!seeds.is_empty(), "{} has no corpus", self.name);
        let mutated = seeds
            .iter()
            .cycle()
            .take((mutations * play::times()) as usize);
        let mutated = Vec::from_iter(mutated.map(|it| random.mutated(it, &seeds, self.words)));
        [seeds, mutated].concat()
    }
}

fn grown(recipe: &[u8], bytes: usize) -> Vec<u8> {
    let pieces = Vec::from_iter(recipe.split(|byte| *byte == b'~'));
    let share = bytes / (pieces.len() / 2).max(1);
    let times = |at: usize, piece: &[u8]| {
        if at % 2 == 1 {
            share / piece.len().max(1)
        } else {
            1
        }
    };
    let repeated = pieces
        .iter()
        .enumerate()
        .map(|(at, piece)| piece.repeat(times(at, piece).max(1)));
    repeated.flatten().collect()
}

pub fn domain() -> Domain {
    Domain::parse("a.example").expect("a name")
}

/// What a client says, what a server answers, and what the DNS and the web say of a domain.
fn smtp(input: &[u8]) {
    let mut server = Server::willing();
    server.go_on();
    input
        .chunks(PIECE_BYTES)
        .for_each(|piece| server.take(piece));
    crate::primary(input);
    let text = String::from_utf8_lossy(input);
    black_box((
        finger::parse(input),
        Address::parse(&text, true).ok(),
        sts::Policy::parse(&text).ok(),
    ));
    // A longer record does not fit into an answer.
    if input.starts_with(b"v=") {
        crate::records(&input[..input.len() / 2]);
    }
}

/// All that reads a message on its way in or out.
fn header(input: &[u8]) {
    let mut summarizer = Summarizer::default();
    let mut converter = SevenBit::default();
    let mut out = Vec::new();
    let mut body = CanonicalBody::new(Form::Relaxed);
    for piece in input.chunks(PIECE_BYTES) {
        summarizer.read(piece);
        converter.push(piece, &mut out);
        body.read(piece, |part| _ = black_box(part));
    }
    converter.end(&mut out);
    black_box((summarizer.finish(), out));
    black_box(Header::read(input));
    let mut content = header_fields::folded(&without_blind_copies(input));
    authentication_results::remove_forged(&mut content, &[domain()]);
    spam_status::remove_forged(&mut content);
    black_box((
        content,
        spam_status::breaks_signature(input),
        trace::hops(input, &[domain()]),
    ));
    black_box((
        opening::missing(input, MessageId(1), "a.example", Timestamp(0)),
        only_address(input),
    ));
}

/// What a decoder does with a message, and with what a person types.
fn message(input: &[u8]) {
    if let Ok(message) = Message::read(input) {
        black_box((
            message.html(),
            message.attachments(),
            (
                message.invitation(),
                message.forward(),
                links(&message.text()),
            ),
            answer(&message, Answer::ReplyAll),
            reply_to(message.header(), false, |_| false),
        ));
    }
    let text = String::from_utf8_lossy(input).into_owned();
    let to = mailboxes(&text).unwrap_or_default();
    black_box(
        Draft {
            to,
            subject: text.clone(),
            text,
            ..Draft::default()
        }
        .write(),
    );
}

/// A form with files. The first line is its media type.
fn form(input: &[u8]) {
    let end = input.iter().position(|byte| *byte == b'\n');
    let (kind, body) = input.split_at(end.map_or(0, |end| end + 1));
    black_box(form::read(
        &String::from_utf8_lossy(kind),
        body,
        usize::MAX,
        Vec::from,
    ));
}
