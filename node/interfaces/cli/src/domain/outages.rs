//! `holdfast domain outages`.

use std::time::Duration;

use holdfast_admin_proto::{DomainName, Outage};
use serde_json::{Value, json};

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{self, Output};

pub(super) async fn run(client: &mut Client, name: String, output: Output) -> Result<(), Failure> {
    let asked = client::request(DomainName {
        name,
        dry_run: false,
    });
    let all = client::answer("the outages are not known", client.domain_outages(asked)).await?;
    if output.is_json() {
        let print = |outage| output.json("outage/v1", &as_json(outage));
        return Ok(all.outages.iter().try_for_each(print)?);
    }
    if all.outages.is_empty() {
        eprintln!("No outage has been seen.");
        return Ok(());
    }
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
    let mut table = output::table(&columns, &columns[2..8]);
    let time = |ms: u64| output::rfc3339(ms / 1000 * 1000).filter(|_| ms != 0);
    for it in &all.outages {
        let times = [it.since_ms, it.until_ms].map(|ms| time(ms).unwrap_or_else(|| "-".to_owned()));
        let down = output::span(Duration::from_millis(it.down_ms));
        let mail = [
            it.messages,
            it.delivered,
            it.bounced,
            it.dropped,
            it.waiting,
        ]
        .map(|n| n.to_string());
        table.add_row([&times[..], &[down], &mail, &[output::plain(&it.why)]].concat());
    }
    Ok(output.table(&table)?)
}

fn as_json(outage: &Outage) -> Value {
    json!({
        "since": output::rfc3339(outage.since_ms),
        "until": (outage.until_ms != 0).then(|| output::rfc3339(outage.until_ms)),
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
