//! The steps in which Holdfast and Postfix get the same load, one after the other in each round.

use std::io;
use std::path::Path;
use std::time::Duration;

use crate::holdfast::Sandbox;
use crate::load::{self, Connections};
use crate::machine::{self, Work};
use crate::report::{Better, HOLDFAST, POSTFIX, Report};
use crate::senders::{Senders, timed};
use crate::{MESSAGE_BYTES, Options, SESSIONS, Server, drain, postfix, rate};

/// One server's part of a round: its name, the usual number of messages, and the report.
pub(crate) type Turn = fn(&str, &mut dyn Server, usize, &mut Report) -> io::Result<()>;

pub(crate) fn measure(
    options: &Options,
    scratch: &Path,
    turn: Turn,
    to: &mut Report,
) -> io::Result<()> {
    let mut ours = Sandbox::start(&options.holdfast, scratch, &[])?;
    let mut theirs = postfix::Instance::start(scratch)?;
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        let fsync = machine::fsync_time(scratch)?.as_secs_f64() * 1e3;
        to.add("one fsync of this disk, ms", Better::Less, HOLDFAST, fsync);
        let mut both: [(_, &mut dyn Server); 2] = [(HOLDFAST, &mut ours), (POSTFIX, &mut theirs)];
        both.rotate_left(round % 2);
        for (name, server) in both {
            machine::wait_until_quiet()?;
            turn(name, server, options.messages, to)?;
        }
    }
    Ok(())
}

/// The rates for the usual message, and what one costs.
pub(crate) fn flow(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    let mut costs = Vec::new();
    for connections in [Connections::OneEach, Connections::Reused] {
        let (work, counters) = (Work::so_far()?, server.counters()?);
        let took = load::send(&server.addresses(), messages, MESSAGE_BYTES, connections)?;
        let (now, count) = (Work::so_far()?, messages as f64);
        let key = format!("accept 10 KiB, {connections}, 1/s");
        to.add(&key, Better::More, name, rate(messages, took));
        if connections == Connections::Reused {
            continue;
        }
        let ms = |cpu: Duration| cpu.as_secs_f64() * 1e3 / count;
        let switches = (now.context_switches - work.context_switches) as f64;
        costs.push((
            "CPU a message, whole machine, ms",
            Better::Less,
            ms(now.cpu - work.cpu),
        ));
        costs.push(("context switches a message", Better::Less, switches / count));
        if let Some((then, now)) = counters.zip(server.counters()?) {
            costs.extend([
                (
                    "CPU a message, three nodes, ms",
                    Better::Less,
                    ms(now.cpu - then.cpu),
                ),
                (
                    "flushes a message, three nodes",
                    Better::Less,
                    (now.flushes - then.flushes) / count,
                ),
                (
                    "messages a log entry",
                    Better::More,
                    count / (now.entries - then.entries),
                ),
            ]);
        }
    }
    for (what, better, figure) in costs {
        to.add(what, better, name, figure);
    }
    drain(server, 2 * messages).map(drop)
}

/// Other sizes, and STARTTLS. Each message has its own connection.
pub(crate) fn sizes(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    let (addresses, connections) = (server.addresses(), Connections::OneEach);
    let mut queued = 0;
    for (size, bytes, messages) in [
        ("1 KiB", 1 << 10, messages / 2),
        ("10 KiB", MESSAGE_BYTES, messages / 2),
        ("1 MB", 1_000_000, messages / 24),
    ] {
        // The step `flow` has this figure.
        if bytes != MESSAGE_BYTES {
            let took = load::send(&addresses, messages, bytes, connections)?;
            let key = format!("accept {size}, {connections}, 1/s");
            to.add(&key, Better::More, name, rate(messages, took));
            queued += messages;
        }
        let senders = Senders {
            bytes,
            connections,
            starttls: true,
            ..Senders::usual(messages)
        };
        let took = timed(|| senders.send(&addresses))?;
        let key = format!("accept {size} with STARTTLS, 1/s");
        to.add(&key, Better::More, name, rate(messages, took));
        queued += messages;
    }
    drain(server, queued).map(drop)
}

pub(crate) fn latency(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    let mut queued = 0;
    for (load, sessions, messages) in [
        ("1 session", 1, messages / 15),
        ("8 sessions", 8, messages / 3),
        ("64 sessions", SESSIONS, messages / 2),
    ] {
        let senders = Senders {
            sessions,
            ..Senders::usual(messages)
        };
        let waits = senders.send(&server.addresses())?;
        for percent in [50, 99] {
            let key = format!("wait for the 250, {load}, p{percent}, ms");
            to.add(&key, Better::Less, name, waits.percentile(percent));
        }
        queued += messages;
    }
    drain(server, queued).map(drop)
}

/// All mail is of one sender, so Holdfast delivers that of a mailbox one message after the other.
pub(crate) fn delivery(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    for (load, mailboxes, messages) in [
        ("1,000 mailboxes", 1000, messages),
        ("one mailbox", 1, messages / 3),
    ] {
        let senders = Senders {
            mailboxes,
            ..Senders::usual(messages)
        };
        senders.send(&server.addresses())?;
        let took = drain(server, messages)?;
        let key = format!("deliver to {load}, 1/s");
        to.add(&key, Better::More, name, rate(messages - 1, took));
    }
    Ok(())
}
