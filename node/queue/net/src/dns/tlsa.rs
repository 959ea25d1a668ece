//! Finds the TLSA records of a mail server (RFC 7672 section 2.2).
//!
//! The name server validates DNSSEC, as for Postfix and Exim: it sets the flag AD on an answer that it has validated,
//! and answers SERVFAIL if a signature is wrong. Records without the flag do not count. `servers.rs` decides which
//! server's answer counts.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use holdfast_system::spawn;

use super::sender_checks::family;
use super::{Resolver, name, text, without_records};
use crate::tls::{Dane, Tlsa};

/// Set once this process has checked whether the name servers validate.
static IS_PROBED: AtomicBool = AtomicBool::new(false);

#[derive(Default)]
struct TlsaAnswer {
    records: Vec<Record>,
    is_validated: bool,
}

impl Resolver {
    /// The TLSA records of `host`, for the port of `address`. `None`: there are none that DNSSEC validates.
    ///
    /// # Errors
    /// The DNS does not answer, or a signature is wrong. Then mail must not go to the host.
    pub fn dane<'a>(
        &'a self,
        host: &'a str,
        address: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Option<Dane>>> {
        Box::pin(async move {
            let host = name(host)?;
            // Some name servers of unsigned zones fail at a question for TLSA, so the address is asked for first.
            let found = self.flagged(host.clone(), family(address.ip())).await?;
            let last = found.records.iter().find(|it| it.data.ip_addr().is_some());
            let target = last.map(|it| it.name.clone()).filter(|it| *it != host);
            let bases = match target {
                Some(target) if found.is_validated => vec![target, host],
                None if found.is_validated => vec![host],
                // An alias in a signed zone may lead to a host in an unsigned one.
                Some(_)
                    if self
                        .flagged(host.clone(), RecordType::CNAME)
                        .await?
                        .is_validated =>
                {
                    vec![host]
                }
                _ => {
                    self.warn_unless_validating();
                    return Ok(None);
                }
            };
            for base in bases {
                let base = text(&base);
                let at = name(&tlsa_name(&base, address))?;
                let found = self.flagged(at, RecordType::TLSA).await?;
                let records: Vec<Tlsa> = found.records.iter().filter_map(tlsa).collect();
                if found.is_validated && !records.is_empty() {
                    let names = vec![base];
                    return Ok(Some(Dane { names, records }));
                }
            }
            Ok(None)
        })
    }

    /// Does what [`Self::dane`] does, for a check of a zone, which sends no mail. While the validating name server is
    /// down, the unvalidated records of a fallback count: a fault of this node says nothing about the zone.
    ///
    /// # Errors
    /// The DNS does not answer, or a signature is wrong.
    pub async fn published_dane(
        &self,
        host: &str,
        address: SocketAddr,
    ) -> io::Result<Option<Dane>> {
        if !self.sources().servers.is_validator_down().await {
            return self.dane(host, address).await;
        }
        self.unvalidated_dane(host, address).await
    }

    /// The TLSA records of `host`, whether DNSSEC validates them or not. Only for checks.
    ///
    /// # Errors
    /// The DNS does not answer.
    pub async fn unvalidated_dane(
        &self,
        host: &str,
        address: SocketAddr,
    ) -> io::Result<Option<Dane>> {
        let records = self
            .records(&tlsa_name(host, address), RecordType::TLSA)
            .await?;
        let records: Vec<Tlsa> = records.iter().filter_map(tlsa).collect();
        let names = vec![host.to_owned()];
        Ok((!records.is_empty()).then_some(Dane { names, records }))
    }

    /// Checks that `host` is a mail exchanger of `domain`. A fallback server can return forged MX records, which lead
    /// to a host without TLSA records.
    ///
    /// # Errors
    /// The DNS does not answer, a signature is wrong, or the validated records do not name the host.
    pub async fn confirm_exchanger(&self, domain: &str, host: &str) -> io::Result<()> {
        if !self.sources().servers.has_fallback() {
            return Ok(());
        }
        let (domain, host) = (name(domain)?, name(host)?);
        let found = self.flagged(domain.clone(), RecordType::MX).await?;
        let names_it =
            |record: &Record| matches!(&record.data, RData::MX(mx) if mx.exchange == host);
        if !found.is_validated || host == domain || found.records.iter().any(names_it) {
            return Ok(());
        }
        Err(io::Error::other(
            "the signed MX records do not name this host",
        ))
    }

    fn flagged(&self, name: Name, kind: RecordType) -> BoxFuture<'_, io::Result<TlsaAnswer>> {
        Box::pin(async move {
            let sources = self.sources();
            match sources.servers.flagged(Query::query(name, kind)).await {
                Ok(answer) => Ok(TlsaAnswer {
                    records: answer.answers.clone(),
                    is_validated: answer.metadata.authentic_data,
                }),
                Err(error) => without_records(error).map(|_| TlsaAnswer::default()),
            }
        })
    }

    /// Warns once per process if the answer for the signed root zone lacks the flag AD.
    fn warn_unless_validating(&self) {
        if IS_PROBED.swap(true, Ordering::Relaxed) {
            return;
        }
        let resolver = self.clone();
        spawn(async move {
            let root = resolver.flagged(Name::root(), RecordType::NS).await;
            if root.is_ok_and(|root| !root.is_validated) {
                tracing::warn!(
                    "the name servers do not validate DNSSEC, so mail is sent without DANE; begin dns.servers with one that does"
                );
            }
        });
    }
}

fn tlsa_name(host: &str, address: SocketAddr) -> String {
    format!("_{}._tcp.{host}", address.port())
}

fn tlsa(record: &Record) -> Option<Tlsa> {
    let RData::TLSA(tlsa) = &record.data else {
        return None;
    };
    Some(Tlsa {
        usage: tlsa.cert_usage.into(),
        selector: tlsa.selector.into(),
        matching: tlsa.matching.into(),
        data: tlsa.cert_data.clone(),
    })
}
