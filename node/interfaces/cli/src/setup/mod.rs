//! `holdfast setup`: makes this machine a node, with the steps that an operator would take by hand.
//!
//! Each step first looks whether it is done, so the command can be repeated. `file.rs` writes the configuration file,
//! `service.rs` starts the node, and `invitations.rs` makes the lines for the other machines.

mod file;
mod invitations;
mod service;

use std::time::Duration;

use clap::Args;
use holdfast_admin_proto::{Empty, StatusReply};
use holdfast_cluster::membership::cluster_of;
use holdfast_reports::hex;
use serde_json::json;

use crate::cli::Global;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};
use crate::{cluster, doctor, status};
use file::{Inputs, NodeFile};
use service::Service;

const EXAMPLES: &str = r#"Examples:
  holdfast setup mx1.holdfast.example --region eu   # it prints the lines for the other machines
  holdfast setup mx2.holdfast.example --region us --join TOKEN
  holdfast setup mx2.holdfast.example --name mx2b --address 192.0.2.7 --join TOKEN   # replaces mx2"#;

const FAILED: &str = "this machine was not set up";

/// The other members call a node each second. If they still call this machine, its node refuses to create a cluster.
const CALLS_WAIT: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Setup {
    #[command(flatten)]
    inputs: Inputs,
    /// Join the cluster that made this token, instead of creating one; - reads it from standard input
    #[arg(long, value_name = "TOKEN")]
    join: Option<String>,
}

struct Invitation {
    token: String,
    cluster_id: String,
}

pub(crate) async fn run(global: &Global, asked: Setup, output: Output) -> Result<Exit, Failure> {
    let invitation = asked.join.map(Invitation::read).transpose()?;
    let service = Service::for_file(global.config_file());
    let file = NodeFile::provide(global.config_file(), &asked.inputs, service).await?;
    output.remark(&file.summary());
    let Some(mut node) = service.start(&file, output).await? else {
        let start = service::line_to_start(&file);
        let text = format!(
            "Start the node in another terminal, or with your supervisor:\n\n    {start}\n\nThen run this command again."
        );
        let value =
            json!({"file": file.path, "wrote_file": file.is_new, "running": false, "start": start});
        output.result("setup/v1", &value, &text)?;
        return Ok(Exit::Done);
    };
    let is_first = invitation.is_none();
    let done = become_member(&mut node, invitation).await?;
    output.remark(&done);
    let status = status::ask(&mut node).await?;
    let lines = if is_first {
        invitations::lines(&mut node, &status, &file.config).await?
    } else {
        Vec::new()
    };
    let value = json!({
        "file": file.path,
        "wrote_file": file.is_new,
        "running": true,
        "cluster_id": status.cluster_id,
        "node_id": status.node_id,
        "join_lines": lines,
    });
    let text = format!(
        "{}{}",
        output::plain(&status.health),
        invitations::text(&lines)
    );
    output.result("setup/v1", &value, &text)?;
    if !output.is_json() {
        mention_portal(&mut node, output).await;
        output.remark(&next_step(&mut node, &status, is_first).await?);
    }
    Ok(Exit::Done)
}

impl Invitation {
    fn read(argument: String) -> Result<Self, Failure> {
        let token = cluster::read_token(argument)?;
        let id =
            cluster_of(&token).map_err(|error| Failure::new(FAILED, error).exit(Exit::Usage))?;
        let cluster_id = hex(&id);
        Ok(Self { token, cluster_id })
    }
}

/// Creates or joins the cluster, unless the node is in it. Returns the sentence that says which.
async fn become_member(
    node: &mut Client,
    invitation: Option<Invitation>,
) -> Result<String, Failure> {
    // A node whose status is an error gives that error again below, unless it may join.
    let own = status::ask(node)
        .await
        .map(|it| it.cluster_id)
        .unwrap_or_default();
    let is_wanted = invitation.as_ref().is_none_or(|it| it.cluster_id == own);
    if !own.is_empty() && is_wanted {
        return Ok(format!("The node belongs to the cluster {own} already."));
    }
    let Some(Invitation { token, cluster_id }) = invitation else {
        tokio::time::sleep(CALLS_WAIT).await;
        let made = cluster::found(node).await?;
        return Ok(format!("Created the cluster {}.", made.cluster_id));
    };
    cluster::redeem(node, token).await?;
    Ok(format!("Joined the cluster {cluster_id}."))
}

/// The node is set up, so no error fails the command.
async fn mention_portal(node: &mut Client, output: Output) {
    let shared = client::answer("", node.shared_show(Empty {})).await;
    if let Some(url) = shared.ok().and_then(|it| it.portal_url) {
        output.remark(&format!(
            "The cluster's portal is {}. To serve it here too, add this machine's addresses to that name, and run: {}",
            output::plain(&url),
            cluster::settings::OPEN_PORTAL
        ));
    }
}

async fn next_step(
    node: &mut Client,
    status: &StatusReply,
    is_first: bool,
) -> Result<String, Failure> {
    const ADD: &str = "holdfast domain add DOMAIN --primary HOST";
    if let Some((old, new)) = replacement(status) {
        return Ok(format!(
            "If this machine takes the place of {old}, run next: holdfast node replace {old} --with {new}"
        ));
    }
    let failed = "the domains were not listed";
    let mut domains = client::answer(failed, node.domain_pages(Empty {})).await?;
    let first = client::next(failed, &mut domains).await?;
    Ok(
        if status.nodes.len() < invitations::NODES_WANTED && !is_first {
            "Next: set up the third machine. Until then, mail is accepted only while both nodes run.".to_owned()
        } else if first.is_some_and(|page| !page.domains.is_empty()) {
            doctor::WHAT_IS_LEFT.to_owned()
        } else if status.nodes.len() < invitations::NODES_WANTED {
            format!("After that, or with this node alone, protect a domain: {ADD}")
        } else {
            format!("Next, on any machine, protect a domain: {ADD}")
        },
    )
}

/// The names of a silent node that has this node's MX name, and of this node.
fn replacement(status: &StatusReply) -> Option<(&str, &str)> {
    let new = status.nodes.iter().find(|it| it.id == status.node_id)?;
    let mut others = status.nodes.iter().filter(|it| it.id != new.id);
    let old = others.find(|it| it.smtp_name == new.smtp_name && !it.reachable)?;
    Some((&old.name, &new.name))
}

/// A word for a line that a shell reads.
fn shell_word(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "@._-+/".contains(it);
    if text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
