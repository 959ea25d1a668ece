//! `holdfast mail trace`: the history of messages.

use clap::Args;
use holdfast_admin_proto::{HistoryGap, MailTraceReply, MailTraceRequest, Traced};
use holdfast_mail::{Timestamp, typed};
use holdfast_reports::trace::{gaps, words};
use serde_json::{Value, json};

use crate::cli::values::{self, Past};
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

#[derive(Args, Debug)]
pub(crate) struct TraceMail {
    /// Ids from `mail list`, or from the reply to the sender (`250 … Ok: ID`)
    #[arg(value_name = "ID", required_unless_present = "traced")]
    pub(crate) ids: Vec<String>,
    #[command(flatten)]
    pub(crate) which: Selection,
    /// Only what happened after: 2h (ago), 05:00, "yesterday 14:30", 2026-12-18, … (UTC) [default: 1d without
    /// an ID or Message-ID]. Queued mail is shown however old it is
    #[arg(long, value_name = "TIME", value_parser = values::past)]
    pub(crate) since: Option<Past>,
    /// Only what happened before this time, in the same forms
    #[arg(long, value_name = "TIME", value_parser = values::past)]
    pub(crate) until: Option<Past>,
}

/// Selects mail without ids. Each further option narrows the selection.
#[derive(Args, Debug)]
#[group(id = "traced", multiple = true)]
pub(crate) struct Selection {
    /// Only mail with this envelope sender: an address, a domain, or part of an address
    #[arg(long, value_name = "TEXT")]
    pub(crate) from: Option<String>,
    /// Only mail to this recipient, in the same forms
    #[arg(long, value_name = "TEXT")]
    pub(crate) to: Option<String>,
    /// Only clients with this address
    #[arg(long, value_name = "IP")]
    pub(crate) client: Option<std::net::IpAddr>,
    /// Only the message with this Message-ID field
    #[arg(long, value_name = "ID")]
    pub(crate) message_id: Option<String>,
}

/// How far back a search without ids goes.
const SINCE_DEFAULT_MS: u64 = 24 * 3600 * 1000;

/// What to do if a node has more than fits into one answer.
const NARROW: &str = "narrow the search with --since and --until";

pub(super) async fn run(
    client: &mut Client,
    mut asked: TraceMail,
    output: Output,
) -> Result<(), Failure> {
    if let ([pasted], None) = (&asked.ids[..], &asked.which.message_id)
        && typed::message_id_line(pasted).is_some()
    {
        asked.which.message_id = asked.ids.pop();
    }
    let ids = Vec::from_iter(asked.ids.iter().map(|id| typed::bare(id).to_owned()));
    super::check_ids("trace", &ids)?;
    let now_ms = super::now_for(client, [asked.since, asked.until]).await?;
    let since_ms = match asked.since {
        Some(since) => since.ago_ms(now_ms),
        None if ids.is_empty() && asked.which.message_id.is_none() => SINCE_DEFAULT_MS,
        None => 0,
    };
    let request = MailTraceRequest {
        ids,
        from: asked.which.from.unwrap_or_default(),
        to: asked.which.to.unwrap_or_default(),
        client: asked
            .which
            .client
            .map_or_else(String::new, |ip| ip.to_string()),
        header_id: asked.which.message_id.unwrap_or_default(),
        since_ms,
        until_ms: asked.until.map_or(0, |until| until.ago_ms(now_ms)),
    };
    let failed = "the history could not be read";
    let mut pages = client::pages(failed, client.mail_trace_pages(request.clone())).await?;
    let mut is_empty = true;
    let mut end = MailTraceReply::default();
    while let Some(page) = pages.next(failed).await? {
        for one in &page.story {
            is_empty = false;
            output.result("trace/v1", &as_json(one), &line(one))?;
        }
        end = page;
    }
    if output.is_json() {
        output.json("trace-end/v1", &end_as_json(&end))?;
    } else {
        for note in gaps(&end, NARROW) {
            eprintln!("{note}");
        }
    }
    if is_empty {
        return Err(nothing_found(&request, &end));
    }
    Ok(())
}

/// Says where the search has looked, and how to look elsewhere.
fn nothing_found(request: &MailTraceRequest, end: &MailTraceReply) -> Failure {
    let mut why = if gaps(end, NARROW).is_empty() {
        "it is not in the queue, and no node has a record of it"
    } else {
        "it is not in the part of the queue and the history that could be searched"
    }
    .to_owned();
    let mut fixes = Vec::new();
    if request.since_ms != 0 {
        let since = Timestamp(end.now_ms.saturating_sub(request.since_ms));
        why = format!("{why} since {}", since.minute());
        if end.expired.is_empty() {
            fixes.push("look further back with --since");
        }
    }
    if request.until_ms != 0 {
        why.push_str(". Mail that came after --until was not searched");
    }
    if !request.from.is_empty() {
        why.push_str(". --from is the envelope's sender, which often differs from the From line");
        fixes.push("search the From lines: holdfast mail list --search TEXT");
    }
    let failure = Failure::new("no such mail was found", why).exit(Exit::NotFound);
    if fixes.is_empty() {
        failure
    } else {
        failure.fix(fixes.join(", or "))
    }
}

