//! Who gets a reply, and what the form for a reply or a forward begins with.

use std::collections::BTreeSet;

use crate::{Header, Mailbox, Message, mailbox};

/// The most ids in References. Of a longer thread, the first id and the latest ones stay.
const REFERENCES_MAX: usize = 20;

/// The subject prefixes of a reply in English, German, Scandinavian languages, Dutch, Polish and Chinese.
const REPLY_MARKS: [&str; 7] = ["re", "aw", "sv", "antw", "odp", "回复", "答复"];
const FORWARD_MARKS: [&str; 3] = ["fwd", "fw", "wg"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Answer {
    Reply,
    ReplyAll,
    /// The caller adds [`Message::forward`].
    Forward,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Prefill {
    pub subject: String,
    /// Two empty lines for the writer, and the message. A forward of HTML has only the header here.
    pub text: String,
    /// For [`crate::Draft::references`]. Empty for a forward, which begins a new thread.
    pub references: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplyTo {
    pub to: Vec<Mailbox>,
    /// The further recipients of a reply to all.
    pub others: Vec<Mailbox>,
}

pub fn answer(message: &Message<'_>, how: Answer) -> Prefill {
    let header = message.header();
    if how == Answer::Forward {
        return Prefill {
            subject: format!("Fwd: {}", strip_marks(&header.subject, &FORWARD_MARKS)),
            text: forwarded(message),
            ..Prefill::default()
        };
    }
    Prefill {
        subject: format!("Re: {}", strip_marks(&header.subject, &REPLY_MARKS)),
        text: quoted(message),
        references: references(header),
    }
}

/// `is_own` knows the reader's personal addresses. `is_sent`: the reader has sent the message, so an answer goes on to its
/// recipients. From cannot tell that: a contact form writes in the company's name, with the visitor in Reply-To.
pub fn reply_to(header: &Header, is_sent: bool, mut is_own: impl FnMut(&str) -> bool) -> ReplyTo {
    let authors = if header.reply_to.iter().any(|it| !it.address.is_empty()) {
        &header.reply_to
    } else {
        &header.from
    };
    let mut seen = BTreeSet::new();
    let mut new = |all: &[Mailbox]| {
        let is_new = |entry: &&Mailbox| {
            let address = mailbox::sendable(&entry.address)
                .unwrap_or_else(|| entry.address.clone())
                .to_lowercase();
            address.contains('@') && !is_own(&address) && seen.insert(address)
        };
        Vec::from_iter(all.iter().filter(is_new).cloned())
    };
    let mut to = new(if is_sent { &header.to } else { authors });
    if to.is_empty() {
        to = new(&header.to);
    }
    let others = [new(&header.to), new(&header.cc)].concat();
    if to.is_empty() {
        // The reader is both the author and the only recipient.
        to.extend(authors.iter().find(|it| !it.address.is_empty()).cloned());
    }
    ReplyTo { to, others }
}

fn list<'m>(mailboxes: impl IntoIterator<Item = &'m Mailbox>) -> String {
    let each: Vec<String> = mailboxes.into_iter().map(Mailbox::to_string).collect();
    each.join(", ")
}

/// The subject without marks such as `Re:` and `RE[2]:` at its beginning.
fn strip_marks<'s>(mut subject: &'s str, marks: &[&str]) -> &'s str {
    while let Some((head, rest)) = subject.split_once([':', '：']) {
        let mark = head.trim_end_matches(|c: char| c.is_ascii_digit() || "[]() ".contains(c));
        if !marks.iter().any(|it| it.eq_ignore_ascii_case(mark)) {
            break;
        }
        subject = rest.trim_start();
    }
    subject
}

/// RFC 5322 section 3.6.4. Without an id there is nothing to reply to.
fn references(header: &Header) -> Vec<String> {
    let Some(id) = &header.message_id else {
        return Vec::new();
    };
    let mut all = header.references.clone();
    all.push(id.clone());
    all.drain(1..=all.len().saturating_sub(REFERENCES_MAX));
    all
}

fn quoted(message: &Message<'_>) -> String {
    let header = message.header();
    let author = match header.from.first() {
        Some(author) => author.to_string(),
        None => "Somebody".to_owned(),
    };
    let mut text = match header.date {
        Some(date) => format!("\n\nOn {}, {author} wrote:\n", date.minute()),
        None => format!("\n\n{author} wrote:\n"),
    };
    for line in message.text().lines() {
        let is_tight = line.is_empty() || line.starts_with('>');
        text.extend([if is_tight { ">" } else { "> " }, line, "\n"]);
    }
    text
}

fn forwarded(message: &Message<'_>) -> String {
    let header = message.header();
    let fields = [
        ("From", list(&header.from)),
        (
            "Date",
            header.date.map(|it| it.minute()).unwrap_or_default(),
        ),
        ("Subject", header.subject.clone()),
        ("To", list(&header.to)),
        ("Cc", list(&header.cc)),
    ];
    let mut text = "\n\n---------- Forwarded message ----------\n".to_owned();
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        text.extend([name, ": ", value, "\n"]);
    }
    if message.html().is_some() {
        return text;
    }
    format!("{text}\n{}\n", message.text())
}
