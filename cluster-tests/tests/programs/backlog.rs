//! An outage and its backlog, at servers with their packages' defaults and without the steps of `domain setup`.
//!
//! The tests judge by the mailbox and by the notices, because a server's 250 is no delivery.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use holdfast_cluster_tests::harness::{
    Sandbox, free_port, have_address, in_its_own_world, wait_for,
};
use holdfast_cluster_tests::story::{
    Certificate, Delivered, Exim, Hook, Nginx, Postfix, Zone, need_programs, pass, send,
};
use serde_json::Value;

use crate::{
    DOMAIN, JOE, SENDERS_SERVER, TTL, message, restart_with, send_from, wait_until_queued,
};

/// A cluster whose customer has a webhook.
struct Backup {
    sandbox: Sandbox,
    hook: Hook,
}

impl Backup {
    fn start(nodes: u16, primary: SocketAddr, options: &[&str]) -> Self {
        let sandbox = Sandbox::start_with(nodes, DOMAIN, primary, options);
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        let add = format!(
            "notify add {} --domain {DOMAIN} --private-addresses allow",
            hook.url("/")
        );
        let added = sandbox.must("n1", &Vec::from_iter(add.split(' ')));
        hook.trust(added["secret"].as_str().expect("a secret"));
        Self { sandbox, hook }
    }

    /// Adds a webhook behind nginx, which passes requests on to the path `/https`. One with a certificate of an unknown
    /// authority gets nothing.
    fn add_https_hook(&mut self) -> Nginx {
        const HOST: &str = "localhost";
        let folder = self.sandbox.folder().expect("a folder").to_owned();
        let authority = Certificate::make(&folder, "authority.test", None);
        let trust = [("SSL_CERT_FILE", authority.file.clone())];
        restart_with(&mut self.sandbox, str::to_owned, &trust);
        let add_and_test = |signer: &Certificate, path: &str| {
            let certificate = Certificate::make(&folder, HOST, Some(signer));
            let nginx = Nginx::with_https(&self.hook.url(""), HOST, &certificate);
            let port = nginx.address().port();
            let add = format!(
                "notify add https://{HOST}:{port}{path} --domain {DOMAIN} --private-addresses allow"
            );
            let added = self.sandbox.must("n1", &Vec::from_iter(add.split(' ')));
            self.hook.trust(added["secret"].as_str().expect("a secret"));
            let id = added["id"].as_str().expect("an id");
            let test = ["notify", "test", id, "--domain", DOMAIN];
            (nginx, self.sandbox.ask("n1", &test))
        };
        let stranger = Certificate::make(&folder, "stranger.test", None);
        let (_, test) = add_and_test(&stranger, "/untrusted");
        let says = String::from_utf8_lossy(&test.stdout);
        assert!(
            !test.status.success() && says.contains("certificate"),
            "{test:?}"
        );
        assert!(self.hook.requests("/untrusted").is_empty());
        let (nginx, test) = add_and_test(&authority, "/https");
        assert!(test.status.success(), "{test:?}");
        nginx
    }

    /// Their subjects are their numbers.
    fn queue(&self, messages: usize) {
        for number in 0..messages {
            let from = format!("s{}@sender.test", number % 20);
            let node = self.sandbox.node("n1").smtp;
            assert_eq!(send(node, &from, JOE, &number.to_string()).code, 250);
        }
    }

    fn notice(&self, kind: &str) -> Value {
        self.hook.wait_for("/", &format!("\"{kind}\"")).json()["data"].clone()
    }

    fn wait_for_outage(&self) {
        wait_for("the outage", || {
            let shown = self.sandbox.must("n1", &["domain", "show", DOMAIN]);
            shown["problems"]
                .to_string()
                .contains("\"down\"")
                .then_some(())
        });
        pass(&self.sandbox, "6m");
        self.notice("server.down");
    }

    /// The mailbox has each queued message once, and the customer's report says so.
    fn reports(&self, mailbox: &[Delivered]) {
        let mut subjects = Vec::from_iter(mailbox.iter().map(Delivered::subject));
        subjects.sort_by_key(|it| it.parse::<usize>().ok());
        assert_eq!(
            subjects,
            Vec::from_iter((0..mailbox.len()).map(|it| it.to_string()))
        );
        wait_until_queued(&self.sandbox, 0);
        pass(&self.sandbox, "6m");
        let report = self.notice("backlog.delivered");
        assert_eq!(report["delivered"], mailbox.len(), "{report}");
    }
}

