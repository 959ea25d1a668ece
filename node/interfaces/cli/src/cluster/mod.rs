//! `holdfast cluster …`: the cluster and its members.

pub(crate) mod acme;
mod backup_file;
mod dns;
pub(crate) mod recover;
pub(crate) mod settings;
pub(crate) mod snapshot;

use std::io::Read;
use std::time::Duration;

use clap::Subcommand;
use holdfast_admin_proto::{
    Empty, FinalizeRequest, InitReply, InitRequest, InviteRequest, JoinRequest, LeaveRequest,
    Progress, RotateCaRequest, StatusReply, TransferRequest,
};
use serde_json::json;

use crate::cli::{Global, values};
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::node::name_use::{self, Absence};
use crate::output::confirm::{Stake, confirmed, is_at_a_terminal};
use crate::output::progress::{follow, on_stderr};
use crate::output::{self, Output};
use crate::status;
use acme::Acme;
use recover::Recover;

const INVITE: &str = r#"Examples:
  holdfast cluster invite
  holdfast cluster invite --ttl 30m | tail -n 1 | ssh nyc1 holdfast cluster join -"#;

const JOIN: &str = r#"Example:
  holdfast cluster join TOKEN"#;

const LEAVE: &str = r#"Examples:
  holdfast cluster leave nyc1 --dry-run
  holdfast cluster leave nyc1
  holdfast cluster leave nyc1 --yes"#;

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Create a cluster with this node as its first member
    Init,
    /// Print a token with which one more node can join
    #[command(after_help = INVITE)]
    Invite {
        /// How long the token is valid
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = ttl)]
        ttl: Duration,
    },
    /// Join the cluster that made the token
    #[command(after_help = JOIN)]
    Join {
        /// The token, or - to read it from standard input, so that process lists do not show it
        #[arg(required = true)]
        token: Vec<String>,
    },
    /// Remove a node permanently; its id is never reused
    #[command(after_help = LEAVE)]
    Leave(Leave),
    /// Show the nodes, and how many of them can fail
    Status,
    /// Show or change the settings that all nodes share
    ///
    /// A change takes effect at once, also on nodes that join later. A value in a node's configuration file wins on that node.
    Settings(settings::SettingsChange),
    /// Print and check the records that bounces and notices need, for your own zone
    ///
    /// Customers include the first name in their SPF records.
    Dns,
    /// Replace the cluster's certificate authority while the cluster runs
    ///
    /// If you interrupt the command, the change continues, and the same command shows its progress.
    RotateCa {
        /// Remove the old authority, after every node has moved to the new one
        #[arg(long)]
        finish: bool,
        /// Only show what would happen
        #[arg(long)]
        dry_run: bool,
    },
    /// Order one certificate for the names of all nodes
    ///
    /// It is for STARTTLS and the portal. The cluster renews it.
    #[command(subcommand)]
    Acme(Acme),
    /// Make another node the leader
    TransferLeader {
        /// Name or id [default: the node with the newest log]
        node: Option<String>,
        /// Only show what would happen
        #[arg(long)]
        dry_run: bool,
    },
    /// Create a new cluster from a stopped node, after quorum is permanently lost
    #[command(subcommand)]
    Recover(Recover),
    /// Confirm that all nodes are back after a restore or a recovery
    ///
    /// Customers are then notified of DNS problems again.
    NodesBack,
    /// Enable the features of a new version, once every node runs it
    ///
    /// Older versions cannot run in the cluster after that.
    FinalizeUpgrade {
        /// Only check whether it is possible
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(clap::Args, Debug)]
pub(crate) struct Leave {
    /// Name or id
    node: String,
    /// Only show what would happen
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. Without a terminal, as in a script, the command never asks
    #[arg(long)]
    yes: bool,
}

/// The longest validity of a join token, so that a forgotten token soon becomes useless.
const TTL_MAX: Duration = Duration::from_secs(24 * 3600);

fn ttl(text: &str) -> Result<Duration, String> {
    let span = values::time_span(text)
        .map_err(|why| why.or("not a time span such as 30m, 1h or 1h30m"))?;
    if span < Duration::from_secs(1) || span > TTL_MAX {
        return Err("must be between 1s and 24h".to_owned());
    }
    Ok(span)
}

pub(crate) async fn run(
    global: &Global,
    command: Cluster,
    output: Output,
) -> Result<Exit, Failure> {
    // Recovery works on the files of a stopped node, so it needs no connection.
    if let Cluster::Recover(command) = command {
        return recover::run(global, command, output).await;
    }
    let mut client = client::connect(global).await?;
    match command {
        // Done above.
        Cluster::Recover(_) => {}
        Cluster::Init => init(&mut client, output).await?,
        Cluster::Invite { ttl } => invite(&mut client, ttl, output).await?,
        Cluster::Join { token } => join(&mut client, token.join(" "), output).await?,
        Cluster::Leave(command) => leave(&mut client, command, output).await?,
        Cluster::Status => {
            let exit = status::show(&mut client, output, status::Part::Nodes).await?;
            if !output.is_json() {
                dns::report_dependents(&mut client).await;
            }
            return Ok(exit);
        }
        Cluster::Settings(asked) => settings::run(&mut client, asked, output).await?,
        Cluster::Dns => dns::print_records(&mut client, output).await?,
        Cluster::RotateCa { finish, dry_run } => {
            rotate_ca(&mut client, RotateCaRequest { dry_run, finish }, output).await?;
        }
        Cluster::Acme(command) => return acme::run(&mut client, command, output).await,
        Cluster::TransferLeader { node, dry_run } => {
            transfer_leader(&mut client, node, dry_run, output).await?;
        }
        Cluster::NodesBack => nodes_back(&mut client, output).await?,
        Cluster::FinalizeUpgrade { dry_run } => {
            finalize_upgrade(&mut client, dry_run, output).await?;
        }
    }
    Ok(Exit::Done)
}

