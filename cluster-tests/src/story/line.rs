//! Connections that end without a signal: to one machine, or between two. They need separate namespaces.

use std::net::IpAddr;
use std::net::SocketAddr;
use std::process::Command;

/// A temporary address of this machine, as a dial-up customer has.
pub struct Lent(IpAddr);

impl Lent {
    pub fn new(address: IpAddr) -> Self {
        must("ip", &["addr", "add", &address.to_string(), "dev", "lo"]);
        Self(address)
    }

    pub fn address(&self) -> IpAddr {
        self.0
    }
}

impl Drop for Lent {
    /// No end is signalled: packets to the address are lost.
    fn drop(&mut self) {
        must("ip", &["addr", "del", &self.0.to_string(), "dev", "lo"]);
    }
}

/// Drops all packets from an address to a server from now on.
pub fn cut(from: IpAddr, to: SocketAddr) {
    let from = from.to_string();
    let host = to.ip().to_string();
    let port = to.port().to_string();
    let chain = ["-w", "-t", "raw", "-A", "PREROUTING"];
    let rule = ["-s", &from, "-d", &host, "-p", "tcp", "--dport", &port];
    must(
        "iptables",
        &[&chain[..], &rule[..], &["-j", "DROP"]].concat(),
    );
}

fn must(program: &str, arguments: &[&str]) {
    let ran = Command::new(program).args(arguments).output();
    let ran = ran.unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(ran.status.success(), "{program} {arguments:?}: {ran:?}");
}
