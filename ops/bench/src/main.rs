//! A three-node Holdfast cluster and one Postfix on the same machine, in alternating rounds. The ratios matter, because
//! the absolute figures depend on the machine and its load. `README.md` has the method of each figure.

mod chart;
mod checks;
mod child;
mod commands;
mod counts;
mod depth;
mod far_apart;
mod holdfast;
mod join;
mod load;
mod machine;
mod mix;
mod network;
mod postfix;
mod primary;
mod profile;
mod report;
mod senders;
mod session;
mod side_by_side;
mod tls;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};

use commands::{block_list, lists};
use far_apart::{drain, election, loss, regions};
use report::{BEFORE, Better, HOLDFAST, ONE_NODE, POSTFIX, Report};

/// The domain that both hold mail for.
pub(crate) const DOMAIN: &str = "example.test";
/// Bytes of a message's content, headers aside.
pub(crate) const MESSAGE_BYTES: usize = 10 << 10;
/// Sessions of the load at a time.
pub(crate) const SESSIONS: usize = 64;
/// Messages of one session of the load: Holdfast, like others, asks a sender with more to connect
/// again, which `smtp-source` does not.
const SESSION_MESSAGES_MAX: usize = 500;

/// Puts Holdfast and Postfix side by side and prints ratios.
#[derive(Parser)]
struct Options {
    /// What to measure; the steps from `flow` to `regions` when left out.
    #[arg(value_enum)]
    steps: Vec<Step>,
    /// Rounds; the median of each figure is printed, with its range.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Messages of one load in `flow`. The other loads have a fixed share of them.
    #[arg(long, default_value_t = 6_000, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1_600..=7_500))]
    messages: usize,
    /// The holdfast binary.
    #[arg(long)]
    holdfast: PathBuf,
    /// The binary of an earlier release. It gets the same loads, except in `checks` and `held-*`.
    #[arg(long, value_name = "BINARY")]
    before: Option<PathBuf>,
    /// Leaves these servers out, except in `checks` and `held-*`. Only `targets` has one node.
    #[arg(long, value_name = "SERVERS", value_delimiter = ',', value_parser = [ONE_NODE, POSTFIX])]
    without: Vec<String>,
    /// Records each load of `targets` with `perf record`, into a file in this folder. It slows the nodes down.
    #[arg(long, value_name = "DIR")]
    profile: Option<PathBuf>,
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
    /// Draws the ratios of the rates into this SVG file.
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// The domains in `lists`.
    #[arg(long, default_value_t = 100_000)]
    listed_domains: u32,
    #[command(flatten)]
    depth: depth::Sizes,
    #[command(flatten)]
    drain: drain::Backlogs,
    #[command(flatten)]
    commands: commands::CommandsOptions,
}

impl Options {
    /// Each version of Holdfast, with its name in the report.
    fn binaries(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let before = self.before.as_deref().map(|binary| (BEFORE, binary));
        std::iter::once((HOLDFAST, self.holdfast.as_path())).chain(before)
    }

