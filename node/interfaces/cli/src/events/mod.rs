//! `holdfast events`: current problems, and changes as they happen.

pub(crate) mod notify;

use clap::Args;
use holdfast_admin_proto::{Event, EventsRequest};
use serde_json::{Value, json};

use crate::cli::Global;
use crate::client;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

const EXAMPLES: &str = r#"Examples:
  holdfast events
  holdfast events --follow --json"#;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Events {
    /// Print each further change until interrupted
    #[arg(long)]
    follow: bool,
    /// Not supported: other commands show the history
    #[arg(long, value_name = "TIME", hide = true)]
    since: Option<String>,
}

pub(crate) async fn run(global: &Global, asked: Events, output: Output) -> Result<Exit, Failure> {
    let Events { follow, since } = asked;
    if let Some(since) = since {
        let text = format!(
            "`events` lists the problems of this moment. For earlier changes, run: holdfast audit   (for mail: \
             holdfast mail trace --since {since})"
        );
        return Err(Failure::new(text, "").exit(Exit::Usage));
    }
    let failed = "the events could not be read";
    let mut client = client::connect(global).await?;
    // Programs rely on an event for each domain.
    let by_primary = !output.is_json();
    let asked = EventsRequest { follow, by_primary };
    let mut events = client::untimed(failed, client.events(asked).await)?;
    let mut exit = Exit::Done;
    let mut has_remarks = false;
    while let Some(event) = client::next(failed, &mut events).await? {
        output.result("event/v1", &as_json(&event), &line(&event))?;
        has_remarks |= event.remark;
        if !event.good {
            exit = Exit::Unhealthy;
        }
    }
    if follow {
        return Err(Failure::new(failed, "the node closed the connection")
            .exit(Exit::Unreachable)
            .fix("ask another node"));
    }
    if !output.is_json() {
        if has_remarks {
            eprintln!(
                "The warnings are from the daily check, and stay until the next one. To see what is true now: holdfast doctor --cluster"
            );
        } else if exit == Exit::Done {
            eprintln!("No problem. To see changes as they happen: holdfast events --follow");
        }
    }
    Ok(exit)
}

fn line(event: &Event) -> String {
    let at = output::rfc3339(event.at_ms).unwrap_or_default();
    let mark = match (event.remark, event.good) {
        (true, _) => "  warning: ",
        (false, true) => "  ",
        (false, false) => "! ",
    };
    let page = match event.alert.as_str() {
        "" => String::new(),
        alert => format!("  [{alert}]"),
    };
    output::plain(&format!("{at:<24}  {mark}{}{page}", event.text))
}

fn as_json(event: &Event) -> Value {
    let mut json = json!({
        "at": output::rfc3339(event.at_ms),
        "kind": event.kind,
        "good": event.good,
        "colour": output::non_empty(&event.colour),
        "text": event.text,
        "node": output::non_empty(&event.node),
        "domain": output::non_empty(&event.domain),
        "primary": output::non_empty(&event.primary),
        "alert": output::non_empty(&event.alert),
    });
    if event.remark {
        json["remark"] = json!(true);
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_a_line_with_the_page_of_its_alert() {
        let event = Event {
            at_ms: 1_709_210_096_789,
            kind: "node_unreachable".to_owned(),
            text: "n3 does not answer: \u{1b}[2J".to_owned(),
            node: "n3".to_owned(),
            alert: "HoldfastNodeDown".to_owned(),
            ..Event::default()
        };
        assert_eq!(
            line(&event),
            "2024-02-29T12:34:56.789Z  ! n3 does not answer:  [2J  [HoldfastNodeDown]"
        );
        assert_eq!(as_json(&event)["domain"], Value::Null);
    }
}
