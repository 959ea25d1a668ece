//! `holdfast domain setup`: prints instructions for configuring the primary, or sends it a test message.

use clap::Args;
use holdfast_admin_proto::{
    DomainGuideReply, DomainGuideRequest, DomainTestReply, DomainTestRequest, GuideStep,
};
use holdfast_operations::domains::setup::Product;
use serde_json::json;

use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

/// The width at which a step's text is wrapped.
const COLUMNS: usize = 76;

#[derive(Args, Debug)]
pub(crate) struct Setup {
    /// The domain
    pub(super) name: String,
    /// The product that the server runs [default: that of the primary, if its name reveals it]
    #[arg(long = "for", value_name = "PRODUCT", value_parser = Product::ALL.map(Product::word))]
    product: Option<String>,
    /// Send a test message to this mailbox, and print the primary's reply (exit 3 unless it accepts the
    /// message)
    #[arg(long, value_name = "ADDRESS")]
    test: Option<String>,
}

pub(super) async fn run(
    client: &mut Client,
    asked: &Setup,
    output: Output,
) -> Result<Exit, Failure> {
    match &asked.test {
        None => guide(client, asked, output).await,
        Some(address) => test(client, asked, address, output).await,
    }
}

async fn ask_guide(client: &mut Client, asked: &Setup) -> Result<DomainGuideReply, Failure> {
    let request = DomainGuideRequest {
        name: asked.name.clone(),
        product: asked.product.clone().unwrap_or_default(),
    };
    let failed = format!("the steps for {} are not known", asked.name);
    client::answer(&failed, client.domain_guide(request)).await
}

async fn guide(client: &mut Client, asked: &Setup, output: Output) -> Result<Exit, Failure> {
    let guide = ask_guide(client, asked).await?;
    if output.is_json() {
        let steps = guide.steps.iter();
        let steps = steps.map(|step| json!({"text": step.text, "paste": step.paste}));
        let value = json!({
            "name": asked.name,
            "product": guide.product,
            "steps": steps.collect::<Vec<_>>(),
            "signs": guide.signs,
            "warnings": guide.warnings,
        });
        output.json("domain-setup/v1", &value)?;
        return Ok(Exit::Done);
    }
    output.line(format!("{} for {}", guide.title, asked.name))?;
    for (number, step) in (1..).zip(&guide.steps) {
        output.lines(&step_lines(number, step))?;
    }
    output.line("")?;
    output.line("Then send a test message to a mailbox:")?;
    output.line("")?;
    output.line(format!(
        "    holdfast domain setup {} --for {} --test postmaster@{}",
        asked.name, guide.product, asked.name
    ))?;
    for warning in &guide.warnings {
        eprintln!("warning: {}", output::plain(warning));
    }
    Ok(Exit::Done)
}

fn step_lines(number: usize, step: &GuideStep) -> Vec<String> {
    let mut lines = vec![String::new()];
    let mut begin = format!("{number}.");
    for line in output::wrapped(&step.text, COLUMNS) {
        lines.push(format!("{begin:<4}{line}"));
        begin.clear();
    }
    if !step.paste.is_empty() {
        lines.push(String::new());
        lines.extend(step.paste.lines().map(|line| format!("        {line}")));
    }
    lines
}

/// Sends a test message, and says what became of it.
async fn test(
    client: &mut Client,
    asked: &Setup,
    address: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let request = DomainTestRequest {
        name: asked.name.clone(),
        address: address.to_owned(),
    };
    // This call has no time limit, because the primary may take a minute to answer.
    let tested = client.domain_test(request).await;
    let tested = client::untimed("no test message was sent", tested)?;
    if output.is_json() {
        let value = json!({
            "name": asked.name,
            "address": address,
            "id": tested.id,
            "outcome": tested.outcome,
            "reply": tested.reply,
            "server": tested.server,
            "node": tested.node,
        });
        output.json("domain-test/v1", &value)?;
    } else {
        output.line(outcome(&tested))?;
        // The guide fails if the server's product is unknown. Then there are no hints about the header.
        if tested.outcome != "queued"
            && let Ok(guide) = ask_guide(client, asked).await
        {
            output.line("What to look for in the header:")?;
            for sign in &guide.signs {
                for (at, line) in output::wrapped(sign, COLUMNS).iter().enumerate() {
                    let begin = if at == 0 { "-" } else { " " };
                    output.line(format!("{begin} {line}"))?;
                }
            }
        }
    }
    Ok(match tested.outcome.as_str() {
        "accepted" => Exit::Done,
        _ => Exit::Unhealthy,
    })
}

/// What became of a test message, in a sentence.
fn outcome(tested: &DomainTestReply) -> String {
    let id = &tested.id;
    let reply = output::plain(&tested.reply);
    let reply = match reply.as_str() {
        "" => String::new(),
        reply => format!(": {reply}"),
    };
    match tested.outcome.as_str() {
        "accepted" => format!("Accepted by {}, from {}{reply}", tested.server, tested.node),
        "refused" => format!("Refused by {}, from {}{reply}", tested.server, tested.node),
        "queued" => {
            format!("Not delivered yet{reply}\nIt is tried again: holdfast mail trace {id}")
        }
        _ => format!("It has left the queue, and the reply is not known: holdfast mail trace {id}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_numbered_and_what_to_paste_stands_apart() {
        let step = GuideStep {
            text: "Have Postfix read its files again, ".repeat(3),
            paste: "postfix reload\npostfix status".to_owned(),
        };
        let lines = step_lines(2, &step);
        assert!(lines[1].starts_with("2.  Have Postfix"), "{lines:?}");
        assert!(lines[2].starts_with("    "), "{lines:?}");
        assert_eq!(
            lines[lines.len() - 2..],
            ["        postfix reload", "        postfix status"]
        );
    }

    #[test]
    fn the_primarys_reply_is_told() {
        let mut tested = DomainTestReply {
            id: "ID".to_owned(),
            outcome: "accepted".to_owned(),
            reply: "250 2.0.0 Ok: queued as 4F".to_owned(),
            server: "192.0.2.25:25".to_owned(),
            node: "fra1".to_owned(),
        };
        assert_eq!(
            outcome(&tested),
            "Accepted by 192.0.2.25:25, from fra1: 250 2.0.0 Ok: queued as 4F"
        );
        "queued".clone_into(&mut tested.outcome);
        tested.reply.clear();
        assert!(outcome(&tested).starts_with("Not delivered yet\n"));
    }
}
