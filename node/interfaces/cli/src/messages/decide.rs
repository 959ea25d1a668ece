//! Decisions about mail: `holdfast mail hold`, `delete`, `bounce`, `redeliver` and the like.

use clap::{ArgGroup, Args};
use futures::stream::{self, BoxStream, StreamExt};
use holdfast_admin_proto::{MailDisposeReply, MailDisposeRequest, SomeNames};
use holdfast_mail::readable::{count_is, some_of};
use holdfast_operations::mail_search::State;
use serde_json::json;
use tonic::{Code, Response, Status};

use super::running::RunningAction;
use super::states::{self, FinishedStates, NotQueued, OpenStates};
use super::{Filter, check_ids};
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, confirm};

/// `--json` has all of them.
const TRANSFERS_NAMED_MAX: usize = 10;

#[derive(Args, Debug)]
pub(crate) struct Which {
    /// Ids from `mail list`
    #[arg(value_name = "ID", required_unless_present_any = ["filter", "state"])]
    ids: Vec<String>,
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// Only show how much mail that is, with some of its senders and recipients
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation; scripts need this without ids, and to bounce, discard or purge
    #[arg(long)]
    yes: bool,
}

/// The options for states that are a complete selection, without ids or a filter.
fn state_group<const N: usize>(options: [&'static str; N]) -> ArgGroup {
    ArgGroup::new("state").multiple(true).args(options)
}

#[derive(Args, Debug)]
#[command(group(state_group(["queued", "refused", "on_hold", "deleted"])))]
pub(crate) struct WhichOpen {
    #[command(flatten)]
    pub(crate) which: Which,
    #[command(flatten)]
    states: OpenStates,
}

#[derive(Args, Debug)]
#[command(group(state_group(["refused", "on_hold", "deleted"])))]
pub(crate) struct WhichQueued {
    #[command(flatten)]
    pub(crate) which: Which,
    /// Also select mail that is queued or on hold, not only refused mail; with another state, add only queued mail
    #[arg(long)]
    queued: bool,
    #[command(flatten)]
    states: NotQueued,
}

#[derive(Args, Debug)]
#[command(group(state_group(["finished", "delivered", "bounced", "dropped", "discarded", "missed", "since"])))]
pub(crate) struct WhichFinished {
    #[command(flatten)]
    pub(crate) which: Which,
    #[command(flatten)]
    states: FinishedStates,
}

/// The options of any decision.
pub(super) struct Decision {
    which: Which,
    states: Vec<State>,
    /// `--queued` without another state, for `bounce` and `discard`.
    also_queued: bool,
    finished: FinishedStates,
}

impl From<WhichOpen> for Decision {
    fn from(WhichOpen { which, states }: WhichOpen) -> Self {
        Self {
            which,
            states: states.others.states(states.queued),
            also_queued: false,
            finished: FinishedStates::default(),
        }
    }
}

impl From<WhichQueued> for Decision {
    fn from(asked: WhichQueued) -> Self {
        let also_queued = asked.queued && asked.states.states(false).is_empty();
        Self {
            which: asked.which,
            states: asked.states.states(asked.queued && !also_queued),
            also_queued,
            finished: FinishedStates::default(),
        }
    }
}

impl From<WhichFinished> for Decision {
    fn from(WhichFinished { which, states }: WhichFinished) -> Self {
        Self {
            which,
            states: states.states(),
            also_queued: false,
            finished: states,
        }
    }
}

pub(super) async fn run(
    client: &mut Client,
    how: &str,
    decision: Decision,
    output: Output,
) -> Result<(), Failure> {
    let which = &decision.which;
    check_ids(how, &which.ids)?;
    let mut selected = which.filter.request(client).await?;
    selected.states = states::words(&decision.states);
    decision.finished.narrow(client, &mut selected).await?;
    let mut asked = MailDisposeRequest {
        how: how.to_owned(),
        ids: which.ids.clone(),
        which: Some(selected),
        also_queued: decision.also_queued,
        dry_run: which.dry_run,
        by: std::env::var("SUDO_USER")
            .or_else(|_| std::env::var("USER"))
            .unwrap_or_default(),
    };
    let is_final = matches!(how, "bounce" | "discard" | "purge");
    let must_ask = !which.yes && (which.ids.is_empty() || is_final);
    let mut announced = 0;
    if must_ask && !which.dry_run {
        let Some(messages) = confirmed_messages(client, &mut asked).await? else {
            return output.line("Nothing was changed.");
        };
        announced = messages;
    }
    let reply = dispose(client, asked).await?;
    if output.is_json() {
        let value = json!({
            "how": how,
            "messages": reply.messages,
            "bytes": reply.bytes,
            "dry_run": which.dry_run,
            "without_content": reply.without_content,
            "forged": reply.forged,
            "shared": reply.shared,
            "shared_ids": reply.shared_ids,
            "in_transfer": reply.in_transfer,
            "unknown_nodes": reply.unknown_nodes,
            "domains": reply.domains.unwrap_or_default().first,
            "senders": reply.senders.unwrap_or_default().first,
            "recipients": reply.recipients.unwrap_or_default().first,
        });
        return output.json("mail-dispose/v1", &value);
    }
    let done = participle(how);
    let left = left_out(&reply) + &shared(how, &reply);
    if reply.messages == 0 && !which.ids.is_empty() {
        let why = match left.trim_start() {
            "" if announced > 0 => "the state of the mail has changed since the question",
            "" => why_none(how, &decision),
            left => left,
        };
        return Err(Failure::new(format!("no mail was {done}"), why)
            .exit(Exit::NotFound)
            .fix("see the state of the mail: holdfast mail show ID"));
    }
    let count = output::count(reply.messages, "message");
    let is_only_refused =
        matches!(how, "bounce" | "discard") && !decision.also_queued && decision.states.is_empty();
    let sentence = match (which.dry_run, reply.messages) {
        (_, 0) if is_only_refused && left.is_empty() => {
            format!(
                "No refused mail matches, so nothing was changed. To {how} queued mail too, add --queued."
            )
        }
        (true, _) => {
            let size = output::bytes(reply.bytes);
            format!("{count}, {size}, would be {done}. Nothing was changed.")
        }
        (false, 0) if !left.is_empty() => "Nothing was changed.".to_owned(),
        (false, 0) => format!("There is no such mail that can be {done}. Nothing was changed."),
        (false, _) => format!("{count} {done}.{}", advice(how)),
    };
    if which.dry_run {
        output.lines(&sample_lines(&reply))?;
    }
    output.line(sentence + &left)?;
    output.lines(&late_transfers(&reply))?;
    if reply.messages == 0
        && left.is_empty()
        && let Some(hint) = which.filter.hint()
    {
        output.line(hint)?;
    }
    if how == "redeliver" && which.ids.is_empty() && decision.states.contains(&State::Delivered) {
        output.line(
            "Delivered mail is kept only for a domain's --keep-delivered time, or for a day after a change of its primary. \
             Other mail is gone, and is not counted here.",
        )?;
    }
    Ok(())
}

async fn dispose(
    client: &mut Client,
    asked: MailDisposeRequest,
) -> Result<MailDisposeReply, Failure> {
    let done = participle(&asked.how);
    let action = RunningAction {
        failed: &format!("no mail was {done}"),
        done,
        dry_run: asked.dry_run,
        repeat: match asked.how.as_str() {
            "redeliver" => {
                "run the same command again to finish it; that also selects mail that has been redelivered and is \
                 finished again"
            }
            _ => "run the same command again to finish it",
        },
    };
    let mut reply = MailDisposeReply::default();
    let take = |page| {
        reply = page;
        reply.progress
    };
    action.follow(call(client, asked), take).await?;
    Ok(reply)
}

/// A node of 0.6.0 sends no progress, only the result.
async fn call(
    client: &mut Client,
    asked: MailDisposeRequest,
) -> Result<Response<BoxStream<'static, Result<MailDisposeReply, Status>>>, Status> {
    match client.mail_dispose_steps(asked.clone()).await {
        Err(status) if status.code() == Code::Unimplemented => {
            let response = client.mail_dispose(asked).await?;
            Ok(response.map(|reply| stream::iter([Ok(reply)]).boxed()))
        }
        steps => Ok(steps?.map(StreamExt::boxed)),
    }
}

