//! When the next order is due, and which names may be left out of it.
//!
//! The certificate must have the SMTP names of all nodes. A name of the portal, or a further MX name, is left out if
//! it fails. If the certificate has that name already, links or senders depend on it, so the orders fail until the
//! certificate's last week.

use std::time::Duration;

use holdfast_ledger::members::acme::AcmeIssued;
use holdfast_ledger::query::{self, Acme};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::Timestamp;
use holdfast_net::tls::Identity;

/// The first wait after a failure, and the longest. The wait doubles with each failure. The largest authority allows
/// five failures an hour for one name.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(300), Duration::from_secs(12 * 3600));

/// The time between two certificates, unless an operator asks. So nodes that join one after another are one change,
/// and a certificate with wrong dates is not ordered again and again.
const ORDER_INTERVAL_MIN: Duration = Duration::from_secs(600);

/// The longest wait before a name that was left out is tried again. A portal behind a proxy may fail for years.
const LEFT_OUT_WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

const LAST_WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

pub struct Plan {
    pub acme: Acme,
    /// The names of all members, sorted.
    pub names: Vec<String>,
    /// The current certificate, and when it was issued.
    pub ordered: Option<(AcmeIssued, Timestamp)>,
    /// The cluster was restored, and its nodes are not back yet.
    pub(super) awaits_nodes: bool,
}

