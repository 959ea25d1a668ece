//! A real rspamd, with files and ports of its own.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::debian::{Running, explain, folder, must};
use crate::harness::{PATIENCE, free_port};
use crate::story::Received;

/// Modules that ask the Internet about a message.
const ASK_OTHERS: [&str; 8] = [
    "asn",
    "fuzzy_check",
    "mid",
    "mime_types",
    "multimap",
    "phishing",
    "rbl",
    "whitelist",
];

/// The client that rspamd is told of. It checks no sender with a loopback address.
const CLIENT: &str = "203.0.113.7";

/// The server. It stops when this is dropped.
pub struct Rspamd {
    _running: Running,
    folder: TempDir,
    /// For questions by HTTP.
    address: SocketAddr,
    /// For a mail server that uses it as a milter.
    milter: SocketAddr,
}

impl Rspamd {
    /// Starts rspamd as Debian configures it, behind a backup MX: it takes a message's client from the `Received` field
    /// of a node, and refuses what the owner of the sender's domain asks to reject.
    pub fn start(dns: SocketAddr) -> Self {
        let folder = folder("rspamd");
        let port = || SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let (address, milter) = (port(), port());
        let path = folder.path().display().to_string();
        let settings = folder.path().join("local.d");
        fs::create_dir(&settings).expect("a folder");
        let set = |file: &str, text: &str| {
            fs::write(settings.join(file), text).expect("a configuration");
        };
        // It would take half a minute to compile all domains of the world.
        fs::write(folder.path().join("domains"), "test\n").expect("a list of domains");
        set(
            "options.inc",
            &format!(
                "dns {{ nameserver = [\"{dns}\"]; }}\n\
                 url_tld = \"{path}/domains\";\n\
                 disable_hyperscan = true;\n"
            ),
        );
        let listens = |address: SocketAddr| format!("bind_socket = \"{address}\";\ncount = 1;\n");
        set("worker-normal.inc", &listens(address));
        set("worker-controller.inc", "enabled = false;\n");
        set(
            "worker-proxy.inc",
            &(listens(milter) + "upstream \"local\" { default = yes; self_scan = yes; }\n"),
        );
        for module in ASK_OTHERS {
            set(&format!("{module}.conf"), "enabled = false;\n");
        }
        set("dmarc.conf", "actions { reject = \"reject\"; }\n");
        set("milter_headers.conf", "use = [\"x-spamd-result\"];\n");
        // The nodes of a test have loopback addresses, and its senders have others.
        set(
            "external_relay.conf",
            "enabled = true;\nrules { BACKUP_MX { strategy = \"local\"; } }\n",
        );
        must("chown", &["-R", "_rspamd", &path]);
        let mut command = Command::new("rspamd");
        command.args(["--no-fork", "--user", "_rspamd", "--group", "_rspamd"]);
        for variable in ["LOCAL_CONFDIR", "DBDIR", "RUNDIR", "LOGDIR"] {
            command.arg(format!("--var={variable}={path}"));
        }
        let running = Running::start(&mut command, &[address, milter]);
        Self {
            _running: running,
            folder,
            address,
            milter,
        }
    }

    /// What rspamd finds in a message that a server has received from 203.0.113.7: `R_DKIM_ALLOW`, `R_DKIM_NA`,
    /// `R_DKIM_REJECT`, `DMARC_POLICY_ALLOW`, `DMARC_POLICY_REJECT` and others.
    pub fn symbols(&self, message: &Received) -> BTreeSet<String> {
        let Received { from, text, .. } = message;
        let request = format!(
            "POST /checkv2 HTTP/1.0\r\nIP: {CLIENT}\r\nHelo: mx.backup.test\r\nFrom: {from}\r\n\
             Content-Length: {}\r\n\r\n{text}",
            text.len()
        );
        let mut stream = TcpStream::connect(self.address).expect("rspamd listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        stream.write_all(request.as_bytes()).expect("rspamd reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("rspamd answers");
        let (_, body) = answer.split_once("\r\n\r\n").expect(&answer);
        let result: Value = serde_json::from_str(body).expect(&answer);
        let symbols = result["symbols"].as_object().expect(&answer);
        symbols.keys().cloned().collect()
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn milter(&self) -> SocketAddr {
        self.milter
    }
}

impl Drop for Rspamd {
    fn drop(&mut self) {
        let log = fs::read_to_string(self.folder.path().join("rspamd.log"));
        explain("rspamd", &log.unwrap_or_default());
    }
}
