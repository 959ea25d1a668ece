//! `holdfast node …`: drains and replaces nodes while the cluster goes on taking mail. The folder also has what runs on
//! a node's own machine: `serve`, `config check`, `node prepare-downgrade`, and access to the data of a stopped node.

pub(crate) mod config;
mod downgrade;
pub(crate) mod name_use;
pub(crate) mod owner;
pub(crate) mod serve;
pub(crate) mod stopped;

use clap::{Args, Subcommand};
use holdfast_admin_proto::{NodeReplaceRequest, NodeRequest};
use serde_json::json;

use crate::cli::Global;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::output::confirm::{Stake, confirmed, is_at_a_terminal};
use crate::output::progress::{follow, on_stderr};
use name_use::Absence;

const REPLACE: &str = r#"Examples:
  holdfast node replace nyc1 --with nyc2 --dry-run
  holdfast node replace nyc1 --with nyc2"#;

const DRAIN: &str = r#"Examples:
  holdfast node drain nyc1   # wait for: safe to stop
  systemctl stop 'holdfast*.socket' holdfast.service   # on nyc1
  systemctl start holdfast
  holdfast node undrain nyc1"#;

const PREPARE_DOWNGRADE: &str = r#"Examples:
  systemctl stop 'holdfast*.socket' holdfast.service
  holdfast node prepare-downgrade   # then install 0.6.0"#;

#[derive(Debug, Subcommand)]
pub(crate) enum Node {
    /// Replace a lost, full or cut-off node with a new node. The old node's certificate is refused from then on
    #[command(after_help = REPLACE)]
    Replace(Replace),
    /// Prepare a node for maintenance, and wait until it is safe to stop. The node accepts no mail (421), and hands
    /// leadership and deliveries over to the other nodes. It still votes. The command refuses if the cluster needs the
    /// node. You can interrupt it and run it again
    #[command(after_help = DRAIN)]
    Drain {
        /// Name or id
        node: String,
        /// Only check whether it is possible
        #[arg(long)]
        dry_run: bool,
    },
    /// Put a drained node back in service
    Undrain {
        /// Name or id
        node: String,
        /// Only show what would happen
        #[arg(long)]
        dry_run: bool,
    },
    /// Convert the mail of the stopped node in --config, so that 0.6.0 can start again. This works until the upgrade is
    /// finalized. You can interrupt it and run it again
    #[command(after_help = PREPARE_DOWNGRADE)]
    PrepareDowngrade,
}

#[derive(Args, Debug)]
pub(crate) struct Replace {
    /// The node that is permanently lost, or has a full disk or a bad network link: name or id
    dead: String,
    /// The new node, which has joined with a token: name or id
    #[arg(long, value_name = "NEW")]
    with: String,
    /// Only show what would happen
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(global: &Global, command: Node, output: Output) -> Result<Exit, Failure> {
    let connect = || client::connect(global);
    match command {
        Node::Replace(asked) => replace(&mut connect().await?, asked, output).await?,
        Node::Drain { node, dry_run } => {
            drain(&mut connect().await?, node, dry_run, output).await?
        }
        Node::Undrain { node, dry_run } => {
            undrain(&mut connect().await?, node, dry_run, output).await?
        }
        Node::PrepareDowngrade => downgrade::prepare(global, output)?,
    }
    Ok(Exit::Done)
}

async fn drain(
    client: &mut Client,
    node: String,
    dry_run: bool,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("{node} was not drained");
    name_use::warn(client, &node, Absence::ForNow).await;
    let asked = NodeRequest {
        node: node.clone(),
        dry_run,
    };
    let steps = async { follow(&failed, client.node_drain(asked).await, on_stderr).await };
    tokio::select! {
        ended = steps => ended?,
        _ = tokio::signal::ctrl_c() => {
            let why = "the command was interrupted; the node continues to drain";
            return Err(Failure::new(format!("{node} is not safe to stop yet"), why).fix(format!(
                "wait for it: holdfast node drain {node}; or put it back in service: holdfast node undrain {node}"
            )));
        }
    };
    let value = json!({"node": node, "dry_run": dry_run, "safe_to_stop": !dry_run});
    let text = if dry_run {
        format!("{node} can be drained. Nothing was changed.")
    } else {
        format!("{node} is safe to stop. When it runs again: holdfast node undrain {node}")
    };
    output.result("node-drain/v1", &value, &text)
}

async fn undrain(
    client: &mut Client,
    node: String,
    dry_run: bool,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("{node} may still be drained");
    let asked = NodeRequest {
        node: node.clone(),
        dry_run,
    };
    let mut last = String::new();
    let show = |line: &str| {
        on_stderr(line);
        line.clone_into(&mut last);
    };
    follow(&failed, client.node_undrain(asked).await, show).await?;
    let value = json!({"node": node, "dry_run": dry_run, "says": last});
    let text = if dry_run {
        "Nothing was changed.".to_owned()
    } else {
        format!("{node} is not drained any more.")
    };
    output.result("node-undrain/v1", &value, &text)
}

async fn replace(client: &mut Client, asked: Replace, output: Output) -> Result<(), Failure> {
    let Replace {
        dead,
        with,
        dry_run,
        yes,
    } = asked;
    let failed = format!("{dead} was not replaced");
    name_use::warn(client, &dead, Absence::ForGood).await;
    let request = |dry_run| NodeReplaceRequest {
        dead: dead.clone(),
        with: with.clone(),
        dry_run,
    };
    if !dry_run && !yes && is_at_a_terminal() {
        // Begin with a dry run, so that the operator is not asked to confirm a change that would be refused.
        follow(&failed, client.node_replace(request(true)).await, |_| {}).await?;
        let follows = format!(
            "{with} takes the place of {dead}. The cluster refuses {dead} from then on, and mail that is only on the \
             disk of {dead} is lost."
        );
        if !confirmed(&failed, &follows, Stake::NoMail)? {
            return output.line("Nothing was changed.");
        }
    }
    let begun = client.node_replace(request(dry_run)).await;
    let mut has_begun = dry_run;
    let show = |line: &str| {
        if !has_begun {
            on_stderr(
                "if you interrupt this command, the replacement continues; run it again to see the progress",
            );
            has_begun = true;
        }
        on_stderr(line);
    };
    follow(&failed, begun, show)
        .await
        .map_err(|failure| failure.or_perhaps(format!("{dead} may still be replaced")))?;
    let value = json!({"dead": dead, "with": with, "dry_run": dry_run});
    let text = if dry_run {
        format!("{with} can replace {dead}. Nothing was changed.")
    } else {
        format!("{with} has replaced {dead}.")
    };
    output.result("node-replace/v1", &value, &text)
}
