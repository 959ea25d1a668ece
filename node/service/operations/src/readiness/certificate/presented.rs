//! The certificate that a node has in use, against its name, the calendar, the authorities and its TLSA records.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdfast_context::Cluster;
use holdfast_ledger::query::Acme;
use holdfast_mail::Timestamp;
use holdfast_net::authority;
use holdfast_net::dns::{Resolver, ascii};
use holdfast_net::tls::{self, Authorities, Dane, Tlsa, Trust};
use holdfast_smtp::PORT;

use super::SHOW;
use crate::acme::{EXPIRY_WARNING_TIME, tlsa_record};
use crate::domains::check::certificates::chain_of_node;
use crate::readiness::{Finding, Node, Subject};

struct Presented<'a> {
    node: &'a str,
    host: &'a str,
    /// DER, the node's own certificate first. Empty: the node has made a self-signed one.
    chain: &'a [Bytes],
    /// What to run for a better certificate.
    fix: &'a str,
    /// The operator has neither ordered nor configured a certificate.
    is_default: bool,
}

pub(super) async fn check(cluster: &Cluster, node: &Node, acme: Option<&Acme>) -> [Finding; 2] {
    let name = node.member.name.as_str();
    let chain = match chain_of_node(cluster, node.member.id).await {
        Ok(chain) => chain,
        Err(why) => {
            let why = format!("{name} does not say which certificate it shows: {why}");
            return [Subject::Certificate, Subject::Tlsa]
                .map(|it| it.not_tried(name, &why).to_try("holdfast cluster status"));
        }
    };
    let has_files = node.setup.as_ref().is_ok_and(|it| it.has_certificate_files);
    let host = ascii(&node.member.smtp_name);
    let fix = match acme {
        _ if has_files => format!(
            "on {name}, put a public certificate for {host} and its chain into smtp.tls_cert"
        ),
        Some(_) => SHOW.to_owned(),
        None => "holdfast cluster acme use --agree".to_owned(),
    };
    let presented = Presented {
        node: name,
        host: &host,
        chain: &chain,
        fix: &fix,
        is_default: acme.is_none() && !has_files,
    };
    let next_key = acme
        .filter(|_| !has_files)
        .and_then(|it| authority::key_fingerprint(&it.next_key.as_ref()?.key).ok());
    let addresses = cluster.resolver().look_up(&host).await.known;
    let tlsa = match addresses.first() {
        Some(ip) => {
            let records = tlsa_records(cluster.resolver(), &host, SocketAddr::new(*ip, PORT)).await;
            presented.judge_tlsa(records, next_key)
        }
        None => Subject::Tlsa
            .not_tried(name, format!("no address of {host} is known"))
            .to_try(format!("dig {host}")),
    };
    let roots = Authorities::of_machine().map(|_| Trust::Roots);
    [presented.judge(roots, cluster.time()), tlsa]
}

/// Records count also without validation, because a sender's name server may validate where this node's does not.
async fn tlsa_records(
    resolver: &Resolver,
    host: &str,
    address: SocketAddr,
) -> io::Result<Option<Dane>> {
    let validated = resolver.published_dane(host, address).await?;
    match validated {
        Some(mut dane) => {
            dane.names.push(host.to_owned());
            Ok(Some(dane))
        }
        None => resolver.unvalidated_dane(host, address).await,
    }
}

