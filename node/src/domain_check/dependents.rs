//! The domains whose MX records have the name of a node that is about to stop or leave.

use std::time::Duration;

use futures::StreamExt;
use futures::stream;
use holdfast_ledger::{KvError, Member, query};
use holdfast_mail::Domain;
use holdfast_net::dns::{Exchangers, ascii};
use holdfast_proto::admin as wire;
use tokio::time::{Instant, timeout_at};

use crate::cluster::Cluster;

/// Questions to the DNS at a time, and how long an operator waits for all of them.
const LOOK_UPS_MAX: usize = 64;
const TIME_MAX: Duration = Duration::from_secs(15);

/// A name server that is silent for so long is not asked about any domain.
const RESOLVER_TIME_MAX: Duration = Duration::from_secs(2);

/// Domains that are read at a time, and that the answer names.
const PAGE: usize = 1024;
const NAMED_MAX: usize = 20;

/// Asks the DNS for as many domains as the time allows. The answer says for how many it does not know.
pub(crate) async fn of(cluster: &Cluster, node: &Member) -> Result<wire::Dependents, KvError> {
    let mut found = wire::Dependents {
        smtp_name: ascii(&node.smtp_name).to_ascii_lowercase(),
        ..wire::Dependents::default()
    };
    let resolver = cluster.resolver();
    let (others, has_dns) = tokio::join!(
        super::in_service(cluster),
        resolver.answers(RESOLVER_TIME_MAX)
    );
    let others = others.iter().filter(|other| other.id != node.id);
    let others: Vec<String> = others.map(|other| ascii(&other.smtp_name)).collect();
    let is_other = |host: &str| others.iter().any(|it| it.eq_ignore_ascii_case(host));
    found.is_taken_over = is_other(&found.smtp_name);
    if found.is_taken_over {
        return Ok(found);
    }
    let until = Instant::now() + if has_dns { TIME_MAX } else { Duration::ZERO };
    let look = |domain: Domain| async move {
        let exchangers = timeout_at(until, resolver.exchangers(domain.as_str())).await;
        (domain, exchangers)
    };
    let mut after = None;
    loop {
        let page = query::domains(&cluster.view(), after.as_ref(), PAGE)?;
        let page: Vec<Domain> = page.into_iter().map(|record| record.name).collect();
        let Some(last) = page.last() else {
            return Ok(found);
        };
        after = Some(last.clone());
        if Instant::now() >= until {
            found.unknown += page.len() as u64;
            tokio::task::yield_now().await;
            continue;
        }
        let mut answers = stream::iter(page).map(look).buffered(LOOK_UPS_MAX);
        while let Some((domain, answer)) = answers.next().await {
            match answer {
                Ok(Ok(Exchangers::Mx(all))) if all.iter().any(|mx| mx.host == found.smtp_name) => {
                    found.domains += 1;
                    if !all.iter().any(|mx| is_other(&mx.host)) {
                        found.alone += 1;
                        if found.first_alone.len() < NAMED_MAX {
                            found.first_alone.push(domain.to_string());
                        }
                    }
                }
                Ok(Ok(_)) => {}
                Ok(Err(_)) | Err(_) => found.unknown += 1,
            }
        }
    }
}
