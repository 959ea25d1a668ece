//! `holdfast domain erase`: deletes a customer's data from every node, and shows the progress.

use holdfast_admin_proto::{DomainEraseReply, DomainName};
use serde_json::{Value, json};

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::confirm::{Stake, confirmed};
use crate::output::{self, Output};

/// Remove all data of a customer from every node, permanently
///
/// That is its mail, addresses, accounts and history. Queued mail is not delivered, and its senders are not notified.
/// The usage for bills stays.
#[derive(Debug, clap::Args)]
pub(crate) struct Erase {
    /// The domain; it may have been removed before
    pub(crate) name: String,
    /// Only show what would be erased, and the progress of an earlier erasure
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(client: &mut Client, erase: Erase, output: Output) -> Result<(), Failure> {
    let Erase { name, dry_run, yes } = erase;
    let failed = format!("{name} was not erased");
    let asked = |dry_run| {
        let name = name.clone();
        DomainName { name, dry_run }
    };
    if !dry_run && !yes {
        let found = client::answer(&failed, client.domain_erase(asked(true))).await?;
        let follows = format!("{} This cannot be undone.", effects(&name, &found));
        if !confirmed(&failed, &follows, Stake::Mail)? {
            return output.line("Nothing was changed.");
        }
    }
    let reply = client::answer(&failed, client.domain_erase(asked(dry_run))).await;
    let reply = reply.map_err(|failure| failure.or_perhaps(format!("{name} may be erased")))?;
    if output.is_json() {
        return output.json("domain-erase/v1", &as_json(&name, dry_run, &reply));
    }
    if !dry_run {
        output.line(format!("Erasing {name}: {}.", amounts(&reply)))?;
        output.line(progress(&reply))?;
        output.line(format!(
            "To see the progress: holdfast domain erase {name} --dry-run"
        ))?;
    } else if reply.began_at_ms == 0 {
        output.line(format!("{} Nothing was changed.", effects(&name, &reply)))?;
    } else {
        let began = output::rfc3339(reply.began_at_ms / 1000 * 1000).unwrap_or_default();
        output.line(format!("The erasure of {name} began at {began}."))?;
        output.line(progress(&reply))?;
    }
    Ok(())
}

fn effects(name: &str, reply: &DomainEraseReply) -> String {
    if reply.is_order {
        let amounts = amounts(reply);
        return format!(
            "{name} is only ordered. An erasure removes the order, with {amounts}, and nothing of a former owner."
        );
    }
    let consequence = if reply.is_protected {
        "Queued mail is not delivered, and its senders are not notified. Every node defers new mail, so take \
             this cluster's hosts out of the MX records first."
    } else {
        "It is not a domain of this cluster now."
    };
    format!(
        "An erasure of {name} removes {}, and its addresses, its history and the mail that it has sent to external \
         domains. {consequence}",
        amounts(reply)
    )
}

fn amounts(reply: &DomainEraseReply) -> String {
    let names = match &reply.accounts[..] {
        [] => String::new(),
        names => format!(" ({})", output::plain(&names.join(", "))),
    };
    format!(
        "{} ({}), {}, {}{names}",
        output::count(reply.open_messages, "queued message"),
        output::bytes(reply.open_bytes),
        output::count(reply.finished_messages, "finished message"),
        output::count(reply.accounts.len() as u64, "account"),
    )
}

fn progress(reply: &DomainEraseReply) -> String {
    let left = reply.nodes.iter().filter(|node| !node.is_wiped);
    let left: Vec<&str> = left.map(|node| &node.name[..]).collect();
    if reply.began_at_ms == 0 && reply.is_order {
        "The order is gone. The name's former owner is not erased: for that, run the command again."
            .to_owned()
    } else if reply.began_at_ms == 0 {
        "The cluster had no mail and no history of it.".to_owned()
    } else if reply.ended_at_ms == 0 {
        "The cluster is removing its mail. Then each node wipes its disk.".to_owned()
    } else if left.is_empty() {
        "It is complete: every node has wiped its disk.".to_owned()
    } else {
        format!(
            "Its mail is gone from all queues and lists. These nodes have not wiped their disks yet: {}. A node that is \
             away does that when it is back.",
            output::plain(&left.join(", "))
        )
    }
}

fn as_json(name: &str, dry_run: bool, reply: &DomainEraseReply) -> Value {
    let nodes = reply.nodes.iter();
    let nodes = nodes.map(|node| json!({"name": node.name, "wiped": node.is_wiped}));
    json!({
        "name": name,
        "dry_run": dry_run,
        "protected": reply.is_protected,
        "open_messages": reply.open_messages,
        "open_bytes": reply.open_bytes,
        "finished_messages": reply.finished_messages,
        "accounts": reply.accounts,
        "began_at": output::time(reply.began_at_ms),
        "removed_at": output::time(reply.ended_at_ms),
        "nodes": nodes.collect::<Vec<_>>(),
        "complete": reply.is_complete,
    })
}
