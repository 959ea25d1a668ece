//! Lists and searches at full size, and what they cost the mail that arrives meanwhile.
//!
//! One node answers a list, so each cluster has one. Each version fills its own, because an earlier one may not open the
//! data of a later one.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::child::free_ports;
use crate::depth::Outage;
use crate::holdfast::Sandbox;
use crate::mix::Contents;
use crate::report::{Better, Report};
use crate::senders::{Waits, joined, timed};
use crate::session::Session;
use crate::{DOMAIN, MESSAGE_BYTES, Options, Server, machine};

/// Between the messages that arrive during a command.
const PAUSE: Duration = Duration::from_millis(20);

/// Names, and arguments of `holdfast`.
type Commands<'a> = &'a [(&'a str, &'a [&'a str])];

pub(crate) fn domains(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let count = options.listed_domains;
    let port = free_ports(1)?;
    let entry = |number: u32| {
        // Each has a primary of its own, which is down.
        let primary = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + number);
        format!(
            "[[domain]]\nname = \"d{number}.lists.test\"\nprimary = \"{primary}:{port}\"\nquota = \"1 GB\"\n"
        )
    };
    let commands: Commands<'_> = &[
        ("domain list", &["domain", "list"]),
        (
            "domain list --state",
            &["domain", "list", "--state", "stalled"],
        ),
        ("domain export", &["domain", "export"]),
    ];
    let title = format!("{count} domains");
    for (name, binary) in options.binaries() {
        eprintln!("adding {title}");
        let mut sandbox = Sandbox::start_nodes(binary, scratch, 1, &[])?;
        sandbox.apply_domains(&(1..=count).map(entry).collect::<String>())?;
        time_commands(options, (name, &mut sandbox), &title, commands, to)?;
    }
    Ok(())
}

pub(crate) fn search(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let depth = options.depth.depths.iter().copied().max().unwrap_or(0);
    for &domains in &options.depth.domains {
        let title = format!("{depth} queued, domains: {domains}");
        let commands: Commands<'_> = &[
            (
                "search without a match",
                &["mail", "list", "--from", "nobody"],
            ),
            ("search with one match", &["mail", "list", "--to", "user7@"]),
        ];
        for (name, binary) in options.binaries() {
            eprintln!("filling: {title}");
            let sandbox = Sandbox::start_nodes(binary, scratch, 1, &[])?;
            let mut outage = Outage::begin(sandbox, &options.depth, domains)?;
            outage.send(depth)?;
            time_commands(options, (name, &mut outage.sandbox), &title, commands, to)?;
        }
    }
    Ok(())
}

/// Each round begins with a restart, so that the node's caches are empty.
fn time_commands(
    options: &Options,
    (name, sandbox): (&str, &mut Sandbox),
    title: &str,
    commands: Commands<'_>,
    to: &mut Report,
) -> io::Result<()> {
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        sandbox.stop(0)?;
        sandbox.serve_until_ready(0)?;
        machine::wait_until_quiet()?;
        let waits = with_mail(sandbox.addresses()[0], || {
            for (what, arguments) in commands {
                let took = timed(|| sandbox.ask(arguments))?.as_secs_f64();
                to.add(&format!("{title}: {what}, s"), Better::Less, name, took);
            }
            Ok(())
        })?;
        for percent in [50, 99] {
            let key = format!("{title}: wait for the 250 meanwhile, p{percent}, ms");
            to.add(&key, Better::Less, name, waits.percentile(percent));
        }
    }
    Ok(())
}

/// Sends one message after the other while `work` runs.
fn with_mail(node: SocketAddr, work: impl FnOnce() -> io::Result<()>) -> io::Result<Waits> {
    let is_done = AtomicBool::new(false);
    let send = || {
        let contents = Contents::of_size(MESSAGE_BYTES);
        let mut waits = Vec::new();
        while !is_done.load(Ordering::Relaxed) {
            let mut session = Session::begin(TcpStream::connect(node)?)?;
            let to = format!("meanwhile@{DOMAIN}");
            waits.push(session.send_to("sender@elsewhere.example", &to, contents.get(0))?);
            session.quit()?;
            thread::sleep(PAUSE);
        }
        Ok(Waits::new(waits))
    };
    thread::scope(|scope| {
        let sender = scope.spawn(send);
        let worked = work();
        is_done.store(true, Ordering::Relaxed);
        worked.and(joined(sender))
    })
}
