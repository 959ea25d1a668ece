//! Loads the node's TLS certificate for SMTP and HTTPS. Another program renews it in files, or
//! the cluster renews it in its ledger. The node notices a new one by itself.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use holdfast_config::Config;
use holdfast_context::Cluster;
use holdfast_ledger::members::acme::AcmeIssued;
use holdfast_ledger::query;
use holdfast_mail::Timestamp;
use holdfast_net::tls::{Identity, TlsError};
use holdfast_operations::acme::tlsa_record;

use super::error::ServeError;
use super::permissions;

/// How often the node looks for a new certificate. A renewal is not urgent, but an operator waits for the first one.
pub(super) const POLL_EVERY: Duration = Duration::from_secs(10);

/// The certificate and its key. Without a public certificate, it is self-signed.
pub(super) fn identity(config: &Config, cluster: Option<&Cluster>) -> Result<Identity, ServeError> {
    match public_identity(config, cluster)? {
        Some(identity) => Ok(identity),
        None => Identity::self_signed(&config.smtp.name).map_err(unusable),
    }
}

/// The certificate in the files that the configuration names, or else the one that the cluster has ordered.
pub(super) fn public_identity(
    config: &Config,
    cluster: Option<&Cluster>,
) -> Result<Option<Identity>, ServeError> {
    if let (Some(cert), Some(key)) = (&config.smtp.tls_cert, &config.smtp.tls_key) {
        permissions::check_certificate(cert, key)?;
        return Identity::read(cert, key).map(Some).map_err(unusable);
    }
    let Some((issued, _)) = ordered(config, cluster) else {
        return Ok(None);
    };
    let identity = Identity::parse(&issued.chain, &issued.key).inspect_err(|error| {
        // The leader has checked the certificate. If it fails here, a self-signed one keeps mail flowing.
        tracing::error!("the certificate in the ledger cannot be used: {error}");
    });
    Ok(identity.ok())
}

/// The TLSA record of a new certificate whose key is not that of the old one. Senders that use DANE refuse a node whose
/// records name only the old key.
pub(super) fn record_of_new_key(
    host: &str,
    old: Option<&Identity>,
    new: Option<&Identity>,
) -> Option<String> {
    let old = old?.key()?;
    let new = new?.key()?;
    (old != new).then(|| tlsa_record(host, &new))
}

pub(super) fn unusable(error: TlsError) -> ServeError {
    ServeError::Tls(error.to_string())
}

/// The cluster's ACME certificate, and when it was issued. `None` if the configuration names files.
fn ordered(config: &Config, cluster: Option<&Cluster>) -> Option<(AcmeIssued, Timestamp)> {
    if config.smtp.tls_cert.is_some() {
        return None;
    }
    query::ordered(&cluster?.view()).unwrap_or_else(|error| {
        tracing::error!("the certificate in the ledger cannot be read: {}", error.0);
        None
    })
}

/// Distinguishes one version of the certificate from another without reading it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Version {
    /// Time, size and inode of the certificate and of the key. `None` for a file that cannot be found.
    files: Vec<Option<(SystemTime, u64, u64)>>,
    issued_at: Option<Timestamp>,
}

impl Version {
    fn now(config: &Config, cluster: Option<&Cluster>) -> Self {
        let files = [&config.smtp.tls_cert, &config.smtp.tls_key];
        let look = |path: &PathBuf| {
            let found = fs::metadata(path).ok()?;
            Some((found.modified().ok()?, found.len(), found.ino()))
        };
        Self {
            files: files.into_iter().flatten().map(look).collect(),
            issued_at: ordered(config, cluster).map(|(_, at)| at),
        }
    }
}

#[derive(Debug)]
pub(super) struct CertificateWatch {
    in_use: Version,
    /// The last version that could not be used.
    unusable: Option<Version>,
}

impl CertificateWatch {
    /// For a node that has loaded the current certificate files.
    pub(super) fn new(config: &Config) -> Self {
        Self {
            in_use: Version::now(config, None),
            unusable: None,
        }
    }

    /// For a node that could not load the current files, and uses a fallback certificate.
    pub(super) fn with_unusable_files(config: &Config) -> Self {
        Self {
            in_use: Version::default(),
            unusable: Some(Version::now(config, None)),
        }
    }

    /// The current version, if it is not in use. An unusable version is returned each time, because the certificate
    /// and its key are written one after the other.
    pub(super) fn changed(&self, config: &Config, cluster: Option<&Cluster>) -> Option<Version> {
        let now = Version::now(config, cluster);
        (now != self.in_use).then_some(now)
    }

    pub(super) fn use_version(&mut self, version: Version) {
        *self = Self {
            in_use: version,
            unusable: None,
        };
    }

    /// Notes that a version cannot be used. Returns whether that is new, so that it is logged once.
    pub(super) fn reject(&mut self, version: Version) -> bool {
        let is_known = self.unusable.as_ref() == Some(&version);
        self.unusable = Some(version);
        !is_known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_key_is_noticed_with_the_record_that_it_needs() {
        let identity = || Identity::self_signed("mx1.example").unwrap();
        let old = identity();
        let new = identity();
        let record = |old, new| record_of_new_key("mx1.example", old, new);
        assert_eq!(record(Some(&old), Some(&old)), None);
        assert_eq!(record(None, Some(&new)), None, "the first certificate");
        let record = record(Some(&old), Some(&new)).unwrap();
        let begin = "_25._tcp.mx1.example. TLSA 3 1 1 ";
        assert!(record.starts_with(begin), "{record}");
    }
}
