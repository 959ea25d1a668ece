//! `holdfast mail …`: lists, shows and traces messages, and changes their state.

mod decide;
mod deliver;
mod export;
pub(crate) mod fates;
mod filter;
mod list;
mod listing;
mod running;
mod show;
mod states;
mod trace;

use clap::Subcommand;
use holdfast_mail::{Domain, MessageId};

use crate::cli::Global;
use crate::cli::values::Past;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::status;
use decide::{Decision, WhichFinished, WhichOpen, WhichQueued};
use deliver::WhichDomains;
use export::ExportMail;
use filter::Filter;
use list::ListMail;
use trace::TraceMail;

const LIST: &str = r#"Examples:
  holdfast mail list --domain example.org --queued
  holdfast mail list --search 'ann@sender.example invoice'
  holdfast mail list --on-hold
  holdfast mail list --refused --reply 'user unknown' --json
  holdfast mail list --domain example.org --finished --since 2d"#;

const TRACE: &str = r#"Examples:
  holdfast mail trace 01J8ZQ4T6V0W8X2Y4Z6A8B0C2D
  holdfast mail trace --from ann@sender.example --to joe@ --since 2h"#;

const EXPORT: &str = r#"Examples:
  holdfast mail export 01J8ZQ4T6V0W8X2Y4Z6A8B0C2D > message.eml
  holdfast mail export --domain example.org --maildir example.org
  holdfast mail export --to ann@example.org --queued --mbox ann.mbox"#;

const DELIVER: &str = r#"Examples:
  holdfast mail deliver --domain example.org
  holdfast mail deliver --all   # as postqueue -f"#;

const BOUNCE: &str = r#"Example:
  holdfast mail bounce --domain example.org --dry-run"#;

const DELETE: &str = r#"Examples:
  holdfast mail delete --from @spammer.example --dry-run
  holdfast mail delete --from @spammer.example"#;

const REDELIVER: &str = r#"Examples:
  holdfast mail redeliver --domain example.org --dry-run
  holdfast mail redeliver --domain example.org --delivered --since '2026-12-18 02:00'"#;

pub(crate) const UNDO: &str = "\
To undo:
  hold              release
  delete            undelete, within 24 hours
  discard, bounce   redeliver, while the mail is kept; a sender that was notified stays notified
  purge             nothing brings the mail back";

#[derive(Debug, Subcommand)]
pub(crate) enum Mail {
    /// List mail in the queue or finished mail, by domain, oldest first
    ///
    /// Mail in the queue is queued, refused, on hold or deleted.
    #[command(after_help = LIST)]
    List(ListMail),
    /// Show one message, and why it is waiting or what its outcome was
    ///
    /// It also shows its recipients, its header, and which nodes have it.
    Show {
        /// Id from `mail list`
        id: String,
    },
    /// Show the history of messages, from all nodes
    ///
    /// It includes clients, rejections, delivery attempts with their replies, and decisions by people. By default,
    /// nodes keep 30 days.
    #[command(after_help = TRACE)]
    Trace(TraceMail),
    /// Write one message to standard output, or many to an mbox or a Maildir
    ///
    /// It needs the admin role, and the audit and the customer's log record it. Without an option for a state, it
    /// selects all mail whose content is kept, except deleted and discarded mail. It works without a quorum.
    #[command(after_help = EXPORT)]
    Export(ExportMail),
    /// Try delivery now, without waiting for the next attempt
    ///
    /// For one domain, or for all domains with matching mail. Mail on hold is not delivered.
    #[command(after_help = DELIVER)]
    #[command(alias = "flush")]
    #[command(
        override_usage = "holdfast mail deliver --all | --domain <DOMAIN> | <ID>... [OPTIONS]"
    )]
    Deliver(WhichDomains),
    /// Try refused mail again, as if it had just arrived
    Requeue(WhichOpen),
    /// Discard refused mail, or with --queued other mail too, without notifying its senders
    ///
    /// `redeliver` brings it back within 24 hours.
    Discard(WhichQueued),
    /// Bounce refused mail, or with --queued other mail too, to its senders
    #[command(after_help = BOUNCE)]
    Bounce(WhichQueued),
    /// Put mail on hold: it is neither delivered nor bounced until `release`
    Hold(WhichOpen),
    /// Release mail on hold, so that it is delivered
    Release(WhichOpen),
    /// Delete mail, without notifying its senders; `undelete` restores it within 24 hours
    #[command(after_help = DELETE)]
    Delete(WhichOpen),
    /// Restore deleted mail
    Undelete(WhichOpen),
    /// Queue finished mail again
    ///
    /// That is bounced, dropped and discarded mail, or with --delivered the kept copies.
    #[command(after_help = REDELIVER)]
    Redeliver(WhichFinished),
    /// Mark expired mail as seen, which clears its alert; the mail stays listed
    Dismiss(WhichFinished),
    /// Remove finished mail permanently, which frees its disk space
    Purge(WhichFinished),
}

