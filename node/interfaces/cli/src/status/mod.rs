//! `holdfast status` and `holdfast cluster status`.

mod copies;
mod json;
mod text;
pub(crate) mod top;

use clap::Args;
use holdfast_admin_proto::{Empty, NodeStatus, StatusReply};
pub(crate) use holdfast_reports::faults::is_healthy;
use serde_json::json;

use crate::cli::Global;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::Output;

#[derive(Args, Debug)]
pub(crate) struct Status {
    /// Print a hash of this node's replicated state instead. After the same log entry, all nodes print the
    /// same hash
    #[arg(long)]
    state_hash: bool,
    /// Read every stored message on this node now, and list those that are missing or damaged. The node then fetches
    /// them. This takes as long as reading all mail from disk
    #[arg(long, conflicts_with = "state_hash")]
    check_bodies: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Nodes and mail.
    All,
    Nodes,
}

pub(crate) async fn run(global: &Global, asked: Status, output: Output) -> Result<Exit, Failure> {
    let mut client = client::connect(global).await?;
    if asked.state_hash {
        state_hash(&mut client, output).await
    } else if asked.check_bodies {
        copies::check(&mut client, output).await
    } else {
        show(&mut client, output, Part::All).await
    }
}

pub(crate) async fn show(client: &mut Client, output: Output, part: Part) -> Result<Exit, Failure> {
    let status = ask(client).await?;
    if output.is_json() {
        output.json("status/v1", &json::as_json(&status))?;
    } else {
        text::print(&status, output, part)?;
    }
    Ok(Exit::of_check(is_healthy(&status)))
}

pub(crate) async fn ask(client: &mut Client) -> Result<StatusReply, Failure> {
    let failed = "the status could not be read";
    client::answer(failed, client.status(Empty {})).await
}

async fn state_hash(client: &mut Client, output: Output) -> Result<Exit, Failure> {
    let failed = "the state could not be read";
    let state = client::answer(failed, client.state_hash(Empty {})).await?;
    let value = json!({
        "node_id": state.node_id,
        "applied": state.applied,
        "rows": state.rows,
        "hash": state.hash,
    });
    let text = format!(
        "{} after entry {}, in {} rows",
        state.hash, state.applied, state.rows
    );
    output.result("state-hash/v1", &value, &text)?;
    Ok(Exit::Done)
}

pub(crate) fn leader(status: &StatusReply) -> Option<&NodeStatus> {
    status.nodes.iter().find(|node| node.id == status.leader)
}

#[cfg(test)]
mod tests {

    use super::*;

    pub(super) fn node(id: u64, reachable: bool) -> NodeStatus {
        NodeStatus {
            id,
            name: format!("n{id}"),
            reachable,
            current: reachable,
            ..Default::default()
        }
    }

    #[test]
    fn a_cluster_is_healthy_when_every_member_answers_and_there_is_a_quorum() {
        let good = StatusReply {
            cluster_id: "c".into(),
            quorum: true,
            leader: 2,
            nodes: vec![node(1, true), node(2, true)],
            ..Default::default()
        };
        assert!(is_healthy(&good));
        assert_eq!(leader(&good).map(|node| node.id), Some(2));
        for bad in [
            StatusReply {
                cluster_id: String::new(),
                ..good.clone()
            },
            StatusReply {
                quorum: false,
                ..good.clone()
            },
            StatusReply {
                nodes: vec![node(1, true), node(2, false)],
                ..good.clone()
            },
        ] {
            assert!(!is_healthy(&bad), "{bad:?}");
        }
    }
}
