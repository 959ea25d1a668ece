//! One Postfix, with a configuration and a queue of its own, set up as a busy backup MX.

use std::fs;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::child::{Guard, cpu_time, free_ports, memory_mb, run, wait_for, wait_for_greeting};
use crate::network::Machine;
use crate::{DOMAIN, Server, tls};

pub(crate) struct Instance {
    etc: PathBuf,
    smtp: SocketAddr,
    primary: SocketAddr,
    opendkim: Option<Guard>,
    dir: tempfile::TempDir,
}

impl Instance {
    pub(crate) fn start(scratch: &Path) -> io::Result<Self> {
        let smtp = SocketAddr::from(([127, 0, 0, 1], free_ports(1)?));
        let primary = SocketAddr::from(([127, 0, 0, 1], free_ports(1)?));
        Self::start_with(Command::new("postfix"), scratch, smtp, primary)
    }

    /// Delivers the mail of all subdomains too, with STARTTLS, over so many connections that it re-uses.
    pub(crate) fn start_at(
        machine: &Machine,
        scratch: &Path,
        primary: SocketAddr,
        connections: usize,
    ) -> io::Result<Self> {
        let smtp = SocketAddr::from((machine.near, 25));
        let instance = Self::start_with(machine.command("postfix"), scratch, smtp, primary)?;
        let master = instance.etc.join("master.cf");
        let services = fs::read_to_string(&master)? + "tlsproxy unix - - n - 0 tlsproxy\n";
        fs::write(master, services)?;
        instance.set(&[
            "smtp_tls_security_level = may",
            "smtp_tls_connection_reuse = yes",
            &format!("relay_destination_concurrency_limit = {connections}"),
            &format!("relay_initial_destination_concurrency = {connections}"),
        ])?;
        Ok(instance)
    }