async fn nodes_back(client: &mut Client, output: Output) -> Result<(), Failure> {
    let asked = client.nodes_back(Empty {});
    let done = client::answer("the zones are not checked yet", asked).await?;
    let value = json!({"was_waiting": done.was_waiting});
    let text = if done.was_waiting {
        "Zones are checked again. Customers whose zones name a node that is not back are told to change them."
    } else {
        "The cluster does not wait for nodes. Nothing was changed."
    };
    output.result("cluster-nodes-back/v1", &value, text)
}

pub(crate) async fn found(client: &mut Client) -> Result<InitReply, Failure> {
    let made = client::answer("no cluster was created", client.init(InitRequest {})).await;
    made.map_err(|failure| failure.or_perhaps("the cluster may have been created"))
}

async fn init(client: &mut Client, output: Output) -> Result<(), Failure> {
    let made = found(client).await?;
    let value = json!({"cluster_id": made.cluster_id, "node_id": made.node_id});
    let text = format!(
        "Cluster {} created. This node is its first member, with id {}.",
        made.cluster_id, made.node_id
    );
    output.result("cluster-init/v1", &value, &text)?;
    output.remark("A single node has no fault tolerance. Add two nodes in other regions: holdfast cluster invite");
    Ok(())
}

async fn invite(client: &mut Client, ttl: Duration, output: Output) -> Result<(), Failure> {
    let ttl_seconds = ttl.as_secs();
    let asked = client.invite(InviteRequest { ttl_seconds });
    let made = client::answer("no token was created", asked).await?;
    let expires_at = output::rfc3339(made.expires_at_ms);
    if output.is_json() {
        let value = json!({"token": made.token, "expires_at": expires_at});
        return output.json("cluster-invite/v1", &value);
    }
    output.line(&made.token)?;
    eprintln!(
        "On the new machine, run: holdfast setup MX-NAME --join TOKEN\nIf its node runs already: holdfast cluster join \
         TOKEN\nThe token works once, until {}. Keep it secret.",
        expires_at.unwrap_or_default()
    );
    if !made.notice.is_empty() {
        eprintln!("{}", output::plain(&made.notice));
    }
    Ok(())
}

/// Lets the node join, and shows its progress. Returns its id.
pub(crate) async fn redeem(client: &mut Client, token: String) -> Result<u64, Failure> {
    let begun = client.join(JoinRequest { token }).await;
    let joined = follow("this node did not join", begun, on_stderr).await;
    let perhaps = "this node may have joined, and does not accept mail yet";
    Ok(joined
        .map_err(|failure| failure.or_perhaps(perhaps))?
        .node_id)
}

async fn join(client: &mut Client, token: String, output: Output) -> Result<(), Failure> {
    let node_id = redeem(client, read_token(token)?).await?;
    let text = format!("This node has joined the cluster, with id {node_id}.");
    output.result("cluster-join/v1", &json!({"node_id": node_id}), &text)
}

/// A token takes a few hundred bytes.
const TOKEN_BYTES_MAX: u64 = 16 << 10;

pub(crate) fn read_token(argument: String) -> Result<String, Failure> {
    if argument != "-" {
        return Ok(argument);
    }
    let mut text = String::new();
    std::io::stdin()
        .lock()
        .take(TOKEN_BYTES_MAX)
        .read_to_string(&mut text)
        .map_err(|error| Failure::new("the token could not be read", error))?;
    Ok(text.trim().to_owned())
}

async fn leave(client: &mut Client, command: Leave, output: Output) -> Result<(), Failure> {
    let Leave { node, dry_run, yes } = command;
    let failed = format!("{node} was not removed");
    name_use::warn(client, &node, Absence::ForGood).await;
    let asked = |dry_run| LeaveRequest {
        node: node.clone(),
        dry_run,
    };
    if !dry_run {
        // Begin with a dry run, so that the operator is not asked to confirm a removal that would be refused.
        let trial = follow(&failed, client.leave(asked(true)).await, |_| {}).await?;
        if !yes && is_at_a_terminal() {
            let status = status::ask(client).await?;
            if !confirmed(
                &failed,
                &leave_question(&status, &node, &trial),
                Stake::NoMail,
            )? {
                return output.line("Nothing was changed.");
            }
        } else if !yes {
            output.remark(&format!(
                "There is no terminal to ask at, so {node} is removed without confirmation."
            ));
        }
    }
    follow(&failed, client.leave(asked(dry_run)).await, on_stderr)
        .await
        .map_err(|failure| failure.or_perhaps(format!("{node} may have been removed")))?;
    let value = json!({"node": node, "dry_run": dry_run});
    let text = if dry_run {
        format!("{node} can be removed. Nothing was changed.")
    } else {
        format!("{node} was removed from the cluster.")
    };
    output.result("cluster-leave/v1", &value, &text)
}

