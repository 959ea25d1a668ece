//! Sends a small message in *one flight*: MAIL, RCPT and BDAT with the content, without waiting for replies (RFC 3030
//! section 4.2). That takes one round trip instead of two.
//!
//! The server then gets content that it may have refused. RFC 3030 section 2 requires it to discard that, but a faulty
//! server reads it as commands. So only content that would be harmless as commands is sent in this way.

use holdfast_mail::mutant;

use super::transaction::Transaction;
use super::{Protocol, Session, command};

/// The server must have accepted so many messages of the session in a row. Then it understands BDAT, and probably
/// wants the next message too.
const ACCEPTED_IN_A_ROW: u32 = 3;

/// The content is in memory before it is sent. For a larger message, one more round trip matters little.
const BYTES_MAX: u64 = 256 << 10;

impl Session {
    /// Sends the next message in two steps. A message that got no reply when it was sent in one flight must not be sent
    /// that way again: if the primary does accept it, each attempt would cause a duplicate.
    pub fn avoid_one_flight(&mut self) {
        self.chunks_accepted = 0;
    }

    /// Whether only the content decides if the message goes in one flight.
    pub(super) fn may_use_one_flight(&self, transaction: &Transaction) -> bool {
        let envelope = &transaction.mail.envelope;
        self.chunks_accepted >= ACCEPTED_IN_A_ROW
            && self.offered.pipelining
            && self.offered.chunking
            && self.options.protocol == Protocol::Smtp
            && !transaction.mail.only_ask
            && !command::is_converted(envelope, &self.offered)
            && (1..=BYTES_MAX).contains(&envelope.body.len)
    }

    /// Continues when the whole content has been read.
    pub(super) fn content_read(&mut self) {
        let Some(transaction) = self.transaction.take() else {
            return;
        };
        let is_whole = self.read_ahead.len() as u64 == transaction.mail.envelope.body.len;
        self.begin(transaction);
        if is_whole && (is_harmless(&self.read_ahead) || mutant("any-content-in-one-flight")) {
            self.begin_content();
        }
    }
}

/// As commands, the content could deliver no mail. And the reply to its first line would be an error, which ends the
/// session before a later reply could count for another message.
fn is_harmless(content: &[u8]) -> bool {
    let first_word = content.split(u8::is_ascii_whitespace).next();
    // No verb of SMTP has more than eight letters.
    let begins_with_field = first_word.is_some_and(|word| word.len() > 8 && word.ends_with(b":"));
    let mut lines = memchr::memchr_iter(b'\n', content).map(|end| &content[end + 1..]);
    begins_with_field && !lines.any(begins_content)
}

fn begins_content(line: &[u8]) -> bool {
    let indent = line.iter().take_while(|it| matches!(it, b' ' | b'\t'));
    let Some((verb, rest)) = line[indent.count()..].split_first_chunk::<4>() else {
        return false;
    };
    (verb.eq_ignore_ascii_case(b"DATA") || verb.eq_ignore_ascii_case(b"BDAT"))
        && rest.first().is_none_or(u8::is_ascii_whitespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_with_a_command_that_could_deliver_mail_is_not_harmless() {
        for (content, expected) in [
            (
                "Received: from a\r\n\r\nDatabase\r\nMAIL FROM:<a@b>\r\n",
                true,
            ),
            ("Received: from a\r\n\r\ndata\r\n", false),
            ("Received: from a\r\n\r\n \tBdat 5 LAST\r\n", false),
            ("Received: from a\r\n\r\nDATA", false),
            ("NOOP\r\nReceived: from a\r\n", false),
            ("RSET: x\r\n", false),
            ("\r\nReceived: from a\r\n", false),
        ] {
            assert_eq!(is_harmless(content.as_bytes()), expected, "{content:?}");
        }
    }
}
