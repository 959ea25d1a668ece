//! `holdfast domain pause`: no mail is delivered while the primary is restored.

use clap::Args;
use holdfast_admin_proto::DomainPauseRequest;
use holdfast_mail::Timestamp;

use super::as_json;
use crate::cli::values::duration_ms;
use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// The domain
    pub(super) name: String,
    /// End the pause automatically after this time: 1m to 7d. Repeat the command to extend the pause
    #[arg(long = "for", value_name = "TIME", value_parser = duration_ms, required_unless_present = "end")]
    for_ms: Option<u64>,
    /// End the pause now. The queue lifetime and the probation start again
    #[arg(long, conflicts_with = "for_ms")]
    end: bool,
}

pub(super) async fn run(client: &mut Client, asked: Pause, output: Output) -> Result<(), Failure> {
    let Pause { name, for_ms, end } = asked;
    let failed = if end {
        format!("the pause of {name} was not ended")
    } else {
        format!("{name} was not paused")
    };
    let asked = DomainPauseRequest {
        name: name.clone(),
        for_ms,
    };
    let domain = client::answer(&failed, client.domain_pause(asked)).await?;
    let text = match domain.paused_until_ms {
        0 => format!("Delivery for {name} is not paused."),
        until => format!(
            "Delivery for {name} is paused until {}. Its mail is queued, and does not expire.",
            Timestamp(until).minute()
        ),
    };
    output.result("domain/v1", &as_json(&domain), &text)
}
