//! Writes failed TLS handshakes to the log and the history, so that an operator can see why a sender's mail never comes.
//!
//! Scanners fail handshakes all day. So only a few of each hour are recorded, and they cannot evict the rest of the
//! history.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::Cluster;
use holdfast_context::history::trace_event;
use holdfast_mail::Timestamp;
use holdfast_mail::ip::network;
use holdfast_transport::smtp_io::server::HandshakeFailure;
use parking_lot::Mutex;

const PERIOD: Duration = Duration::from_secs(3600);

/// The failures that are recorded in one period, of one client and of all.
const PER_CLIENT_MAX: usize = 5;
const ALL_MAX: usize = 300;

#[derive(Default)]
pub(crate) struct FailedHandshakes(Mutex<RecordedFailures>);

#[derive(Default)]
struct RecordedFailures {
    since: Timestamp,
    all: usize,
    by_client: HashMap<IpAddr, usize>,
}

impl FailedHandshakes {
    pub(crate) fn record(&self, cluster: &Cluster, client: IpAddr, failure: &HandshakeFailure) {
        let Some(left) = self.0.lock().count(client, now()) else {
            return;
        };
        let text = match left {
            0 => format!("{failure} (more failures are not recorded for up to an hour)"),
            _ => failure.to_string(),
        };
        tracing::info!(%client, "a TLS handshake failed: {text}");
        cluster.note(TraceEvent {
            client: client.to_string(),
            text,
            ..trace_event("tls_failed")
        });
    }
}

impl RecordedFailures {
    /// Counts a failure, and returns how many more of this client can be recorded. `None`: this one is not recorded.
    fn count(&mut self, client: IpAddr, now: Timestamp) -> Option<usize> {
        if !(self.since..self.since.plus(PERIOD)).contains(&now) {
            *self = Self {
                since: now,
                ..Self::default()
            };
        }
        let left_for_all = ALL_MAX.checked_sub(self.all + 1)?;
        let own = self.by_client.entry(network::client(client)).or_default();
        let left_for_client = PER_CLIENT_MAX.checked_sub(*own + 1)?;
        *own += 1;
        self.all += 1;
        Some(left_for_client.min(left_for_all))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn a_scanner_does_not_hide_a_sender_and_many_scanners_fill_only_one_hour() {
        let mut recorded = RecordedFailures::default();
        let at = Timestamp(1_800_000_000_000);
        let scanner = |host| Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host).into();
        let left = Vec::from_iter((0..1000).filter_map(|host| recorded.count(scanner(host), at)));
        assert_eq!(left, [4, 3, 2, 1, 0]);
        let sender = Ipv4Addr::new(192, 0, 2, 1).into();
        assert!(recorded.count(sender, at).is_some());
        for host in 0..10_000_u32 {
            recorded.count(Ipv4Addr::from(host).into(), at);
        }
        assert_eq!(recorded.all, ALL_MAX);
        assert!(recorded.by_client.len() <= ALL_MAX);
        assert_eq!(recorded.count(sender, at), None);
        assert!(recorded.count(sender, at.plus(PERIOD)).is_some());
    }
}
