//! Which primaries a node checks now, and in which order.
//!
//! One node checks the primary of a domain: the first in rank. If it does not report in time, the next one does.
//! Domains with the same server and route share one check, because a provider has thousands of domains on a server.
//!
//! A domain is checked at once if another domain of its server has found the opposite of its own last result.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_ledger::query::{self, DomainRecord, Reach};
use holdfast_ledger::{KvError, KvRead, Primary};
use holdfast_mail::{Domain, NodeId, Timestamp};

use super::server::Server;
use holdfast_context::rank::rank;

/// Each node waits this much longer than the one before it in rank. That is enough for a check by all nodes.
const RANK_DELAY: Duration = Duration::from_secs(60);

/// When one domain finds that a server has gone down or come back, its other domains are due for a check for this long.
/// A node of any rank checks them within that time.
const NEWS_FOR: Duration = Duration::from_secs(5 * 60);

/// A result can be recorded this long after the server was asked. So it may be older than news that was recorded first.
const RESULT_DELAY_MAX: Duration = Duration::from_secs(30);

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
    if !members.contains(&me) {
        return Ok(Vec::new());
    }
    let mut domains = Vec::new();
    let mut changes = ServerChanges::default();
    for record in query::all_domains(view) {
        let record = record?;
        let last = query::reach(view, &record.name)?;
        if let Some(last) = last.as_ref().filter(|it| now.since(it.since) < NEWS_FOR) {
            changes.add(view, &record, last)?;
        }
        domains.push((record, last));
    }
    let mut checks: Vec<Check> = Vec::new();
    let mut indices: HashMap<Server, usize> = HashMap::new();
    for (record, last) in domains {
        let rank = rank(&record.name, me, members).unwrap_or_default();
        let policy = query::policy(view, &record.name)?;
        let due = match &last {
            None => record.created_at,
            // No node delivers during a pause, so only these checks see the end of the outage.
            Some(last)
                if last.down.is_some()
                    && policy.pause().is_some()
                    && query::pending(view, &record.name)? > 0 =>
            {
                last.at
            }
            Some(last) => {
                let periodic = last.at.plus(policy.probe);
                let news = changes.contradiction(view, &record, last)?;
                news.map_or(periodic, |at| at.min(periodic))
            }
        };
        let due = due.plus(RANK_DELAY.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX)));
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

/// When a domain has last found each server down, and when up, after it had found the opposite.
#[derive(Default)]
struct ServerChanges {
    down: HashMap<Primary, Timestamp>,
    up: HashMap<Primary, Timestamp>,
}

impl ServerChanges {
    fn add(
        &mut self,
        view: &dyn KvRead,
        record: &DomainRecord,
        last: &Reach,
    ) -> Result<(), KvError> {
        let changes = if last.down.is_some() {
            &mut self.down
        } else {
            &mut self.up
        };
        if let Some(host) = first_host(view, record)? {
            let at = changes.entry(host).or_default();
            *at = last.since.max(*at);
        }
        Ok(())
    }

    /// When another domain of the server found the opposite of `last`, if that is newer.
    fn contradiction(
        &self,
        view: &dyn KvRead,
        record: &DomainRecord,
        last: &Reach,
    ) -> Result<Option<Timestamp>, KvError> {
        let opposite = if last.down.is_some() {
            &self.up
        } else {
            &self.down
        };
        if opposite.is_empty() {
            return Ok(None);
        }
        let at = first_host(view, record)?.and_then(|host| opposite.get(&host).copied());
        let mut times = at
            .into_iter()
            .flat_map(|at| [at, at.plus(RESULT_DELAY_MAX)]);
        Ok(times.find(|at| *at > last.at))
    }
}

/// The host that the domain's mail goes to first. `None`: its MX records were not read yet.
fn first_host(view: &dyn KvRead, record: &DomainRecord) -> Result<Option<Primary>, KvError> {
    Ok(query::domain_server(view, record)?.map(|server| server.primary))
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::TestState;
    use holdfast_ledger::{Batch, Command, MemoryKv, Reply, Route, RouteTls, apply_batch, level};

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

    /// The names that are due a second later.
    fn due_next(state: &mut TestState) -> Vec<String> {
        state.pass(Duration::from_secs(1));
        due(&state.kv, &[ME], state.now.0 / 1000).concat()
    }

    #[test]
    fn the_other_domains_of_a_server_are_checked_once_when_one_finds_it_down_or_up() {
        let mut state = TestState::at_level(level::NEWEST);
        for name in ["a.test", "b.test", "elsewhere.test"] {
            state.add(name);
        }
        set(&mut state.kv, "elsewhere.test", "mail.other.test");
        for name in ["a.test", "b.test", "elsewhere.test"] {
            state.observe(name, true);
        }
        assert!(due_next(&mut state).is_empty());
        for (of_a, of_b) in [(false, false), (true, true), (false, true)] {
            state.observe("a.test", of_a);
            assert_eq!(due_next(&mut state), ["b.test"]);
            state.observe("b.test", of_b);
            assert!(due_next(&mut state).is_empty(), "{of_a} {of_b}");
        }
    }

    #[test]
    fn a_failure_that_is_recorded_just_after_the_return_of_the_server_is_checked_once_more() {
        let mut state = TestState::at_level(level::NEWEST);
        for name in ["a.test", "b.test"] {
            state.add(name);
            state.observe(name, false);
        }
        state.pass(RESULT_DELAY_MAX);
        for (name, is_up) in [("a.test", true), ("b.test", false)] {
            state.pass(Duration::from_secs(1));
            state.observe(name, is_up);
        }
        state.pass(RESULT_DELAY_MAX);
        assert_eq!(due_next(&mut state), ["b.test"]);
        state.observe("b.test", false);
        assert!(due_next(&mut state).is_empty());
    }

    #[test]
    fn a_paused_domain_with_mail_is_checked_in_each_pass_while_its_server_is_down() {
        let mut state = TestState::at_level(level::NEWEST);
        state.add("a.test");
        state.observe("a.test", false);
        let (domain, until) = (domain("a.test"), state.now.plus(Duration::from_secs(3600)));
        state.enter(Command::PauseDelivery { domain, until });
        assert!(due_next(&mut state).is_empty());
        state.accept("a.test");
        assert_eq!(due_next(&mut state), ["a.test"]);
        state.observe("a.test", true);
        assert!(due_next(&mut state).is_empty());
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
