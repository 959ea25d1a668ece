//! Sends a drill's test messages, the *canaries*, as any sender would: to one node after the other, until one accepts
//! the message.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::{now, random_id};
use holdfast_context::Cluster;
use holdfast_ledger::Member;
use holdfast_ledger::query::Leaving;
use holdfast_mail::{Address, BodyRef, Envelope, MessageId, Recipient};
use holdfast_net::dns::Resolver;
use holdfast_smtp::client::{Mail, RcptStatus};
use holdfast_transport::smtp_io::client;
use holdfast_transport::smtp_io::client::Dialing;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::drill::sink::FIELD;
use crate::drill::tally::Tally;

/// How long one node may take. Real senders wait for minutes, but the drill measures the cluster and not its senders.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(20);

/// The delay after all nodes have failed.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// How long the open canaries are tried after the last one was sent.
const LATE_TIME_MAX: Duration = Duration::from_secs(45);

#[derive(Clone)]
pub(super) struct CanarySender {
    pub(super) cluster: Cluster,
    pub(super) resolver: Arc<Resolver>,
    pub(super) drill: MessageId,
    /// Only the coordinator knows this address, so no other mail arrives there.
    pub(super) to: Address,
    pub(super) began: Instant,
    pub(super) tally: Arc<Mutex<Tally>>,
}

impl CanarySender {
    /// Sends `rate` canaries a second until `stop`. Returns when all are accepted or have waited long enough.
    pub(super) async fn run(self, rate: u32, stop: CancellationToken) {
        let mut ticks = interval(Duration::from_secs(1) / rate.max(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut sending = JoinSet::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                _ = ticks.tick() => {
                    let number = self.with_tally(Tally::send);
                    sending.spawn(self.clone().send(number));
                }
                Some(_) = sending.join_next(), if !sending.is_empty() => {}
            }
        }
        let ending = async { while sending.join_next().await.is_some() {} };
        // Canaries that are still being sent after this time count as not accepted.
        let _late = timeout(LATE_TIME_MAX, ending).await;
    }

    fn with_tally<T>(&self, entry: impl FnOnce(&mut Tally) -> T) -> T {
        entry(&mut self.tally.lock())
    }

    async fn send(self, number: u64) {
        loop {
            let members = self.cluster.members();
            let first = usize::try_from(number).unwrap_or(0) % members.len().max(1);
            let (before, after) = members.split_at(first.min(members.len()));
            for member in after.iter().chain(before) {
                let offered = timeout(ATTEMPT_TIME_MAX, self.offer(member, number)).await;
                match offered.unwrap_or_else(|_| Err("it took too long".to_owned())) {
                    Ok(()) => {
                        let at = u64::try_from(self.began.elapsed().as_millis());
                        self.with_tally(|tally| tally.accept(number, at.unwrap_or(u64::MAX)));
                        return;
                    }
                    Err(why) => {
                        self.with_tally(|tally| tally.put_off(number));
                        tracing::debug!(
                            node = member.name,
                            number,
                            "a test message was not accepted: {why}"
                        );
                    }
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn offer(&self, member: &Member, number: u64) -> Result<(), String> {
        let address = self.address(member).await?;
        let helo = &self.cluster.me().smtp_name;
        let dialing = Dialing::new(helo, CONNECT_TIME_MAX, ATTEMPT_TIME_MAX);
        let opened = client::open(&dialing, address, &member.smtp_name).await;
        let mut connection = opened.map_err(|why| why.to_string())?;
        let text = format!(
            "From: <>\r\nTo: <{}>\r\nSubject: canary {number}\r\n{FIELD}{} {number}\r\n\r\nchirp\r\n",
            self.to, self.drill
        );
        let mail = Mail {
            envelope: Arc::new(envelope(self.to.clone(), text.len() as u64)),
            recipients: vec![0],
            only_ask: false,
        };
        let leaving = self
            .to
            .domain()
            .and_then(|it| self.cluster.may_leave(it).ok());
        let clearance = leaving
            .and_then(Leaving::clearance)
            .ok_or("canaries may not leave now")?;
        let outcome = connection
            .deliver(clearance, mail, &mut Some(Bytes::from(text)))
            .await;
        let outcome = outcome.ok_or("the session was not ready")?;
        let result = outcome.results.into_iter().next().ok_or("no answer")?;
        if result.fate != RcptStatus::Delivered {
            return Err(result.reply);
        }
        connection.quit().await;
        Ok(())
    }

    async fn address(&self, member: &Member) -> Result<SocketAddr, String> {
        let split = |text: &str| -> Option<(String, u16)> {
            let (host, port) = text.rsplit_once(':')?;
            let host = host.trim_start_matches('[').trim_end_matches(']');
            Some((host.to_owned(), port.parse().ok()?))
        };
        let unusable = || format!("{} is no address", member.smtp_address);
        let (mut host, port) = split(&member.smtp_address).ok_or_else(unusable)?;
        // A member that listens on every address is found at its cluster address.
        if host
            .parse()
            .is_ok_and(|ip: std::net::IpAddr| ip.is_unspecified())
        {
            host = split(&member.cluster_address).ok_or_else(unusable)?.0;
        }
        if let Ok(ip) = host.parse() {
            return Ok(SocketAddr::new(ip, port));
        }
        let found = self.resolver.addresses(&host).await;
        let found = found.map_err(|why| format!("no address of {host} is known: {why}"))?;
        let first = found.first().ok_or_else(unusable)?;
        Ok(SocketAddr::new(*first, port))
    }
}

/// The null reverse-path prevents notifications about canaries.
fn envelope(to: Address, len: u64) -> Envelope {
    let body = BodyRef {
        id: MessageId::new(now(), random_id()),
        len,
        digest: [0; 32],
    };
    Envelope::new(body, vec![Recipient::new(to)])
}
