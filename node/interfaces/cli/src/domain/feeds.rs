//! `holdfast domain feeds`: lists when each mail server has last fed the cluster, and ends a feed.

use clap::Args;
use holdfast_admin_proto::{Empty, FeedEndRequest};
use serde_json::json;

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{self, Output};

#[derive(Args, Debug)]
pub(crate) struct Feeds {
    /// Expect no further run of this server's feed. Its domains and their lists stay
    #[arg(long, value_name = "SERVER")]
    end: Option<String>,
    /// Expect no feed to update this domain's list, which stays as it is
    #[arg(long, value_name = "DOMAIN", conflicts_with = "end")]
    end_for: Option<String>,
}

pub(super) async fn run(client: &mut Client, asked: Feeds, output: Output) -> Result<(), Failure> {
    let text = match (&asked.end, &asked.end_for) {
        (Some(server), _) => format!("The feed of {server} has ended. Its lists stay as they are."),
        (_, Some(name)) => format!("No feed is expected for {name}. Its list stays as it is."),
        (None, None) => return list(client, output).await,
    };
    let value = json!({"primary": asked.end, "domain": asked.end_for});
    let request = FeedEndRequest {
        primary: asked.end.unwrap_or_default(),
        domain: asked.end_for.unwrap_or_default(),
    };
    client::answer("nothing was changed", client.feed_end(request)).await?;
    output.result("feed-ended/v1", &value, &text)
}

async fn list(client: &mut Client, output: Output) -> Result<(), Failure> {
    let all = client::answer("the feeds are not known", client.feeds(Empty {})).await?;
    let mut list = output.list("feed/v1", &["SERVER", "STATE", "LAST RUN"], &[]);
    for feed in all.feeds {
        let last_run = output::rfc3339(feed.last_ms / 1000 * 1000);
        let value = json!({"primary": feed.primary, "state": feed.state, "last_run": last_run});
        let row = vec![feed.primary, feed.state, last_run.unwrap_or_default()];
        list.add(|| value, row)?;
    }
    list.end("No feed has run.")
}
