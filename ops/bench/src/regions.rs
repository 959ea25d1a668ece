//! Holdfast on three continents. Senders and the primary are next to the node that they talk to.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::child::wait_for;
use crate::holdfast::Sandbox;
use crate::report::{Better, HOLDFAST, Report};
use crate::senders::{Senders, in_parallel};
use crate::{Options, Server, drain, rate, relay};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];

/// Between the nodes, milliseconds. The first one is the best leader.
const ROUND_TRIPS: [[u64; 3]; 3] = [[0, 82, 162], [82, 0, 240], [162, 240, 0]];

/// At each node.
const SESSIONS: usize = 12;

pub(crate) fn measure(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let mut sandbox = spread(Sandbox::start(&options.holdfast, scratch, &[])?)?;
    eprintln!("waiting until the cluster has chosen the nearest leader");
    wait_for("the nearest leader", || sandbox.first_leads())?;
    let nodes = sandbox.addresses();
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        let senders = Senders {
            sessions: SESSIONS,
            // Without pauses, the sessions would fall into step with the round trips.
            pause_max: Duration::from_millis(100),
            ..Senders::usual(options.messages / 16)
        };
        let waits = in_parallel(nodes.iter().map(|node| move || senders.send(&[*node])))?;
        if !sandbox.first_leads()? {
            return Err(io::Error::other("the leader has changed"));
        }
        for ((region, waits), to_leader) in REGIONS.iter().zip(waits).zip(ROUND_TRIPS[0]) {
            let floor = to_leader + ROUND_TRIPS[0][1];
            for percent in [50, 99] {
                let key = format!("regions: wait in {region} (floor {floor}), p{percent}, ms");
                to.add(&key, Better::Less, HOLDFAST, waits.percentile(percent));
            }
        }
        let more = Senders {
            sessions: 600,
            ..Senders::usual(options.messages)
        };
        more.send(&nodes)?;
        let queued = senders.messages * nodes.len() + more.messages;
        let took = drain(&mut sandbox, queued)?;
        let key = "regions: deliver to 1,000 mailboxes, 1/s";
        to.add(key, Better::More, HOLDFAST, rate(queued - 1, took));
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
