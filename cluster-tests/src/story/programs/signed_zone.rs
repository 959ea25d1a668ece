//! A real Unbound that validates DNSSEC. Its whole world is one root zone, which ldns has signed.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use tempfile::TempDir;

use super::debian::{Running, folder, must};
use crate::harness::free_port;

const APEX: &str = "$TTL 1
. SOA ns.test. nobody.test. 1 60 60 60 1
. NS ns.test.
";

/// It stops when this is dropped.
pub struct SignedZone {
    address: SocketAddr,
    _running: Running,
    _folder: TempDir,
}

impl SignedZone {
    /// `records` are lines of a zone file. Each pair in `forged` replaces a text after the zone was signed.
    pub fn start(records: &str, forged: &[(&str, &str)]) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        Self::start_at(&[address], records, forged)
    }

    /// The same at these addresses.
    pub fn start_at(addresses: &[SocketAddr], records: &str, forged: &[(&str, &str)]) -> Self {
        let folder = folder("unbound");
        let at = folder.path().display().to_string();
        fs::write(folder.path().join("zone"), format!("{APEX}{records}")).expect("a zone");
        let sign = r#"cd "$0" && key=$(ldns-keygen -k -a ECDSAP256SHA256 .) && ldns-signzone -o . zone "$key" &&
            cp "$key.key" anchor"#;
        must("sh", &["-c", sign, &at]);
        let signed = folder.path().join("zone.signed");
        let text = fs::read_to_string(&signed).expect("a signed zone");
        let text = forged
            .iter()
            .fold(text, |text, (old, new)| text.replace(old, new));
        fs::write(signed, text).expect("a signed zone");
        let interface = |it: &SocketAddr| format!("  interface: {}@{}\n", it.ip(), it.port());
        let interfaces = String::from_iter(addresses.iter().map(interface));
        let settings = format!(
            r#"server:
{interfaces}  access-control: 0.0.0.0/0 allow
  directory: "{at}"
  chroot: ""
  username: ""
  pidfile: ""
  use-syslog: no
  cache-max-ttl: 1
  trust-anchor-file: "anchor"
  local-zone: "test." nodefault
  local-zone: "8.b.d.0.1.0.0.2.ip6.arpa." nodefault
  local-zone: "100.51.198.in-addr.arpa." nodefault
auth-zone:
  name: "."
  zonefile: "zone.signed"
  for-downstream: no
  fallback-enabled: no
"#
        );
        let file = folder.path().join("unbound.conf");
        fs::write(&file, settings).expect("unbound.conf");
        let mut command = Command::new("unbound");
        Self {
            address: addresses[0],
            _running: Running::start(command.args(["-d", "-c"]).arg(file), addresses),
            _folder: folder,
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}
