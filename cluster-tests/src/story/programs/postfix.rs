//! A real Postfix, with files and a port of its own.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use tempfile::TempDir;

use super::debian::{Delivered, explain, folder, messages_in, must, run};
use crate::harness::{free_port, wait_for_many};

/// What Debian's master.cf has for SMTP and mailboxes, without a chroot: the queue has no copies of system files.
const SERVICES: &str = "pickup unix n - n 60 1 pickup
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
tlsmgr unix - - n 1000? 1 tlsmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
trace unix - - n - 0 bounce
verify unix - - n - 1 verify
flush unix n - n 1000? 0 flush
proxymap unix - - n - - proxymap
smtp unix - - n - - smtp
relay unix - - n - - smtp
showq unix n - n - - showq
error unix - - n - - error
retry unix - - n - - error
virtual unix - n n - - virtual
anvil unix - - n - 1 anvil
scache unix - - n - 1 scache
postlog unix-dgram n - n - 1 postlogd
";

/// Debian's account `mail`, to which the mailbox belongs.
const MAIL_ID: u32 = 8;

/// The server. It is down at first, and stops when this is dropped.
pub struct Postfix {
    folder: TempDir,
    address: SocketAddr,
}

impl Postfix {
    /// A server with more lines for main.cf.
    pub fn new(settings: &str) -> Self {
        let folder = folder("postfix");
        let at = |name: &str| folder.path().join(name);
        for name in ["etc", "queue", "data", "mail"] {
            fs::create_dir(at(name)).expect("a folder");
        }
        must("chown", &["postfix".as_ref(), at("data").as_os_str()]);
        must("chown", &["mail".as_ref(), at("mail").as_os_str()]);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let main = format!(
            "compatibility_level = 3.6\n\
             queue_directory = {0}/queue\n\
             data_directory = {0}/data\n\
             maillog_file_prefixes = {0}\n\
             maillog_file = {0}/log\n\
             myhostname = mail.example.test\n\
             mydestination =\n\
             mynetworks =\n\
             inet_protocols = ipv4\n\
             alias_maps =\n\
             {settings}\n",
            folder.path().display(),
        );
        fs::write(at("etc/main.cf"), main).expect("main.cf");
        let services = format!("{address} inet n - n - - smtpd\n{SERVICES}");
        fs::write(at("etc/master.cf"), services).expect("master.cf");
        Self { folder, address }
    }

    /// A customer's server with one mailbox, and more lines for main.cf.
    pub fn with_mailbox(user: &str, settings: &str) -> Self {
        let (_, domain) = user.split_once('@').expect("an address");
        Self::new(&format!(
            "virtual_mailbox_domains = {domain}\n\
             virtual_mailbox_maps = inline:{{ {user}=mail/ }}\n\
             virtual_mailbox_base = $config_directory/..\n\
             virtual_minimum_uid = {MAIL_ID}\n\
             virtual_uid_maps = static:{MAIL_ID}\n\
             virtual_gid_maps = static:{MAIL_ID}\n\
             {settings}"
        ))
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// It also listens at this address, with these options for `smtpd`. To be called before its start.
    pub fn listen(&self, address: SocketAddr, options: &str) {
        self.add_service(&format!("{address} inet n - n - - smtpd {options}"));
    }

    /// It has Debian's policyd-spf, as shipped, check each client. That asks the machine's name server, so 127.0.0.1
    /// becomes that for this test. To be called before its start.
    pub fn check_spf(&self) {
        self.add_service("spf unix - n n - 0 spawn user=nobody argv=/usr/bin/policyd-spf");
        let restrictions = "smtpd_recipient_restrictions = check_policy_service unix:private/spf";
        self.command("postconf", &[restrictions]);
        let ours = format!("{}/resolv.conf", self.folder.path().display());
        fs::write(&ours, "nameserver 127.0.0.1\n").expect("resolv.conf");
        must("mount", &["--bind", &ours, "/etc/resolv.conf"]);
    }

    /// Each message passes a filter before the queue, which takes so many seconds. To be called before its start.
    pub fn filter_before_queue(&self, seconds: u32) {
        let filter = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        self.add_service(&format!(
            "{filter} inet n - n - - smtpd -o syslog_name=filter -o smtpd_proxy_filter= \
             -o smtpd_end_of_data_restrictions=sleep,{seconds}"
        ));
        self.command("postconf", &[&format!("smtpd_proxy_filter = {filter}")]);
    }

    fn add_service(&self, line: &str) {
        let file = self.etc().join("master.cf");
        let services = fs::read_to_string(&file).expect("master.cf");
        fs::write(file, format!("{services}{line}\n")).expect("master.cf");
    }

    /// The folder with its configuration.
    pub fn etc(&self) -> PathBuf {
        self.folder.path().join("etc")
    }

    pub fn start(&self) {
        self.command("postfix", &["start"]);
    }

    pub fn stop(&self) {
        self.command("postfix", &["stop"]);
    }

    /// Runs one of Postfix's commands for this server. Returns its output.
    pub fn command(&self, program: &str, arguments: &[&str]) -> String {
        let etc = self.etc();
        let this = ["-c", etc.to_str().expect("a path")];
        must(program, &[&this[..], arguments].concat())
    }

    /// Writes a table beside main.cf, and compiles it.
    pub fn write_table(&self, name: &str, text: &str) {
        let file = self.etc().join(name);
        fs::write(&file, text).expect("a table");
        self.command("postmap", &[&format!("hash:{}", file.display())]);
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    /// The messages in the mailbox.
    pub fn messages(&self) -> Vec<Delivered> {
        messages_in(&self.folder.path().join("mail"))
    }

    /// Waits until the mailbox has this many messages.
    pub fn wait_for(&self, count: usize) -> Vec<Delivered> {
        wait_for_many(count, "messages in Postfix", || self.messages().len());
        self.messages()
    }
}

impl Drop for Postfix {
    fn drop(&mut self) {
        explain("Postfix", &self.log());
        // It may be down already.
        let etc = self.etc();
        drop(run(
            "postfix",
            &["-c".as_ref(), etc.as_os_str(), "stop".as_ref()],
        ));
    }
}
