//! The TLS that a domain's mail exchangers ask for, by MTA-STS (RFC 8461) and DANE (RFC 7672).
//!
//! Each policy only adds demands. If a domain has both, a certificate must satisfy both, so that one cannot be forged
//! to get past the other.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::join_all;
use holdfast_mail::Domain;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::routing::route::Exchanger;
use holdfast_mail::routing::sts;
use holdfast_net::dns::Resolver;
use holdfast_net::tls::{Dane, Trust};

use super::dial::{NoSession, literal};
use super::hosts::Host;
use super::mta_sts::Policies;
use crate::smtp_io::client::Security;
use holdfast_context::Cluster;

/// The MX hosts whose addresses are compared with those of a named primary.
const COMPARED_MAX: usize = 8;

/// The name under which the MX records list this host, if they do. Policies and certificates have that name.
pub(super) async fn name_as_exchanger(
    resolver: &Resolver,
    host: &Host,
    records: &[Exchanger],
) -> Option<String> {
    if let Some(mx) = records
        .iter()
        .find(|mx| mx.host.eq_ignore_ascii_case(&host.name))
    {
        return Some(mx.host.clone());
    }
    let listed = records.iter().take(COMPARED_MAX);
    let listed = join_all(listed.map(|mx| Host::named(resolver, &mx.host))).await;
    let is_shared = |ip: &_| host.addresses.known.contains(ip) && is_public(*ip);
    let same = (listed.into_iter()).find(|mx| mx.addresses.known.iter().any(is_shared));
    same.map(|mx| mx.name)
}

pub(super) struct TlsPolicy<'a> {
    resolver: &'a Resolver,
    domain: &'a Domain,
    /// Only a policy that is to be enforced.
    sts: Option<Arc<sts::Policy>>,
}

pub(super) struct Demand {
    pub(super) security: Security,
    /// The names of the policies, for the error message.
    pub(super) by: String,
}

impl<'a> TlsPolicy<'a> {
    /// `private`: the host with the MTA-STS policy may have a private address.
    pub(super) async fn look_up(
        cluster: &Cluster,
        resolver: &'a Resolver,
        domain: &'a Domain,
        private: bool,
    ) -> Self {
        let policies = cluster.cache::<Policies>();
        Self {
            resolver,
            domain,
            sts: policies.enforced(cluster, resolver, domain, private).await,
        }
    }

    /// `own` is what the route demands. `None`: no policy adds to that.
    ///
    /// # Errors
    /// The policy excludes the host, or its TLSA look-up failed. Mail must not go there.
    pub(super) async fn demand(
        &self,
        host: &str,
        address: SocketAddr,
        own: &Security,
    ) -> Result<Option<Demand>, NoSession> {
        let domain = self.domain;
        let mut trusts = Vec::new();
        let mut by = Vec::new();
        if let Some(sts) = &self.sts {
            let policy = format!("the MTA-STS policy of {domain}");
            if !sts.names(host) {
                return Err(NoSession::Policy(format!("{policy} does not name {host}")));
            }
            trusts.push(Trust::Roots);
            by.push(policy);
        }
        let dane = match literal(host) {
            Some(_) => Ok(None),
            None => self.dane(host, address).await,
        };
        let dane = dane.map_err(|why| {
            NoSession::Policy(format!(
                "the DNS does not say whether {host} has TLSA records (DANE), or its signatures are wrong: {why}"
            ))
        })?;
        if let Some(mut dane) = dane {
            // RFC 7672 section 3.2.2: the certificate may be for any name that led to the TLSA records.
            dane.names.extend([host.to_owned(), domain.to_string()]);
            trusts.push(Trust::Dane(dane));
            by.push(format!("the TLSA records of {host} (DANE)"));
        }
        if trusts.is_empty() {
            return Ok(None);
        }
        if let Security::Required(trust) = own {
            trusts.push(trust.clone());
        }
        Ok(Some(Demand {
            security: Security::Required(Trust::All(trusts)),
            by: by.join(" and "),
        }))
    }

    async fn dane(&self, host: &str, address: SocketAddr) -> io::Result<Option<Dane>> {
        let confirmed = self.resolver.confirm_exchanger(self.domain.as_str(), host);
        let ((), dane) = tokio::try_join!(confirmed, self.resolver.dane(host, address))?;
        Ok(dane)
    }
}
