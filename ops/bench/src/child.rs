//! Child processes that never outlive the benchmark.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// How long a process may take to stop before it is killed.
const STOP_TIME_MAX: Duration = Duration::from_secs(40);

/// The unit of times in /proc. It is the same on all processors that Holdfast runs on.
pub(crate) const TICK_MS: u64 = 10;

/// A process that is stopped when dropped.
pub(crate) struct Guard(pub(crate) Child);

impl Guard {
    pub(crate) fn stop(&mut self, signal: Signal) -> io::Result<()> {
        if self.0.try_wait()?.is_some() {
            return Ok(());
        }
        signal_to(self.0.id(), signal)?;
        let deadline = Instant::now() + STOP_TIME_MAX;
        while self.0.try_wait()?.is_none() {
            if Instant::now() >= deadline {
                self.0.kill()?;
                self.0.wait()?;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Err(error) = self.stop(Signal::TERM) {
            eprintln!("bench: process {} may still run: {error}", self.0.id());
        }
    }
}

pub(crate) fn signal_to(pid: u32, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| io::Error::other("no such process id"))?;
    Ok(kill_process(pid, signal)?)
}

/// Runs a command that must succeed, and returns its output.
pub(crate) fn run(command: &mut Command) -> io::Result<Vec<u8>> {
    let output = command.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!(
        "{command:?} failed: {}",
        errors.trim()
    )))
}

/// The first of `count` ports in a row that were free a moment ago.
pub(crate) fn free_ports(count: u16) -> io::Result<u16> {
    loop {
        let first = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let mut row = (1..count).map(|at| first.checked_add(at));
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        if row.all(|port| port.is_some_and(is_free)) {
            return Ok(first);
        }
    }
}

/// Waits for something that takes three minutes at most.
pub(crate) fn wait_for(
    what: &str,
    mut is_there: impl FnMut() -> io::Result<bool>,
) -> io::Result<()> {
    let deadline = Instant::now() + Duration::from_secs(180);
    while !is_there()? {
        if Instant::now() > deadline {
            return Err(io::Error::other(format!(
                "this did not come in time: {what}"
            )));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// Waits until an SMTP server greets with 220.
pub(crate) fn wait_for_greeting(address: SocketAddr, limit: Duration) -> io::Result<()> {
    use io::Read;
    let deadline = Instant::now() + limit;
    loop {
        let mut code = [0; 3];
        let greeted = TcpStream::connect(address).and_then(|mut stream| {
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            stream.read_exact(&mut code)
        });
        if greeted.is_ok() && &code == b"220" {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(io::Error::other(format!("{address} does not greet")));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// A field of a file in /proc/PID, in MB.
pub(crate) fn memory_mb(pid: u32, file: &str, field: &str) -> io::Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/{file}"))?;
    text.lines()
        .find_map(|line| {
            line.strip_prefix(field)?
                .split_whitespace()
                .next()?
                .parse::<f64>()
                .ok()
        })
        .map(|kib| kib * 1024.0 / 1e6)
        .ok_or_else(|| io::Error::other(format!("no {field} for process {pid}")))
}

/// The CPU time that a process has used, its own and the kernel's for it, with that of its children that have ended.
pub(crate) fn cpu_time(pid: u32) -> io::Result<Duration> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The second field is the name of the program in brackets. The times are fields 14 to 17.
    let fields = text.rsplit_once(')').map_or("", |(_, fields)| fields);
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let ticks: Option<u64> = (11..15).map(|at| fields.get(at)?.parse::<u64>().ok()).sum();
    let ticks = ticks.ok_or_else(|| io::Error::other(format!("no CPU time for process {pid}")))?;
    Ok(Duration::from_millis(ticks * TICK_MS))
}
