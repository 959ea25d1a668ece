//! `holdfast domain pause`: no mail is delivered while the primary is restored.

use std::time::Duration;

use clap::Args;
use holdfast_admin_proto::{Domain as Shown, DomainPauseRequest};
use holdfast_mail::Timestamp;
use holdfast_mail::readable::{exact_span, some_of};
use holdfast_operations::domains::by_primary::PrimarySelector;

use super::as_json;
use super::selection::{self, BulkRun, CHANGES_AT_A_TIME, NAMED_MAX, NameOrPrimary};
use crate::cli::values::duration_ms;
use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::confirm::{Stake, confirmed};
use crate::output::{self, Output};

#[derive(Debug, Args)]
pub(crate) struct Pause {
    #[command(flatten)]
    pub(super) which: NameOrPrimary,
    /// End the pause automatically after this time: 1m to 7d. Repeat the command to extend the pause
    #[arg(long = "for", value_name = "TIME", value_parser = duration_ms, required_unless_present = "end")]
    for_ms: Option<u64>,
    /// End the pause now. The queue lifetime and the probation start again
    #[arg(long, conflicts_with = "for_ms")]
    end: bool,
    /// With --primary, do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(client: Client, asked: Pause, output: Output) -> Result<(), Failure> {
    if let Some(primary) = &asked.which.primary {
        return run_for_server(&client, primary, &asked, output).await;
    }
    let name = asked.which.name();
    let domain = pause(client, name.to_owned(), asked.for_ms).await?;
    let text = result_text(name, "Its", domain.paused_until_ms);
    output.result("domain/v1", &as_json(&domain), &text)
}

/// Without a time, ends the pause.
async fn pause(mut client: Client, name: String, for_ms: Option<u64>) -> Result<Shown, Failure> {
    let failed = match for_ms {
        None => format!("the pause of {name} was not ended"),
        Some(_) => format!("{name} was not paused"),
    };
    let asked = DomainPauseRequest { name, for_ms };
    client::answer(&failed, client.domain_pause(asked)).await
}

fn result_text(subject: &str, whose: &str, until_ms: u64) -> String {
    match until_ms {
        0 => format!("Delivery for {subject} is not paused."),
        until => format!(
            "Delivery for {subject} is paused until {}. {whose} mail is queued, and does not expire.",
            Timestamp(until).minute()
        ),
    }
}

async fn run_for_server(
    client: &Client,
    primary: &PrimarySelector,
    asked: &Pause,
    output: Output,
) -> Result<(), Failure> {
    let failed = "no domain was changed";
    let (wanted, verb): (fn(&Shown) -> bool, _) = if asked.end {
        (|domain| domain.paused_until_ms > 0, "resumed")
    } else {
        (selection::is_proven, "paused")
    };
    let names = selection::names(client, primary, failed, wanted).await?;
    if names.is_empty() {
        output.remark(&format!("No domain with the primary {primary} is paused."));
        return Ok(());
    }
    let domains = output::count(names.len() as u64, "domain");
    let listed = format!("{domains} ({})", some_of(&names, NAMED_MAX));
    let follows = match asked.for_ms.map(Duration::from_millis) {
        Some(time) => format!("This pauses {listed} for {}.", exact_span(time)),
        None => format!("This ends the pause of {listed}, and delivers the queued mail."),
    };
    if !asked.yes && !confirmed(failed, &follows, Stake::NoMail)? {
        return output.line("Nothing was changed.");
    }
    let mut until_ms = 0;
    let work = |name| pause(client.clone(), name, asked.for_ms);
    let show = |_: &str, domain: Shown| {
        until_ms = until_ms.max(domain.paused_until_ms);
        if !output.is_json() {
            return Ok(());
        }
        output.json("domain/v1", &as_json(&domain))
    };
    let run = BulkRun::of(verb, names, CHANGES_AT_A_TIME, work, show).await?;
    run.finish()?;
    if output.is_json() {
        return Ok(());
    }
    output.line(result_text(&listed, "The", until_ms))
}
