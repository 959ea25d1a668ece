//! The messages of the senders. A letter follows from a seed, and each attempt to send it has its own bytes.

use crate::books::Sender;
use crate::history::{AttemptId, domain_of};
use crate::random::Random;

/// A message as its author sees it. Several attempts may send it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Letter {
    pub number: u64,
    /// Empty for a bounce.
    pub reverse_path: String,
    /// The parameters of MAIL.
    pub parameters: Vec<String>,
    pub recipients: Vec<String>,
    is_spam: bool,
    /// Bytes, roughly.
    pub size: usize,
    seed: u64,
}

/// The header field that names the attempt.
const ATTEMPT_HEADER: &str = "X-Attempt: ";

/// The beginnings of the names that a picky primary refuses, and of those that it defers.
pub(crate) const GHOST: &str = "ghost";
pub(crate) const FULL: &str = "full";
const READER: &str = "reader";
/// The mailbox of a series.
const PEN: &str = "pen";
/// The mailboxes of each of these kinds.
const MAILBOXES: u64 = 10;
/// The subject of an answer from an inbox. Its attempt follows.
pub(crate) const ANSWER: &str = "Answer ";
/// The beginning of each private address, which gets links to an inbox.
pub(crate) const PRIVATE: &str = "private.";
/// The subject that a picky primary refuses as spam.
const SPAM: &str = "Cheap pills";

const RECIPIENTS_MAX: u64 = 3;
const SMALL_BYTES: u64 = 20_000;
const LARGE_BYTES: u64 = 1_500_000;

impl Letter {
    pub fn new(seed: u64, number: u64, domains: &[&str]) -> Self {
        let mut random = Random::new(seed ^ number.wrapping_mul(0x9e37_79b9));
        let reverse_path = if random.one_in(8) {
            String::new()
        } else {
            format!("author{number}@sender.test")
        };
        let recipients = (0..random.between(1, RECIPIENTS_MAX))
            .map(|at| {
                let domain = domains[random.between(0, domains.len() as u64 - 1) as usize];
                // Only the letters of the domain may change their case.
                format!("Reader{number}-{at}@{domain}")
            })
            .collect();
        // Some letters are longer than the data that is replicated at once with the log.
        let largest = if random.one_in(60) {
            LARGE_BYTES
        } else {
            SMALL_BYTES
        };
        Self {
            number,
            reverse_path,
            // Some senders do not announce 8-bit content, but send it anyway.
            parameters: (!number.is_multiple_of(3))
                .then(|| "BODY=8BITMIME".to_owned())
                .into_iter()
                .collect(),
            recipients,
            is_spam: false,
            size: random.between(200, largest) as usize,
            seed,
        }
    }

    /// Makes it one of a series: all letters of a writer go to the same mailboxes, so they have an order.
    pub(crate) fn continue_series(&mut self, writer: usize) {
        self.reverse_path = format!("writer{writer}@{}", Sender::Authenticated.domain());
        for to in &mut self.recipients {
            *to = format!("{PEN}{}@{}", writer as u64 % MAILBOXES, domain_of(to));
        }
        self.recipients.sort();
        self.recipients.dedup();
    }

    /// Makes it a letter from any kind of sender to any kind of mailbox. Some are spam.
    pub(crate) fn vary(&mut self) {
        use Sender::{Authenticated, Forged, Shaky, Unknown};
        let mut random = Random::new(self.seed ^ !self.number);
        let number = self.number;
        if !self.reverse_path.is_empty() {
            let sender = random.pick(&[Authenticated, Shaky, Unknown, Forged]);
            self.reverse_path = format!("author{number}@{}", sender.domain());
        }
        self.is_spam = random.one_in(10);
        for (at, to) in self.recipients.iter_mut().enumerate() {
            let kind = random.pick(&[READER, READER, READER, GHOST, FULL]);
            let mailbox = random.between(0, MAILBOXES - 1);
            *to = format!("{kind}{mailbox}+{number}-{at}@{}", domain_of(to));
        }
    }

    /// The names of all mailboxes of varied letters and of series.
    pub(crate) fn mailboxes() -> Vec<String> {
        let of_kind = |kind| (0..MAILBOXES).map(move |mailbox| format!("{kind}{mailbox}"));
        [READER, GHOST, FULL, PEN]
            .into_iter()
            .flat_map(of_kind)
            .collect()
    }

    /// The message as one attempt sends it.
    pub fn bytes(&self, attempt: AttemptId) -> Vec<u8> {
        let number = self.number;
        let subject = if self.is_spam { SPAM } else { "Letter" };
        let mut text = format!(
            "{ATTEMPT_HEADER}{}\r\nFrom: author{number}@sender.test\r\nSubject: {subject} {number}\r\n\
             Message-ID: <letter{number}@sender.test>\r\n\r\n",
            attempt.0
        )
        .into_bytes();
        if !self.parameters.is_empty() {
            // The text is really 8-bit, so that a server does not drop the announcement.
            text.extend_from_slice("Grüße\r\n".as_bytes());
        }
        let mut random = Random::new(self.seed ^ self.number);
        while text.len() < self.size {
            // Sequences that some mail servers have damaged.
            match random.between(0, 30) {
                0 => text.push(b'.'),
                1 => text.extend_from_slice(b"..two dots"),
                2 => text.extend_from_slice("Grüße".as_bytes()),
                3 => text.extend_from_slice(b"From here"),
                4 => {}
                _ => {
                    for _ in 0..random.between(1, 9) {
                        text.extend_from_slice(format!("{:08x}", random.draw() as u32).as_bytes());
                    }
                }
            }
            text.extend_from_slice(b"\r\n");
        }
        text
    }
}

