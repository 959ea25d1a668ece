//! Machines as hosters hand them out, for the tests of the manual. Each has IPv4 and IPv6, its own name at 127.0.1.1,
//! and a stateful firewall that drops what `ops/manual/guides/install.md` does not say to open.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::{Command, Output, Stdio};

use super::systemd::Server;
use crate::harness::network::{SENDERS_ADDRESS, line};
use crate::harness::world::must;

/// The firewalls admit so many machines at the cluster port.
const MACHINES_MAX: u8 = 5;

/// This machine has its MX name at a floating address, and connects from another one.
const WITH_FLOATING_ADDRESS: u8 = 3;

/// The firewall is in the table `mangle`, so that a test can add and flush rules of its own in `filter`.
const RULES: [&str; 2] = ["iptables -w -t mangle", "ip6tables -w -t mangle"];

/// The public addresses of the machine `mxN.holdfast.example`.
#[derive(Clone, Copy)]
pub struct RentedAddresses {
    machine: u8,
    pub ipv4: Ipv4Addr,
    pub ipv6: Ipv6Addr,
    /// Where its IPv4 connections come from.
    pub source: Ipv4Addr,
}

impl RentedAddresses {
    pub fn of(machine: u8) -> Self {
        let offset = if machine == WITH_FLOATING_ADDRESS {
            100
        } else {
            0
        };
        Self {
            machine,
            ipv4: Ipv4Addr::new(198, 51, 100, machine),
            ipv6: Ipv6Addr::new(0x2001, 0xdb8, machine.into(), 0, 0, 0, 0, 1),
            source: Ipv4Addr::new(198, 51, 100, machine + offset),
        }
    }

    /// The records that the manual asks for, and the hoster's name for a further address. They are lines of a zone file.
    pub fn records(self) -> String {
        let name = format!("mx{}.holdfast.example.", self.machine);
        let of_ipv4 = |name: &str, ip: Ipv4Addr| {
            let last = ip.octets()[3];
            format!("{name} A {ip}\n{last}.100.51.198.in-addr.arpa. PTR {name}\n")
        };
        let nibbles = format!("{:032x}", self.ipv6.to_bits());
        let nibbles = String::from_iter(nibbles.chars().rev().flat_map(|it| [it, '.']));
        let mut records = of_ipv4(&name, self.ipv4);
        records += &format!("{name} AAAA {}\n{nibbles}ip6.arpa. PTR {name}\n", self.ipv6);
        if self.source != self.ipv4 {
            records += &of_ipv4("static.hoster.example.", self.source);
        }
        records
    }
}

impl Server {
    /// Boots a machine of the test's network that asks the name server `dns`. It sees the test at [`SENDERS_ADDRESS`],
    /// which the test must have.
    pub fn rent(machine: u8, dns: IpAddr) -> Self {
        let addresses = RentedAddresses::of(machine);
        let mut server = Self::boot_in_network(machine);
        if addresses.source != addresses.ipv4 {
            server.add_public_address(addresses.source.into(), SENDERS_ADDRESS.into());
        }
        server.add_public_address(addresses.ipv4.into(), SENDERS_ADDRESS.into());
        server.must(&format!(
            "ip route change $(ip route show default) src {}",
            addresses.source
        ));
        server.add_ipv6(machine, addresses.ipv6);
        server.must(&format!(
            "hostname mx{machine}; rm -f /etc/resolv.conf /etc/hosts; echo nameserver {dns} >/etc/resolv.conf
             printf '127.0.0.1 localhost\\n127.0.1.1 mx{machine}.holdfast.example mx{machine}\\n' >/etc/hosts"
        ));
        server.start_firewall();
        server
    }

    fn add_ipv6(&self, machine: u8, address: Ipv6Addr) {
        fs::write("/proc/sys/net/ipv6/conf/all/forwarding", "1").expect("a kernel with IPv6");
        for ours in [
            "fe80::1/64".to_owned(),
            format!("2001:db8:{machine}::ffff/64"),
        ] {
            must(
                "ip",
                &["address", "add", &ours, "dev", &line(machine), "nodad"],
            );
        }
        self.must(&format!(
            "ip address add {address}/64 dev eth0 nodad && ip -6 route add default via fe80::1 dev eth0"
        ));
    }

    /// The cluster port is open only to the other machines' IPv4 addresses, which is all that the manual demands.
    fn start_firewall(&self) {
        let nodes = (1..=MACHINES_MAX).map(|it| RentedAddresses::of(it).source.to_string());
        let nodes = Vec::from_iter(nodes).join(",");
        let [ipv4, ipv6] = RULES;
        self.must(&format!(
            "set -e; {ipv4} -A INPUT -s {nodes} -p tcp --dport 7400 -j ACCEPT; {ipv6} -A INPUT -p ipv6-icmp -j ACCEPT"
        ));
        self.change_firewall("-A INPUT -i lo -j ACCEPT");
        self.change_firewall("-A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT");
        self.change_firewall("-P INPUT DROP");
        self.open_port(25);
    }

    fn change_firewall(&self, change: &str) {
        self.must(&RULES.map(|rules| format!("{rules} {change}")).join(" && "));
    }

    /// Opens a TCP port of a rented machine to the world.
    pub fn open_port(&self, port: u16) {
        self.change_firewall(&format!("-A INPUT -p tcp --dport {port} -j ACCEPT"));
    }

    /// Undoes [`Self::open_port`].
    pub fn close_port(&self, port: u16) {
        self.change_firewall(&format!("-D INPUT -p tcp --dport {port} -j ACCEPT"));
    }
}

/// Runs a line in a shell on a host that is no node: that of the test. It asks the name server `dns`.
pub fn run_outside(dns: IpAddr, line: &str) -> Output {
    let settings = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&settings, format!("nameserver {dns}\n")).expect("resolv.conf");
    Command::new("unshare")
        .args(["--mount", "sh", "-c"])
        .arg(format!("mount --bind \"$0\" /etc/resolv.conf && {line}"))
        .arg(settings.path())
        .stdin(Stdio::null())
        .output()
        .expect("unshare runs")
}
