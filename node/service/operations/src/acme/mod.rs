//! One certificate for the names of all nodes, ordered by ACME (RFC 8555) and renewed.
//!
//! ```text
//!   leader ── Try ─► ledger               only one of two leaders orders, and a crash counts as a failure
//!     │ order.rs ── Account, Answer ─► ledger ─► any node ◄─ the authority asks (challenge.rs)
//!     ▼ certificate, key ── Issued ─► ledger ─► every node shows it
//! ```
//!
//! The leader first enters the attempt in the log (`AcmeChange::Try`, with the number of attempts before). So only one
//! of two leaders orders, and an order that a crash ends counts as a failure. After each failure the next attempt
//! waits longer, on every node: authorities count failures, and lock accounts with too many.
//!
//! Any node answers the authority for any name (http-01), if necessary after a short wait for the log entry with the
//! answer. A node that joins or returns has the certificate at once.
//!
//! A renewed certificate keeps its private key, unless an operator has announced another one (`key.rs`).
//!
//! **The private keys of the certificate and of the account are in the replicated ledger**, like the key of the
//! cluster's own authority: in every node's database, log and snapshot, and in every copy. A thief who has one can
//! impersonate the nodes until the certificate is revoked or expires. `Stop` deletes the rows. Log entries go with the
//! next compaction, and copies keep them. Logs, API and command line never show a key.

mod challenge;
mod http;
mod key;
mod order;

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::members::acme::{ACME_NAMES_MAX, ACME_WHY_OCTETS_MAX, AcmeChange, AcmeIssued};
use holdfast_ledger::query::{self, Acme};
use holdfast_ledger::{Command, KvError, KvRead, Reply};
use holdfast_mail::Timestamp;
use holdfast_net::dns::Resolver;
use holdfast_net::tls::Identity;
use holdfast_system::ticker::Ticker;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

pub use challenge::run as answer;
pub use key::{TlsaRecords, tlsa_record};

const CHECK_EVERY: Duration = Duration::from_secs(5);

/// The time for one order. It is shorter than the shortest [`backoff`], so that the order of a new leader does not
/// overlap with the order of a leader that was lost. Authorities need seconds.
const ORDER_TIME_MAX: Duration = Duration::from_secs(240);

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(20);

/// The first wait after a failure, and the longest. The wait doubles with each failure. The largest authority allows
/// five failures an hour for one name.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(300), Duration::from_secs(12 * 3600));

/// The time between two certificates, unless an operator asks. So nodes that join one after another are one change,
/// and a certificate with wrong dates is not ordered again and again.
const ORDER_INTERVAL_MIN: Duration = Duration::from_secs(600);

/// Orders a certificate when it is due and this node leads. Returns when `stop` is cancelled.
pub async fn run(cluster: Cluster, resolver: Arc<Resolver>, stop: CancellationToken) {
    let mut ticks = interval(CHECK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ticker = Ticker::of("certificate");
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = ticker.after(ticks.tick()) => {}
        }
        let leads = cluster.leader() == Some(cluster.me().id) && cluster.has_quorum();
        if !leads || !cluster.is_current() {
            continue;
        }
        let plan = match Plan::of(&cluster.view()) {
            Ok(Some(plan)) => plan,
            Ok(None) => continue,
            Err(error) => {
                tracing::error!("cannot check whether a certificate must be ordered: {error}");
                continue;
            }
        };
        if plan.due_at > now() {
            continue;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = try_to_order(&cluster, &resolver, plan) => {}
        }
    }
}

pub struct Plan {
    pub acme: Acme,
    /// The names of all members, sorted.
    pub names: Vec<String>,
    /// When the order is due, if nothing changes.
    pub due_at: Timestamp,
}

impl Plan {
    /// `None`: no certificate is ordered by ACME.
    pub fn of(kv: &dyn KvRead) -> Result<Option<Self>, KvError> {
        let Some(acme) = query::acme(kv)? else {
            return Ok(None);
        };
        let names = names(kv)?;
        let ordered = query::ordered(kv)?;
        let due_at = due_at(&acme, ordered.as_ref(), &names);
        Ok(Some(Self {
            acme,
            names,
            due_at,
        }))
    }
}

