//! `holdfast dev`: a sandbox cluster on this machine.

mod clock;
mod layout;
mod ports;
mod sandbox;
mod tour;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

pub(crate) use layout::Plan;
pub(crate) use ports::{free as free_ports, loopback};
pub(crate) use sandbox::Sandbox;
use tour::Tour;

const EXAMPLES: &str = r#"Examples:
  holdfast dev --tour
  holdfast dev --dir /tmp/sandbox --nodes 3
  holdfast dev clock --dir /tmp/sandbox advance 5d"#;

/// The limit is low because all nodes of a sandbox share one machine.
const NODES_MAX: u64 = 7;

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = EXAMPLES
)]
pub(crate) struct Dev {
    #[command(subcommand)]
    pub(crate) verb: Option<InSandbox>,
    #[command(flatten)]
    pub(crate) sandbox: Option<DevOptions>,
}

#[derive(Args, Debug)]
pub(crate) struct DevOptions {
    /// Folder for the nodes' files. An existing sandbox there is restarted
    #[arg(long, required_unless_present = "tour")]
    pub(crate) dir: Option<PathBuf>,
    /// Show the product: a customer whose server is down, its mail, and sign-in links for an inbox, the portal and the
    /// console. Nothing leaves this machine. Without --dir, the files are removed at the end
    #[arg(long, conflicts_with_all = ["domain", "primary", "dns", "relay", "level"])]
    pub(crate) tour: bool,
    /// Number of nodes in a new sandbox [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=NODES_MAX))]
    pub(crate) nodes: Option<u64>,
    /// SMTP port of the first node; the other nodes get the next ports [default: 2525]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65000))]
    pub(crate) smtp_port: Option<u16>,
    /// The protected domain, without --tour
    #[arg(long, default_value = "example.test")]
    pub(crate) domain: String,
    /// The domain's primary, without --tour
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:2600")]
    pub(crate) primary: String,
    /// DNS server for the nodes of a new sandbox [default: those of this machine]
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) dns: Option<SocketAddr>,
    /// Relay for mail to all other domains, in a new sandbox [default: their mail exchangers]
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) relay: Option<SocketAddr>,
    /// Feature level of the previous release, which the nodes of a new sandbox imitate
    #[arg(long, hide = true)]
    pub(crate) level: Option<u32>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum InSandbox {
    /// Move the clock of a sandbox
    Clock(clock::Clock),
    /// Start or stop the customer's server in a tour
    Primary(tour::Switch),
}

const NODES_DEFAULT: u64 = 3;
const SMTP_PORT_DEFAULT: u16 = 2525;

/// Time between two checks of the node processes.
const WATCH_EVERY: Duration = Duration::from_millis(200);

pub(crate) async fn run(args: Dev, output: Output) -> Result<Exit, Failure> {
    match (args.verb, args.sandbox) {
        (Some(InSandbox::Clock(clock)), _) => clock::run(clock, output).await,
        (Some(InSandbox::Primary(switch)), _) => tour::switch(&switch, output),
        (None, Some(args)) => sandbox(&args, output).await,
        // Not reached, because clap requires --dir.
        (None, None) => {
            Err(Failure::new("the sandbox was not started", "no --dir is given").exit(Exit::Usage))
        }
    }
}

async fn sandbox(args: &DevOptions, output: Output) -> Result<Exit, Failure> {
    let failed = |error| Failure::new("the sandbox was not started", error);
    // Catch the signals first, so that an interruption also stops nodes that are starting.
    let mut interrupted = signal(SignalKind::interrupt()).map_err(failed)?;
    let mut terminated = signal(SignalKind::terminate()).map_err(failed)?;

    let temporary;
    let dir = match &args.dir {
        Some(dir) => dir,
        None => {
            temporary = tempfile::Builder::new()
                .prefix("holdfast-tour-")
                .tempdir()
                .map_err(failed)?;
            temporary.path()
        }
    };
    let (mut sandbox, mut tour) = tokio::select! {
        started = start(dir, plan(dir, args)?, output) => started?,
        _ = interrupted.recv() => return Ok(Exit::Done),
        _ = terminated.recv() => return Ok(Exit::Done),
    };
    announce(&sandbox, tour.as_ref(), output)?;

    let mut watch = tokio::time::interval(WATCH_EVERY);
    loop {
        tokio::select! {
            _ = interrupted.recv() => break,
            _ = terminated.recv() => break,
            _ = watch.tick() => {
                if let Some(tour) = &mut tour {
                    tour.tick(output).await?;
                }
                for (name, how) in sandbox.newly_dead() {
                    eprintln!(
                        "{name} has stopped ({how}). To start it again: holdfast serve --config {}",
                        sandbox.config(&name).display()
                    );
                }
            }
        }
    }
    eprintln!("Stopping the nodes.");
    sandbox.stop().await;
    Ok(Exit::Done)
}

