//! What three nodes do for a message, counted from outside, so that any release can be compared. A busy machine moves
//! these counts only through timers and the size of batches. One session has no batches.

mod perf;

use std::io;
use std::path::Path;

use crate::child::wait_for;
use crate::holdfast::Sandbox;
use crate::load::{Connections, Sink};
use crate::report::{Better, Report};
use crate::senders::Senders;
use crate::{Options, SESSIONS, Server, machine};
use perf::{Event, Probes};

const OF_THE_KERNEL: [(&str, &str); 2] = [
    ("system calls", "raw_syscalls:sys_enter"),
    ("context switches", "context-switches"),
];

/// Each figure is the sum of the calls of these functions. The rows are those of the state, the log and the places of bodies.
const CALLS: [(&str, &[&str]); 5] = [
    (
        "allocations",
        &["malloc", "calloc", "realloc", "mallocx", "rallocx"],
    ),
    (
        "rows read from RocksDB",
        &[
            "rocksdb_get_pinned",
            "rocksdb_get_pinned_cf",
            "rocksdb_iter_next",
        ],
    ),
    (
        "ranges read from RocksDB",
        &["rocksdb_create_iterator", "rocksdb_create_iterator_cf"],
    ),
    (
        "rows written",
        &[
            "rocksdb_writebatch_put",
            "rocksdb_writebatch_put_cf",
            "rocksdb_writebatch_delete",
            "rocksdb_writebatch_delete_cf",
        ],
    ),
    ("writes to RocksDB", &["rocksdb_write"]),
];

pub(crate) fn measure(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let of_the_kernel = OF_THE_KERNEL.map(|(what, name)| Event {
        what,
        name: name.into(),
    });
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        for (name, binary) in options.binaries() {
            let probes = Probes::add(binary, &CALLS)?;
            // Probes slow the nodes down, so the other figures come from a cluster without them.
            for (events, has_probes) in [(&of_the_kernel[..], false), (&probes.events[..], true)] {
                let sandbox = Sandbox::start(binary, scratch, &[])?;
                let turn = Turn {
                    name,
                    sandbox,
                    events,
                    has_probes,
                };
                turn.play(options.messages, to)?;
            }
        }
    }
    Ok(())
}

struct Turn<'a> {
    name: &'a str,
    sandbox: Sandbox,
    events: &'a [Event],
    has_probes: bool,
}

impl Turn<'_> {
    fn play(&self, messages: usize, to: &mut Report) -> io::Result<()> {
        let sandbox = &self.sandbox;
        let send = |sessions, messages, nodes: &[_]| {
            let senders = Senders {
                sessions,
                connections: Connections::OneEach,
                ..Senders::usual(messages)
            };
            senders.send(nodes).map(drop)
        };
        let (all, follower) = (sandbox.addresses(), [sandbox.follower()?]);
        let (few, many) = (messages / 30, messages / 4);
        // The first messages open connections and fill caches.
        send(SESSIONS, many, &all)?;
        machine::wait_until_quiet()?;
        self.count("accepted, 1 session", few, to, || send(1, few, &follower))?;
        self.count("accepted, 64 sessions", many, to, || {
            send(SESSIONS, many, &all)
        })?;
        // Mail that has waited for a minute stays listed after its delivery, which takes more rows.
        sandbox.advance_clock("1m")?;
        let queued = few + 2 * many;
        self.count("delivered", queued, to, || {
            let sink = Sink::start(sandbox.primary())?;
            sink.wait_for(queued)?;
            wait_for("an empty queue", || Ok(sandbox.queued()? == 0))
        })
    }

    fn count(
        &self,
        load: &str,
        messages: usize,
        to: &mut Report,
        work: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let then = self.sandbox.counters()?;
        let pids = [0, 1, 2].map(|node| self.sandbox.pid(node));
        let mut counts = perf::count(&pids, self.events, work)?;
        if !self.has_probes
            && let Some((then, now)) = then.zip(self.sandbox.counters()?)
        {
            counts.push(("log entries", now.entries - then.entries));
            counts.push(("flushes", now.flushes - then.flushes));
        }
        for (what, count) in counts {
            to.add(
                &format!("{load}: {what}"),
                Better::Less,
                self.name,
                count / messages as f64,
            );
        }
        Ok(())
    }
}
