//! The copies of the bodies in `holdfast status`, and `holdfast status --check-bodies`.

use holdfast_admin_proto::{Damaged, Empty, StatusReply};
use holdfast_mail::address::to_unicode;
use serde_json::json;

use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Now, Output};

pub(super) fn sentences(status: &StatusReply) -> Vec<String> {
    let fewest = status.copies_min.filter(|_| status.stored_messages > 0);
    let fewest = fewest.map(|copies| format!("Minimum replicas of any message: {copies}."));
    let unreadable = status.unreadable.iter();
    let unreadable = unreadable.map(|id| format!("No node that answers can read {id}."));
    let damaged = |message: &Damaged| {
        let domains: Vec<_> = message
            .domains
            .iter()
            .map(|name| to_unicode(name))
            .collect();
        format!(
            "Damaged for {}: {} from <{}> for {}.",
            Now(status.now_ms).age(message.since_ms),
            message.id,
            output::plain(&message.from),
            domains.join(", ")
        )
    };
    let what_to_do = (!status.damaged.is_empty()).then(|| {
        "Damaged mail is on hold, and is released when a node with a copy answers. To bounce it to its sender: \
         holdfast mail bounce --on-hold ID"
            .to_owned()
    });
    let all = fewest.into_iter().chain(unreadable);
    all.chain(status.damaged.iter().map(damaged))
        .chain(what_to_do)
        .collect()
}

pub(super) fn as_json(status: &StatusReply) -> serde_json::Value {
    json!({
        "min": status.copies_min,
        "unreadable": status.unreadable,
        "damaged_messages": status.damaged_messages,
        "damaged": status.damaged.iter().map(|message| json!({
            "id": message.id,
            "since": output::rfc3339(message.since_ms),
            "from": message.from,
            "domains": message.domains,
        })).collect::<Vec<_>>(),
    })
}

/// Makes the node read all its bodies. The call has no time limit, because its time grows with the stored mail.
pub(super) async fn check(client: &mut Client, output: Output) -> Result<Exit, Failure> {
    let checked = client.check_bodies(Empty {}).await;
    let checked = client::untimed("the stored messages could not be checked", checked)?;
    if output.is_json() {
        let result = json!({
            "node_id": checked.node_id,
            "applied": checked.applied,
            "good": checked.good,
            "hash": checked.hash,
            "bad": checked.bad,
            "first_bad": checked.first_bad,
        });
        output.json("check-bodies/v1", &result)?;
    } else {
        output.line(format!(
            "Intact stored messages on this node: {}. Missing or damaged: {}.",
            checked.good, checked.bad
        ))?;
        output.lines(&checked.first_bad)?;
        if checked.bad > 0 {
            output.line("The node asks the others for them now (holdfast status).")?;
        }
    }
    Ok(Exit::of_check(checked.bad == 0))
}
