//! The top-level commands, and the options of every command. Each noun's own commands are in its file.

mod empty_values;
pub(crate) mod generate;
pub(crate) mod help;
pub(crate) mod if_missing;
pub(crate) mod values;

use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};

use crate::access::Access;
use crate::access::audit::Audit;
use crate::client::{FILE_DEFAULT, names_a_node};
use crate::cluster::Cluster;
use crate::cluster::snapshot::Snapshot;
use crate::customers::account::Account;
use crate::customers::brand::Brand;
use crate::customers::plan::Plan;
use crate::customers::usage::Usage;
use crate::demo::Demo;
use crate::dev::Dev;
use crate::doctor::Doctor;
use crate::domain::Domain;
use crate::drill::Drill;
use crate::events::Events;
use crate::events::notify::Notify;
use crate::messages::Mail;
use crate::node::Node;
use crate::node::config::Config;
use crate::node::serve::Serve;
use crate::output::Format;
use crate::senders::Sender;
use crate::setup::Setup;
use crate::status::Status;

const EXIT_CODES: &str = "\
Exit codes: 0 success; 1 error; 2 wrong usage; 3 the output reports a problem; 4 no node was reached, or none \
answered in time (the error says whether a change is still possible); 5 refused by a safety check; 6 not found; 7 (only `serve`) the node was removed from its cluster; \
70 (only `serve`) the node stopped to protect its data, and its log says why.";

const FIRST_STEPS: &str = "\
To see what Holdfast does: `holdfast dev --tour`. To begin: `holdfast setup MX-NAME`. `holdfast COMMAND -h` shows \
the common options, and `--help` shows all.

If something is wrong: `holdfast status` shows the state of the cluster, `holdfast events` lists the problems and \
their runbooks in /usr/share/doc/holdfast/runbooks, and `holdfast doctor` checks a machine or the cluster.";

/// A backup MX (secondary MX) that loses nothing: a Raft cluster queues mail while a primary is down.
#[derive(Debug, Parser)]
#[command(name = "holdfast", version, after_help = FIRST_STEPS, after_long_help = format!("{FIRST_STEPS}\n\n{EXIT_CODES}"), max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten, next_help_heading = "Options for every command")]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Global {
    /// Admin socket of the node to connect to [default: that of --config, then $HOLDFAST_SOCKET, then
    /// /run/holdfast/admin.sock]
    #[arg(long, global = true, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
    /// Connect to a node on another machine, at its admin.listen address [default: $HOLDFAST_NODE, then
    /// the address in ~/.config/holdfast/node if no node runs on this machine]
    #[arg(
        id = "remote_node",
        long = "node",
        global = true,
        value_name = "HOST:PORT",
        conflicts_with = "socket"
    )]
    pub(crate) node: Option<String>,
    /// Identity file for --node, from `holdfast access grant` [default: $HOLDFAST_IDENTITY, then
    /// ~/.config/holdfast/identity.pem]
    #[arg(
        id = "remote_identity",
        long = "identity",
        global = true,
        value_name = "FILE"
    )]
    pub(crate) identity: Option<PathBuf>,
    /// Configuration file of the node to run or to connect to [default: /etc/holdfast/holdfast.toml]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// If what the command adds or creates exists already, change nothing and succeed
    #[arg(long, global = true)]
    pub(crate) if_missing: bool,
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        value_name = "FORMAT",
        default_value = "table"
    )]
    output: FormatArg,
    /// Print JSON, as --output json does
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum FormatArg {
    Table,
    Json,
}

impl Global {
    /// The file of this machine's node, for a command that works on that and on no other. If an option or a variable
    /// names another node, the usual file would be the wrong one, and the process ends as clap does.
    pub(crate) fn config_file(&self) -> &Path {
        if self.config.is_none() && names_a_node(self) {
            let why = "this command works on a node's own machine, and needs its configuration file: --config FILE";
            Cli::command()
                .error(ErrorKind::MissingRequiredArgument, why)
                .exit();
        }
        self.config.as_deref().unwrap_or(Path::new(FILE_DEFAULT))
    }

