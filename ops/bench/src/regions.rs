//! Holdfast on three continents. Senders and the primary are next to the node that they talk to.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::child::wait_for;
use crate::holdfast::Sandbox;
use crate::mix::REAL_MIX;
use crate::report::{Better, Report};
use crate::senders::{Senders, in_parallel, timed};
use crate::side_by_side::Turn;
use crate::{Options, Server, drain, machine, rate, relay};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];

/// Between the nodes, milliseconds. The first one is the best leader.
const ROUND_TRIPS: [[u64; 3]; 3] = [[0, 82, 162], [82, 0, 240], [162, 240, 0]];

/// At each node.
const SESSIONS: usize = 12;

/// The clusters live through all rounds, because each needs more than a minute to choose its leader.
pub(crate) fn measure(
    options: &Options,
    scratch: &Path,
    turn: Turn,
    to: &mut Report,
) -> io::Result<()> {
    let mut clusters = Vec::new();
    for (name, binary) in options.binaries() {
        clusters.push((name, spread(Sandbox::start(binary, scratch, &[])?)?));
    }
    eprintln!("waiting until each cluster has chosen the nearest leader");
    for (_, sandbox) in &clusters {
        wait_for("the nearest leader", || sandbox.first_leads())?;
    }
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        clusters.rotate_left(1);
        for (name, sandbox) in &mut clusters {
            machine::wait_until_quiet()?;
            turn(name, sandbox, options.messages, to)?;
            if !sandbox.first_leads()? {
                return Err(io::Error::other("the leader has changed"));
            }
        }
    }
    Ok(())
}

/// The usual message, accepted and then delivered.
pub(crate) fn small(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    let senders = Senders::usual(messages / 16);
    send_in_each_region(name, server, "regions", senders, to)?;
    let more = Senders {
        sessions: 600,
        ..Senders::usual(messages)
    };
    more.send(&server.addresses())?;
    let queued = senders.messages * REGIONS.len() + more.messages;
    let took = drain(server, queued)?;
    let key = "regions: deliver to 1,000 mailboxes, 1/s";
    to.add(key, Better::More, name, rate(queued - 1, took));
    Ok(())
}

/// The mail stays queued, so no cluster deletes bodies during the other's turn.
pub(crate) fn mix(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    let senders = Senders {
        contents: &REAL_MIX,
        ..Senders::usual((messages / 20).next_multiple_of(100))
    };
    let took = timed(|| send_in_each_region(name, server, "regions, the mix", senders, to))?;
    let rate = rate(senders.messages * REGIONS.len(), took);
    to.add("regions, the mix: accept, 1/s", Better::More, name, rate);
    Ok(())
}

fn send_in_each_region(
    name: &str,
    server: &dyn Server,
    load: &str,
    senders: Senders<'_>,
    to: &mut Report,
) -> io::Result<()> {
    let senders = Senders {
        sessions: SESSIONS,
        // Without pauses, the sessions would fall into step with the round trips.
        pause_max: Duration::from_millis(100),
        ..senders
    };
    let nodes = server.addresses();
    let waits = in_parallel(nodes.iter().map(|node| move || senders.send(&[*node])))?;
    for ((region, waits), to_leader) in REGIONS.iter().zip(waits).zip(ROUND_TRIPS[0]) {
        let floor = to_leader + ROUND_TRIPS[0][1];
        for percent in [50, 99] {
            let key = format!("{load}: wait in {region} (floor {floor}), p{percent}, ms");
            to.add(&key, Better::Less, name, waits.percentile(percent));
        }
    }
    Ok(())
}

/// Puts a relay before each node. The first node is restarted last, so another one leads.
fn spread(mut sandbox: Sandbox) -> io::Result<Sandbox> {
    let pids = Arc::new([0, 1, 2].map(|node| AtomicU32::new(sandbox.pid(node))));
    for node in (0..REGIONS.len()).rev() {
        let callers = pids.clone();
        let relay = relay::start(sandbox.cluster_listener(node), move |socket| {
            let is_caller = |pid: &AtomicU32| relay::is_of(pid.load(Ordering::Relaxed), socket);
            // A caller that has gone sends nothing more.
            let caller = callers.iter().position(is_caller).unwrap_or(node);
            Duration::from_millis(ROUND_TRIPS[caller][node]) / 2
        })?;
        sandbox.move_behind(node, relay, |pid| pids[node].store(pid, Ordering::Relaxed))?;
    }
    Ok(sandbox)
}
