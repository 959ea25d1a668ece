//! When a message goes in clear text although the primary offers TLS.
//!
//! Pure. Some servers and middleboxes accept a TLS handshake and then break the connection in the middle of a message,
//! each time. Postfix with `smtp_tls_security_level = may` sends such a message in clear text with its next try. Here a
//! few sessions have to break first, because a restart of the primary breaks sessions too. Sessions that were open
//! together count once. The fallback applies only where the domain's route makes TLS optional, and the primary does not
//! demand it.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use holdfast_ledger::Seq;
use tokio::time::Instant;

/// A message goes in clear text after it has broken this many TLS sessions.
const BROKEN_MAX: u32 = 3;

/// If this many different messages break sessions in a row, all mail goes in clear text for a while.
const MESSAGES_MAX: usize = 3;
const CLEAR_TEXT_TIME: Duration = Duration::from_secs(600);

/// Messages whose broken sessions are counted.
const KNOWN_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct TlsFallback {
    /// How many sessions under TLS each message broke.
    broken: HashMap<Seq, u32>,
    /// Messages that broke sessions since one was delivered under TLS.
    in_a_row: HashSet<Seq>,
    /// When the last of them broke its session.
    last_broke: Option<Instant>,
    clear_text_until: Option<Instant>,
}

impl TlsFallback {
    /// Notes that a TLS session, begun at `opened`, broke in the middle of the message.
    pub(crate) fn on_disconnect(&mut self, message: Seq, opened: Instant, now: Instant) {
        if self.broken.len() < KNOWN_MAX || self.broken.contains_key(&message) {
            *self.broken.entry(message).or_default() += 1;
        }
        if self.last_broke.is_some_and(|last| opened <= last) {
            return;
        }
        self.last_broke = Some(now);
        if self.in_a_row.len() < MESSAGES_MAX {
            self.in_a_row.insert(message);
        }
        if self.in_a_row.len() >= MESSAGES_MAX {
            self.clear_text_until = Some(now + CLEAR_TEXT_TIME);
        }
    }

    pub(crate) fn delivered(&mut self, message: Seq, is_encrypted: bool) {
        self.broken.remove(&message);
        if is_encrypted {
            self.in_a_row.clear();
            self.clear_text_until = None;
        }
    }

    /// The primary accepts no mail in clear text, so all mail goes under TLS again.
    pub(crate) fn clear_text_refused(&mut self) {
        *self = Self::default();
    }

    /// Whether the message goes in clear text now.
    pub(crate) fn is_due(&self, message: Seq, now: Instant) -> bool {
        self.clear_text_until.is_some_and(|until| now < until)
            || self
                .broken
                .get(&message)
                .is_some_and(|broken| *broken >= BROKEN_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOMENT: Duration = Duration::from_secs(1);

    /// These messages break one session after another. Returns the time of the last.
    fn breaks(
        tls: &mut TlsFallback,
        messages: impl IntoIterator<Item = u64>,
        begin: Instant,
    ) -> Instant {
        let mut now = begin;
        for message in messages {
            let opened = now + MOMENT;
            now = opened + MOMENT;
            tls.on_disconnect(Seq(message), opened, now);
        }
        now
    }

    #[test]
    fn only_the_message_that_keeps_breaking_tls_goes_in_clear_text() {
        let mut tls = TlsFallback::default();
        let mut now = Instant::now();
        for _ in 0..BROKEN_MAX {
            assert!(!tls.is_due(Seq(1), now));
            now = breaks(&mut tls, [1], now);
        }
        assert!(tls.is_due(Seq(1), now) && !tls.is_due(Seq(2), now));
        // Others go through meanwhile.
        tls.delivered(Seq(2), true);
        assert!(tls.is_due(Seq(1), now));
        tls.delivered(Seq(1), false);
        assert!(!tls.is_due(Seq(1), now));
    }

    #[test]
    fn a_primary_whose_tls_breaks_for_every_message_gets_all_in_clear_text_for_a_while() {
        let mut tls = TlsFallback::default();
        let start = Instant::now();
        let messages = MESSAGES_MAX as u64;
        let now = breaks(&mut tls, 1..messages, start);
        assert!(!tls.is_due(Seq(9), now));
        let now = breaks(&mut tls, [messages], now);
        assert!(tls.is_due(Seq(9), now));
        let later = now + CLEAR_TEXT_TIME;
        assert!(!tls.is_due(Seq(9), later), "TLS is tried again");
        let later = breaks(&mut tls, [9], later);
        assert!(tls.is_due(Seq(10), later));
        tls.delivered(Seq(10), true);
        assert!(!tls.is_due(Seq(10), later));
    }

    #[test]
    fn a_restart_of_the_primary_breaks_all_open_sessions_and_counts_once() {
        let mut tls = TlsFallback::default();
        let opened = Instant::now();
        let now = opened + MOMENT;
        for message in 1..=8 {
            tls.on_disconnect(Seq(message), opened, now);
        }
        assert!(!tls.is_due(Seq(9), now));
    }

    #[test]
    fn a_primary_that_demands_tls_gets_mail_under_tls_again() {
        let mut tls = TlsFallback::default();
        let start = Instant::now();
        let now = breaks(&mut tls, [1, 1, 1, 2, 3], start);
        assert!(tls.is_due(Seq(1), now) && tls.is_due(Seq(4), now));
        tls.clear_text_refused();
        assert!(!tls.is_due(Seq(1), now) && !tls.is_due(Seq(4), now));
    }
}