fn line(event: &Traced) -> String {
    let at = output::rfc3339(event.at_ms).unwrap_or_default();
    let node = match event.node.as_str() {
        "" => "-",
        node => node,
    };
    let id = match event.id.as_str() {
        "" => "-",
        id => id,
    };
    let words = words(event, &output::bytes(event.bytes));
    output::plain(&format!("{at:<24}  {node:<8}  {id:<26}  {words}"))
}

fn as_json(event: &Traced) -> Value {
    json!({
        "at": output::rfc3339(event.at_ms),
        "node": output::non_empty(&event.node),
        "kind": event.kind,
        "id": output::non_empty(&event.id),
        "from": event.from,
        "to": event.to,
        "client": output::non_empty(&event.client),
        "text": output::non_empty(&event.text),
        "bytes": (event.bytes > 0).then_some(event.bytes),
        "domain": output::non_empty(&event.domain),
        "primary": output::non_empty(&event.primary),
        "other": output::non_empty(&event.other),
        "by": output::non_empty(&event.by),
        "message_id": output::non_empty(&event.header_id),
        "fate": output::non_empty(&event.fate),
        "cause": output::non_empty(&event.cause),
        "silence": output::non_empty(&event.silence),
    })
}

fn end_as_json(reply: &MailTraceReply) -> Value {
    let gap = |gap: &HistoryGap| json!({"node": output::non_empty(&gap.node), "until": output::rfc3339(gap.until_ms)});
    json!({
        "now": output::rfc3339(reply.now_ms),
        "silent": reply.silent.iter().map(|silent| json!({
            "node": silent.node,
            "why": silent.why,
        })).collect::<Vec<_>>(),
        "cut": reply.cut,
        "lost": reply.lost,
        "left": Vec::from_iter(reply.left.iter().map(gap)),
        "expired": Vec::from_iter(reply.expired.iter().map(gap)),
        "queue_cut": reply.is_queue_cut,
        "abridged": reply.abridged,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_is_a_line_in_words_that_cannot_control_the_terminal() {
        let event = |kind: &str| Traced {
            at_ms: 1_709_210_096_789,
            node: "n1".to_owned(),
            kind: kind.to_owned(),
            ..Traced::default()
        };
        let to = || vec!["b@example.org".to_owned()];
        let cases = [
            (
                Traced {
                    client: "192.0.2.1".to_owned(),
                    from: Some("a@sender.example".to_owned()),
                    to: to(),
                    text: "550 5.1.1 no\u{1b}[2J".to_owned(),
                    ..event("refused")
                },
                "2024-02-29T12:34:56.789Z  n1        -                           rejected from a@sender.example to b@example.org, client 192.0.2.1: 550 5.1.1 no [2J",
            ),
            (
                Traced {
                    id: "01ABC".to_owned(),
                    from: Some(String::new()),
                    to: vec!["b@example.org".to_owned(), "c@example.org".to_owned()],
                    bytes: 1200,
                    ..event("accepted")
                },
                "2024-02-29T12:34:56.789Z  n1        01ABC                       accepted from <> to b@example.org and 1 more, 1.2 kB",
            ),
            (
                Traced {
                    to: to(),
                    primary: "192.0.2.7:25".to_owned(),
                    domain: "example.org".to_owned(),
                    text: "250 ok".to_owned(),
                    ..event("delivered")
                },
                "2024-02-29T12:34:56.789Z  n1        -                           delivered to b@example.org at 192.0.2.7:25: 250 ok",
            ),
            (
                Traced {
                    domain: "example.org".to_owned(),
                    primary: "192.0.2.7:25".to_owned(),
                    ..event("back")
                },
                "2024-02-29T12:34:56.789Z  n1        -                           the mail server of example.org answers again at 192.0.2.7:25",
            ),
            (
                Traced {
                    node: String::new(),
                    by: "ops, at n1".to_owned(),
                    domain: "example.org".to_owned(),
                    ..event("release")
                },
                "2024-02-29T12:34:56.789Z  -         -                           release for example.org, by ops, at n1",
            ),
            (
                Traced {
                    node: String::new(),
                    to: to(),
                    fate: "discarded".to_owned(),
                    text: "deleted by ops".to_owned(),
                    ..event("dropped")
                },
                "2024-02-29T12:34:56.789Z  -         -                           the message to b@example.org was deleted by ops",
            ),
        ];
        for (one, text) in cases {
            assert_eq!(line(&one), text);
        }
    }

    #[test]
    fn a_history_with_gaps_says_so() {
        let reply = MailTraceReply {
            silent: vec![holdfast_admin_proto::Silent {
                node: "n3".to_owned(),
                why: "no answer in time".to_owned(),
            }],
            cut: vec!["n1".to_owned()],
            lost: 1,
            ..MailTraceReply::default()
        };
        assert_eq!(
            gaps(&reply, NARROW),
            [
                "n3 did not answer, so its part of the history is missing: no answer in time",
                "n1 has more than fits into one answer: narrow the search with --since and --until",
                "1 event could not be recorded since the nodes started, so the history may have gaps",
            ]
        );
        assert_eq!(end_as_json(&reply)["silent"][0]["node"], "n3");
    }
}
