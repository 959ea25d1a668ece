//! Finds the TLSA records of a mail server (RFC 7672 section 2.2).
//!
//! The name server validates DNSSEC, as for Postfix and Exim: it sets the flag AD on an answer that it has validated,
//! and answers SERVFAIL if a signature is wrong. Records without the flag do not count.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt as _;
use hickory_resolver::net::{DnsHandle as _, NetError};
use hickory_resolver::proto::op::{DnsRequestOptions, Query};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};

use super::sender_checks::family;
use super::{Resolver, name, text, without_records};
use crate::tls::{Dane, Tlsa};

/// It was checked whether the name servers validate.
static IS_PROBED: AtomicBool = AtomicBool::new(false);

/// The records of an answer.
#[derive(Default)]
struct Found {
    records: Vec<Record>,
    is_validated: bool,
}

impl Resolver {
    /// What the DNS says about the certificate of `host`, which has this address. `None`: nothing that is validated.
    ///
    /// # Errors
    /// The DNS does not answer, or a signature is wrong. Then no mail may go to the host.
    pub async fn dane(&self, host: &str, address: SocketAddr) -> io::Result<Option<Dane>> {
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
            let at = name(&format!("_{}._tcp.{base}", address.port()))?;
            let found = self.flagged(at, RecordType::TLSA).await?;
            let records: Vec<Tlsa> = found.records.iter().filter_map(tlsa).collect();
            if found.is_validated && !records.is_empty() {
                let names = vec![base];
                return Ok(Some(Dane { names, records }));
            }
        }
        Ok(None)
    }

    async fn flagged(&self, name: Name, kind: RecordType) -> io::Result<Found> {
        let mut options = DnsRequestOptions::default();
        options.edns_set_dnssec_ok = true;
        let mut answers = self
            .sources()
            .servers
            .lookup(Query::query(name, kind), options);
        match answers.next().await.unwrap_or(Err(NetError::Timeout)) {
            Ok(answer) => Ok(Found {
                records: answer.answers.clone(),
                is_validated: answer.metadata.authentic_data,
            }),
            Err(error) => without_records(error).map(|_| Found::default()),
        }
    }

    /// The root zone is signed. If its answer has no flag, no answer has.
    fn warn_unless_validating(&self) {
        if IS_PROBED.swap(true, Ordering::Relaxed) {
            return;
        }
        let resolver = self.clone();
        tokio::spawn(async move {
            let root = resolver.flagged(Name::root(), RecordType::NS).await;
            if root.is_ok_and(|root| !root.is_validated) {
                tracing::warn!(
                    "the name servers do not validate DNSSEC, so mail is sent without DANE; set dns.servers to one that does"
                );
            }
        });
    }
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