    fn leaves_out(&self, server: &str) -> bool {
        self.without.iter().any(|name| name == server)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Step {
    /// Accept rate, with one message a connection and with re-use; CPU, flushes and context switches of a message.
    Flow,
    /// Accept rate for 1 KiB and 1 MB, and with STARTTLS.
    Sizes,
    /// The sizes of real mail, with attachments and STARTTLS: rates, CPU and bytes written.
    Mix,
    /// The wait for the 250.
    Latency,
    /// Accept rate with SPF, DKIM and DMARC, beside a Postfix without checks and one with OpenDKIM and policyd-spf.
    Checks,
    /// Delivery rate, to 1,000 mailboxes and to one.
    Delivery,
    /// Holdfast on three continents: the wait for the 250 at each node.
    Regions,
    /// The mix on three continents: the wait for the 250 at each node.
    RegionsMix,
    /// A backlog for a primary in one place, with STARTTLS: from each continent, and in many domains.
    Drain,
    /// Sites that are 100 ms apart, of which one loses packets: the wait for each size of the mix, and catching up.
    Loss,
    /// The pause after the leader is killed, for each `wan_profile`.
    Election,
    /// `domain list` and `domain export` with many domains.
    Lists,
    /// Searches in the deepest queue of `depth`.
    Search,
    /// Every command and API route, at a usual size and at ten times that: time, CPU and memory, by growth.
    Commands,
    /// Accept rate and CPU with 10,000 entries in the block list, and with none.
    BlockList,
    /// What a release must keep, in short: the mix, 10 KiB and 1 MB, for three nodes and for one.
    Targets,
    /// The time until a new node has the queue and votes: for the mix, and for messages of 10 KiB.
    Join,
    /// System calls, allocations, rows and log entries for a message. It needs binaries with symbols.
    Counts,
    /// Memory and start-up time with 20,000 messages queued.
    #[value(name = "held-20000")]
    Queued20k,
    /// The same with 200,000.
    #[value(name = "held-200000")]
    Queued200k,
    /// Holdfast with a deep queue beside an empty cluster: rates, memory, start-up time, `status` and lists.
    Depth,
}

/// One of the two, running, with its primary down.
pub(crate) trait Server {
    /// Where it takes mail.
    fn addresses(&self) -> Vec<SocketAddr>;
    /// Where a node that does not lead accepts mail, or the only node.
    fn follower(&self) -> io::Result<SocketAddr> {
        Ok(self.addresses()[0])
    }
    /// Where it expects the primary.
    fn primary(&self) -> SocketAddr;
    /// The primary is up: deliver the queued mail.
    fn release(&mut self) -> io::Result<()>;
    /// The primary is down: hold from now on.
    fn hold(&mut self) -> io::Result<()>;
    /// What it has done so far, if it counts that.
    fn counters(&self) -> io::Result<Option<holdfast::Counters>> {
        Ok(None)
    }
    /// The folder with all its files.
    fn dir(&self) -> &Path;
    /// Begins to record a profile of this load, if one is wanted.
    fn profile(&self, _load: &str) -> io::Result<Option<profile::Recording>> {
        Ok(None)
    }
    /// The CPU time that each node has used. Postfix is one node.
    fn cpu_times(&self) -> io::Result<Vec<Duration>>;
    /// Resident memory of one node, MB: the largest of several.
    fn memory_mb(&self) -> io::Result<f64>;
    /// Stops one node in order and starts it again; until it greets an SMTP client.
    fn restart(&mut self) -> io::Result<Duration>;
}

fn main() -> std::process::ExitCode {
    let options = Options::parse();
    match measure(&options) {
        Ok(report) => {
            println!(
                "{}",
                if options.json {
                    report.json()
                } else {
                    report.table()
                }
            );
            std::process::ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("bench: {error}; everything that was started is stopped");
            std::process::ExitCode::FAILURE
        }
    }
}

fn measure(options: &Options) -> io::Result<Report> {
    let steps = if options.steps.is_empty() {
        vec![
            Step::Flow,
            Step::Sizes,
            Step::Mix,
            Step::Latency,
            Step::Checks,
            Step::Delivery,
            Step::Regions,
        ]
    } else {
        options.steps.clone()
    };
    let mut report = Report::default();
    let scratch = tempfile::tempdir()?;
    for step in steps {
        let has_one_node = step == Step::Targets;
        let mut beside_postfix =
            |turn| side_by_side::measure(options, scratch.path(), turn, has_one_node, &mut report);
        match step {
            Step::Flow => beside_postfix(side_by_side::flow)?,
            Step::Sizes => beside_postfix(side_by_side::sizes)?,
            Step::Mix => beside_postfix(side_by_side::mix)?,
            Step::Latency => beside_postfix(side_by_side::latency)?,
            Step::Delivery => beside_postfix(side_by_side::delivery)?,
            Step::Targets => beside_postfix(side_by_side::targets)?,
            Step::Regions => {
                regions::measure(options, scratch.path(), regions::small, &mut report)?
            }
            Step::RegionsMix => {
                regions::measure(options, scratch.path(), regions::mix, &mut report)?
            }
            Step::Drain => drain::measure(options, scratch.path(), &mut report)?,
            Step::Join => join::measure(options, scratch.path(), &mut report)?,
            Step::Loss => loss::measure(options, scratch.path(), &mut report)?,
            Step::Election => election::measure(options, scratch.path(), &mut report)?,
            Step::Lists => lists::domains(options, scratch.path(), &mut report)?,
            Step::Search => lists::search(options, scratch.path(), &mut report)?,
            Step::Commands => commands::measure(options, scratch.path(), &mut report)?,
            Step::BlockList => block_list::measure(options, scratch.path(), &mut report)?,
            Step::Counts => counts::measure(options, scratch.path(), &mut report)?,
            Step::Queued20k => queued(options, 20_000, scratch.path(), &mut report)?,
            Step::Queued200k => queued(options, 200_000, scratch.path(), &mut report)?,
            Step::Checks => checks::measure(options, scratch.path(), &mut report)?,
            Step::Depth => depth::measure(options, scratch.path(), &mut report)?,
        }
    }
    if let Some(file) = &options.chart {
        std::fs::write(file, chart::draw(&report.rates()))?;
    }
    Ok(report)
}

fn rate(messages: usize, took: Duration) -> f64 {
    messages as f64 / took.as_secs_f64()
}

/// Lets the primary return. The time is from the first of the queued messages to the last.
fn drain(server: &mut dyn Server, messages: usize) -> io::Result<Duration> {
    let sink = load::Sink::start(server.primary())?;
    server.release()?;
    let took = sink.wait_for(messages)?;
    server.hold()?;
    Ok(took)
}

fn queued(options: &Options, messages: usize, scratch: &Path, to: &mut Report) -> io::Result<()> {
    for name in [HOLDFAST, POSTFIX] {
        let mut server: Box<dyn Server> = if name == HOLDFAST {
            Box::new(holdfast::Sandbox::start(&options.holdfast, scratch, &[])?)
        } else {
            Box::new(postfix::Instance::start(scratch)?)
        };
        let begin = Instant::now();
        let mut left = messages;
        while left > 0 {
            let part = left.min(SESSIONS * SESSION_MESSAGES_MAX);
            load::send(
                &server.addresses(),
                part,
                MESSAGE_BYTES,
                load::Connections::Reused,
            )?;
            left -= part;
        }
        eprintln!(
            "{name}: {messages} queued after {:.0} s",
            begin.elapsed().as_secs_f64()
        );
        let key = |what: &str| format!("{what} with {messages} queued");
        to.add(
            &key("memory of a node, MB,"),
            Better::Less,
            name,
            server.memory_mb()?,
        );
        let took = server.restart()?;
        to.add(
            &key("start to greeting, s,"),
            Better::Less,
            name,
            took.as_secs_f64(),
        );
        to.add(
            &key("memory after the start, MB,"),
            Better::Less,
            name,
            server.memory_mb()?,
        );
        let took = drain(&mut *server, messages)?;
        to.add(
            &key("drain, 1/s,"),
            Better::More,
            name,
            rate(messages - 1, took),
        );
    }
    Ok(())
}
