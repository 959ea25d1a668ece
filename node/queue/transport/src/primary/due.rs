//! Which primaries a node checks now, and in which order.
//!
//! One node checks the primary of a domain: the first in rank. If it does not report in time, the next one does.
//! Domains with the same server and route share one check, because a provider has thousands of domains on a server.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Domain, NodeId, Timestamp};

use super::server::Server;
use holdfast_context::rank::rank;

/// Each node waits this much longer than the one before it in rank. That is enough for a check by all nodes.
const RANK_DELAY: Duration = Duration::from_secs(60);

/// One session with a server, for all its domains that are due.
#[derive(Debug)]
pub(super) struct Check {
    pub(super) server: Server,
    /// Never empty.
    pub(super) domains: Vec<Domain>,
    /// The cluster's record says for one of the domains that the server is up.
    pub(super) was_up: bool,
    due: Timestamp,
}

/// The checks that are due for the node `me`. The one that is due longest comes first, so each domain gets its turn
/// even if the node cannot keep up. This reads all domains.
pub(super) fn checks(
    view: &dyn KvRead,
    me: NodeId,
    members: &[NodeId],
    now: Timestamp,
) -> Result<Vec<Check>, KvError> {
    let mut checks: Vec<Check> = Vec::new();
    let mut indices: HashMap<Server, usize> = HashMap::new();
    for record in query::all_domains(view) {
        let record = record?;
        let Some(rank) = rank(&record.name, me, members) else {
            return Ok(Vec::new());
        };
        let policy = query::policy(view, &record.name)?;
        let last = query::reach(view, &record.name)?;
        let wait_max = RANK_DELAY.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX));
        let due = match &last {
            Some(last) => last.at.plus(policy.probe).plus(wait_max),
            None => record.created_at.plus(wait_max),
        };
        if policy.signed_in_only || now < due {
            continue;
        }
        let server = Server::read(view, &record)?;
        let index = *indices.entry(server).or_insert_with_key(|server| {
            checks.push(Check {
                server: server.clone(),
                domains: Vec::new(),
                was_up: false,
                due,
            });
            checks.len() - 1
        });
        let check = &mut checks[index];
        check.domains.push(record.name);
        check.was_up |= last.is_some_and(|last| last.down.is_none());
        check.due = check.due.min(due);
    }
    checks.sort_by_key(|check| check.due);
    Ok(checks)
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::{Batch, Command, MemoryKv, Primary, Reply, Route, RouteTls, apply_batch};

    use super::*;

    const ME: NodeId = NodeId(1);

    fn domain(name: &str) -> Domain {
        Domain::parse(name).unwrap()
    }

    /// Each command is a millisecond after the one before.
    fn enter(kv: &mut MemoryKv, command: Command) {
        let at = Timestamp(query::now(kv).unwrap().0 + 1);
        let commands = vec![command];
        let replies = apply_batch(kv, at.0, &Batch { at, commands }, &mut Vec::new());
        assert_eq!(replies.unwrap(), [Reply::Done]);
    }

    fn set(kv: &mut MemoryKv, name: &str, host: &str) {
        let host = host.to_owned();
        let command = Command::SetDomain {
            domain: domain(name),
            primary: Primary { host, port: 25 },
            must_be_new: false,
            must_exist: false,
        };
        enter(kv, command);
    }

    /// The domains of each check.
    fn due(kv: &MemoryKv, members: &[NodeId], second: u64) -> Vec<Vec<String>> {
        let checks = checks(kv, ME, members, Timestamp(second * 1000)).unwrap();
        let names = |check: Check| check.domains.iter().map(Domain::to_string).collect();
        checks.into_iter().map(names).collect()
    }

    #[test]
    fn the_domain_that_has_waited_longest_is_first_whatever_its_name() {
        let mut kv = MemoryKv::new();
        for name in ["z.test", "a.test", "m.test"] {
            set(&mut kv, name, name);
        }
        assert_eq!(due(&kv, &[ME], 1), [["z.test"], ["a.test"], ["m.test"]]);
    }

    #[test]
    fn domains_share_a_check_only_if_their_mail_goes_the_same_way() {
        let mut kv = MemoryKv::new();
        for (name, by_mx, tls) in [
            ("a.test", false, RouteTls::Auto),
            ("b.test", false, RouteTls::Verified),
            ("c.test", true, RouteTls::Auto),
            ("d.test", true, RouteTls::Auto),
            ("e.test", false, RouteTls::Auto),
        ] {
            set(&mut kv, name, "mail.provider.test");
            let domain = domain(name);
            let route = Route {
                by_mx,
                tls,
                ..Route::default()
            };
            enter(&mut kv, Command::SetRoute { domain, route });
        }
        let shared = &["a.test", "e.test"][..];
        assert_eq!(
            due(&kv, &[ME], 1),
            [shared, &["b.test"], &["c.test"], &["d.test"]]
        );

        let check = checks(&kv, ME, &[ME], Timestamp(1000)).unwrap().remove(0);
        set(&mut kv, "e.test", "mail.other.test");
        assert_eq!(check.server.is_of(&kv, &domain("a.test")), Ok(true));
        assert_eq!(check.server.is_of(&kv, &domain("e.test")), Ok(false));
    }

    #[test]
    fn a_node_checks_the_domains_of_a_silent_node_a_minute_later() {
        let mut kv = MemoryKv::new();
        for number in 0..600 {
            set(&mut kv, &format!("d{number}.test"), "mail.provider.test");
        }
        let members = [ME, NodeId(2)];
        assert!((200..400).contains(&due(&kv, &members, 59)[0].len()));
        assert_eq!(due(&kv, &members, 61)[0].len(), 600);
        assert!(due(&kv, &members[1..], 61).is_empty(), "in maintenance");
    }
}