#[test]
#[ignore = "needs root"]
fn exim_leaves_no_message_of_a_backlog_for_its_next_queue_run() {
    /// More than ten connections can carry with ten messages each.
    const MESSAGES: usize = 130;
    in_its_own_world(|| {
        need_programs(&["exim4"]);
        let mut primary = Exim::with_mailbox(JOE);
        let backup = Backup::start(1, primary.address(), &[]);
        backup.queue(MESSAGES);
        backup.wait_for_outage();
        primary.start();
        backup.reports(&primary.wait_for(MESSAGES));
    });
}

/// Passes a session on, and ends it after its third message without a reply, as a restart of the server does.
fn end_after_three_messages(mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    let (mut commands, mut to_server) = (client.try_clone()?, server.try_clone()?);
    thread::spawn(move || {
        let _has_ended = io::copy(&mut commands, &mut to_server);
        // Unread commands would reset the connection, which can cost the client the last reply.
        io::copy(&mut commands, &mut io::sink())
    });
    let mut messages = 0;
    for reply in BufReader::new(&server).lines() {
        let reply = reply?;
        messages += usize::from(reply.contains("queued as"));
        if messages == 3 {
            server.shutdown(Shutdown::Both)?;
        }
        client.write_all(format!("{reply}\r\n").as_bytes())?;
    }
    client.shutdown(Shutdown::Write)
}

#[test]
#[ignore = "needs root"]
fn postfix_gets_a_backlog_at_once_although_sessions_end_between_its_messages() {
    const MESSAGES: usize = 60;
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let primary = Postfix::with_mailbox(JOE, "");
        let front = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let backup = Backup::start(1, front, &[]);
        backup.queue(MESSAGES);
        backup.wait_for_outage();
        primary.start();
        let (listener, server) = (TcpListener::bind(front).expect("a port"), primary.address());
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                thread::spawn(move || end_after_three_messages(client, server));
            }
        });
        backup.reports(&primary.wait_for(MESSAGES));
    });
}

#[test]
#[ignore = "needs root"]
fn nginx_in_front_of_a_stopped_postfix_raises_the_alarm_on_time_also_over_https() {
    const MESSAGES: usize = 40;
    in_its_own_world(|| {
        need_programs(&["nginx", "postfix"]);
        let primary = Postfix::with_mailbox(JOE, "");
        let front = Nginx::in_front_of(primary.address());
        let mut backup = Backup::start(1, front.address(), &[]);
        let _receiver = backup.add_https_hook();
        backup.queue(MESSAGES);
        // nginx greets, defers and hangs up in each step of the clock. The nodes' retries do not follow that clock.
        for _ in 0..4 {
            let tries = || backup.sandbox.log("n1").matches("451 4.3.2").count();
            pass(&backup.sandbox, "4m");
            let before = tries();
            wait_for("another attempt", || {
                backup
                    .sandbox
                    .must("n1", &["mail", "deliver", "--domain", DOMAIN]);
                (tries() > before).then_some(())
            });
        }
        backup.notice("delivery.stalled");
        assert!(backup.hook.wait_for("/https", "delivery.stalled").is_signed);
        primary.start();
        assert_eq!(primary.wait_for(MESSAGES).len(), MESSAGES);
    });
}

#[test]
#[ignore = "only ops/soak runs it: it takes a minute; needs root"]
fn postfix_with_a_slow_filter_before_its_queue_gets_no_more_sessions() {
    const DOMAINS: usize = 12;
    const EACH: usize = 8;
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let primary = Postfix::with_mailbox(
            JOE,
            &format!(
                "virtual_alias_maps = regexp:{{ {{/@d[0-9]+[.]test/ {JOE}}} {{/^d[0-9]+[.]test/ yes}} }}"
            ),
        );
        primary.filter_before_queue(5);
        let sandbox = Sandbox::start(3, DOMAIN, primary.address());
        for domain in (0..DOMAINS).map(|number| format!("d{number}.test")) {
            sandbox.add_queue(&domain, &primary.address().to_string());
            for to in (0..EACH).map(|number| format!("u{number}@{domain}")) {
                assert_eq!(
                    send(sandbox.node("n1").smtp, "bob@sender.test", &to, &to).code,
                    250
                );
            }
        }
        primary.start();
        assert_eq!(primary.wait_for(DOMAINS * EACH).len(), DOMAINS * EACH);
        // Probes send no message, so they do not reach the filter.
        let (mut waiting, mut most) = (0, 0);
        for line in primary
            .log()
            .lines()
            .filter(|it| it.contains("postfix/smtpd"))
        {
            waiting += i32::from(line.contains("NOQUEUE: client="));
            waiting -= i32::from(line.contains("proxy-accept"));
            most = most.max(waiting);
        }
        // The limit is ten, and each node may have one more.
        assert!((5..=13).contains(&most), "{most}");
    });
}

