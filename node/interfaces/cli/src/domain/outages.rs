//! `holdfast domain outages`: lists when a domain's primary was down, and what became of the mail.

use std::time::Duration;

use holdfast_admin_proto::Outage;
use serde_json::{Value, json};

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{self, Output};

pub(super) async fn run(client: &mut Client, name: String, output: Output) -> Result<(), Failure> {
    let asked = client::by_name(&name);
    let all = client::answer("the outages are not known", client.domain_outages(asked)).await?;
    let columns = [
        "FROM",
        "TO",
        "DOWN",
        "MAIL",
        "DELIVERED",
        "BOUNCED",
        "DROPPED",
        "WAITING",
        "WHY",
    ];
    let mut list = output.list("outage/v1", &columns, &columns[2..8]);
    let time = |ms: u64| output::rfc3339(ms / 1000 * 1000).filter(|_| ms != 0);
    for outage in &all.outages {
        let times =
            [outage.since_ms, outage.until_ms].map(|ms| time(ms).unwrap_or_else(|| "-".to_owned()));
        let down = output::span(Duration::from_millis(outage.down_ms));
        let mail = [
            outage.messages,
            outage.delivered,
            outage.bounced,
            outage.dropped,
            outage.waiting,
        ]
        .map(|n| n.to_string());
        let row = [&times[..], &[down], &mail, &[output::plain(&outage.why)]].concat();
        list.add(|| as_json(outage), row)?;
    }
    list.end("No outage has been seen.")
}

fn as_json(outage: &Outage) -> Value {
    json!({
        "since": output::rfc3339(outage.since_ms),
        "until": output::time(outage.until_ms),
        "down_seconds": outage.down_ms / 1000,
        "returns": outage.returns,
        "why": outage.why,
        "messages": outage.messages,
        "delivered": outage.delivered,
        "bounced": outage.bounced,
        "dropped": outage.dropped,
        "waiting": outage.waiting,
    })
}
