//! The steps in which Holdfast and Postfix get the same load, one after the other in each round.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::holdfast::Sandbox;
use crate::load::{self, Connections};
use crate::machine::{self, Work};
use crate::mix::{Contents, REAL_MIX};
use crate::profile::Recording;
use crate::report::{Better, HOLDFAST, ONE_NODE, POSTFIX, Report};
use crate::senders::Senders;
use crate::{MESSAGE_BYTES, Options, SESSIONS, Server, drain, postfix, rate};

/// One server's part of a round: its name, the usual number of messages, and the report.
pub(crate) type Turn = fn(&str, &mut dyn Server, usize, &mut Report) -> io::Result<()>;

/// Sessions that send messages of 1 MB at a time, in `targets`.
const LARGE_SESSIONS: usize = 32;

/// Each turn has a new server, and no other one runs. An idle one would delete and compact during the next turn.
pub(crate) fn measure(
    options: &Options,
    scratch: &Path,
    turn: Turn,
    has_one_node: bool,
    to: &mut Report,
) -> io::Result<()> {
    let versions = options
        .binaries()
        .map(|(name, binary)| (name, Some((binary, 3))));
    let one_node = has_one_node.then_some((ONE_NODE, Some((options.holdfast.as_path(), 1))));
    let mut order: Vec<_> = versions.chain(one_node).chain([(POSTFIX, None)]).collect();
    order.retain(|(name, _)| !options.leaves_out(name));
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        let fsync = machine::fsync_time(scratch)?.as_secs_f64() * 1e3;
        to.add("one fsync of this disk, ms", Better::Less, HOLDFAST, fsync);
        order.rotate_left(1);
        for &(name, cluster) in &order {
            let play = |server: &mut dyn Server, to: &mut Report| {
                machine::wait_until_quiet()?;
                turn(name, server, options.messages, to)
            };
            let Some((binary, nodes)) = cluster else {
                play(&mut postfix::Instance::start(scratch)?, to)?;
                continue;
            };
            let mut sandbox = Sandbox::start_nodes(binary, scratch, nodes, &[])?;
            sandbox.profile_dir = options.profile.as_ref().map(|dir| dir.join(name));
            if nodes > 1 {
                to.note(name, "on one machine", sandbox.congestion_control()?);
            }
            play(&mut sandbox, to)?;
            let peak = sandbox.peak_memory_mb()?;
            to.add("peak memory of a node, MB", Better::Less, name, peak);
        }
    }
    Ok(())
}

pub(crate) fn targets(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    mix(name, server, messages / 2, to)?;
    let (small, connections) = (messages * 2 / 3, Connections::OneEach);
    let (took, cpu) = with_cpu(server, "accept 10 KiB", small, |server| {
        load::send(&server.addresses(), small, MESSAGE_BYTES, connections)
    })?;
    to.add("accept 10 KiB, 1/s", Better::More, name, rate(small, took));
    let key = "CPU of all nodes to accept 10 KiB, ms";
    to.add(key, Better::Less, name, cpu.all_nodes);
    let (all, follower) = (server.addresses(), [server.follower()?]);
    large(name, server, ("all nodes", &all), messages / 20, to)?;
    large(name, server, ("one follower", &follower), messages / 20, to)
}

/// Each message has its own connection.
fn large(
    name: &str,
    server: &mut dyn Server,
    (place, nodes): (&str, &[SocketAddr]),
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    let senders = Senders {
        contents: &Contents::of_size(1_000_000),
        sessions: LARGE_SESSIONS,
        connections: Connections::OneEach,
        ..Senders::usual(messages)
    };
    let load = format!("1 MB at {place}");
    let ((waits, took), cpu) = with_cpu(server, &load, messages, |_| {
        let begin = Instant::now();
        Ok((senders.send(nodes)?, begin.elapsed()))
    })?;
    let [p50, p99] = [50, 99].map(|percent| waits.percentile(percent));
    for (what, better, figure) in [
        ("accept, 1/s", Better::More, rate(messages, took)),
        ("CPU of one node, ms", Better::Less, cpu.busiest_node),
        ("wait, p50, ms", Better::Less, p50),
        ("wait, p99, ms", Better::Less, p99),
        ("p99 / p50", Better::Less, p99 / p50),
    ] {
        to.add(&format!("{load}: {what}"), better, name, figure);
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

/// Mail as companies get it, accepted and then delivered from the disk.
pub(crate) fn mix(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    let messages = (messages / 2).next_multiple_of(100);
    let written = machine::bytes_written()?;
    accept_with_tls(name, server, ("the mix", &REAL_MIX, messages), to)?;
    machine::evict_from_cache(server.dir())?;
    let (took, cpu) = with_cpu(server, "deliver the mix", messages, |server| {
        drain(server, messages)
    })?;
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
        cpu.busiest_node,
    );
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
    let load = format!("accept {size} with STARTTLS");
    let ((waits, took), cpu) = with_cpu(server, &load, messages, |server| {
        let begin = Instant::now();
        Ok((senders.send(&server.addresses())?, begin.elapsed()))
    })?;
    to.add(
        &format!("{load}, 1/s"),
        Better::More,
        name,
        rate(messages, took),
    );
    to.add(
        &format!("CPU of one node to accept {size}, ms"),
        Better::Less,
        name,
        cpu.busiest_node,
    );
    to.add(
        &format!("wait for the 250, {size}, p99, ms"),
        Better::Less,
        name,
        waits.percentile(99),
    );
    Ok(())
}

/// The CPU time for one message, milliseconds.
struct Cpu {
    busiest_node: f64,
    all_nodes: f64,
}

/// Also returns what the server has used until the machine is quiet again.
fn with_cpu<T>(
    server: &mut dyn Server,
    load: &str,
    messages: usize,
    work: impl FnOnce(&mut dyn Server) -> io::Result<T>,
) -> io::Result<(T, Cpu)> {
    let recording = server.profile(load)?;
    let before = server.cpu_times()?;
    let result = work(server)?;
    recording.map_or(Ok(()), Recording::finish)?;
    machine::wait_until_quiet()?;
    let each = server.cpu_times()?.into_iter().zip(before);
    let each =
        each.map(|(now, then)| now.saturating_sub(then).as_secs_f64() * 1e3 / messages as f64);
    let cpu = Cpu {
        busiest_node: each.clone().fold(0.0, f64::max),
        all_nodes: each.sum(),
    };
    Ok((result, cpu))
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
