//! The rules about what the nodes say: `status`, `/readyz`, the alarms, and the state of a domain.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_admin_proto::admin_server::Admin as _;
use holdfast_admin_proto::{DomainName, Empty, StatusReply};
use holdfast_cluster::simulation::DOMAIN;
use holdfast_ledger::members::alarm;
use holdfast_net::connect;
use holdfast_net::simulated::ip;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::operator::request;
use super::process::{METRICS_PORT, SENDERS};
use super::world::World;

/// A standstill of the mail must show after this time.
const SHOWN_AFTER_MS: u64 = 15_000;

/// After a link or a node has come back, the nodes may be green until they have noticed the next fault.
const NOTICED_AFTER_MS: u64 = 10_000;

/// From the end of a standstill to the answers to the senders that have waited.
const RECOVERY_MS: u64 = 5_000;

/// A node that has been off for this time must show.
const OFF_SHOWN_AFTER_MS: u64 = 10_000;

const ANSWER_MS_MAX: u64 = 10_000;

pub(super) fn is_healthy(status: &StatusReply) -> bool {
    status.health.starts_with("Healthy")
}

impl World {
    pub(super) async fn status(&self, host: usize) -> Result<StatusReply, String> {
        let asked = self.call(host, |admin| async move {
            admin.status(request(Empty {})).await
        });
        let answer = self.within(ANSWER_MS_MAX, asked).await;
        answer.unwrap_or_else(|| Err(format!("host {host} gives no status")))
    }

    /// The body of the answer, unless that is 200.
    async fn readyz(&self, host: usize) -> Result<(), String> {
        let asked = self.on(SENDERS, async move {
            let address = (ip(host), METRICS_PORT).into();
            let mut stream = connect::tcp(address, Duration::from_secs(1)).await.ok()?;
            stream
                .write_all(b"GET /readyz HTTP/1.0\r\n\r\n")
                .await
                .ok()?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.ok()?;
            Some(answer)
        });
        let answer = self.within(ANSWER_MS_MAX, asked).await.flatten().flatten();
        match answer.as_ref().and_then(|it| it.split_once("\r\n\r\n")) {
            Some((head, _)) if head.contains(" 200 ") => Ok(()),
            Some((_, body)) => Err(format!("/readyz of host {host}: {body}")),
            None => Err(format!("/readyz of host {host} does not answer")),
        }
    }

    /// Checks each second that no node is green without a right to it.
    pub(super) async fn watch_reports(&self) {
        let mut checks = FuturesUnordered::new();
        loop {
            let until = self.now() + 1_000;
            checks.extend(
                self.nodes()
                    .into_iter()
                    .map(|host| self.check_standstill(host)),
            );
            self.within(1_000, async { while checks.next().await.is_some() {} })
                .await;
            self.sleep(until.saturating_sub(self.now())).await;
        }
    }

    /// Since when no node has accepted mail, and the sender at this host has waited or got 451.
    fn standing_since(&self, host: usize) -> Option<u64> {
        let mail = self.mail.lock();
        let since = mail.failing_since.get(&host).filter(|_| mail.is_sending)?;
        // A node that wakes first reads the heartbeats that have waited for it.
        let woke_at = mail.frozen_until.get(&host).copied().unwrap_or_default();
        Some(mail.last_accepted_at.max(*since).max(woke_at))
    }

    async fn check_standstill(&self, host: usize) {
        let (since, asked_at) = (self.standing_since(host), self.now());
        let Some(since) = since.filter(|since| since + SHOWN_AFTER_MS <= asked_at) else {
            return;
        };
        if self.mail.lock().last_repair_at + NOTICED_AFTER_MS > asked_at {
            return;
        }
        let (ready, status) = futures::join!(self.readyz(host), self.status(host));
        self.sleep(RECOVERY_MS).await;
        let greens = [
            ("/readyz", ready.is_ok()),
            ("status", status.is_ok_and(|it| is_healthy(&it))),
        ];
        for (view, is_green) in greens {
            self.expect(!is_green || self.standing_since(host) != Some(since), || {
                format!("{view} of host {host} was green at {asked_at} ms, and mail stood still from {since} ms on")
            });
        }
    }

    /// Checks that no node says "Healthy" while the member on this host stays off.
    pub(super) async fn check_that_loss_shows(&self, lost: usize) {
        self.sleep(OFF_SHOWN_AFTER_MS).await;
        for host in self.others(lost) {
            let is_green = self.status(host).await.is_ok_and(|it| is_healthy(&it));
            self.expect(!is_green, || {
                format!("host {host} says Healthy while host {lost} is off")
            });
        }
    }

    /// The texts of the alarms about nodes whose fault is still seen.
    pub(super) fn node_alarms(&self, host: usize) -> Vec<String> {
        let Some(replica) = self.replica(host) else {
            return Vec::new();
        };
        let open = alarm::stored(&replica.view()).unwrap().open.into_iter();
        let lasting = open.filter(|it| it.key.starts_with("node ") && it.gone_ms == 0);
        lasting.map(|it| it.text).collect()
    }

    /// An error says what is not yet as it must be after the last fault.
    pub(super) async fn check_all_green(&self) -> Result<(), String> {
        let mut names = Vec::from_iter(self.nodes().into_iter().map(|host| self.name(host)));
        names.sort();
        for host in self.nodes() {
            let status = self.status(host).await?;
            let mut members = Vec::from_iter(status.nodes.iter().map(|it| it.name.clone()));
            members.sort();
            if !is_healthy(&status) || members != names {
                return Err(format!("host {host}, with {members:?}: {}", status.health));
            }
            self.readyz(host).await?;
            if let Some(alarm) = self.node_alarms(host).pop() {
                return Err(format!("an alarm has no cause: {alarm}"));
            }
        }
        let name = DomainName {
            name: DOMAIN.into(),
            dry_run: false,
        };
        let asked = self.call(self.nodes()[0], |admin| async move {
            admin.domain_get(request(name)).await
        });
        let problems = asked.await?.state.unwrap_or_default().problems;
        match problems.first() {
            Some(problem) => Err(format!(
                "the domain has the problem {}: {}",
                problem.word, problem.what
            )),
            None => Ok(()),
        }
    }
}