fn names(kv: &dyn KvRead) -> Result<Vec<String>, KvError> {
    let members = query::members(kv)?.into_iter();
    let mut names: Vec<_> = members
        .map(|member| member.smtp_name.to_ascii_lowercase())
        .collect();
    names.sort();
    names.dedup();
    Ok(names)
}

/// When a certificate expires. `None`: the certificate cannot be read.
pub fn ends_at(issued: &AcmeIssued) -> Option<Timestamp> {
    let ends = Identity::parse(&issued.chain, &issued.key).ok()?.ends()?;
    Some(Timestamp(u64::try_from(ends).ok()?.saturating_mul(1000)))
}

fn due_at(acme: &Acme, ordered: Option<&(AcmeIssued, Timestamp)>, names: &[String]) -> Timestamp {
    let wanted_at = match ordered {
        Some((issued, at)) if issued.directory == acme.directory.url => {
            let earliest = if acme.since > *at {
                Timestamp(0)
            } else {
                at.plus(ORDER_INTERVAL_MIN)
            };
            let ends = ends_at(issued).filter(|_| issued.names == names);
            // Authorities recommend a renewal when a third of the certificate's life is left.
            let renewal = ends.map_or(Timestamp(0), |ends| at.plus(ends.since(*at) / 3 * 2));
            let next_key = acme.next_key.as_ref().map(|next| next.use_at);
            next_key.map_or(renewal, |at| renewal.min(at)).max(earliest)
        }
        _ => Timestamp(0),
    };
    match acme.tried_at {
        Some(at) if acme.tries > 0 => wanted_at.max(at.plus(backoff(acme.tries))),
        _ => wanted_at,
    }
}

fn backoff(tries: u32) -> Duration {
    let doubled = 2_u32.saturating_pow(tries.saturating_sub(1));
    BACKOFF.0.saturating_mul(doubled).min(BACKOFF.1)
}

async fn try_to_order(cluster: &Cluster, resolver: &Arc<Resolver>, plan: Plan) {
    let tries = plan.acme.tries;
    if let Err(why) = enter(cluster, AcmeChange::Try { tries }).await {
        tracing::info!("no certificate is ordered now: {why}");
        return;
    }
    let directory = plan.acme.directory.url.clone();
    tracing::info!(
        directory,
        names = plan.names.join(" "),
        "ordering a certificate"
    );
    let issued = if plan.names.len() > ACME_NAMES_MAX {
        Err(format!("the nodes have more than {ACME_NAMES_MAX} names"))
    } else {
        timeout(ORDER_TIME_MAX, order::order(cluster, resolver, &plan))
            .await
            .unwrap_or_else(|_| {
                let seconds = ORDER_TIME_MAX.as_secs();
                Err(format!("the order was not finished within {seconds} s"))
            })
    };
    let entered = match issued {
        Ok(issued) => enter(cluster, AcmeChange::Issued(issued)).await,
        Err(why) => Err(why),
    };
    match entered {
        Ok(()) => tracing::info!(
            directory,
            "the certificate was issued; every node shows it within seconds"
        ),
        Err(why) => {
            let wait = backoff(tries.saturating_add(1)).as_secs();
            tracing::warn!(
                directory,
                "no certificate was issued, and the old one stays in use; next attempt in {wait} s: {why}"
            );
            let why = shorten_reason(why);
            if let Err(why) = enter(cluster, AcmeChange::Failed { why }).await {
                tracing::warn!("the reason could not be stored for `cluster acme show`: {why}");
            }
        }
    }
}

/// Shortens a reason to one line that fits into the ledger.
fn shorten_reason(why: String) -> String {
    let mut why: String = why
        .chars()
        .map(|letter| if letter.is_control() { ' ' } else { letter })
        .collect();
    why.truncate(why.floor_char_boundary(ACME_WHY_OCTETS_MAX));
    why
}