    pub(crate) fn format(&self) -> Format {
        if self.json || self.output == FormatArg::Json {
            Format::Json
        } else {
            Format::Table
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Make this machine a node: configure it, start it, and create or join a cluster
    ///
    /// It overwrites no file and no data. After a failure, run it again.
    Setup(Setup),
    /// Run a node in this terminal, until SIGTERM
    Serve(Serve),
    /// Check configuration files
    #[command(subcommand)]
    Config(Config),
    /// Check this machine or the whole cluster, and print a fix for each problem
    ///
    /// On a machine, it checks clock, disk, ports, DNS, certificates and the other nodes (exit 3 on a fault).
    Doctor(Doctor),
    /// Show the state of the cluster and its mail
    Status(Status),
    /// Show a live view of the cluster
    ///
    /// It shows health, nodes, rates, and domains with mail. q quits, space pauses, arrows and PgUp/PgDn scroll.
    Top,
    /// List the current problems of nodes, primaries, mail and quotas
    ///
    /// Exit 3 if there is one. With --follow, it also prints changes as they happen.
    Events(Events),
    /// Create a cluster, and change its members
    #[command(subcommand)]
    Cluster(Cluster),
    /// Prepare a node for maintenance, or replace a lost node
    #[command(subcommand)]
    Node(Node),
    /// Protect domains, and manage their settings, recipients and primaries
    #[command(subcommand, after_help = crate::domain::UNDO)]
    Domain(Domain),
    /// List mail, trace a message, and deliver, hold, delete or bounce mail
    #[command(subcommand, after_help = crate::messages::UNDO)]
    Mail(Mail),
    /// Block or allow senders, sender domains and client networks
    #[command(subcommand)]
    Sender(Sender),
    /// Notify mailboxes and webhooks of outages, and of mail at risk
    Notify(Notify),
    /// Manage customers' accounts for the portal, and their tokens
    #[command(subcommand)]
    Account(Account),
    /// Show or set the name, logo, colour and contact that customers see
    ///
    /// Omitted settings are unchanged, and an empty value removes one.
    Brand(Brand),
    /// Manage plans: what customers pay for, and what their domains get
    #[command(subcommand)]
    Plan(Plan),
    /// Show each domain's usage in a month, and the amount to bill
    Usage(Usage),
    /// Save, check and restore backups of the whole cluster
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Test failover: simulate failures, and measure their effect with test messages
    #[command(subcommand)]
    Drill(Drill),
    /// Let operators and billing systems use nodes from other machines
    #[command(subcommand)]
    Access(Access),
    /// Show who changed what, when, and from where
    Audit(Audit),
    /// Run a sandbox cluster on this machine until interrupted
    Dev(Dev),
    /// Kill the leader of a test cluster, and count the mail that arrives (half a minute)
    Demo(Demo),
    /// Write man pages and shell completions, for packages
    #[command(hide = true)]
    Generate { dir: PathBuf },
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_tree_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_example_can_be_typed() {
        let mut lines = Vec::new();
        examples_of(&Cli::command(), &mut lines);
        assert!(lines.len() > 40, "{lines:?}");
        for line in lines {
            let typed = line.split(" | ").next().unwrap();
            let typed = typed.split("   #").next().unwrap();
            let mut words = Vec::new();
            for (at, part) in typed.replace('\'', "\"").split('"').enumerate() {
                match at % 2 {
                    1 => words.push(part.to_owned()),
                    _ => words.extend(part.split_whitespace().map(str::to_owned)),
                }
            }
            let parsed = Cli::try_parse_from(words);
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
    }

    fn examples_of(command: &clap::Command, lines: &mut Vec<String>) {
        let text = command.get_after_help().map(ToString::to_string);
        let text = text.unwrap_or_default().replace("\\\n", "");
        let examples = text.lines().filter(|line| line.starts_with("  holdfast "));
        lines.extend(examples.map(str::to_owned));
        for inner in command.get_subcommands() {
            examples_of(inner, lines);
        }
    }

    #[test]
    fn json_has_two_options_that_can_stand_anywhere() {
        for line in [
            "--json status",
            "status --json",
            "status -o json",
            "-o json status",
        ] {
            let cli = Cli::parse_from(std::iter::once("holdfast").chain(line.split(' ')));
            assert_eq!(cli.global.format(), Format::Json, "{line}");
        }
    }

    #[test]
    fn a_domain_follows_its_plan_or_has_its_own_quota() {
        let parse = |line: &str| {
            let line = format!("holdfast domain set example.org {line}");
            Cli::try_parse_from(line.split(' ')).is_ok()
        };
        assert!(parse("--plan basic --follow-plan"));
        assert!(parse("--plan basic --extra-steps 2 --quota 1GB"));
        assert!(!parse("--follow-plan --quota 1GB"));
        assert!(!parse("--follow-plan --when-full never"));
        assert!(!parse("--follow-plan --probe 1m"));
        assert!(!parse("--follow-plan --ping yes"));
        assert!(!parse("--extra-steps -1"));
    }
}
