//! Holdfast on three continents. Senders are next to the node that they talk to.

use std::io;
use std::path::Path;
use std::time::Duration;

use crate::holdfast::Sandbox;
use crate::mix::REAL_MIX;
use crate::network::RoundTrips;
use crate::report::{Better, Report};
use crate::senders::{Senders, in_parallel, timed};
use crate::side_by_side::Turn;
use crate::{Options, Server, machine, rate};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];

/// The first node is the best leader.
const ROUND_TRIPS: RoundTrips = [[0, 82, 162], [82, 0, 240], [162, 240, 0]];

/// At each node.
const SESSIONS: usize = 12;

/// The clusters live through all rounds.
pub(crate) fn measure(
    options: &Options,
    scratch: &Path,
    turn: Turn,
    to: &mut Report,
) -> io::Result<()> {
    let mut clusters = Vec::new();
    for (name, binary) in options.binaries() {
        let sandbox = Sandbox::start_far_apart(binary, scratch, ROUND_TRIPS)?;
        clusters.push((name, sandbox));
    }
    // New nodes open their connections, and warm them up.
    std::thread::sleep(Duration::from_secs(10));
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        clusters.rotate_left(1);
        for (name, sandbox) in &mut clusters {
            machine::wait_until_quiet()?;
            turn(name, sandbox, options.messages, to)?;
            to.note(name, "between sites", sandbox.congestion_control()?);
            if sandbox.leader()? != 0 {
                return Err(io::Error::other("the leader has changed"));
            }
        }
    }
    Ok(())
}

pub(crate) fn small(
    name: &str,
    server: &mut dyn Server,
    messages: usize,
    to: &mut Report,
) -> io::Result<()> {
    let senders = Senders::usual(messages / 16);
    send_in_each_region(name, server, "regions", senders, to)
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
