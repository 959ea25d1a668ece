//! Three empty machines, and the Internet around them: a name server, an ACME authority and two mail servers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    DNS, Network, RentedAddresses, SENDERS_ADDRESS, Server, have_address, wait_for,
};
use holdfast_cluster_tests::story::{Delivered, Pebble, Postfix, SignedZone, need_programs};
use tempfile::NamedTempFile;

use crate::release::install_page::ANY;
use holdfast_cluster_tests::story::package;

/// The mailbox at the receiver.
pub(super) const ONCALL: &str = "oncall@example.net";

/// The mail server of example.net. The nodes see the test at this address too.
pub(super) const RECEIVER: IpAddr = IpAddr::V4(SENDERS_ADDRESS);
const PRIMARY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 25));
const AUTHORITY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 77));

const CERTIFICATE_LIFE: Duration = Duration::from_secs(90 * 86_400);

/// policyd-spf lets mail without a record pass. A large provider does not.
const WANTS_SPF: &str = "header_checks = regexp:{ {/^Received-SPF: Pass/ DUNNO}, {/^Received-SPF:/ REJECT 5.7.26 SPF does not pass} }";

pub(super) struct World {
    pub(super) servers: Vec<Server>,
    /// The customer's server. It is down at first.
    pub(super) primary: Postfix,
    /// The root that the machines and browsers trust.
    pub(super) root: NamedTempFile,
    /// The right records, as lines of a zone file.
    pub(super) records: String,
    receiver: Postfix,
    pebble: Pebble,
    zone: Option<SignedZone>,
    _network: Network,
}

impl World {
    pub(super) fn new() -> Self {
        need_programs(&[
            "curl",
            "pebble",
            "policyd-spf",
            "postfix",
            "prometheus",
            "unbound",
        ]);
        let network = Network::new(3);
        for address in [RECEIVER, PRIMARY, AUTHORITY] {
            have_address(address);
        }
        let pebble = Pebble::start((AUTHORITY, 443).into(), DNS, 80, CERTIFICATE_LIFE);
        let root = NamedTempFile::new().expect("a temporary file");
        std::fs::write(&root, pebble.root()).expect("the root");
        let trusted = [root.path(), Path::new(&pebble.authority)];
        let servers = Vec::from_iter((1..=3).map(|number| machine(number, trusted)));

        let primary = Postfix::with_mailbox("postmaster@example.org", "");
        primary.listen((PRIMARY, 25).into(), "");
        let receiver = Postfix::with_mailbox(ONCALL, WANTS_SPF);
        receiver.listen((RECEIVER, 25).into(), "");
        receiver.check_spf();
        receiver.start();
        let records = first_records(&servers);
        Self {
            zone: Some(name_server(&records)),
            servers,
            primary,
            root,
            records,
            receiver,
            pebble,
            _network: network,
        }
    }

    pub(super) fn any(&self) -> &Server {
        &self.servers[ANY]
    }

    pub(super) fn acme_directory(&self) -> String {
        self.pebble.directory(&AUTHORITY.to_string())
    }

    /// Adds lines to the right records, and serves those.
    pub(super) fn publish(&mut self, lines: &str) {
        self.records += lines;
        self.serve(&self.records.clone());
    }

    pub(super) fn serve(&mut self, records: &str) {
        // The old server has the port.
        drop(self.zone.take());
        self.zone = Some(name_server(records));
    }

    /// Waits until the receiver has a message with these words.
    pub(super) fn mail_with(&self, words: &str) -> Delivered {
        let mail = wait_for(&format!("a message with {words:?}"), || {
            let mut all = self.receiver.messages().into_iter();
            all.find(|mail| mail.text().contains(words))
        });
        assert!(mail.field("Received-SPF").starts_with("Pass"), "{mail:?}");
        mail
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        eprintln!("the right records:\n{}", self.records);
        for command in [
            "status",
            "events",
            "cluster acme show",
            "notify log",
            "mail list --finished",
        ] {
            let ran = self.any().run(&format!("holdfast {command}"));
            eprintln!("holdfast {command}:\n{}", package::said(&ran));
        }
        for (number, server) in (1..).zip(&self.servers) {
            eprintln!("the log of mx{number}:\n{}", package::log(server));
        }
    }
}

fn machine(number: u8, trusted: [&Path; 2]) -> Server {
    let server = Server::rent(number, DNS.ip());
    for certificate in trusted {
        server.put(certificate, "/root/trusted.pem", 0o644);
        server.must("cat /root/trusted.pem >>/etc/ssl/certs/ca-certificates.crt");
    }
    server
}

fn name_server(records: &str) -> SignedZone {
    let for_this_machine = SocketAddr::from((Ipv4Addr::LOCALHOST, 53));
    SignedZone::start_at(&[DNS, for_this_machine], records, &[])
}

/// The records of other people, and those that the two pages ask for in words.
fn first_records(servers: &[Server]) -> String {
    // Unbound proves that a name is missing only if the name above it has a record.
    let mut records = format!(
        "example.org. MX 10 mail.example.org.\n\
         mail.example.org. A {PRIMARY}\n\
         example.net. MX 10 mail.example.net.\n\
         example.net. TXT \"v=spf1 mx -all\"\n\
         mail.example.net. A {RECEIVER}\n\
         holdfast.example. TXT provider\n\
         hoster.example. TXT hoster\n\
         sender.example. A {RECEIVER}\n"
    );
    for (number, server) in (1..).zip(servers) {
        records += &RentedAddresses::of(number).records();
        records += &format!(
            "portal.holdfast.example. A {}\nexample.org. MX 20 mx{number}.holdfast.example.\n",
            server.address()
        );
    }
    records
}
