//! Validates, requests and cancels a customer's change of the primary.

use std::time::Duration;

use holdfast_ledger::customers::server_change::{self, MAIL_PORTS};
use holdfast_ledger::{Command, Primary, Refusal};
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_transport::primary::hosts::Host;
use tokio::time::timeout;

use super::{DomainActor, Error};
use crate::domains::names::parse_primary;

const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(10);

/// Bytes of what a person types: a name with international letters, and a port.
const SERVER_BYTES_MAX: usize = 1_100;

impl DomainActor<'_> {
    /// Parses the new primary, and checks that the person is allowed to send the domain's mail there.
    pub async fn check_server(&self, text: &str) -> Result<Primary, Error> {
        let who = &self.person.who;
        let now = self.cluster.time();
        if let Some(refusal) = server_change::obstacle(&self.cluster.view(), self.domain, who, now)?
        {
            return Err(refusal.into());
        }
        if text.len() > SERVER_BYTES_MAX {
            return Err(Error::wrong("the name of the server is too long"));
        }
        let to = parse_primary(text)?;
        if !MAIL_PORTS.contains(&to.port) {
            return Err(Refusal::UnsoundServer.into());
        }
        self.check_addresses(&to.host).await?;
        if crate::domains::check::leads_to_us(self.cluster, self.domain, Some(&to)).await {
            return Err(Refusal::UnsoundServer.into());
        }
        Ok(to)
    }

    /// Requires public addresses. Delivery checks a host name again at each connection, but trusts an IP address as the
    /// operator's choice.
    async fn check_addresses(&self, host: &str) -> Result<(), Error> {
        let resolver = self.cluster.resolver();
        let found = timeout(LOOK_UP_TIME_MAX, Host::named(resolver, host)).await;
        let addresses = found.map(|it| it.addresses.known).unwrap_or_default();
        if addresses.is_empty() || !addresses.iter().all(|ip| is_public(*ip)) {
            // One text for both, so that it tells nothing about the names in the operator's network.
            return Err(Error::wrong(format!(
                "no public address of {host} was found, or it has a private one. Check the name and its DNS records"
            )));
        }
        Ok(())
    }

    /// `to` comes from [`Self::check_server`]. The account must have entered a second-factor code a moment ago.
    pub async fn request_server_change(&self, to: Primary) -> Result<(), Error> {
        self.propose(Command::RequestServerChange {
            domain: self.domain.clone(),
            account: self.person.who.clone(),
            host: to.host,
            port: to.port.into(),
        })
        .await
    }

    pub async fn cancel_server_change(&self) -> Result<(), Error> {
        let domain = self.domain.clone();
        self.propose(Command::CancelServerChange { domain }).await
    }
}
