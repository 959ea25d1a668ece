//! A *feed* is a mail server's export of its domains and recipients: `holdfast domain apply --feed`.
//!
//! `sync.rs` brings one domain in line with a feed. This file records the runs, and `silence.rs` notices when they stop.

pub mod silence;
pub mod sync;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::notice::DOMAINS_PER_COMMAND_MAX;
use holdfast_ledger::{Command, KvRead, Primary, level, query};
use holdfast_mail::Domain;

use super::explain::primary_text;
use crate::audit::{commit, deadline};
use crate::{Error, Person};

/// Records that the feed of `primary` has brought these domains in sync, and with the last part that it has run.
pub fn record_run<'a>(
    cluster: &'a Cluster,
    primary: &'a Primary,
    domains: Vec<Domain>,
    is_last_part: bool,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        if cluster.level() < level::FEED_RECORDS {
            return Ok(());
        }
        let (server, now) = (primary_text(primary), cluster.ledger_now());
        let of_feed = server.clone();
        let read = move |view: &dyn KvRead| silence::to_record(view, &of_feed, domains, now);
        let domains = cluster.read_long(read).await?;
        for part in domains.chunks(DOMAINS_PER_COMMAND_MAX) {
            let command = Command::RecordFedLists {
                server: server.clone(),
                domains: part.to_vec(),
            };
            commit(cluster, command, deadline()).await?;
        }
        if is_last_part {
            commit(cluster, Command::RecordFeedRun { server }, deadline()).await?;
        }
        Ok(())
    })
}

/// An operator expects no further run of this feed. Its lists stay as they are.
pub async fn end(cluster: &Cluster, person: &Person, primary: &Primary) -> Result<(), Error> {
    let server = primary_text(primary);
    if query::feed(&cluster.view(), &server)?.is_none() {
        return Err(Error::wrong(format!(
            "no feed of {server} has run; `holdfast domain feeds` lists them"
        )));
    }
    person.execute(cluster, Command::EndFeed { server }).await
}

/// An operator expects no feed to update this domain's list, which stays as it is.
pub async fn end_for(cluster: &Cluster, person: &Person, domain: Domain) -> Result<(), Error> {
    if query::fed_list(&cluster.view(), &domain)?.is_none() {
        return Err(Error::wrong(format!(
            "no feed is expected for {}",
            domain.to_unicode()
        )));
    }
    let command = Command::ForgetFedList { domain };
    person.execute(cluster, command).await
}
