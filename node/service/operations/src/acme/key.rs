//! The private key of the certificate, and the TLSA records that name it.
//!
//! Senders that use DANE (RFC 7672) deliver to a node only if its key is the one in the TLSA records of the node's
//! name, and some customers pin the key. So a renewed certificate keeps its key. An operator can announce another one.
//! The TLSA records of both keys are published, and the next certificate has the new key only when no resolver can
//! still have the old records alone (RFC 7671 section 8.1).

use holdfast_ledger::members::acme::{AcmeIssued, AcmeNextKey};
use holdfast_ledger::query::{self, Acme};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::Timestamp;
use holdfast_net::authority::{self, AuthorityError};

/// The TLSA records of some hosts.
#[derive(Debug, Default)]
pub struct TlsaRecords {
    /// The records for the current key. Empty: no certificate was ordered yet.
    pub now: Vec<String>,
    /// When the next key replaces the current one, and the records for the next key.
    pub next: Option<(Timestamp, Vec<String>)>,
}

impl TlsaRecords {
    pub fn read(kv: &dyn KvRead, hosts: &[String]) -> Result<Self, KvError> {
        let lines = |key: &str| lines(key, hosts).map_err(|error| KvError(error.to_string()));
        let issued = query::ordered(kv)?;
        let next = query::acme(kv)?.and_then(|acme| acme.next_key);
        Ok(Self {
            now: match issued {
                Some((issued, _)) => lines(&issued.key)?,
                None => Vec::new(),
            },
            next: match next {
                Some(next) => Some((next.use_at, lines(&next.key)?)),
                None => None,
            },
        })
    }
}

fn lines(key: &str, hosts: &[String]) -> Result<Vec<String>, AuthorityError> {
    let hash = authority::key_fingerprint(key)?;
    Ok(hosts.iter().map(|host| tlsa_record(host, &hash)).collect())
}

/// A TLSA record `3 1 1`: DANE-EE, with the SHA-256 of the public key (RFC 7671 section 5.1).
pub fn tlsa_record(host: &str, hash: &[u8; 32]) -> String {
    let hash = data_encoding::HEXLOWER.encode(hash);
    format!("_25._tcp.{host}. TLSA 3 1 1 {hash}")
}

/// The key for a certificate that is ordered now.
pub(super) fn for_order(
    acme: &Acme,
    issued: Option<&AcmeIssued>,
    now: Timestamp,
) -> Result<String, AuthorityError> {
    // Before the first certificate, only the records of the announced key are published.
    let is_used = |next: &&AcmeNextKey| issued.is_none() || next.use_at <= now;
    match (acme.next_key.as_ref().filter(is_used), issued) {
        (Some(next), _) => Ok(next.key.clone()),
        (None, Some(issued)) => Ok(issued.key.clone()),
        (None, None) => authority::server_key(),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::members::acme::{AcmeChange, AcmeDirectory};
    use holdfast_ledger::{Batch, Command, Member, MemoryKv, Reply, apply_batch, level};
    use holdfast_mail::NodeId;

    use super::*;

    fn cluster_with_certificate() -> MemoryKv {
        let url = "https://ca.example".to_owned();
        let directory = AcmeDirectory {
            url: url.clone(),
            ..AcmeDirectory::default()
        };
        let issued = AcmeIssued {
            directory: url,
            chain: "chain".to_owned(),
            key: authority::server_key().unwrap(),
            names: vec!["mx1.example".to_owned()],
        };
        let bootstrap = Command::Bootstrap {
            cluster_id: [0; 16],
            ca_certificate: vec![],
            ca_key: vec![],
            first: Member {
                id: NodeId(1),
                name: "oslo".to_owned(),
                region: String::new(),
                cluster_address: String::new(),
                smtp_name: "mx1.example".to_owned(),
                smtp_address: String::new(),
            },
            level: level::NEWEST,
        };
        let changes = [AcmeChange::Use(directory), AcmeChange::Issued(issued)];
        let changes = changes.map(|change| Command::Acme { change });
        let mut kv = MemoryKv::new();
        for (index, command) in (1..).zip([bootstrap].into_iter().chain(changes)) {
            let batch = Batch {
                at: Timestamp(index),
                commands: vec![command],
            };
            let replies = apply_batch(&mut kv, index, &batch, &mut Vec::new()).unwrap();
            assert_eq!(replies, [Reply::Done]);
        }
        kv
    }

    #[test]
    fn an_ordered_certificate_has_a_record_for_its_host() {
        let hosts = ["mx1.example".to_owned()];
        let records = TlsaRecords::read(&cluster_with_certificate(), &hosts).unwrap();
        assert_eq!(records.now.len(), 1);
    }

    #[test]
    fn a_renewed_certificate_keeps_its_key_until_the_time_of_the_announced_one() {
        let acme = |next_key| Acme {
            directory: AcmeDirectory::default(),
            credentials: None,
            since: Timestamp(0),
            tries: 0,
            tried_at: None,
            why: String::new(),
            next_key,
            portal_names: Vec::new(),
            left_out: None,
        };
        let issued = AcmeIssued {
            directory: String::new(),
            chain: String::new(),
            key: "old".to_owned(),
            names: Vec::new(),
        };
        let announced = AcmeNextKey {
            key: "new".to_owned(),
            use_at: Timestamp(9),
        };
        for (next, now, key) in [
            (None, 9, "old"),
            (Some(announced.clone()), 8, "old"),
            (Some(announced.clone()), 9, "new"),
        ] {
            let chosen = for_order(&acme(next), Some(&issued), Timestamp(now)).unwrap();
            assert_eq!(chosen, key, "at {now}");
        }
        let only = for_order(&acme(Some(announced)), None, Timestamp(8)).unwrap();
        assert_eq!(only, "new", "there is no old key");
        let first = || for_order(&acme(None), None, Timestamp(9)).unwrap();
        assert_ne!(first(), first(), "the first key is a new one");
    }

    #[test]
    fn a_tlsa_record_is_the_same_for_every_host_of_a_key() {
        let key = authority::server_key().unwrap();
        let hosts = ["mx1.example".to_owned(), "mx2.example".to_owned()];
        let lines = lines(&key, &hosts).unwrap();
        let (name, hash) = lines[0].split_once(". TLSA 3 1 1 ").unwrap();
        assert_eq!((name, hash.len()), ("_25._tcp.mx1.example", 64));
        assert_eq!(lines[1], lines[0].replace("mx1", "mx2"));
    }
}
