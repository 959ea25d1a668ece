//! Counts events of running processes with `perf stat`. No event needs a counter in the processor.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::child::run;

const PROBES: &str = "/sys/kernel/tracing/uprobe_events";

pub(super) struct Event {
    pub(super) what: &'static str,
    /// As `perf` knows it.
    pub(super) name: String,
}

/// Events for the calls of functions. They cost only while they are counted, and are removed when dropped.
pub(super) struct Probes {
    pub(super) events: Vec<Event>,
}

impl Probes {
    /// `perf probe` does not find a function without debug information in a binary that has some. So the kernel gets
    /// the positions from the symbol table.
    pub(super) fn add(binary: &Path, calls: &[(&'static str, &[&str])]) -> io::Result<Self> {
        // `perf` mounts the kernel's tracing files if they are missing.
        run(Command::new("perf").args(["list", "tracepoint"]))?;
        let binary = binary.canonicalize()?;
        let dump = run(Command::new("objdump")
            .args(["-h", "-t", "-j", ".text"])
            .arg(&binary))?;
        let dump = String::from_utf8_lossy(&dump);
        let binary = binary.display();
        let group = format!("holdfast_bench_{}", std::process::id());
        let mut probes = Self { events: Vec::new() };
        for (number, &(what, functions)) in calls.iter().enumerate() {
            let offsets = functions
                .iter()
                .filter_map(|function| offset(&dump, function));
            let line = |offset| format!("p:{group}/calls{number} {binary}:{offset:#x}\n");
            let lines: String = offsets.map(line).collect();
            if lines.is_empty() {
                eprintln!(
                    "bench: {what} are not counted: {binary} has none of the symbols {functions:?}"
                );
                continue;
            }
            let name = format!("{group}:calls{number}");
            probes.events.push(Event { what, name });
            change_probes(&lines)?;
        }
        if probes.events.is_empty() {
            return Err(io::Error::other(format!(
                "{binary} has no symbols; use a build that is not stripped"
            )));
        }
        Ok(probes)
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        for Event { name, .. } in &self.events {
            if let Err(error) = change_probes(&format!("-:{}\n", name.replace(':', "/"))) {
                eprintln!("bench: the probe {name} may be left: {error}");
            }
        }
    }
}

/// Appends, because truncating the file would remove the probes of other programs.
fn change_probes(lines: &str) -> io::Result<()> {
    let file = File::options().append(true).open(PROBES);
    let written = file.and_then(|mut file| file.write_all(lines.as_bytes()));
    written.map_err(|error| io::Error::other(format!("{PROBES}: {error}")))
}

/// Where a function begins in its file. `dump` has the header of the code's section, and then its symbols.
fn offset(dump: &str, function: &str) -> Option<u64> {
    let field = |line: &str, at| u64::from_str_radix(line.split_whitespace().nth(at)?, 16).ok();
    let section = dump.lines().find(|line| line.contains(" .text "))?;
    let ending = format!(" {function}");
    let symbol = dump.lines().find(|line| line.ends_with(&ending))?;
    Some(field(symbol, 0)? - field(section, 3)? + field(section, 5)?)
}

/// How often each event happens in these processes during `work`.
pub(super) fn count(
    pids: &[u32],
    events: &[Event],
    work: impl FnOnce() -> io::Result<()>,
) -> io::Result<Vec<(&'static str, f64)>> {
    let pids: Vec<_> = pids.iter().map(u32::to_string).collect();
    // `perf` counts while its command runs. This one says that it has begun, and ends with its input.
    let mut perf = Command::new("perf")
        .args(["stat", "-x,", "-p", &pids.join(",")])
        .args(events.iter().flat_map(|event| ["-e", &event.name]))
        .args(["--", "sh", "-c", "echo; exec cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let has_begun = perf
        .stdout
        .as_mut()
        .is_some_and(|out| out.read_exact(&mut [0]).is_ok());
    let worked = if has_begun { work() } else { Ok(()) };
    let said = perf.wait_with_output()?.stderr;
    worked?;
    let said = String::from_utf8_lossy(&said);
    let count = |event: &Event| {
        let is_of_event = |line: &&str| line.split(',').nth(2) == Some(event.name.as_str());
        let line = said.lines().find(is_of_event)?;
        Some((event.what, line.split(',').next()?.parse().ok()?))
    };
    let counts: Option<Vec<_>> = events.iter().map(count).collect();
    counts
        .filter(|_| has_begun)
        .ok_or_else(|| io::Error::other(format!("perf said {}", said.trim())))
}
