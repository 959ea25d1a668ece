//! An ordered domain proves itself with a TXT record that has the order's code.
//!
//! MX records prove nothing: they may be left over from a former customer, and any person can order the name.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use holdfast_ledger::{Command, KvError, KvRead, Order, query};
use holdfast_mail::Timestamp;
use holdfast_mail::checkup::TxtRecord;
use holdfast_net::dns::ascii;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::audit::Person;
use crate::cluster::Cluster;

/// An order is checked again after a quarter of its age, within these limits.
const RECHECK_MIN: Duration = Duration::from_secs(15);
const RECHECK_MAX: Duration = Duration::from_secs(3600);

/// The time between the beginnings of two checks.
const CHECK_EVERY: Duration = Duration::from_millis(50);
const CHECKS_MAX: usize = 64;
const CHECK_TIME_MAX: Duration = Duration::from_secs(10);

/// Checks between two searches, and the pause after them.
const ROUND_MAX: usize = 1_000;
const ROUND_PAUSE: Duration = Duration::from_secs(5);

/// When each order was checked last, by its code.
type Checked = HashMap<String, Timestamp>;

pub(crate) fn new_code() -> String {
    let random = holdfast_system::random::<16>();
    random.iter().map(|octet| format!("{octet:02x}")).collect()
}

pub fn record(order: &Order) -> TxtRecord {
    TxtRecord {
        name: format!("_backup-mx.{}", ascii(order.name.as_str())),
        text: format!("order={}", order.code),
    }
}

/// The command that turns the order into a domain.
pub fn command(order: &Order) -> Command {
    Command::ProveOrder {
        domain: order.name.clone(),
        code: order.code.clone(),
    }
}

/// Asks the DNS. The error says what is missing.
pub async fn check(cluster: &Cluster, order: &Order) -> Result<(), String> {
    let TxtRecord { name, text } = record(order);
    match timeout(CHECK_TIME_MAX, cluster.resolver().texts(&name)).await {
        // Some panels store the quotes.
        Ok(Ok(found))
            if found
                .iter()
                .any(|it| it.trim_matches([' ', '"']).eq_ignore_ascii_case(&text)) =>
        {
            Ok(())
        }
        Ok(Ok(found)) if found.is_empty() => Err(format!("{name} has no TXT record")),
        Ok(Ok(_)) => Err(format!("no TXT record of {name} says {text}")),
        Ok(Err(error)) => Err(format!("the DNS does not answer about {name}: {error}")),
        Err(_) => Err(format!("the DNS does not answer about {name} in time")),
    }
}

/// The leader checks all orders. Returns when `stop` is cancelled.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let checking = async {
        let mut checked = Checked::new();
        loop {
            sleep(ROUND_PAUSE).await;
            if !cluster.is_acting_leader() {
                continue;
            }
            let (mut known, now) = (std::mem::take(&mut checked), cluster.time());
            match cluster
                .read_long(move |view| Ok((due(view, &mut known, now)?, known)))
                .await
            {
                Ok((due, known)) => {
                    checked = known;
                    let paced = stream::iter(due).then(|order| async {
                        sleep(CHECK_EVERY).await;
                        order
                    });
                    paced
                        .for_each_concurrent(CHECKS_MAX, |order| prove(&cluster, order))
                        .await;
                }
                Err(error) => tracing::error!(%error, "the orders cannot be read"),
            }
        }
    };
    stop.run_until_cancelled(checking).await;
}

/// The orders that have waited longest for a check. They count as checked.
fn due(view: &dyn KvRead, checked: &mut Checked, now: Timestamp) -> Result<Vec<Order>, KvError> {
    let mut orders = query::orders(view, None, usize::MAX)?;
    let before = std::mem::take(checked);
    checked.extend(
        orders
            .iter()
            .filter_map(|it| Some((it.code.clone(), *before.get(&it.code)?))),
    );
    orders.retain(|order| {
        let pause = (now.since(order.ordered_at) / 4).clamp(RECHECK_MIN, RECHECK_MAX);
        checked
            .get(&order.code)
            .is_none_or(|at| now.since(*at) >= pause)
    });
    orders.sort_by_key(|order| checked.get(&order.code).copied());
    orders.truncate(ROUND_MAX);
    checked.extend(orders.iter().map(|order| (order.code.clone(), now)));
    Ok(orders)
}

async fn prove(cluster: &Cluster, order: Order) {
    if check(cluster, &order).await.is_ok() {
        let until = Instant::now() + CHECK_TIME_MAX;
        let person = Person::service("DNS check", cluster);
        if let Err(error) = person.propose(cluster, command(&order), until).await {
            tracing::debug!(%error, domain = %order.name, "the proof of an order was not recorded");
        }
    }
}
