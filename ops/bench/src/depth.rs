//! What a deep queue costs: Holdfast with much queued mail, beside an empty cluster.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::child::free_ports;
use crate::holdfast::{Sandbox, domain_entry};
use crate::load::Sink;
use crate::mix::REAL_MIX;
use crate::report::{Better, Report};
use crate::senders::{in_parallel, joined};
use crate::session::Session;
use crate::{Options, SESSION_MESSAGES_MAX, SESSIONS, Server, machine, rate};

/// Failed sessions after which a load stops. A node may defer mail for a moment after a restart.
const FAILURES_MAX: usize = 10 * SESSIONS;

/// How often each command is timed at one depth.
const COMMAND_RUNS: usize = 3;

#[derive(clap::Args)]
#[command(next_help_heading = "Options of `depth` and `search`")]
pub(crate) struct Sizes {
    /// Queued messages. The first is at least twice the sample, and each next one twice the one before.
    #[arg(long, value_delimiter = ',', default_values_t = [100_000, 1_000_000])]
    pub(crate) depths: Vec<usize>,
    /// Domains that the mail is spread over. Each number gets a cluster of its own.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 10_000])]
    pub(crate) domains: Vec<usize>,
    /// Messages from which a rate is measured.
    #[arg(long, default_value_t = 20_000)]
    sample: usize,
    /// The messages have the sizes of the step `mix`. 150,000 of them are 20 GB, on each of the three nodes.
    #[arg(long)]
    mixed: bool,
}

/// What a sample of messages took.
#[derive(Clone, Copy)]
struct Cost {
    per_second: f64,
    /// Of all three nodes, for one message.
    cpu_ms: f64,
}

/// A cluster whose domains have a primary that is down.
pub(crate) struct Outage {
    pub(crate) sandbox: Sandbox,
    is_mixed: bool,
    /// The first domains, which get mail.
    domains: usize,
    /// The messages that were sent so far.
    sent: AtomicUsize,
}

/// The figures of one depth.
struct Figures<'a> {
    title: String,
    version: &'a str,
    report: &'a mut Report,
}

pub(crate) fn measure(all: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let Sizes {
        depths,
        domains,
        sample,
        ..
    } = &all.depth;
    let sizes = [&[*sample], &depths[..]].concat();
    if *sample < 2 || domains.contains(&0) || !sizes.is_sorted_by(|a, b| 2 * *a <= *b) {
        return Err(io::Error::other("the sizes do not fit: see --help"));
    }
    let mut versions = Vec::from_iter(all.binaries());
    for round in 1..=all.rounds {
        eprintln!("round {round} of {}", all.rounds);
        versions.rotate_left(1);
        for &domains in domains {
            for &version in &versions {
                fill(version, scratch, &all.depth, domains, to)?;
            }
        }
    }
    Ok(())
}

/// Fills one cluster, and measures it at each depth.
fn fill(
    (name, binary): (&str, &Path),
    scratch: &Path,
    sizes: &Sizes,
    domains: usize,
    to: &mut Report,
) -> io::Result<()> {
    let sample = sizes.sample;
    let begin = || Outage::begin(Sandbox::start(binary, scratch, &[])?, sizes, domains);
    // The primary comes back for so many domains that they have twice the sample.
    let returning = |depth: usize| (2 * sample * domains).div_ceil(depth);
    let mut empty_deliveries = Vec::new();
    for &depth in &sizes.depths {
        let mut empty = begin()?;
        empty.domains = returning(depth);
        empty.send(2 * sample)?;
        empty_deliveries.push(empty.deliver(empty.domains, sample)?);
    }
    let mut outage = begin()?;
    // With many domains, the first sample has the first attempt of each.
    let (first, second) = (outage.accept(sample)?, outage.accept(sample)?);
    let is_faster = first.per_second > second.per_second;
    let empty_accept = if is_faster { first } else { second };
    for (&depth, empty_delivery) in sizes.depths.iter().zip(empty_deliveries) {
        let title = format!("{depth} queued, domains: {domains}");
        eprintln!("filling: {title}");
        let mut figures = Figures {
            title,
            version: name,
            report: to,
        };
        outage.send((depth - sample).saturating_sub(outage.sandbox.queued()?))?;
        figures.compare("accept", empty_accept, outage.accept(sample)?);
        commands(&outage.sandbox, &mut figures)?;
        let delivery = outage.deliver(returning(depth), sample)?;
        figures.compare("deliver", empty_delivery, delivery);
        let sandbox = &mut outage.sandbox;
        figures.add("memory of a node, MB", sandbox.memory_mb()?);
        figures.add("peak memory of a node, MB", sandbox.peak_memory_mb()?);
        figures.add("start to greeting, s", sandbox.restart()?.as_secs_f64());
    }
    Ok(())
}

/// Times the command line, with the start of its process.
fn commands(sandbox: &Sandbox, figures: &mut Figures<'_>) -> io::Result<()> {
    let first = domain(0);
    for _ in 0..COMMAND_RUNS {
        figures.time("status", || sandbox.queued().map(drop))?;
        figures.time("first page of a list", || sandbox.ask(&["mail", "list"]))?;
        figures.time("page of one domain", || {
            sandbox.ask(&["mail", "list", "--domain", &first])
        })?;
    }
    Ok(())
}

