//! `holdfast sender`: blocks and allows senders, sender domains and client networks.

use clap::{Args, Subcommand};
use holdfast_admin_proto::sender_change_request::Action;
use holdfast_admin_proto::{SenderChangeRequest, SenderListRequest};
use holdfast_mail::Timestamp;
use serde_json::json;

use crate::cli::Global;
use crate::cli::values::duration_ms;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

const BLOCK_EXAMPLES: &str = "\
Examples:
  holdfast sender block news@flood.example --for 7d
  holdfast sender block flood.example 203.0.113.0/24 --domain example.org";

#[derive(Debug, Subcommand)]
pub(crate) enum Sender {
    /// Reject new mail from senders or clients, with 550
    ///
    /// A block always wins over an entry that allows. It does not apply to customers who have logged in, nor to mail
    /// for a node's own postmaster. Queued mail stays: see `holdfast mail delete`.
    #[command(after_help = BLOCK_EXAMPLES)]
    Block(NewEntries),
    /// Let senders or clients skip the spam filters and DNS blocklists
    ///
    /// All other checks still apply. An address or a domain counts only for mail that passes SPF or DKIM for it.
    Allow(NewEntries),
    /// Remove entries from the list
    #[command(alias = "unblock")]
    Remove(Entries),
    /// List the blocked and allowed senders and clients
    List {
        /// Only the entries that apply to this domain: its own, and those for all domains
        #[arg(long)]
        domain: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Entries {
    /// An envelope sender's address, its domain (with all subdomains), or a client's IP address or network
    #[arg(required = true, value_name = "ENTRY")]
    senders: Vec<String>,
    /// The entries are for mail to this domain [default: all domains]
    #[arg(long)]
    domain: Option<String>,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct NewEntries {
    #[command(flatten)]
    entries: Entries,
    /// The entries expire after this time, such as 12h or 7d [default: never]
    #[arg(long = "for", value_name = "TIME", value_parser = duration_ms)]
    for_ms: Option<u64>,
}

pub(crate) async fn run(global: &Global, command: Sender, output: Output) -> Result<Exit, Failure> {
    let client = &mut client::connect(global).await?;
    match command {
        Sender::Block(new) => change(client, Action::Block, new.entries, new.for_ms, output).await,
        Sender::Allow(new) => change(client, Action::Allow, new.entries, new.for_ms, output).await,
        Sender::Remove(entries) => change(client, Action::Remove, entries, None, output).await,
        Sender::List { domain } => list(client, domain, output).await,
    }?;
    Ok(Exit::Done)
}

async fn change(
    client: &mut Client,
    action: Action,
    entries: Entries,
    for_ms: Option<u64>,
    output: Output,
) -> Result<(), Failure> {
    let request = SenderChangeRequest {
        action: action.into(),
        senders: entries.senders,
        domain: entries.domain.clone(),
        for_ms,
        dry_run: entries.dry_run,
    };
    let failed = "the change of the sender list failed";
    let reply = client::answer(failed, client.sender_change(request)).await?;
    let value = json!({
        "entries": reply.entries,
        "existing": reply.existing,
        "domain": entries.domain,
        "until": output::time(reply.until_ms),
        "dry_run": entries.dry_run,
    });
    output.result("sender-change/v1", &value, &reply.lines.join("\n"))?;
    output.warn(reply.warnings);
    Ok(())
}

async fn list(client: &mut Client, domain: Option<String>, output: Output) -> Result<(), Failure> {
    let failed = "the sender list was not read";
    let mut pages = client::pages(failed, client.sender_list(SenderListRequest { domain })).await?;
    let mut list = output.list("sender/v1", &["ENTRY", "ACTION", "FOR", "UNTIL"], &[]);
    while let Some(page) = pages.next(failed).await? {
        for entry in page.entries {
            let action = if entry.is_allowed { "allow" } else { "block" };
            let until = match entry.until_ms {
                0 => "-".to_owned(),
                until => Timestamp(until).minute(),
            };
            let scope = entry.domain.as_deref().unwrap_or("all domains");
            let row = vec![entry.sender.as_str(), action, scope, until.as_str()];
            let value = || {
                json!({
                    "entry": entry.sender,
                    "kind": entry.kind,
                    "action": action,
                    "domain": entry.domain,
                    "added": output::time(entry.added_at_ms),
                    "until": output::time(entry.until_ms),
                })
            };
            list.add(value, row)?;
        }
    }
    list.end("No sender is blocked or allowed.")
}
