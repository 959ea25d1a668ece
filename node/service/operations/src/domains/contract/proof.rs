//! The customer proves ownership of an ordered domain with a TXT record that has the order's code.
//!
//! MX records prove nothing: they may be left over from a former customer, and any person can order the name.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, KvError, KvRead, ORDER_TIME, Order, Refusal, query};
use holdfast_mail::checkup::TxtRecord;
use holdfast_mail::{Domain, Timestamp};
use holdfast_net::dns::ascii;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::retired;
use crate::domains::awaited::{self, Awaited, CHECKER};
use crate::domains::state::{Audience, Kind};
use crate::{Error, Person};

const CHECK_TIME_MAX: Duration = Duration::from_secs(10);

pub(crate) fn new_code() -> String {
    let random = holdfast_system::random::<16>();
    data_encoding::HEXLOWER.encode(&random)
}

/// The code with which an order takes a name from another one. Only the owner of the zone can publish the code, so it
/// need not be secret.
pub fn claim(cluster: &Cluster, domain: &Domain, reference: &str) -> String {
    let whose = format!("{} {reference}", domain.own_name());
    format!(
        "{:.32}",
        blake3::hash(&[&cluster.cluster_id()[..], whose.as_bytes()].concat()).to_hex()
    )
}

pub fn record(order: &Order) -> TxtRecord {
    record_of(&order.name, &order.code)
}

pub fn record_of(domain: &Domain, code: &str) -> TxtRecord {
    TxtRecord {
        name: format!("_backup-mx.{}", ascii(domain.as_str())),
        text: format!("order={code}"),
    }
}

/// Whether the order cannot become a domain yet, because that would purge a former customer's mail.
pub fn awaits_former_mail(view: &dyn KvRead, name: &Domain) -> Result<bool, KvError> {
    Ok(retired::kept_messages(view, name)? > 0)
}

/// Turns a proven order into a domain.
pub async fn accept(cluster: &Cluster, person: &Person, order: &Order) -> Result<(), Error> {
    cluster.read_barrier().await;
    if awaits_former_mail(&cluster.view(), &order.name)? {
        let kind = Kind::AwaitsFormerMail(record(order));
        let fix = kind.fix(&order.name, Audience::Operator);
        let why =
            "the order waits until the mail that is kept for the name's former customer has ended";
        return Err(Error::from(Refusal::NotProven)
            .reworded(why.to_owned())
            .operator_fix(fix));
    }
    let command = Command::ProveOrder {
        domain: order.name.clone(),
        code: order.code.clone(),
    };
    person.execute(cluster, command).await
}

/// Asks the DNS. The error says what is missing.
pub async fn check(cluster: &Cluster, order: &Order) -> Result<(), String> {
    look_up(cluster, &record(order)).await
}

pub(crate) async fn look_up(
    cluster: &Cluster,
    TxtRecord { name, text }: &TxtRecord,
) -> Result<(), String> {
    // Some DNS control panels store the quotes as part of the text.
    let is_proof = |it: &String| it.trim_matches([' ', '"']).eq_ignore_ascii_case(text);
    match timeout(CHECK_TIME_MAX, cluster.resolver().texts(name)).await {
        Ok(Ok(found)) if found.iter().any(is_proof) => Ok(()),
        Ok(Ok(found)) if found.is_empty() => Err(format!("{name} has no TXT record")),
        Ok(Ok(_)) => Err(format!("no TXT record of {name} says {text}")),
        Ok(Err(error)) => Err(format!("the DNS does not answer about {name}: {error}")),
        Err(_) => Err(format!("the DNS does not answer about {name} in time")),
    }
}

/// The leader checks all orders, and expires old unproven ones. Returns when `stop` is cancelled.
pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        awaited::run::<Order>(cluster, stop).await;
    })
}

impl Awaited for Order {
    fn all(view: &dyn KvRead) -> Result<Vec<Self>, KvError> {
        query::orders(view, None, usize::MAX)
    }

    fn id(&self) -> String {
        self.code.clone()
    }

    fn since(&self) -> Timestamp {
        self.ordered_at
    }

    async fn check(self, cluster: &Cluster) {
        // Such an order does not expire either.
        if !awaits_former_mail(&cluster.view(), &self.name).is_ok_and(|waits| !waits) {
            return;
        }
        let is_old = cluster.time().since(self.ordered_at) >= ORDER_TIME;
        let checker = Person::service(CHECKER, cluster);
        let recorded = match check(cluster, &self).await {
            Ok(()) => accept(cluster, &checker, &self).await,
            Err(_) if is_old => {
                let command = Command::EndOrder {
                    domain: self.name.clone(),
                    code: self.code,
                };
                checker.execute(cluster, command).await
            }
            Err(_) => return,
        };
        if let Err(error) = recorded {
            tracing::debug!(%error, domain = %self.name, "the check of an order was not recorded");
        }
    }
}