impl Presented<'_> {
    fn judge(&self, roots: io::Result<Trust>, now: Timestamp) -> Finding {
        let Self {
            node,
            host,
            chain,
            fix,
            is_default,
        } = *self;
        let found = |what: &str| format!("the certificate of {node} {what}");
        let fault = |what: &str| Subject::Certificate.fault(node, found(what), fix);
        let Some(own) = chain.first() else {
            // Senders accept it, unless MTA-STS or DANE forbid that. Those are checked separately.
            if is_default {
                return Subject::Certificate.advice(node, found("is self-signed"), fix);
            }
            return fault("is self-signed");
        };
        let Ok((begins, ends)) = authority::life(own) else {
            return fault("cannot be read");
        };
        let [begins, ends] = [begins, ends]
            .map(|at| Timestamp(0).plus(Duration::from_secs(u64::try_from(at).unwrap_or(0))));
        let end = ends.rfc3339();
        if ends <= now {
            return fault(&format!("has expired at {end}"));
        }
        if !tls::has_name(own, host) {
            return fault(&format!("lacks the name {host}"));
        }
        // A certificate with a short life is renewed when a third is left.
        if ends.since(now) < EXPIRY_WARNING_TIME.min(ends.since(begins) / 4) {
            return fault(&format!("expires at {end}"));
        }
        match roots.map(|it| it.accepts(host, chain)) {
            Ok(true) => {
                Subject::Certificate.good(node, found(&format!("is valid for {host} until {end}")))
            }
            Ok(false) => fault(
                "is not trusted: its authority is private or for tests, or its chain is not valid",
            ),
            Err(why) => Subject::Certificate
                .not_tried(node, found(&format!("cannot be verified: {why}")))
                .to_try("apt install ca-certificates && systemctl restart holdfast"),
        }
    }

    /// `next_key` is the fingerprint of the key that an operator has announced.
    fn judge_tlsa(&self, records: io::Result<Option<Dane>>, next_key: Option<[u8; 32]>) -> Finding {
        let Self {
            node,
            host,
            chain,
            fix,
            ..
        } = *self;
        let found = |what: &str| format!("the TLSA records of {host} {what}");
        let dane = match records {
            Ok(Some(dane)) => dane,
            Ok(None) => {
                return Subject::Tlsa.good(
                    node,
                    format!("{host} has no TLSA records, so no key is pinned"),
                );
            }
            // In a signed zone, senders must not use the host then (RFC 7672 section 2.1.2).
            Err(why) => {
                let fix =
                    format!("repair the zone or its signatures; to see: dig TLSA _25._tcp.{host}");
                return Subject::Tlsa.fault(node, found(&format!("cannot be read: {why}")), fix);
            }
        };
        let publish = |key: [u8; 32]| format!("publish {}", tlsa_record(host, &key));
        let accepts = |dane: Dane| dane.is_usable() && Trust::Dane(dane).accepts(host, chain);
        if !accepts(dane.clone()) {
            let key = chain.first().and_then(|it| authority::fingerprint(it).ok());
            let found = found(&format!("do not match the certificate of {node}"));
            return Subject::Tlsa.fault(node, found, key.map_or_else(|| fix.to_owned(), publish));
        }
        if let Some(key) = next_key {
            let wanted = Tlsa {
                usage: 3,
                selector: 1,
                matching: 1,
                data: key.to_vec(),
            };
            // A record that pins the authority holds for any key.
            let mut of_authority = dane.clone();
            of_authority.records.retain(|it| it.usage != wanted.usage);
            if !dane.records.contains(&wanted) && !accepts(of_authority) {
                return Subject::Tlsa.fault(node, found("lack the announced key"), publish(key));
            }
        }
        Subject::Tlsa.good(node, found(&format!("match the certificate of {node}")))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_mail::NodeId;
    use holdfast_net::operator_identity;

    use super::*;

    /// A host, its certificate for a year, and trust in the authority.
    fn certified() -> (String, Vec<Bytes>, Trust) {
        let ca = authority::Authority::create([1; 16]).unwrap();
        let (_, request) = authority::request().unwrap();
        let certificate = ca.sign_node(&request, NodeId(1), [1; 16]).unwrap();
        let trust = Trust::SignedBy(operator_identity::block("CERTIFICATE", &ca.certificate));
        (
            authority::node_name(NodeId(1), [1; 16]),
            vec![certificate.into()],
            trust,
        )
    }

    fn presented<'a>(host: &'a str, chain: &'a [Bytes]) -> Presented<'a> {
        Presented {
            node: "n1",
            host,
            chain,
            fix: "order",
            is_default: false,
        }
    }

    #[track_caller]
    fn says(finding: &Finding, verdict: &str, words: &str) {
        let text = finding.to_string();
        assert!(text.starts_with(verdict) && text.contains(words), "{text}");
    }

    #[test]
    fn a_certificate_is_good_only_with_the_name_a_trusted_authority_and_time_left() {
        let (host, chain, trust) = certified();
        let (_, foreign, _) = certified();
        for (shown, day, verdict, words) in [
            (presented(&host, &chain), 350, "good", "is valid for"),
            (presented(&host, &chain), 352, "fault", "expires at"),
            (presented(&host, &chain), 366, "fault", "has expired"),
            (presented("mx.example", &chain), 0, "fault", "lacks the"),
            (presented(&host, &foreign), 0, "fault", "is not trusted"),
            (presented(&host, &[]), 0, "fault", "is self-signed"),
        ] {
            let now = holdfast_cluster::now().plus(Duration::from_secs(day * 86_400));
            says(&shown.judge(Ok(trust.clone()), now), verdict, words);
        }
        let no_roots = Err(io::Error::other("no authority"));
        let finding = presented(&host, &chain).judge(no_roots, holdfast_cluster::now());
        says(&finding, "not_tried", "no authority");
    }

    #[test]
    fn tlsa_records_must_have_the_key_in_use_and_the_announced_one() {
        let (host, chain, _) = certified();
        let (own, next) = (authority::fingerprint(&chain[0]).unwrap(), [7; 32]);
        let zone = |usage: u8, keys: &[[u8; 32]]| {
            let record = |key: &[u8; 32]| Tlsa {
                usage,
                selector: 1,
                matching: 1,
                data: key.to_vec(),
            };
            Ok(Some(Dane {
                names: vec![host.clone()],
                records: keys.iter().map(record).collect(),
            }))
        };
        let own_record = tlsa_record(&host, &own);
        for (records, next_key, verdict, words) in [
            (Ok(None), Some(next), "good", "no TLSA records"),
            (zone(3, &[own]), None, "good", "match"),
            (zone(3, &[next]), None, "fault", own_record.as_str()),
            (zone(1, &[own]), None, "fault", own_record.as_str()),
            (zone(3, &[own]), Some(next), "fault", "3 1 1 0707"),
            (zone(3, &[own, next]), Some(next), "good", "match"),
            (Err(io::Error::other("late")), None, "fault", "late"),
        ] {
            let finding = presented(&host, &chain).judge_tlsa(records, next_key);
            says(&finding, verdict, words);
        }
        let self_signed = presented(&host, &[]).judge_tlsa(zone(3, &[own]), None);
        says(&self_signed, "fault", "fix: order");
    }
}