/// Says which of the changed messages may still arrive.
fn late_transfers(reply: &MailDisposeReply) -> Vec<String> {
    let mut lines = Vec::new();
    if !reply.in_transfer.is_empty() {
        lines.push(format!(
            "{} already being transferred, and may still arrive: {}",
            count_is(reply.in_transfer.len() as u64, "message"),
            some_of(&reply.in_transfer, TRANSFERS_NAMED_MAX)
        ));
    }
    if !reply.unknown_nodes.is_empty() {
        lines.push(format!(
            "Running transfers of {} are not known. Such mail may still arrive.",
            output::plain(&reply.unknown_nodes.join(", "))
        ));
    }
    lines
}

/// Counts the mail in a dry run, and asks for confirmation. Narrows `asked`, so that later mail is not affected.
/// Returns `None` if the answer is no.
async fn confirmed_messages(
    client: &mut Client,
    asked: &mut MailDisposeRequest,
) -> Result<Option<u64>, Failure> {
    let look = MailDisposeRequest {
        dry_run: true,
        ..asked.clone()
    };
    let reply = dispose(client, look).await?;
    let count = output::count(reply.messages, "message");
    let done = participle(&asked.how);
    for line in sample_lines(&reply) {
        eprintln!("{line}");
    }
    if reply.shared > 0 {
        eprintln!("{}.", skipped(&reply));
    }
    if let Some(which) = &mut asked.which {
        which.received_before_ms = reply.now_ms;
    }
    // A script that selects by a filter must fail at its first run, and not at the first one that finds mail.
    if reply.messages == 0 && (!asked.ids.is_empty() || confirm::is_at_a_terminal()) {
        return Ok(Some(0));
    }
    let consequence = match asked.how.as_str() {
        "delete" => " Deleted mail can be restored within 24 hours.",
        "discard" => {
            " The senders are not notified. Discarded mail can be redelivered within 24 hours."
        }
        "bounce" => {
            " The senders are notified that their mail was not delivered. That cannot be undone."
        }
        "redeliver" => " Recipients who still have a message get a duplicate.",
        "purge" => " Purged mail is in no list, and cannot be redelivered.",
        _ => "",
    };
    let size = output::bytes(reply.bytes);
    let question = format!("{count}, {size}, will be {done}.{consequence}");
    let failed = format!("no mail was {done}");
    let is_confirmed = confirm::confirmed(&failed, &question, confirm::Stake::Mail)?;
    Ok(is_confirmed.then_some(reply.messages))
}