async fn enter(cluster: &Cluster, change: AcmeChange) -> Result<(), String> {
    let until = Instant::now() + PROPOSAL_TIME_MAX;
    match cluster.propose(Command::Acme { change }, until).await {
        Ok(Reply::Refused(refusal)) => Err(refusal.to_string()),
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::members::acme::{AcmeDirectory, AcmeNextKey};
    use holdfast_net::{authority, operator_identity};

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn acme(tries: u32, tried_at: u64) -> Acme {
        Acme {
            directory: AcmeDirectory {
                url: "https://ca.example".to_owned(),
                ..AcmeDirectory::default()
            },
            credentials: None,
            since: Timestamp(5),
            tries,
            tried_at: Some(Timestamp(tried_at)),
            why: String::new(),
            next_key: None,
        }
    }

    fn issued(life: Duration) -> AcmeIssued {
        let ca = authority::Authority::create([1; 16]).unwrap();
        let (key, request) = authority::request().unwrap();
        let certificate = ca.sign_person(&request, "mx", [1; 16], life).unwrap();
        AcmeIssued {
            directory: "https://ca.example".to_owned(),
            chain: operator_identity::block("CERTIFICATE", &certificate),
            key: operator_identity::block("PRIVATE KEY", &key),
            names: vec!["mx1.example".to_owned()],
        }
    }

    #[test]
    fn a_certificate_is_renewed_when_a_third_of_its_life_is_left_or_other_names_are_wanted() {
        let now = now();
        let names = ["mx1.example".to_owned()];
        let of =
            |issued: AcmeIssued, names: &[String]| due_at(&acme(0, 0), Some(&(issued, now)), names);
        let renewed = of(issued(DAY * 90), &names).since(now);
        assert!(renewed > DAY * 59 && renewed < DAY * 61, "{renewed:?}");
        let other = AcmeIssued {
            directory: "https://other.example".to_owned(),
            ..issued(DAY * 90)
        };
        assert_eq!(of(other, &names), Timestamp(0), "at once");
        // Nodes that join one after another are one order, and an order that changes nothing is not repeated at once.
        assert_eq!(of(issued(DAY * 90), &[]), now.plus(ORDER_INTERVAL_MIN));
        assert_eq!(
            of(issued(Duration::ZERO), &names),
            now.plus(ORDER_INTERVAL_MIN)
        );
        let again = Acme {
            since: now.plus(DAY),
            ..acme(0, 0)
        };
        let asked = due_at(&again, Some(&(issued(DAY * 90), now)), &[]);
        assert_eq!(asked, Timestamp(0), "an operator asks");
        assert_eq!(due_at(&acme(0, 0), None, &names), Timestamp(0));
    }

    #[test]
    fn a_certificate_is_ordered_when_the_time_of_an_announced_key_has_come() {
        let now = now();
        let names = ["mx1.example".to_owned()];
        let with_key_at = |use_at| {
            let acme = Acme {
                next_key: Some(AcmeNextKey {
                    key: "next".to_owned(),
                    use_at,
                }),
                ..acme(0, 0)
            };
            due_at(&acme, Some(&(issued(DAY * 90), now)), &names)
        };
        assert_eq!(with_key_at(now.plus(DAY * 7)), now.plus(DAY * 7));
        let renewed = with_key_at(now.plus(DAY * 80)).since(now);
        assert!(renewed < DAY * 61, "{renewed:?}");
    }

    #[test]
    fn an_authority_is_never_asked_more_often_than_it_allows() {
        let failed = |tries| due_at(&acme(tries, 1_000), None, &[]).since(Timestamp(1_000));
        assert_eq!(failed(1), Duration::from_secs(300));
        assert_eq!(failed(2), Duration::from_secs(600));
        assert_eq!(failed(5), Duration::from_secs(4800));
        assert_eq!(failed(20), BACKOFF.1);
        assert_eq!(failed(u32::MAX), BACKOFF.1);
        let in_an_hour = (1..).scan(Duration::ZERO, |at, tries| {
            *at += failed(tries);
            Some(*at)
        });
        let hour = Duration::from_secs(3600);
        assert!(in_an_hour.take_while(|at| *at < hour).count() < 5);
        assert!(BACKOFF.0 > ORDER_TIME_MAX);
    }

    #[test]
    fn why_it_failed_is_one_line_that_fits() {
        assert_eq!(shorten_reason("a\nb\u{7}".to_owned()), "a b ");
        let long = shorten_reason("ü".repeat(ACME_WHY_OCTETS_MAX));
        assert_eq!(long.len(), ACME_WHY_OCTETS_MAX);
    }
}