/// The question before a removal: which node the name or id stands for, and what the dry run `trial` has found.
fn leave_question(status: &StatusReply, node: &str, trial: &Progress) -> String {
    let mut nodes = status.nodes.iter();
    let found = nodes.find(|known| known.name == node || known.id.to_string() == node);
    let named = found.map_or_else(
        || node.to_owned(),
        |found| {
            let here = if found.id == status.node_id {
                ", the node that answers this command"
            } else {
                ""
            };
            format!(
                "{} (id {}, region {}{here})",
                found.name, found.id, found.region
            )
        },
    );
    let without = output::plain(trial.consequence());
    format!(
        "{named} leaves the cluster permanently. To join again, it needs an empty data directory and a new token. \
         {without}."
    )
}

async fn rotate_ca(
    client: &mut Client,
    asked: RotateCaRequest,
    output: Output,
) -> Result<(), Failure> {
    let RotateCaRequest { dry_run, finish } = asked;
    let failed = if finish {
        "the old certificate authority was not removed"
    } else {
        "the certificate authority is not replaced yet"
    };
    let mut last = String::new();
    let show = |line: &str| {
        on_stderr(line);
        line.clone_into(&mut last);
    };
    follow(failed, client.rotate_ca(asked).await, show).await?;
    let value = json!({"finished": finish && !dry_run, "dry_run": dry_run, "says": last});
    let text = match (dry_run, finish) {
        (true, _) => "Nothing was changed.",
        (false, true) => "The new certificate authority is the only one.",
        (false, false) => "Both certificate authorities are trusted.",
    };
    output.result("cluster-rotate-ca/v1", &value, text)
}

async fn transfer_leader(
    client: &mut Client,
    node: Option<String>,
    dry_run: bool,
    output: Output,
) -> Result<(), Failure> {
    let asked = TransferRequest {
        node: node.unwrap_or_default(),
        dry_run,
    };
    let begun = client.transfer_leader(asked).await;
    follow("the leader was not changed", begun, on_stderr).await?;
    let status = status::ask(client).await?;
    let leader = status::leader(&status).map(|node| node.name.as_str());
    let value = json!({"leader": leader, "dry_run": dry_run});
    let text = if dry_run {
        "Nothing was changed.".to_owned()
    } else {
        format!("The leader is {}.", leader.unwrap_or("not known yet"))
    };
    output.result("cluster-transfer-leader/v1", &value, &text)
}

async fn finalize_upgrade(
    client: &mut Client,
    dry_run: bool,
    output: Output,
) -> Result<(), Failure> {
    let asked = client.finalize_upgrade(FinalizeRequest { dry_run });
    let made = client::answer("the upgrade was not finalized", asked).await?;
    let before = made.before;
    let level = made.level;
    let value = json!({"before": before, "level": level, "dry_run": dry_run});
    let text = match (before == level, dry_run) {
        (true, _) => format!(
            "Nothing to finalize: the cluster is at feature level {level}, the highest that its nodes support."
        ),
        (false, true) => format!(
            "Every node supports feature level {level}; the cluster is at level {before}. Nothing was changed."
        ),
        (false, false) => format!(
            "The cluster is at feature level {level} now. Versions that support only level {before} cannot run in it \
             any more."
        ),
    };
    output.result("cluster-finalize-upgrade/v1", &value, &text)
}

#[cfg(test)]
mod tests {
    use holdfast_admin_proto::NodeStatus;

    use super::*;

    #[test]
    fn a_tokens_life_is_bounded() {
        assert_eq!(ttl("1h"), Ok(Duration::from_secs(3600)));
        assert_eq!(ttl("30m"), Ok(Duration::from_secs(1800)));
        for text in ["0s", "25h", "-1h", "soon", ""] {
            assert!(ttl(text).is_err(), "{text}");
        }
    }

    /// An id may stand for another node than the operator thinks.
    #[test]
    fn the_question_before_a_removal_names_the_node_and_the_consequences() {
        let status = StatusReply {
            node_id: 1,
            nodes: vec![NodeStatus {
                id: 1,
                name: "fra1".into(),
                region: "eu".into(),
                ..NodeStatus::default()
            }],
            ..StatusReply::default()
        };
        let trial = Progress {
            consequence: Some("Without this node, the cluster can lose 1 node".into()),
            ..Progress::default()
        };
        assert_eq!(
            leave_question(&status, "1", &trial),
            "fra1 (id 1, region eu, the node that answers this command) leaves the cluster permanently. To join again, \
             it needs an empty data directory and a new token. Without this node, the cluster can lose 1 node."
        );
    }
}
