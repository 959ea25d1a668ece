//! `holdfast mail deliver`: starts the next attempt at once.

use clap::Args;
use holdfast_admin_proto::{DeliverReply, DeliverRequest};
use serde_json::json;

use super::running::RunningAction;
use super::{Filter, check_ids};
use crate::client::Client;
use crate::failure::Failure;
use crate::output::{self, Output};

#[derive(Args, Debug)]
pub(crate) struct WhichDomains {
    /// Ids from `mail list`
    #[arg(value_name = "ID", required_unless_present_any = ["filter", "all"])]
    ids: Vec<String>,
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// All queued mail of all domains, except paused domains
    #[arg(long, conflicts_with_all = ["filter", "ids"])]
    all: bool,
    /// Only show the domains and the number of their messages
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(
    client: &mut Client,
    which: WhichDomains,
    output: Output,
) -> Result<(), Failure> {
    check_ids("deliver", &which.ids)?;
    let asked = DeliverRequest {
        ids: which.ids,
        which: Some(which.filter.request(client).await?),
        dry_run: which.dry_run,
        all: which.all,
    };
    let action = RunningAction {
        failed: "delivery was not started",
        done: "scheduled for delivery",
        dry_run: which.dry_run,
        repeat: "run the same command again to finish it",
    };
    let mut reply = DeliverReply::default();
    let take = |page: DeliverReply| {
        reply.messages += page.messages;
        reply.paused += page.paused;
        reply.domains.extend(page.domains);
        page.progress
    };
    action.follow(client.deliver_pages(asked), take).await?;
    if output.is_json() {
        let value = json!({
            "domains": reply.domains,
            "messages": reply.messages,
            "paused_domains": reply.paused,
            "dry_run": which.dry_run,
        });
        return output.json("mail-deliver/v1", &value);
    }
    if reply.paused > 0 {
        let paused = output::count(reply.paused, "paused domain");
        output.line(format!(
            "The mail of {paused} is left out. See: holdfast domain list --state paused"
        ))?;
    }
    let domains = match reply.domains.as_slice() {
        [] if reply.paused > 0 => return Ok(()),
        [] if which.all => return output.line("No mail is queued. Mail on hold does not count."),
        [] => {
            return output
                .line("No such mail is queued. To try refused mail again: holdfast mail requeue");
        }
        [only] => only.clone(),
        more => output::count(more.len() as u64, "domain"),
    };
    let messages = output::count(reply.messages, "message");
    output.line(if which.dry_run {
        format!("Delivery of {messages} for {domains} would begin. Nothing was changed.")
    } else {
        format!("Delivery of {messages} for {domains} begins now.")
    })
}