impl Plan {
    /// `None`: no certificate is ordered by ACME.
    pub fn read(kv: &dyn KvRead, now: Timestamp) -> Result<Option<Self>, KvError> {
        let Some(acme) = query::acme(kv)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            acme,
            names: names(kv)?,
            ordered: query::ordered(kv)?,
            awaits_nodes: query::restored(kv)?.is_some_and(|it| it.awaits_nodes(now)),
        }))
    }

    /// The names under which senders reach the nodes: those of the members, and the further ones. They are sorted.
    pub fn mx_hosts(&self) -> Vec<String> {
        let mut hosts = [&self.names[..], &self.acme.directory.mx_names].concat();
        hosts.sort();
        hosts.dedup();
        hosts
    }

    /// The MX hosts and the names of the portal, sorted.
    pub(super) fn all_names(&self) -> Vec<String> {
        let mut all = self.mx_hosts();
        all.extend_from_slice(&self.acme.portal_names);
        all.sort();
        all.dedup();
        all
    }

    /// When the order is due, if nothing changes.
    pub fn due_at(&self) -> Timestamp {
        // The wait is as long as the name has failed, so it doubles.
        let retry_at = match (&self.acme.left_out, self.acme.tried_at) {
            (Some(left_out), Some(at)) => {
                let failing = at.since(Timestamp(left_out.since_ms));
                at.plus(failing.clamp(ORDER_INTERVAL_MIN, LEFT_OUT_WAIT_MAX))
            }
            _ => Timestamp(0),
        };
        let mut names = self.all_names();
        let with_new_names = self.due_for(&names).max(retry_at);
        names.retain(|it| self.names.contains(it) || self.has(it));
        self.due_for(&names).min(with_new_names)
    }

    /// When a certificate with exactly these names is due. They are sorted.
    pub(super) fn due_for(&self, names: &[String]) -> Timestamp {
        // After a restore, an order would drop the names of the nodes that are about to come back.
        let is_kept = self.awaits_nodes && self.names.iter().all(|it| self.has(it));
        let names = match &self.ordered {
            Some((issued, _)) if is_kept => issued.names.as_slice(),
            _ => names,
        };
        due_at(&self.acme, self.ordered.as_ref(), names)
    }

    /// The names to leave out after an order for `tried` has failed. `blamed` are those that the authority could not
    /// check, if it says so. Empty: the attempt has failed.
    pub(super) fn to_leave_out(
        &self,
        tried: &[String],
        blamed: &[String],
        now: Timestamp,
    ) -> Vec<String> {
        let ends = self.ordered.as_ref().and_then(|(it, _)| ends_at(it));
        let is_last_week = ends.is_none_or(|ends| ends <= now.plus(LAST_WEEK));
        let mut optional = tried.to_vec();
        optional.retain(|it| !self.names.contains(it) && (is_last_week || !self.has(it)));
        if !blamed.is_empty() {
            let may_go = blamed.iter().all(|it| optional.contains(it));
            return if may_go { blamed.to_vec() } else { Vec::new() };
        }
        // Any name may be the cause. New names go first, and a single error costs no name that is in use.
        if self.acme.tries == 0 || optional.iter().any(|it| !self.has(it)) {
            optional.retain(|it| !self.has(it));
        }
        optional
    }

    /// Whether the current certificate has this name.
    fn has(&self, name: &str) -> bool {
        let mut names = self.ordered.iter().flat_map(|(issued, _)| &issued.names);
        names.any(|it| it == name)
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

pub(super) fn backoff(tries: u32) -> Duration {
    let doubled = 2_u32.saturating_pow(tries.saturating_sub(1));
    BACKOFF.0.saturating_mul(doubled).min(BACKOFF.1)
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::now;
    use holdfast_ledger::members::acme::{AcmeDirectory, AcmeLeftOut, AcmeNextKey};
    use holdfast_net::{authority, operator_identity};

    use super::*;
    use crate::acme::ORDER_TIME_MAX;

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
            portal_names: Vec::new(),
            left_out: None,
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

    fn list(names: &str) -> Vec<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    /// The node `mx` and the name `portal`, with a new certificate for 90 days that has these names.
    fn plan(has: &str, now: Timestamp) -> Plan {
        let issued = AcmeIssued {
            names: list(has),
            ..issued(DAY * 90)
        };
        Plan {
            acme: Acme {
                portal_names: list("portal"),
                ..acme(0, now.0)
            },
            names: list("mx"),
            ordered: (!has.is_empty()).then_some((issued, now)),
            awaits_nodes: false,
        }
    }

    #[test]
    fn only_the_portal_is_left_out_and_a_name_in_use_only_in_the_last_week() {
        let now = now();
        for case @ (has, day, failures, tried, blamed, left_out) in [
            ("", 0, 0, "mx portal", "portal", "portal"),
            ("", 0, 0, "mx portal", "", "portal"),
            ("", 0, 0, "mx portal", "mx", ""),
            ("", 0, 0, "mx portal", "mx portal", ""),
            ("", 0, 9, "mx", "", ""),
            ("mx", 60, 0, "mx portal", "portal", "portal"),
            ("mx portal", 82, 9, "mx portal", "portal", ""),
            ("mx portal", 82, 9, "mx portal", "", ""),
            ("mx portal", 84, 0, "mx portal", "portal", "portal"),
            ("mx portal", 99, 0, "mx portal", "portal", "portal"),
            ("mx portal", 84, 9, "mx portal", "mx", ""),
            ("mx portal", 84, 0, "mx portal", "", ""),
            ("mx portal", 84, 1, "mx portal", "", "portal"),
            ("mx portal", 84, 1, "mx new portal", "", "new"),
        ] {
            let mut plan = plan(has, now);
            plan.acme.tries = failures;
            let found = plan.to_leave_out(&list(tried), &list(blamed), now.plus(DAY * day));
            assert_eq!(found, list(left_out), "{case:?}");
        }
    }

    #[test]
    fn a_further_mx_name_is_ordered_and_cannot_make_the_certificate_expire() {
        let now = now();
        let with_old = |has| {
            let mut plan = plan(has, now);
            plan.acme.directory.mx_names = list("mx old");
            plan
        };
        let (lacking, complete) = (with_old("mx portal"), with_old("mx old portal"));
        let all = lacking.all_names();
        assert_eq!(all, list("mx old portal"));
        assert_eq!(lacking.due_at(), now.plus(ORDER_INTERVAL_MIN));
        assert!(complete.due_at() > now.plus(DAY * 59));
        let left_out =
            |plan: &Plan, day| plan.to_leave_out(&all, &list("old"), now.plus(DAY * day));
        assert_eq!(left_out(&lacking, 0), ["old"]);
        assert_eq!(left_out(&complete, 60), list(""));
        assert_eq!(left_out(&complete, 84), ["old"]);
    }

    #[test]
    fn a_name_that_was_left_out_is_tried_ever_more_seldom_and_delays_no_node() {
        let now = now();
        let mut plan = plan("mx", now);
        plan.acme.left_out = Some(AcmeLeftOut {
            why: "no address".to_owned(),
            since_ms: now.0,
        });
        for minute in [10, 20, 40, 80, 160, 320, 640, 1280, 2560, 4000, 5440] {
            let at = plan.due_at();
            assert_eq!(at.since(now).as_secs() / 60, minute);
            assert!(plan.due_for(&list("mx")) > at, "no duplicate is ordered");
            plan.acme.tried_at = Some(at);
        }
        plan.names = list("mx mx2");
        assert_eq!(plan.due_at(), now.plus(ORDER_INTERVAL_MIN));
    }

    #[test]
    fn a_restored_cluster_keeps_the_names_of_the_nodes_that_it_awaits() {
        let now = now();
        let mut plan = plan("mx mx2 portal", now);
        assert_eq!(plan.due_at(), now.plus(ORDER_INTERVAL_MIN));
        plan.awaits_nodes = true;
        assert!(plan.due_at() > now.plus(DAY * 59));
        plan.names = list("spare");
        assert_eq!(plan.due_at(), now.plus(ORDER_INTERVAL_MIN));
    }
}