    fn start_with(
        mut postfix: Command,
        scratch: &Path,
        smtp: SocketAddr,
        primary: SocketAddr,
    ) -> io::Result<Self> {
        // Its processes drop their privileges and must get through.
        fs::set_permissions(scratch, fs::Permissions::from_mode(0o755))?;
        let dir = tempfile::tempdir_in(scratch)?;
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755))?;
        let [etc, queue, data] = ["etc", "queue", "data"].map(|name| dir.path().join(name));
        for path in [&etc, &queue, &data] {
            fs::create_dir(path)?;
        }
        let status = Command::new("chown").arg("postfix").arg(&data).status()?;
        if !status.success() {
            return Err(io::Error::other("chown failed: run the benchmark as root"));
        }
        let log = dir.path().join("maillog");
        let identity = etc.join("identity.pem");
        fs::write(&identity, tls::new_identity()?)?;
        fs::write(
            etc.join("main.cf"),
            format!(
                "compatibility_level = 3.6\n\
                 queue_directory = {queue}\n\
                 data_directory = {data}\n\
                 command_directory = /usr/sbin\n\
                 daemon_directory = /usr/lib/postfix/sbin\n\
                 mail_owner = postfix\n\
                 setgid_group = postdrop\n\
                 myhostname = postfix.holdfast.test\n\
                 mydestination =\n\
                 mynetworks =\n\
                 local_recipient_maps =\n\
                 alias_maps =\n\
                 inet_interfaces = 127.0.0.1\n\
                 inet_protocols = ipv4\n\
                 relay_domains = {DOMAIN}\n\
                 relay_recipient_maps =\n\
                 smtpd_relay_restrictions = permit_auth_destination, reject\n\
                 smtpd_recipient_restrictions =\n\
                 smtpd_client_connection_count_limit = 0\n\
                 smtpd_peername_lookup = no\n\
                 relay_transport = relay:[{host}]:{port}\n\
                 smtpd_tls_security_level = may\n\
                 smtpd_tls_chain_files = {identity}\n\
                 default_process_limit = 200\n\
                 in_flow_delay = 0\n\
                 relay_destination_concurrency_limit = 50\n\
                 relay_initial_destination_concurrency = 20\n\
                 smtp_connection_cache_on_demand = yes\n\
                 defer_transports = relay\n\
                 maillog_file_prefixes = {dir}\n\
                 maillog_file = {log}\n",
                queue = queue.display(),
                data = data.display(),
                dir = dir.path().display(),
                log = log.display(),
                identity = identity.display(),
                host = primary.ip(),
                port = primary.port(),
            ),
        )?;
        let services = fs::read_to_string("/etc/postfix/master.cf")?;
        let services: String = services
            .lines()
            .filter(|line| !line.starts_with('#') && !line.starts_with(' '))
            .map(|line| {
                let fields: Vec<&str> = line.split_whitespace().collect();
                match &fields[..] {
                    [] => String::new(),
                    ["smtp", "inet", ..] => format!("{smtp} inet n - n - - smtpd\n"),
                    // Not in a chroot: the queue has none of its files.
                    [name, kind, private, unprivileged, _chroot, rest @ ..] => {
                        format!(
                            "{name} {kind} {private} {unprivileged} n {}\n",
                            rest.join(" ")
                        )
                    }
                    _ => format!("{line}\n"),
                }
            })
            .collect();
        // Debian's file may lack the service that writes maillog_file.
        let postlog = "postlog unix-dgram n - n - 1 postlogd\n";
        let services = if services.contains("postlogd") {
            services
        } else {
            services + postlog
        };
        fs::write(etc.join("master.cf"), services)?;
        let instance = Self {
            etc,
            smtp,
            primary,
            opendkim: None,
            dir,
        };
        run(postfix.arg("-c").arg(&instance.etc).arg("start"))?;
        wait_for_greeting(smtp, Duration::from_secs(20))?;
        Ok(instance)
    }

    /// Has OpenDKIM and policyd-spf check each message. Neither knows DMARC.
    pub(crate) fn with_checks(mut self) -> io::Result<Self> {
        let port = free_ports(1)?;
        let [dkim, spf, master, headers] =
            ["opendkim.conf", "spf.conf", "master.cf", "headers"].map(|name| self.etc.join(name));
        let settings =
            format!("Mode v\nSocket inet:{port}@127.0.0.1\nNameservers 127.0.0.1\nUserID nobody\n");
        fs::write(&dkim, settings)?;
        let mut opendkim = Command::new("opendkim");
        opendkim.arg("-f").arg("-x").arg(&dkim).stdin(Stdio::null());
        self.opendkim = Some(Guard(opendkim.spawn()?));
        wait_for("OpenDKIM", || {
            Ok(TcpStream::connect(("127.0.0.1", port)).is_ok())
        })?;
        // Holdfast does not check the name in EHLO either.
        fs::write(&spf, "debugLevel = 0\nHELO_reject = No_Check\n")?;
        let service = format!(
            "spf unix - n n - 0 spawn user=nobody argv=/usr/bin/policyd-spf {}\n",
            spf.display()
        );
        fs::write(&master, fs::read_to_string(&master)? + &service)?;
        fs::write(&headers, "/^Received-SPF: Pass|dkim=pass/ INFO passed\n")?;
        self.set(&[
            &format!("smtpd_milters = inet:127.0.0.1:{port}"),
            "smtpd_recipient_restrictions = check_policy_service unix:private/spf",
            &format!("header_checks = regexp:{}", headers.display()),
            "milter_header_checks = $header_checks",
        ])?;
        Ok(self)
    }

    /// Fails unless the log says that so many messages have passed both checks.
    pub(crate) fn must_have_passed(&self, messages: usize) -> io::Result<()> {
        let log = self.dir.path().join("maillog");
        wait_for("Postfix's good results for SPF and DKIM", || {
            Ok(fs::read_to_string(&log)?.matches(": passed\n").count() == 2 * messages)
        })
    }

    fn postfix(&self, verb: &str) -> io::Result<()> {
        run(Command::new("postfix").arg("-c").arg(&self.etc).arg(verb)).map(drop)
    }

    /// Its master process and all that it started.
    fn pids(&self) -> io::Result<Vec<u32>> {
        let master = fs::read_to_string(self.dir.path().join("queue/pid/master.pid"))?;
        let master: u32 = master.trim().parse().map_err(io::Error::other)?;
        let tasks = format!("/proc/{master}/task/{master}/children");
        let children = fs::read_to_string(tasks)?;
        let children = children
            .split_whitespace()
            .filter_map(|pid| pid.parse().ok());
        Ok(std::iter::once(master).chain(children).collect())
    }

    fn set(&self, settings: &[&str]) -> io::Result<()> {
        run(Command::new("postconf")
            .arg("-c")
            .arg(&self.etc)
            .args(settings))?;
        self.postfix("reload")
    }
}

impl Server for Instance {
    fn addresses(&self) -> Vec<SocketAddr> {
        vec![self.smtp]
    }

    fn primary(&self) -> SocketAddr {
        self.primary
    }

    fn release(&mut self) -> io::Result<()> {
        self.set(&["defer_transports ="])?;
        run(Command::new("postqueue").arg("-c").arg(&self.etc).arg("-f")).map(drop)
    }

    fn hold(&mut self) -> io::Result<()> {
        self.set(&["defer_transports = relay"])
    }

    fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn cpu_times(&self) -> io::Result<Vec<Duration>> {
        // A process that ends meanwhile passes its time to the master, and so would count twice or not at all.
        loop {
            let pids = self.pids()?;
            let sum: io::Result<Duration> = pids.iter().map(|pid| cpu_time(*pid)).sum();
            if self.pids()? == pids {
                return Ok(vec![sum?]);
            }
        }
    }

    fn memory_mb(&self) -> io::Result<f64> {
        // Its processes share their code: proportional shares add up. One may end meanwhile.
        let shares = self
            .pids()?
            .into_iter()
            .map(|pid| memory_mb(pid, "smaps_rollup", "Pss:").unwrap_or(0.0));
        Ok(shares.sum())
    }

    fn restart(&mut self) -> io::Result<Duration> {
        self.postfix("stop")?;
        let begin = Instant::now();
        self.postfix("start")?;
        wait_for_greeting(self.smtp, Duration::from_secs(120))?;
        Ok(begin.elapsed())
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        if let Err(error) = self.postfix("stop") {
            eprintln!("bench: {error}");
        }
    }
}
