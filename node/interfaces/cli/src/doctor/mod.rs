//! `holdfast doctor`: checks this machine, and prints a fix for each problem.
//!
//! The doctor changes nothing. A check that needs a running node, or more rights than the user has, says so and does
//! not count as a fault. With `--cluster`, a node makes the checks instead (`cluster.rs`).

mod certificates;
mod cluster;
mod machine;
mod network;
mod nodes;
mod postmaster;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use clap::Args;
use holdfast_admin_proto::StatusReply;
use holdfast_config::Config;
use serde_json::json;

use crate::cli::Global;
use crate::failure::{Exit, Failure};
use crate::node::config;
use crate::output::{self, Output};
use crate::{client, status};

pub(crate) const WHAT_IS_LEFT: &str = "To see all that is left to do: holdfast doctor --cluster";

const EXAMPLES: &str = r#"Examples:
  holdfast doctor
  holdfast doctor --cluster
  holdfast doctor --cluster --server mail.example.net"#;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Doctor {
    /// Check the whole cluster instead, and list what is left to do: network links, fault tolerance, port 25, DNS,
    /// certificate, portal, postmaster, notices, domains, quotas, backup and drill. It sends no mail (exit 3 on a
    /// fault, or if something could not be tested)
    #[arg(long)]
    cluster: bool,
    /// The mail server against which each node tests outbound port 25 [default: customers' primaries]
    #[arg(long, value_name = "HOST[:PORT]", requires = "cluster")]
    server: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
enum Verdict {
    Ok,
    Warn,
    Fault,
}

impl Verdict {
    fn word(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Debug)]
struct Check {
    name: &'static str,
    verdict: Verdict,
    found: String,
    fix: Option<String>,
}

impl Check {
    fn ok(name: &'static str, found: impl Into<String>) -> Self {
        Self {
            name,
            verdict: Verdict::Ok,
            found: found.into(),
            fix: None,
        }
    }

    fn warn(name: &'static str, found: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            verdict: Verdict::Warn,
            fix: Some(fix.into()),
            ..Self::ok(name, found)
        }
    }

    fn fault(name: &'static str, found: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            verdict: Verdict::Fault,
            ..Self::warn(name, found, fix)
        }
    }
}

pub(crate) async fn run(global: &Global, asked: Doctor, output: Output) -> Result<Exit, Failure> {
    if asked.cluster {
        return cluster::run(global, asked.server, output).await;
    }
    if global.node.is_some() && global.config.is_none() {
        let what = "`doctor` checks the machine that it runs on. From another machine: holdfast doctor --cluster";
        return Err(Failure::new(what, "").exit(Exit::Usage));
    }
    // The node to ask is that of the file.
    let mut global = global.clone();
    global.config.get_or_insert(client::FILE_DEFAULT.into());
    let checks = examine(&global, global.config_file()).await;
    let faulty = checks.iter().any(|check| check.verdict == Verdict::Fault);
    let lines = Vec::from_iter(checks.iter().map(line));
    output.result("doctor/v1", &as_json(&checks), &lines.join("\n"))?;
    output.remark(WHAT_IS_LEFT);
    Ok(Exit::of_check(!faulty))
}

fn as_json(checks: &[Check]) -> serde_json::Value {
    json!({
        "good": checks.iter().all(|check| check.verdict != Verdict::Fault),
        "checks": checks.iter().map(|check| json!({
            "name": check.name,
            "verdict": check.verdict.word(),
            "found": check.found,
            "fix": check.fix,
        })).collect::<Vec<_>>(),
    })
}

fn line(check: &Check) -> String {
    let found = output::plain(&check.found);
    let mut line = format!("{:<5}  {:<11}  {found}", check.verdict.word(), check.name);
    if let Some(fix) = &check.fix {
        line += &format!("\n       fix: {}", output::plain(fix));
    }
    line
}

async fn examine(global: &Global, file: &Path) -> Vec<Check> {
    let config = match Config::read(file) {
        Ok(config) => config,
        Err(error) => {
            let fix = client::fix_for_unreadable(file).unwrap_or("correct this line first");
            let fix = format!("{fix}; nothing else was checked");
            return vec![Check::fault("file", error.to_string(), fix)];
        }
    };
    let mut checks = vec![Check::ok("file", config::summary(file, &config))];
    // The node may not have been started yet, which is no fault.
    let mut node = client::connect(global).await.ok();
    let (answer, forbidden) = match &mut node {
        Some(node) => (Some(status::ask(node).await), None),
        None => (None, client::forbidden(global).await),
    };
    let running = match (&answer, &forbidden) {
        (Some(_), _) => Some(true),
        (None, Some(_)) => None,
        (None, None) => Some(false),
    };
    let is_member = matches!(&answer, Some(Ok(status)) if !status.cluster_id.is_empty());
    checks.push(postmaster::check(&config, is_member).await);
    checks.extend(machine::rights(&config, file));
    checks.push(machine::clock());
    checks.extend(machine::disk(&config));
    checks.extend(machine::congestion_control());
    let is_rehearsal = matches!(&answer, Some(Ok(status)) if status.rehearsal);
    checks.extend(network::ports(&config, running, is_rehearsal));
    let is_cut_off = is_member
        && matches!(&answer, Some(Ok(status)) if !status.quorum && status.nodes.len() > 1);
    checks.extend(network::names(&config, is_cut_off).await);
    let member = node.as_mut().filter(|_| is_member);
    checks.extend(certificates::all(&config, member, time(answer.as_ref())).await);
    match forbidden {
        Some(socket) => checks.push(nodes::unknown(&socket)),
        None => checks.extend(nodes::all(answer)),
    }
    checks
}

/// The output of a program that succeeds.
fn output_of(program: &str, arguments: &[&str]) -> Option<String> {
    let ran = Command::new(program).args(arguments).output().ok()?;
    let text = String::from_utf8_lossy(&ran.stdout).trim().to_owned();
    (ran.status.success() && !text.is_empty()).then_some(text)
}

/// The time since 1970. The cluster's clock comes first, because the clock of a sandbox can be ahead.
fn time(answer: Option<&Result<StatusReply, Failure>>) -> Duration {
    match answer {
        Some(Ok(status)) if status.now_ms > 0 => Duration::from_millis(status.now_ms),
        _ => SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default(),
    }
}
