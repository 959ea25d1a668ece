//! The steps in which Holdfast and Postfix get the same load, one after the other in each round.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::holdfast::Sandbox;
use crate::load::{self, Connections};
use crate::machine::{self, Work};
use crate::mix::{Contents, REAL_MIX};
use crate::report::{BEFORE, Better, HOLDFAST, POSTFIX, Report};
use crate::senders::Senders;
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
    let start = |binary: &PathBuf| Sandbox::start(binary, scratch, &[]);
    let mut before = options.before.as_ref().map(start).transpose()?;
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        let fsync = machine::fsync_time(scratch)?.as_secs_f64() * 1e3;
        to.add("one fsync of this disk, ms", Better::Less, HOLDFAST, fsync);
        let mut all: Vec<(_, &mut dyn Server)> =
            vec![(HOLDFAST, &mut ours), (POSTFIX, &mut theirs)];
        if let Some(before) = &mut before {
            all.push((BEFORE, before));
        }
        let first = round % all.len();
        all.rotate_left(first);
        for (name, server) in all {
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
        let work = Work::so_far()?;
        let counters = server.counters()?;
        let took = load::send(&server.addresses(), messages, MESSAGE_BYTES, connections)?;
        let now = Work::so_far()?;
        let count = messages as f64;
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
    let addresses = server.addresses();
    let connections = Connections::OneEach;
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
        let contents = &Contents::of_size(bytes);
        accept_with_tls(name, server, (size, contents, messages), to)?;
        queued += messages;
    }
    drain(server, queued).map(drop)
}

/// Mail as companies get it, accepted and then delivered.
pub(crate) fn mix(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    let messages = (messages / 2).next_multiple_of(100);
    let written = machine::bytes_written()?;
    accept_with_tls(name, server, ("the mix", &REAL_MIX, messages), to)?;
    let (took, cpu) = with_cpu(server, messages, |server| drain(server, messages))?;
    to.add(
        "deliver the mix, 1/s",
        Better::More,
        name,
        rate(messages - 1, took),
    );
    to.add(
        "CPU of one node to deliver the mix, ms",
        Better::Less,
        name,
        cpu,
    );
    machine::wait_until_quiet()?;
    let of_all_nodes = server.addresses().len() * REAL_MIX.bytes(messages);
    let times = (machine::bytes_written()? - written) as f64 / of_all_nodes as f64;
    to.add(
        "bytes that one node writes for a byte of the mix",
        Better::Less,
        name,
        times,
    );
    Ok(())
}

/// Each message has its own connection.
fn accept_with_tls(
    name: &str,
    server: &mut dyn Server,
    (size, contents, messages): (&str, &Contents, usize),
    to: &mut Report,
) -> io::Result<()> {
    let senders = Senders {
        contents,
        connections: Connections::OneEach,
        starttls: true,
        ..Senders::usual(messages)
    };
    let ((waits, took), cpu) = with_cpu(server, messages, |server| {
        let begin = Instant::now();
        Ok((senders.send(&server.addresses())?, begin.elapsed()))
    })?;
    to.add(
        &format!("accept {size} with STARTTLS, 1/s"),
        Better::More,
        name,
        rate(messages, took),
    );
    to.add(
        &format!("CPU of one node to accept {size}, ms"),
        Better::Less,
        name,
        cpu,
    );
    to.add(
        &format!("wait for the 250, {size}, p99, ms"),
        Better::Less,
        name,
        waits.percentile(99),
    );
    Ok(())
}

/// Also returns what the busiest node has used for one message, until the machine is quiet again, milliseconds.
fn with_cpu<T>(
    server: &mut dyn Server,
    messages: usize,
    work: impl FnOnce(&mut dyn Server) -> io::Result<T>,
) -> io::Result<(T, f64)> {
    let before = server.cpu_times()?;
    let result = work(server)?;
    machine::wait_until_quiet()?;
    let each = server.cpu_times()?.into_iter().zip(before);
    let most = each
        .map(|(now, then)| now.saturating_sub(then))
        .max()
        .unwrap_or_default();
    Ok((result, most.as_secs_f64() * 1e3 / messages as f64))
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