pub(crate) async fn run(global: &Global, command: Mail, output: Output) -> Result<Exit, Failure> {
    let filter = match &command {
        Mail::List(which) => Some(&which.filter),
        Mail::Export(which) => Some(&which.filter),
        Mail::Deliver(which) => Some(&which.filter),
        Mail::Discard(of) | Mail::Bounce(of) => Some(&of.which.filter),
        Mail::Requeue(of)
        | Mail::Hold(of)
        | Mail::Release(of)
        | Mail::Delete(of)
        | Mail::Undelete(of) => Some(&of.which.filter),
        Mail::Redeliver(of) | Mail::Dismiss(of) | Mail::Purge(of) => Some(&of.which.filter),
        Mail::Show { .. } | Mail::Trace(_) => None,
    };
    let domain = filter.and_then(|filter| filter.domain.clone());
    let done = dispatch(global, command, output).await.map(|()| Exit::Done);
    done.map_err(|failure| match &domain {
        Some(domain) => failure.about("domain", domain),
        None => failure,
    })
}

async fn dispatch(global: &Global, command: Mail, output: Output) -> Result<(), Failure> {
    let mut client = client::connect(global).await?;
    let (how, decision): (_, Decision) = match command {
        Mail::List(which) => return list::run(&mut client, which, output).await,
        Mail::Show { id } => {
            check_ids("show", std::slice::from_ref(&id))?;
            return show::run(&mut client, id, output).await;
        }
        Mail::Export(which) => return export::run(&mut client, which, output).await,
        Mail::Trace(asked) => return trace::run(&mut client, asked, output).await,
        Mail::Deliver(which) => return deliver::run(&mut client, which, output).await,
        Mail::Hold(which) => ("hold", which.into()),
        Mail::Release(which) => ("release", which.into()),
        Mail::Delete(which) => ("delete", which.into()),
        Mail::Undelete(which) => ("undelete", which.into()),
        Mail::Requeue(which) => ("requeue", which.into()),
        Mail::Discard(which) => ("discard", which.into()),
        Mail::Bounce(which) => ("bounce", which.into()),
        Mail::Redeliver(which) => ("redeliver", which.into()),
        Mail::Dismiss(which) => ("dismiss", which.into()),
        Mail::Purge(which) => ("purge", which.into()),
    };
    decide::run(&mut client, how, decision, output).await
}

/// Refuses a domain or an address in the place of an id, and says what to run.
fn check_ids(verb: &str, ids: &[String]) -> Result<(), Failure> {
    for text in ids.iter().filter(|text| text.parse::<MessageId>().is_err()) {
        let verb = if verb == "show" { "list" } else { verb };
        let (what, option) = if text.contains('@') && verb == "trace" {
            (
                "an address",
                format!("--to {text}   (or --from, or --message-id)"),
            )
        } else if text.contains('@') {
            ("an address", format!("--to {text}   (or --from)"))
        } else if !text.contains('.') || Domain::parse(text).is_err() {
            continue;
        } else if verb == "trace" {
            ("a domain", format!("--to @{text}"))
        } else {
            ("a domain", format!("--domain {text}"))
        };
        let meant = format!("{text:?} is {what}, not an id. Run: holdfast mail {verb} {option}");
        return Err(Failure::new(meant, "").exit(Exit::Usage));
    }
    Ok(())
}

/// The time on the node's clock, which a moment such as 05:00 needs. Zero if no option needs it.
async fn now_for(client: &mut Client, times: [Option<Past>; 2]) -> Result<u64, Failure> {
    let mut times = times.into_iter().flatten();
    if times.all(|time| matches!(time, Past::Ago(_))) {
        Ok(0)
    } else {
        Ok(status::ask(client).await?.now_ms)
    }
}

/// Translates the names of states on the wire into the words of the command line.
fn word_of(state: &str) -> &str {
    match state {
        "held" => "queued",
        "kept back" => "on hold",
        state => state,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_or_an_address_in_the_place_of_an_id_is_answered_with_what_to_type() {
        let reported = |verb: &str, text: &str| {
            let checked = check_ids(verb, &[text.to_owned()]);
            checked.err().map(|failure| failure.to_string())
        };
        for (verb, text, line) in [
            (
                "deliver",
                "shop.example",
                "error: \"shop.example\" is a domain, not an id. Run: holdfast mail deliver --domain shop.example",
            ),
            (
                "trace",
                "shop.example",
                "error: \"shop.example\" is a domain, not an id. Run: holdfast mail trace --to @shop.example",
            ),
            (
                "show",
                "ann@shop.example",
                "error: \"ann@shop.example\" is an address, not an id. Run: holdfast mail list --to ann@shop.example   (or --from)",
            ),
        ] {
            assert_eq!(reported(verb, text).as_deref(), Some(line));
        }
        assert_eq!(reported("show", "01J8ZQ4T6V0W8X2Y4Z6A8B0C2D"), None);
        // Other malformed ids are left to the node.
        assert_eq!(reported("show", "nonsense"), None);
    }
}
