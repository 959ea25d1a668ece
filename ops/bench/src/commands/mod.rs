//! Every command and API route, at a usual size and at ten times that.
//!
//! `cases.txt` lists what runs, and `coverage.rs` checks that it lacks nothing. `population.rs` makes the domains and the
//! mail.

mod api;
pub(crate) mod block_list;
mod cases;
mod coverage;
pub(crate) mod lists;
mod population;
mod primary;
mod table;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::checks::name_server;
use crate::child::{TICK_MS, free_ports};
use crate::holdfast::Sandbox;
use crate::report::Report;
use crate::{DOMAIN, Options, Server};
use cases::{Action, Case};
use population::Population;

/// The large size is so many times the usual one.
const FACTOR: usize = 10;

/// The exit codes of a command that has done its work. With 3, its answer names a problem.
const GOOD_EXITS: [i32; 2] = [0, 3];

#[derive(clap::Args)]
#[command(next_help_heading = "Options of `commands`")]
pub(crate) struct CommandsOptions {
    /// Messages at the usual size.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(100..))]
    usual_messages: u32,
    /// Domains at the usual size. A feed's limit of lines allows up to 2,000.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(20..=2_000))]
    usual_domains: u32,
    /// Makes the domains and the mail of an earlier run again [default: new ones].
    #[arg(long)]
    seed: Option<u64>,
    /// Runs only the cases in this file, such as a shortened copy of `cases.txt`.
    #[arg(long, value_name = "FILE")]
    case_file: Option<PathBuf>,
}

struct CaseCost {
    wall: Duration,
    /// Of the command and the node.
    cpu: Duration,
    /// Only a command has a process of its own.
    peak_mb: Option<f64>,
}

/// What a case has done outside the node.
#[derive(Default)]
struct ClientWork {
    cpu: Duration,
    peak_mb: Option<f64>,
}

/// One node, and what the cases have done to it so far.
struct Trial<'a> {
    binary: &'a Path,
    sandbox: Sandbox,
    population: Population,
    variables: BTreeMap<&'static str, String>,
}

pub(crate) fn measure(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let asked = &options.commands;
    let cases = cases::timed(match &asked.case_file {
        Some(file) => fs::read_to_string(file)
            .map_err(|error| io::Error::other(format!("{}: {error}", file.display())))?
            .leak(),
        None => coverage::check().map(|()| cases::ALL)?,
    })?;
    let seed = asked.seed.unwrap_or_else(|| fastrand::u32(..).into());
    let dns = name_server::start(0, Ipv4Addr::LOCALHOST, "v=DKIM1; p=".to_owned())?;
    let at_size = |factor: usize| -> io::Result<Vec<_>> {
        let [messages, domains] =
            [asked.usual_messages, asked.usual_domains].map(|it| it as usize * factor);
        eprintln!("{messages} messages and {domains} domains, seed {seed}");
        let population = Population::new(seed, messages, domains)?;
        let mut trial = Trial::begin(&options.holdfast, scratch, dns, population)?;
        Ok(cases.iter().map(|case| trial.time(case)).collect())
    };
    let costs = at_size(1)?.into_iter().zip(at_size(FACTOR)?);
    let mut rows = Vec::new();
    let mut failed = Vec::new();
    for (case, costs) in cases.iter().zip(costs) {
        match costs {
            (Ok(usual), Ok(large)) => rows.push((case.title, [usual, large])),
            (Err(error), _) | (_, Err(error)) => failed.push(format!("{}: {error}", case.title)),
        }
    }
    let table = table::worst_first(rows);
    if !failed.is_empty() {
        eprintln!("{table}");
        let failed = failed.join("\n");
        return Err(io::Error::other(format!("cases have failed:\n{failed}")));
    }
    to.append(table);
    Ok(())
}

impl<'a> Trial<'a> {
    fn begin(
        binary: &'a Path,
        scratch: &Path,
        dns: SocketAddr,
        population: Population,
    ) -> io::Result<Self> {
        // Bounces and notices go to a relay that is down.
        let relay = format!("127.0.0.1:{}", free_ports(1)?);
        let options = ["--dns", &dns.to_string(), "--relay", &relay];
        let sandbox = Sandbox::start_nodes(binary, scratch, 1, &options)?;
        let dir = sandbox.dir();
        population.write_files(dir)?;
        // Its data directory is relative to the file, so this one is empty.
        fs::copy(sandbox.config(0), dir.join("empty-node.toml"))?;
        let variables = BTreeMap::from([
            ("$dir", dir.display().to_string()),
            ("$domain", DOMAIN.to_owned()),
            ("$server", population.large_server().to_string()),
        ]);
        Ok(Self {
            binary,
            sandbox,
            population,
            variables,
        })
    }

