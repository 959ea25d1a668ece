//! A third node joins two that have a queue. All are on this machine, so the processor and the disk set the time.

use std::io;
use std::path::Path;

use crate::child::wait_for;
use crate::holdfast::Sandbox;
use crate::mix::REAL_MIX;
use crate::report::{Better, Report};
use crate::senders::{Senders, timed};
use crate::{Options, Server, machine};

/// Each queue has a new cluster.
pub(crate) fn measure(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let mix = Senders {
        contents: &REAL_MIX,
        ..Senders::usual(options.messages)
    };
    let small = Senders::usual(4 * options.messages);
    let mut versions = Vec::from_iter(options.binaries());
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        versions.rotate_left(1);
        for (size, senders) in [("the mix", mix), ("10 KiB", small)] {
            for &(name, binary) in &versions {
                let mut sandbox = Sandbox::start_nodes(binary, scratch, 2, &[])?;
                senders.send(&sandbox.addresses())?;
                let node = sandbox.add_node()?;
                machine::wait_until_quiet()?;
                let cpu = sandbox.cpu_time()?;
                let took = timed(|| {
                    sandbox.join(node)?;
                    wait_for("the new node's mail", || {
                        sandbox.has_mail(node, senders.messages)
                    })
                })?;
                let cpu = sandbox.cpu_time()? - cpu;
                for (what, figure) in [
                    ("time, s", took.as_secs_f64()),
                    ("CPU of all nodes, s", cpu.as_secs_f64()),
                    ("peak memory of a node, MB", sandbox.peak_memory_mb()?),
                ] {
                    let key = format!("join, {} messages of {size}: {what}", senders.messages);
                    to.add(&key, Better::Less, name, figure);
                }
            }
        }
    }
    Ok(())
}