#[test]
#[ignore = "needs root"]
fn a_filter_that_refuses_all_mail_which_relies_on_spf_raises_an_alarm_and_gets_it_later() {
    const REPLY: &str = "This message does not meet our delivery requirements";
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        have_address(SENDERS_SERVER);
        let policies = ["reject", "reject", "reject", "reject", "quarantine", "none"];
        let firms = Vec::from_iter(
            (0..)
                .zip(policies)
                .map(|(n, p)| (format!("{p}{n}.test"), p)),
        );
        let zone = Zone::new(TTL);
        zone.says(&String::from_iter(firms.iter().map(|(firm, policy)| {
            format!("{firm}. TXT v=spf1 ip4:{SENDERS_SERVER} -all\n_dmarc.{firm}. TXT v=DMARC1; p={policy}\n")
        })));
        let filter = format!(
            "header_checks = regexp:{{ {{/^From:.*@(reject|quarantine)/ REJECT {REPLY}}} }}"
        );
        let primary = Postfix::with_mailbox(JOE, &filter);
        let backup = Backup::start(
            1,
            primary.address(),
            &["--dns", &zone.address().to_string()],
        );
        let sandbox = &backup.sandbox;
        for (firm, _) in &firms {
            let (node, from) = (sandbox.node("n1").smtp, format!("ann@{firm}"));
            let reply = send_from(
                SENDERS_SERVER,
                node,
                &from,
                JOE,
                &message(&from, firm, "Hello."),
            );
            assert!(reply.starts_with("250"), "{reply}");
        }
        backup.wait_for_outage();
        primary.start();
        primary.wait_for(1);
        let problems = wait_for("the problem", || {
            let problems = sandbox.must("n1", &["domain", "show", DOMAIN])["problems"].to_string();
            problems.contains("refuses_nodes").then_some(problems)
        });
        assert!(problems.contains("holdfast domain setup"), "{problems}");
        sandbox.settle();
        pass(sandbox, "6m");
        backup.notice("server.refuses");
        let report = backup.notice("backlog.delivered")["text"].to_string();
        assert!(report.contains(REPLY), "{report}");

        pass(sandbox, "25h");
        sandbox.settle();
        primary.command("postconf", &["header_checks ="]);
        primary.command("postfix", &["reload"]);
        wait_for("the kept mail", || {
            sandbox.ask("n1", &["mail", "requeue", "--domain", DOMAIN, "--yes"]);
            (primary.messages().len() == firms.len()).then_some(())
        });
    });
}

#[test]
#[ignore = "needs root"]
fn a_postfix_that_has_lost_its_domain_gets_no_node_blamed() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let primary = Postfix::with_mailbox(JOE, "");
        primary.command("postconf", &["virtual_mailbox_domains ="]);
        primary.start();
        let backup = Backup::start(3, primary.address(), &[]);
        let sandbox = &backup.sandbox;
        backup.queue(1);
        wait_for("the try of a second node", || {
            (primary
                .log()
                .matches("Relay access denied; from=<s0@")
                .count()
                >= 2)
                .then_some(())
        });
        primary.command(
            "postconf",
            &[&format!("virtual_mailbox_domains = {DOMAIN}")],
        );
        primary.command("postfix", &["reload"]);
        wait_for("the message", || {
            sandbox.ask("n1", &["mail", "deliver", "--domain", DOMAIN]);
            primary.messages().pop()
        });
        wait_until_queued(sandbox, 0);
        let status = sandbox.status().expect("a status").to_string();
        assert!(!status.contains("Relay access denied"), "{status}");
    });
}
