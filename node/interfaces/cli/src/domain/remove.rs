//! `holdfast domain remove` and `domain cancel`.

use holdfast_admin_proto::{DomainName, DomainRemoveReply};
use serde_json::json;
use tonic::{Code, Response};

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::confirm::{Stake, confirmed};
use crate::output::{self, Output, progress};

pub(super) async fn run(
    client: &mut Client,
    name: &str,
    dry_run: bool,
    yes: bool,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("{name} was not removed");
    let asked = |dry_run| DomainName {
        name: name.to_owned(),
        dry_run,
    };
    // Count the finished mail in a dry run. A long removal takes several calls, and the last counts only the rest.
    let must_ask = !dry_run && !yes;
    let DomainRemoveReply {
        finished_messages: finished,
        is_in_zone,
        is_order,
    } = match client::answer(&failed, client.domain_remove(asked(true))).await {
        Ok(reply) => reply,
        // Do not ask the operator to confirm a removal that would be refused.
        Err(failure) if dry_run || must_ask => return Err(failure),
        // The dry run may have read a stale state. The real removal goes through the Raft log, and decides.
        Err(_) => DomainRemoveReply::default(),
    };
    output.warn(is_in_zone.then(|| {
        format!("the MX records of {name} still name this cluster. Remove them: the nodes defer its mail")
    }));
    let with_it = |verb: &str| match finished {
        0 => String::new(),
        _ => format!(
            " Its finished mail {verb} with it, and cannot be redelivered: {}.",
            output::count(finished, "message")
        ),
    };
    if must_ask {
        let follows = format!(
            "Every node defers mail for {name} from then on, and queues none. Take this \
             cluster's hosts out of its MX records first. Its settings and its list of recipients are forgotten.{}",
            with_it("goes")
        );
        if !confirmed(&failed, &follows, Stake::of_messages(finished))? {
            return output.line("Nothing was changed.");
        }
    }
    let mut must_repeat = !dry_run;
    while must_repeat {
        let call = async {
            match client.domain_remove(asked(false)).await {
                Err(status) if status.code() == Code::Aborted => Ok(Response::new(true)),
                answer => answer.map(|_| Response::new(false)),
            }
        };
        must_repeat = client::answer(&failed, call).await?;
        if must_repeat {
            progress::on_stderr("purging its finished mail");
        }
    }
    let value = json!({"name": name, "dry_run": dry_run, "finished_messages": finished, "in_zone": is_in_zone});
    let text = if dry_run {
        let with_it = with_it("would go");
        format!("{name} could be removed.{with_it} Nothing was changed.")
    } else if is_order {
        format!("The order for {name} is removed. No mail was deleted.")
    } else {
        let with_it = with_it("went");
        format!("{name} removed; no mail for it is accepted from now on.{with_it}")
    };
    output.result("domain-remove/v1", &value, &text)
}

pub(super) async fn cancel(
    client: &mut Client,
    name: String,
    yes: bool,
    output: Output,
) -> Result<(), Failure> {
    let asked = client::by_name(&name);
    let failed = format!("{name} was not cancelled");
    let messages = match client::answer(&failed, client.domain_get(asked.clone())).await {
        Ok(shown) => Some(shown.stored_messages),
        Err(failure) if !yes => return Err(failure),
        // The cancellation reports the error.
        Err(_) => None,
    };
    let waiting = messages
        .filter(|it| *it > 0)
        .map(|it| format!("Its queue has {}. ", output::count(it, "message")));
    let follows = waiting.unwrap_or_default()
        + "Mail that is not delivered within a day expires, and then the domain is removed.";
    let question = format!("{name} accepts no more mail, and is no longer billed. {follows}");
    if !yes
        && !confirmed(
            &failed,
            &question,
            Stake::of_messages(messages.unwrap_or(0)),
        )?
    {
        return output.line("Nothing was changed.");
    }
    client::answer(&failed, client.domain_cancel(asked)).await?;
    let text =
        format!("{name} is cancelled. {follows} To undo that: holdfast domain resume {name}");
    output.result(
        "domain-cancel/v1",
        &json!({"name": name, "held_messages": messages}),
        &text,
    )
}