    fn time(&mut self, case: &Case) -> io::Result<CaseCost> {
        let variables = self.variables.iter();
        let line = variables.fold(case.line.to_owned(), |line, (name, value)| {
            line.replace(name, value)
        });
        let answer = self.sandbox.dir().join("answer");
        let cpu_before = self.wait_until_idle()?;
        let begin = Instant::now();
        let client = self.run(Action::parse(&line), &answer)?;
        let cost = CaseCost {
            wall: begin.elapsed(),
            cpu: client.cpu + (self.sandbox.cpu_time()? - cpu_before),
            peak_mb: client.peak_mb,
        };
        eprintln!("  {}: {:.2} s", case.title, cost.wall.as_secs_f64());
        if let Some((name, pointer)) = case.saves {
            self.variables.insert(name, field(&answer, pointer)?);
        }
        Ok(cost)
    }

    /// Gives the work that the last case has caused a short time to end. Returns the node's CPU time.
    fn wait_until_idle(&self) -> io::Result<Duration> {
        let mut cpu = self.sandbox.cpu_time()?;
        for _ in 0..5 {
            thread::sleep(Duration::from_millis(5 * TICK_MS));
            let before = std::mem::replace(&mut cpu, self.sandbox.cpu_time()?);
            if cpu - before <= Duration::from_millis(TICK_MS) {
                break;
            }
        }
        Ok(cpu)
    }

    fn run(&self, action: Action<'_>, answer: &Path) -> io::Result<ClientWork> {
        let portal = self.sandbox.portal(0)?;
        let token = |name| self.variables.get(name).map_or("", String::as_str);
        match action {
            Action::Command(arguments) => return self.run_command(&arguments, answer),
            Action::Request { method, path, body } => {
                let is_operators = path.starts_with("/operator/");
                let token = token(if is_operators {
                    "$billing"
                } else {
                    "$customer"
                });
                fs::write(answer, api::request(portal, token, method, path, body)?)?;
            }
            Action::SendMail => self.population.send_mail(self.sandbox.addresses()[0])?,
            Action::AddAccounts => self.population.add_accounts(portal, token("$billing"))?,
            Action::BlockSenders => {
                block_list::fill(&self.sandbox, self.population.domain_count())?
            }
            Action::Wait => thread::sleep(Duration::from_secs(1)),
        }
        Ok(ClientWork::default())
    }

    fn run_command(&self, arguments: &[&str], answer: &Path) -> io::Result<ClientWork> {
        let figures = self.sandbox.dir().join("figures");
        let mut command = Command::new("time");
        command.args(["--quiet", "--format", "%U %S %M", "--output"]);
        command.arg(&figures).arg(self.binary).args(arguments);
        if !arguments.contains(&"--config") {
            command.arg("--config").arg(self.sandbox.config(0));
        }
        let ended = command
            .stdin(Stdio::null())
            .stdout(File::create(answer)?)
            .output()?;
        if !ended
            .status
            .code()
            .is_some_and(|code| GOOD_EXITS.contains(&code))
        {
            let errors = String::from_utf8_lossy(&ended.stderr);
            return Err(io::Error::other(errors.trim().to_owned()));
        }
        let figures = fs::read_to_string(figures)?;
        let numbers = figures.split_whitespace().map(|it| it.parse::<f64>().ok());
        let Some(&[user, system, kib]) = numbers.collect::<Option<Vec<_>>>().as_deref() else {
            return Err(io::Error::other(format!("`time` said {figures}")));
        };
        Ok(ClientWork {
            cpu: Duration::from_secs_f64(user + system),
            peak_mb: Some(kib * 1024.0 / 1e6),
        })
    }
}

/// A field of the first JSON value in a file.
fn field(file: &Path, pointer: &str) -> io::Result<String> {
    let text = fs::read_to_string(file)?;
    let value: serde_json::Value = serde_json::from_str(text.lines().next().unwrap_or_default())?;
    match value.pointer(pointer) {
        Some(serde_json::Value::String(text)) => Ok(text.clone()),
        Some(other) => Ok(other.to_string()),
        None => Err(io::Error::other(format!("{value} has no {pointer}"))),
    }
}
