//! The primaries and the relay of a recorded cluster. They accept everything.

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_cluster_tests::harness::{Reply, Script, SmtpServer, Transaction, say};
use holdfast_cluster_tests::history::Framing;
use parking_lot::Mutex;

use super::recording::RecordedMessage;

pub(super) struct RecordedServers {
    arrivals: Arrivals,
    _listening: Vec<SmtpServer>,
}

#[derive(Clone, Default)]
struct Arrivals(Arc<Mutex<Vec<Transaction>>>);

impl RecordedServers {
    pub(super) fn come_up(addresses: &[SocketAddr]) -> Self {
        let arrivals = Arrivals::default();
        let listen = |address: &SocketAddr| {
            let arrivals = arrivals.clone();
            SmtpServer::start(*address, move |_| arrivals.clone())
        };
        Self {
            _listening: addresses.iter().map(listen).collect(),
            arrivals,
        }
    }

    /// How many of its recipients have the whole message.
    pub(super) fn reached(&self, message: &RecordedMessage) -> usize {
        let arrivals = self.arrivals.0.lock();
        let is_copy = |arrival: &&Transaction| {
            arrival.sender.as_ref() == Some(&message.sender)
                && arrival.text.ends_with(message.text.as_bytes())
        };
        let copies = Vec::from_iter(arrivals.iter().filter(is_copy));
        let has_copy = |to: &&String| copies.iter().any(|copy| copy.recipients.contains(to));
        message.to.iter().filter(has_copy).count()
    }

    pub(super) fn has_bounce_for(&self, sender: &str) -> bool {
        let is_bounce = |arrival: &Transaction| {
            arrival.sender.as_deref() == Some("") && arrival.recipients == [sender]
        };
        self.arrivals.0.lock().iter().any(is_bounce)
    }
}

impl Script for Arrivals {
    fn ehlo(&mut self, _client: &str) -> Reply {
        say("250-primary.test\r\n250-8BITMIME\r\n250 SMTPUTF8")
    }

    fn message(&mut self, mut mail: Transaction, _framing: Framing) -> Reply {
        // Releases differ in which of the two names they have stored. A manifest has the second.
        for recipient in &mut mail.recipients {
            *recipient = recipient.replace("@grün.test", "@xn--grn-ioa.test");
        }
        self.0.lock().push(mail);
        say("250 2.0.0 taken")
    }
}
