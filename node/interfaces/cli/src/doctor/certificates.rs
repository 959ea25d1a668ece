//! Checks the expiry of the SMTP certificate, the node's cluster certificate and the cluster's CA.

use std::io;
use std::path::Path;
use std::time::Duration;

use holdfast_admin_proto::{AcmeReply, Empty};
use holdfast_cluster::Identity;
use holdfast_config::Config;
use holdfast_net::{authority, tls};
use holdfast_operations::acme::EXPIRY_WARNING_TIME;

use super::{Check, Verdict};
use crate::client::{self, Client};
use crate::output;

const GET_ONE: &str = "set smtp.tls_cert and smtp.tls_key, or order one for the cluster (holdfast cluster acme use). \
                       Senders that check certificates keep their mail until then";

const SEE_ORDER: &str = "check the progress of the next order: holdfast cluster acme show";

/// `member`: the node, if it answers and belongs to a cluster.
pub(super) async fn all(config: &Config, member: Option<&mut Client>, now: Duration) -> Vec<Check> {
    let mut checks = Vec::new();
    match (&config.smtp.tls_cert, &config.smtp.tls_key) {
        (Some(cert), Some(key)) => {
            let read = tls::Identity::read(cert, key).and_then(|identity| {
                let expires = identity.expires();
                // Certificate and key must belong together.
                tls::smtp_server(identity).map(|_| expires)
            });
            checks.push(match read {
                Ok(Some(at)) => judge_certificate(
                    "of smtp.tls_cert",
                    at,
                    now,
                    "renew the certificate; the node reads the new file within seconds",
                ),
                Ok(None) => Check::fault(
                    "certificate",
                    format!("{} has no certificate", cert.display()),
                    "write the certificate and its chain to this file, as PEM",
                ),
                Err(error) => Check::fault(
                    "certificate",
                    error.to_string(),
                    "check that the node can read both files, and that they belong together",
                ),
            });
        }
        _ => checks.push(ordered(member, now).await),
    }
    match Identity::read(&config.data_dir) {
        Ok(None) if is_access_denied(&config.data_dir) => checks.push(Check::warn(
            "certificate",
            format!("this user cannot read {}", config.data_dir.display()),
            "run this as root, or as the node's user",
        )),
        Ok(None) => checks.push(Check::ok(
            "certificate",
            "the node is not in a cluster yet, so it has no cluster certificate",
        )),
        Ok(Some(identity)) => {
            let shown = holdfast_cluster::credentials(&config.data_dir, &identity);
            let mut all = vec![("of this node", &shown.certificate)];
            let authorities = shown.authorities.iter();
            all.extend(authorities.map(|authority| ("of the cluster's authority", authority)));
            for (of, certificate) in all {
                let fix = "see /usr/share/doc/holdfast/runbooks/HoldfastCertificateEnds.md";
                checks.push(match authority::expires(certificate) {
                    Ok(at) => judge_certificate(of, at, now, fix),
                    Err(error) => Check::fault("certificate", format!("{of}: {error}"), fix),
                });
            }
        }
        Err(error) => checks.push(Check::warn(
            "certificate",
            error.to_string(),
            "run this as the node's user, or as root",
        )),
    }
    checks
}

async fn ordered(member: Option<&mut Client>, now: Duration) -> Check {
    let Some(node) = member else {
        let found = "smtp.tls_cert is not set, and only a running member knows whether the cluster has ordered a certificate";
        return Check::warn("certificate", found, GET_ONE);
    };
    let failed = "the ordered certificate cannot be read";
    match client::answer(failed, node.acme_show(Empty {})).await {
        Ok(acme) => judge_ordered(&acme, now),
        Err(error) => Check::warn(
            "certificate",
            format!("{failed}: {}", error.why()),
            SEE_ORDER,
        ),
    }
}

/// The ordered certificate belongs to the cluster, so it is never a fault of this machine.
fn judge_ordered(acme: &AcmeReply, now: Duration) -> Check {
    let Some(certificate) = &acme.certificate else {
        let found = "smtp.tls_cert is not set, and the cluster has no certificate: senders get a self-signed one";
        let fix = acme.directory.as_ref().map_or(GET_ONE, |_| SEE_ORDER);
        return Check::warn("certificate", found, fix);
    };
    let expires = (certificate.ends_at_ms / 1000) as i64;
    let mut check = judge_certificate("that the cluster has ordered", expires, now, SEE_ORDER);
    if check.verdict == Verdict::Fault {
        check.verdict = Verdict::Warn;
    }
    check
}

fn is_access_denied(folder: &Path) -> bool {
    let read = std::fs::read_dir(folder);
    read.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

fn judge_certificate(of: &str, expires: i64, now: Duration, fix: &str) -> Check {
    let left = u64::try_from(expires)
        .ok()
        .and_then(|at| Duration::from_secs(at).checked_sub(now));
    match left {
        None => Check::fault(
            "certificate",
            format!("the certificate {of} has expired"),
            fix,
        ),
        Some(left) => {
            let found = format!("the certificate {of} is valid for {}", output::span(left));
            if left < EXPIRY_WARNING_TIME {
                Check::warn("certificate", found, fix)
            } else {
                Check::ok("certificate", found)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_admin_proto::AcmeCertificate;

    use super::*;

    #[test]
    fn a_node_with_an_ordered_certificate_shows_no_self_signed_one() {
        let mut acme = AcmeReply::default();
        let day = |days: u64| Duration::from_secs(days * 86_400);
        assert!(judge_ordered(&acme, day(0)).found.contains("self-signed"));
        acme.certificate = Some(AcmeCertificate {
            ends_at_ms: 90 * 86_400_000,
            ..AcmeCertificate::default()
        });
        assert_eq!(judge_ordered(&acme, day(1)).verdict, Verdict::Ok);
        assert_eq!(judge_ordered(&acme, day(91)).verdict, Verdict::Warn);
    }

    #[test]
    fn a_warning_comes_before_the_end_of_a_certificate() {
        let now = Duration::from_secs(1_800_000_000);
        let verdict = |days: i64| {
            let expires = 1_800_000_000 + days * 86_400;
            judge_certificate("of smtp", expires, now, "").verdict
        };
        assert_eq!(verdict(60), Verdict::Ok);
        assert_eq!(verdict(10), Verdict::Warn);
        assert_eq!(verdict(-1), Verdict::Fault);
    }
}