fn domain(number: usize) -> String {
    format!("d{number}.depth.test")
}

impl Outage {
    pub(crate) fn begin(sandbox: Sandbox, sizes: &Sizes, domains: usize) -> io::Result<Self> {
        let outage = Self {
            sandbox,
            is_mixed: sizes.mixed,
            domains,
            sent: AtomicUsize::new(0),
        };
        outage.set_primary(domains, outage.sandbox.primary())?;
        Ok(outage)
    }

    /// Sets the primary of the first domains. The nodes try a new primary at once.
    fn set_primary(&self, domains: usize, primary: SocketAddr) -> io::Result<()> {
        let entry = |number| domain_entry(&domain(number), primary);
        let entries: String = (0..domains).map(entry).collect();
        self.sandbox.apply_domains(&entries)
    }

    fn accept(&self, messages: usize) -> io::Result<Cost> {
        let cpu = self.sandbox.cpu_time()?;
        let begin = Instant::now();
        self.send(messages)?;
        Ok(Cost::per_message(
            messages,
            begin.elapsed(),
            self.sandbox.cpu_time()? - cpu,
        ))
    }

    /// Gives the first domains a primary that is up, until it has so many messages.
    fn deliver(&self, domains: usize, messages: usize) -> io::Result<Cost> {
        // Mail that has waited for a minute stays listed after its delivery, which is more work.
        self.sandbox.advance_clock("1m")?;
        machine::wait_until_quiet()?;
        let primary = SocketAddr::from(([127, 0, 0, 1], free_ports(1)?));
        let sink = Sink::start(primary)?;
        thread::scope(|scope| {
            let moved = scope.spawn(|| self.set_primary(domains, primary));
            sink.wait_for(1)?;
            let cpu = self.sandbox.cpu_time()?;
            let took = sink.wait_for(messages);
            let cpu = self.sandbox.cpu_time()? - cpu;
            drop(sink);
            joined(moved)?;
            Ok(Cost::per_message(messages, took?, cpu))
        })
    }

    /// Sends messages to the domains in turn, each to a mailbox of its own.
    pub(crate) fn send(&self, messages: usize) -> io::Result<()> {
        let end = self.sent.load(Ordering::Relaxed) + messages;
        let failures = AtomicUsize::new(0);
        let sender = |node: SocketAddr| {
            while self.sent.load(Ordering::Relaxed) < end {
                let Err(error) = self.session(node, end) else {
                    continue;
                };
                if failures.fetch_add(1, Ordering::Relaxed) >= FAILURES_MAX {
                    return Err(error);
                }
                eprintln!("  a session failed, and another one begins: {error}");
                thread::sleep(Duration::from_secs(1));
            }
            Ok(())
        };
        let nodes = self.sandbox.addresses().into_iter().cycle().take(SESSIONS);
        in_parallel(nodes.map(|to| move || sender(to))).map(drop)
    }

    /// One connection. It ends early when the message with the number `end` is next.
    fn session(&self, node: SocketAddr, end: usize) -> io::Result<()> {
        let mut session = Session::begin(TcpStream::connect(node)?)?;
        for _ in 0..SESSION_MESSAGES_MAX {
            let next = |sent| (sent < end).then_some(sent + 1);
            let Ok(number) = (self.sent).try_update(Ordering::Relaxed, Ordering::Relaxed, next)
            else {
                break;
            };
            let to = format!("user{number}@{}", domain(number % self.domains));
            let small = format!("Subject: message {number}\r\n\r\nIt waits.\r\n.\r\n");
            let data = if self.is_mixed {
                REAL_MIX.get(number)
            } else {
                small.as_bytes()
            };
            session.send_to("sender@elsewhere.example", &to, data)?;
        }
        Ok(())
    }
}

impl Cost {
    fn per_message(messages: usize, took: Duration, cpu: Duration) -> Self {
        Self {
            per_second: rate(messages, took),
            cpu_ms: cpu.as_secs_f64() * 1e3 / messages as f64,
        }
    }
}

impl Figures<'_> {
    fn add(&mut self, what: &str, figure: f64) {
        self.add_as(what, Better::Less, figure);
    }

    fn time(&mut self, what: &str, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let begin = Instant::now();
        work()?;
        self.add(&format!("{what}, ms"), begin.elapsed().as_secs_f64() * 1e3);
        Ok(())
    }

    fn add_as(&mut self, what: &str, better: Better, figure: f64) {
        let what = format!("{}: {what}", self.title);
        self.report.add(&what, better, self.version, figure);
    }

    fn compare(&mut self, what: &str, empty: Cost, deep: Cost) {
        for (unit, better, empty, deep) in [
            ("1/s", Better::More, empty.per_second, deep.per_second),
            ("CPU a message, ms", Better::Less, empty.cpu_ms, deep.cpu_ms),
        ] {
            self.add_as(&format!("{what}, {unit}"), better, deep);
            self.add_as(&format!("{what}, {unit}, empty cluster"), better, empty);
            self.add_as(&format!("{what}, {unit}, ratio"), better, deep / empty);
        }
    }
}