/// The domains of the selected mail, and some of its senders and recipients.
fn sample_lines(reply: &MailDisposeReply) -> Vec<String> {
    let line = |(title, names): (&str, &Option<SomeNames>)| {
        let names = names.as_ref().filter(|it| !it.first.is_empty())?;
        let more = if names.has_more { " and others" } else { "" };
        Some(format!(
            "{title:<9}{}{more}",
            output::plain(&names.first.join(", "))
        ))
    };
    let all = [
        ("Domains:", &reply.domains),
        ("From:", &reply.senders),
        ("To:", &reply.recipients),
    ];
    all.into_iter().filter_map(line).collect()
}

fn skipped(reply: &MailDisposeReply) -> String {
    format!(
        "{} left out, because other recipients would be affected",
        output::count(reply.shared, "message")
    )
}

/// Names the messages that were skipped for the sake of their other recipients.
fn shared(how: &str, reply: &MailDisposeReply) -> String {
    if reply.shared == 0 {
        return String::new();
    }
    let mut text = format!(
        "\n{}. To include them: holdfast mail {how} ID --domain DOMAIN",
        skipped(reply)
    );
    for id in &reply.shared_ids {
        text = text + "\n  " + id;
    }
    match reply.shared.saturating_sub(reply.shared_ids.len() as u64) {
        0 => text,
        more => format!("{text}\n  and {more} more"),
    }
}

/// Says how much of the selected mail stays unchanged, and why.
fn left_out(reply: &MailDisposeReply) -> String {
    let reasons = [
        (reply.without_content, "the content is gone"),
        (
            reply.forged,
            "the sender may be forged, and gets a bounce only if you name the id",
        ),
    ];
    let reasons = reasons.into_iter().filter(|(messages, _)| *messages > 0);
    reasons
        .map(|(messages, why)| format!(" {} left out: {why}.", output::count(messages, "message")))
        .collect()
}

fn participle(how: &str) -> &'static str {
    match how {
        "hold" => "put on hold",
        "release" => "released",
        "delete" => "deleted",
        "undelete" => "restored",
        "requeue" => "queued again",
        "discard" => "discarded",
        "redeliver" => "queued for redelivery",
        "dismiss" => "dismissed",
        "purge" => "purged",
        _ => "bounced",
    }
}

/// The sentence that follows the result of the decision `how`.
fn advice(how: &str) -> &'static str {
    match how {
        "hold" => " `holdfast mail release` ends the hold.",
        "release" | "redeliver" => " Delivery begins now, or when the primary is back.",
        "delete" => " `holdfast mail undelete` restores deleted mail within 24 hours.",
        "discard" => " The senders are not notified.",
        "dismiss" => " Dismissed mail stays listed, and raises no alert.",
        _ => "",
    }
}

/// Says why the decision `how` applies to none of the named messages.
fn why_none(how: &str, decision: &Decision) -> &'static str {
    let filter = &decision.which.filter;
    match how {
        _ if !decision.states.is_empty() || filter.to.is_some() => "the mail has no such recipient",
        _ if filter.from.is_some() => "the mail has another sender, or another state",
        "hold" => "only queued and refused mail can be put on hold",
        "release" => "only mail on hold can be released",
        "delete" => "the mail is deleted already",
        "undelete" => "only deleted mail can be restored",
        "requeue" => "only refused mail can be queued again",
        "redeliver" => {
            "only bounced, dropped and discarded mail is redelivered; for delivered mail, add --delivered"
        }
        "dismiss" => "only expired mail can be dismissed, and only once",
        "purge" => "only finished mail can be purged; `holdfast mail discard` finishes mail",
        _ if decision.also_queued => "deleted mail must be restored first",
        _ => "the mail was not refused; to include other mail, add --queued",
    }
}