/// Whether a message from a node has the subject of spam.
pub(crate) fn is_spam(arrived: &[u8]) -> bool {
    let subject = format!("Subject: {SPAM}");
    let mut header = arrived
        .split(|byte| *byte == b'\n')
        .take_while(|line| line.len() > 1);
    header.any(|line| line.starts_with(subject.as_bytes()))
}

/// The cluster's id of a message, from its `Received` line.
pub(crate) fn traced_id(arrived: &[u8]) -> Option<String> {
    let trace = String::from_utf8_lossy(&arrived[..arrived.len() - opened(arrived).1.len()]);
    let (_, behind) = trace.split_once(" id ")?;
    Some(
        behind
            .chars()
            .take_while(char::is_ascii_alphanumeric)
            .collect(),
    )
}

/// The id of a message that the cluster has written itself. It has no `Received` line.
pub(crate) fn written_id(arrived: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(arrived);
    let (_, behind) = text.split_once("\r\nMessage-ID: <")?;
    Some(behind.split_once('@')?.0.to_owned())
}

/// Splits a message from a primary into its attempt and the bytes after the lines that the cluster adds.
pub(crate) fn opened(arrived: &[u8]) -> (Option<AttemptId>, &[u8]) {
    let mut rest = arrived;
    let mut in_trace = false;
    while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        let (line, after) = rest.split_at(end + 1);
        let begins = line.starts_with(b"Received:") || line.starts_with(b"Authentication-Results:");
        let goes_on = in_trace && matches!(line.first(), Some(b' ' | b'\t'));
        if !begins && !goes_on {
            break;
        }
        in_trace = true;
        rest = after;
    }
    let attempt = rest
        .strip_prefix(ATTEMPT_HEADER.as_bytes())
        .and_then(|rest| rest.split(|byte| *byte == b'\r').next())
        .and_then(|number| std::str::from_utf8(number).ok()?.parse().ok())
        .map(AttemptId);
    (attempt, rest)
}

/// The attempt of an answer from an inbox, and what follows its subject's header. A notification quotes that header.
pub(crate) fn answered(arrived: &[u8]) -> Option<(AttemptId, &[u8])> {
    let text = str::from_utf8(arrived).ok()?;
    let (number, rest) = text
        .split_once(&format!("\r\nSubject: {ANSWER}"))?
        .1
        .split_once('\r')?;
    let body = rest
        .split_once("\r\n\r\n")
        .map_or("", |(_, body)| body.trim_end());
    Some((AttemptId(number.parse().ok()?), body.as_bytes()))
}

/// Reads a notification of failed delivery: the attempt from its header field, and the recipients that it did not
/// reach. No address of a run gets so many that the cluster would merge them.
pub(crate) fn reported(arrived: &[u8]) -> (Option<AttemptId>, Vec<String>) {
    let text = String::from_utf8_lossy(arrived);
    let fields = |name: &'static str| text.lines().filter_map(move |line| line.strip_prefix(name));
    let attempt = fields(ATTEMPT_HEADER).find_map(|number| number.trim().parse().ok());
    let failed = text.contains("Action: failed");
    let recipients = fields("Final-Recipient: rfc822;").filter(|_| failed);
    let recipients = recipients.map(|to| to.trim().to_owned()).collect();
    let attempt = attempt
        .map(AttemptId)
        .or_else(|| Some(answered(arrived)?.0));
    (attempt, recipients)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOMAINS: [&str; 2] = ["example.test", "other.test"];

    #[test]
    fn a_letter_follows_from_its_seed_and_number() {
        assert_eq!(Letter::new(1, 5, &DOMAINS), Letter::new(1, 5, &DOMAINS));
        let letters: Vec<Letter> = (0..3000)
            .map(|number| Letter::new(1, number, &DOMAINS))
            .collect();
        assert!(letters.iter().any(|letter| letter.reverse_path.is_empty()));
        assert!(letters.iter().any(|letter| letter.recipients.len() == 3));
        assert!(letters.iter().any(|letter| letter.size > 1 << 20));
    }

    #[test]
    fn every_try_differs_and_is_known_again_behind_trace_lines() {
        let letter = Letter::new(1, 5, &DOMAINS);
        let bytes = letter.bytes(AttemptId(17));
        assert_ne!(bytes, letter.bytes(AttemptId(18)));
        assert!(
            bytes
                .split_inclusive(|byte| *byte == b'\n')
                .all(|line| line.ends_with(b"\r\n"))
        );
        let arrived = [
            b"Authentication-Results: b\r\nReceived: from a\r\n\tby b id M1; now\r\n",
            bytes.as_slice(),
        ]
        .concat();
        assert_eq!(opened(&arrived), (Some(AttemptId(17)), bytes.as_slice()));
        assert_eq!(traced_id(&arrived).as_deref(), Some("M1"));
        assert_eq!(opened(b"Subject: spam\r\n\r\n").0, None);
    }
}