async fn start(dir: &Path, plan: Plan, output: Output) -> Result<(Sandbox, Option<Tour>), Failure> {
    // If another process runs this sandbox, the tour's ports are taken. `Sandbox::start` has the clearer error.
    let mut tour = if layout::is_running(dir) {
        None
    } else {
        Tour::start(dir, &plan).await?
    };
    let sandbox = Sandbox::start(dir, plan).await?;
    if let Some(tour) = &mut tour {
        tour.prepare(&sandbox, output).await?;
    }
    Ok((sandbox, tour))
}

fn plan(dir: &Path, args: &DevOptions) -> Result<Plan, Failure> {
    if let Some(found) = Plan::load(dir)? {
        let other = |what: &str, has: String| {
            Failure::new(
                "the sandbox was not started",
                format!("{} has a sandbox already, with {what} {has}", dir.display()),
            )
            .exit(Exit::Refused)
            .fix("leave that option out, or choose another --dir")
        };
        if args
            .nodes
            .is_some_and(|nodes| nodes != found.nodes.len() as u64)
        {
            return Err(other(
                "this number of nodes:",
                found.nodes.len().to_string(),
            ));
        }
        let first = found.nodes[0].smtp_port;
        if args.smtp_port.is_some_and(|port| port != first) {
            return Err(other("the first SMTP port", first.to_string()));
        }
        if args.relay.is_some() && args.relay != found.relay {
            let has = found
                .relay
                .map_or("none".to_owned(), |relay| relay.to_string());
            return Err(other("the relay", has));
        }
        if args.dns.is_some() && args.dns != found.dns {
            let has = found
                .dns
                .map_or("of this machine".to_owned(), |dns| dns.to_string());
            return Err(other("the DNS server", has));
        }
        if found.tour.is_some() {
            return Ok(found);
        }
        if args.tour {
            return Err(other("the domain", found.domain));
        }
        return Ok(Plan {
            domain: args.domain.clone(),
            primary: args.primary.clone(),
            ..found
        });
    }
    let nodes = args.nodes.unwrap_or(NODES_DEFAULT);
    let first = args.smtp_port.unwrap_or(SMTP_PORT_DEFAULT);
    let smtp_ports: Vec<u16> = (first..).take(nodes as usize).collect();
    if let Some(taken) = smtp_ports.iter().find(|port| !ports::is_free(**port)) {
        return Err(Failure::new(
            "the sandbox was not started",
            format!("port {taken} is in use"),
        )
        .fix("choose other ports with --smtp-port"));
    }
    let mut plan = Plan::new(&smtp_ports, &args.domain, &args.primary)?;
    plan.dns = args.dns;
    plan.relay = args.relay;
    plan.level = args.level;
    if args.tour {
        tour::plan(plan)
    } else {
        Ok(plan)
    }
}

fn announce(sandbox: &Sandbox, tour: Option<&Tour>, output: Output) -> Result<(), Failure> {
    let plan = sandbox.plan();
    if output.is_json() {
        let nodes: Vec<_> = plan
            .nodes
            .iter()
            .map(|node| {
                json!({
                    "name": node.name,
                    "region": node.region,
                    "pid": sandbox.pid(&node.name),
                    "smtp": loopback(node.smtp_port),
                    "admin": sandbox.admin_socket(&node.name),
                    "cluster": loopback(node.cluster_port),
                    "metrics": loopback(node.metrics_port),
                    "portal": loopback(node.portal_port),
                    "finger": loopback(node.finger_port),
                    "atrn": loopback(node.atrn_port),
                    "submission": loopback(node.submission_port),
                    "data_dir": sandbox.data_dir(&node.name),
                    "config": sandbox.config(&node.name),
                    "log": sandbox.log(&node.name),
                })
            })
            .collect();
        let mut value = json!({"nodes": nodes, "domain": plan.domain, "primary": plan.primary});
        if let Some(tour) = tour {
            value["links"] = json!(tour.links);
        }
        return output.json("dev/v1", &value);
    }
    let mut table = output::table(
        &["NODE", "REGION", "PID", "SMTP", "PORTAL", "CONFIG"],
        &["PID"],
    );
    for node in &plan.nodes {
        table.add_row(vec![
            node.name.clone(),
            node.region.clone(),
            sandbox
                .pid(&node.name)
                .map_or_else(|| "-".to_owned(), |pid| pid.to_string()),
            loopback(node.smtp_port).to_string(),
            format!("https://{}", loopback(node.portal_port)),
            sandbox.config(&node.name).display().to_string(),
        ]);
    }
    output.table(&table)?;
    if let Some(tour) = tour {
        return output.line(tour.guide(sandbox));
    }
    let first = &plan.nodes[0];
    output.line(format!(
        "\nThe cluster accepts mail for {}, and delivers it to {}. To see its status, and to send a message:\n  \
         holdfast status --config {}\n  \
         swaks --server {} --to someone@{}\n\
         To use the portal of any node, add an account:\n  \
         holdfast account add NAME --domain {} --config {}\n\
         Ctrl-C stops the sandbox. The same command starts it again.",
        plan.domain,
        plan.primary,
        sandbox.config(&first.name).display(),
        loopback(first.smtp_port),
        plan.domain,
        plan.domain,
        sandbox.config(&first.name).display(),
    ))
}
