//! A primary that defers every recipient.

use std::net::SocketAddr;

use holdfast_cluster_tests::harness::primary::{Reply, Script, SmtpServer, Transaction, say};

/// It is up until it is dropped.
pub(super) struct Greylister {
    _server: SmtpServer,
}

impl Greylister {
    pub(super) fn at(address: SocketAddr) -> Self {
        Self {
            _server: SmtpServer::start(address, |_| Greylisting),
        }
    }
}

struct Greylisting;

impl Script for Greylisting {
    fn ehlo(&mut self, _: &str) -> Reply {
        say("250 primary.test")
    }

    fn rcpt(&mut self, _: &Transaction, _: &str) -> Reply {
        say("451 4.7.1 greylisted, come again later")
    }
}
