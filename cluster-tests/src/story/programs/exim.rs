//! A customer's real Exim with one mailbox.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use tempfile::TempDir;

use super::debian::{Delivered, Running, explain, folder, messages_in, must};
use crate::harness::{free_port, wait_for_many};
use crate::story::Certificate;

/// The server. It is down at first, and stops when this is dropped.
pub struct Exim {
    running: Option<Running>,
    folder: TempDir,
    address: SocketAddr,
}

impl Exim {
    /// A server that refuses all recipients except `user`.
    pub fn with_mailbox(user: &str) -> Self {
        let folder = folder("exim");
        let (name, domain) = user.split_once('@').expect("an address");
        // Exim delivers in a process that has lost the rights of root, because it was started with -C.
        let settings = format!(
            "primary_hostname = mail.{domain}
spool_directory = {0}/spool
log_file_path = {0}/%slog
deliver_drop_privilege = true
tls_advertise_hosts =
keep_environment =
acl_smtp_rcpt = recipient
acl_smtp_data = accept
begin acl
recipient:
  accept domains = {domain}
         verify = recipient
begin routers
user:
  driver = accept
  domains = {domain}
  local_parts = {name}
  transport = maildir
begin transports
maildir:
  driver = appendfile
  directory = {0}/mail
  maildir_format
  user = Debian-exim
",
            folder.path().display(),
        );
        must(
            "chown",
            &["Debian-exim".as_ref(), folder.path().as_os_str()],
        );
        // Exim reads no configuration of another owner than root.
        fs::write(folder.path().join("exim.conf"), settings).expect("exim.conf");
        Self {
            running: None,
            folder,
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())),
        }
    }

    /// It listens on port 465 instead, with TLS at once, and accepts mail only after a login with this password. To be
    /// called before its start.
    pub fn want_login(&mut self, certificate: &Certificate, password: &str) {
        self.address.set_port(465);
        let [file, pem] = ["exim.conf", "tls.pem"].map(|name| self.folder.path().join(name));
        fs::copy(&certificate.all, &pem).expect("a certificate");
        let tls = format!(
            "tls_on_connect_ports = 465\ntls_certificate = {}\n",
            pem.display()
        );
        let settings = fs::read_to_string(&file).expect("exim.conf");
        let settings = settings
            .replace("tls_advertise_hosts =\n", &tls)
            .replace("recipient:\n", "recipient:\n  require authenticated = *\n");
        let login = format!(
            "begin authenticators
plain:
  driver = plaintext
  public_name = PLAIN
  server_condition = ${{if eq{{$auth3}}{{{password}}}}}
"
        );
        fs::write(file, settings + &login).expect("exim.conf");
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn start(&mut self) {
        let mut command = Command::new("exim4");
        command
            .arg("-C")
            .arg(self.folder.path().join("exim.conf"))
            .args(["-bdf", "-oX"])
            .arg(format!("{}.{}", self.address.ip(), self.address.port()));
        self.running = Some(Running::start(&mut command, &[self.address]));
    }

    /// Kills the server with its sessions.
    pub fn kill(&mut self) {
        self.running = None;
    }

    /// The messages in the mailbox.
    pub fn messages(&self) -> Vec<Delivered> {
        messages_in(&self.folder.path().join("mail"))
    }

    /// Waits until the mailbox has this many messages.
    pub fn wait_for(&self, count: usize) -> Vec<Delivered> {
        wait_for_many(count, "messages in Exim", || self.messages().len());
        self.messages()
    }
}

impl Drop for Exim {
    fn drop(&mut self) {
        let log = fs::read_to_string(self.folder.path().join("mainlog"));
        explain("Exim", &log.unwrap_or_default());
    }
}
