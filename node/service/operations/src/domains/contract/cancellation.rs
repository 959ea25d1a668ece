//! Cancels a domain (`ledger/src/customers/cancellation/apply.rs`). The leader takes each step when it is due.
//!
//! A timer takes these steps, and no person reviews the mail. So the steps use only commands whose conditions the
//! ledger checks, and never discard open mail with `Dispose`.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, KvError, KvRead, REVIEW_MAX, Reply, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_system::ticker::Ticker;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::audit::{commit, deadline};
use crate::domains::names;
use crate::{Error, Person};

const AUDIT_NAME: &str = "end of cancellation";

const POLL_EVERY: Duration = Duration::from_secs(5);

/// Hosts below a domain have queues of their own. The search for them reads at most this many queues.
const SEARCHED_MAX: usize = 100_000;

pub async fn begin(cluster: &Cluster, person: &Person, name: &str) -> Result<(), Error> {
    let domain = names::parse(cluster, name)?;
    let command = Command::CancelDomain { domain };
    person.execute(cluster, command).await
}

pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let ending = async {
            let mut ticker = Ticker::for_task("cancellations");
            loop {
                ticker.after(sleep(POLL_EVERY)).await;
                if !cluster.is_acting_leader() {
                    continue;
                }
                let now = cluster.time();
                let due = cluster.read_long(move |view| Due::at(view, now)).await;
                let due = due.inspect_err(
                    |error| tracing::error!(%error, "the cancelled domains cannot be read"),
                );
                let due = due.unwrap_or_default();
                for domain in due.cancelled {
                    if let Err(error) = end_cancellation(&cluster, &domain).await {
                        tracing::warn!(%error, %domain, "a cancelled domain is not removed yet");
                    }
                }
                for domain in due.retired {
                    if let Err(error) = end_retirement(&cluster, &domain).await {
                        tracing::warn!(%error, %domain, "a retired domain is not deleted yet");
                    }
                }
            }
        };
        stop.run_until_cancelled(ending).await;
    })
}

/// The domains whose period of cancellation or retirement is over.
#[derive(Default)]
struct Due {
    cancelled: Vec<Domain>,
    retired: Vec<Domain>,
}

impl Due {
    fn at(view: &dyn KvRead, now: Timestamp) -> Result<Self, KvError> {
        let mut due = Self::default();
        for domain in query::cancelled(view)? {
            if query::is_cancellation_over(view, &domain, now)? {
                due.cancelled.push(domain);
            }
        }
        for domain in query::retired_domains(view)? {
            if query::is_retirement_over(view, &domain, now)? {
                due.retired.push(domain);
            }
        }
        Ok(due)
    }
}

/// Expires the mail on hold of a cancelled domain. If no mail is open, ends the cancellation.
async fn end_cancellation(cluster: &Cluster, domain: &Domain) -> Result<(), Error> {
    let person = Person::service(AUDIT_NAME, cluster);
    if query::charged(&cluster.view(), domain)?.messages > 0 {
        let owner = domain.clone();
        for command in cluster
            .read_long(move |view| expiries(view, &owner))
            .await?
        {
            commit(cluster, command, deadline()).await?;
        }
        return Ok(());
    }
    let domain = domain.clone();
    let command = Command::EndCancellation { domain };
    person.execute(cluster, command).await
}

/// The commands that expire the mail on hold of a domain and its subdomains, except deleted and damaged mail.
fn expiries(view: &dyn KvRead, owner: &Domain) -> Result<Vec<Command>, KvError> {
    let mut domains = vec![owner.clone()];
    if query::charged(view, owner)?.messages > query::counts(view, owner)?.messages {
        for host in query::domains_with_mail(view, None, SEARCHED_MAX)? {
            if query::parent_domain(view, &host)?.as_ref() == Some(owner) {
                domains.push(host);
            }
        }
    }
    let mut commands = Vec::new();
    for domain in domains {
        let mut held = Vec::new();
        for row in query::in_order(None, |after, limit| {
            query::on_hold(view, &domain, after, limit)
        }) {
            let row = row?;
            if row.discard_at.is_none() && !query::is_damaged(view, row.message)? {
                held.push(row.message);
            }
        }
        commands.extend(
            held.chunks(REVIEW_MAX)
                .map(|messages| Command::ExpireHeldMail {
                    domain: domain.clone(),
                    messages: messages.to_vec(),
                }),
        );
    }
    Ok(commands)
}

async fn end_retirement(cluster: &Cluster, domain: &Domain) -> Result<(), Error> {
    let step = Command::EndRetirement {
        domain: domain.clone(),
    };
    while let Reply::Swept { more: true } = commit(cluster, step.clone(), deadline()).await? {}
    Ok(())
}
