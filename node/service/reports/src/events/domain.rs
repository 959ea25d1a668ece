//! Events about domains and their mail.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, Primary, ReadAhead, State};
use holdfast_mail::Timestamp;
use holdfast_operations::domains::setup::node_addresses;
use holdfast_operations::domains::state::{DomainState, Problem, QUEUED_AFTER, Service, States};

use super::{Events, Fault, kinds, messages, problems};

/// The threshold of the alert HoldfastMailHeldLong.
const QUEUED_LONG: Duration = Duration::from_secs(3 * 86_400);

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Domain {
    /// `None`: the domain's MX records name it.
    pub(super) primary: Option<Primary>,
    /// The server under which its events are joined. `None`: it is not known, or a former one has failed.
    pub(super) server: Option<Primary>,
    /// Since when its oldest mail has waited.
    pub(super) queued: Option<Timestamp>,
    pub(super) is_queued_long: bool,
    /// Queued messages, without those that are refused, on hold or deleted.
    pub(super) messages: u64,
    /// Messages that expired and bounced since the nodes started.
    pub(super) bounced: u64,
    /// The last of these bounces is too old for the first pass to report.
    pub(super) has_bounced_long_ago: bool,
    /// No listed message has expired that a person should know of.
    pub(super) is_expiry_routine: bool,
    /// Finished messages that are listed as not delivered.
    pub(super) listed_undelivered: u64,
    /// Messages that ended without delivery since mail was reported as queued. Either count can be too low.
    pub(super) undelivered_by_lists: u64,
    pub(super) undelivered_by_effects: u64,
    /// Why XCLIENT or PROXY fails at the primary, although the route asks for it.
    pub(super) client_unknown: Option<String>,
    /// The primary allows the nodes by their addresses.
    pub(super) has_allowlist: bool,
    /// Only the problems that cause events.
    pub(super) problems: Vec<Problem>,
}

impl Domain {
    pub(super) fn all(
        view: &dyn KvRead,
        service: &Service,
        at: Timestamp,
    ) -> Result<BTreeMap<String, Self>, KvError> {
        let mut all = BTreeMap::new();
        let view = &ReadAhead::new(view);
        let mut states = States::new(view, service, at);
        for record in query::all_domains(view) {
            let record = record?;
            let state = states.for_domain(&record.name)?;
            all.insert(
                record.name.to_string(),
                Self::read(view, &record, state, at)?,
            );
        }
        Ok(all)
    }

    fn read(
        view: &dyn KvRead,
        record: &DomainRecord,
        state: DomainState,
        at: Timestamp,
    ) -> Result<Self, KvError> {
        let name = &record.name;
        let finished = query::finished_counts(view, name)?;
        let oldest = state.oldest.and(state.oldest_at_risk);
        let waited = |time| oldest.filter(|since| at.since(*since) >= time);
        let since = state.down().map_or(Timestamp(u64::MAX), |(since, _)| since);
        Ok(Self {
            server: query::domain_server(view, record)?.and_then(|it| it.unchanged_since(since)),
            primary: (!query::route(view, name)?.by_mx).then(|| record.primary.clone()),
            queued: waited(QUEUED_AFTER),
            is_queued_long: waited(QUEUED_LONG).is_some(),
            messages: state.queued,
            is_expiry_routine: finished.expired + finished.missed == 0,
            listed_undelivered: State::UNDELIVERED
                .iter()
                .map(|it| it.messages(&finished))
                .sum(),
            has_allowlist: node_addresses::are_known_to(view, record)?,
            problems: (state.problems.into_iter())
                .filter(|it| problems::causes_event(name, it, at))
                .collect(),
            ..Self::default()
        })
    }

    pub(super) fn healthy_baseline(&self) -> Self {
        Self {
            primary: self.primary.clone(),
            server: self.server.clone(),
            bounced: if self.has_bounced_long_ago {
                self.bounced
            } else {
                0
            },
            ..Self::default()
        }
    }

    /// Adds the messages that ended without delivery since `was`. `seen` is counted from effects, which can be lost.
    pub(super) fn count_undelivered(&mut self, was: &Self, seen: u64) {
        if was.queued.is_some() {
            let listed = self
                .listed_undelivered
                .saturating_sub(was.listed_undelivered);
            self.undelivered_by_lists = was.undelivered_by_lists + listed;
            self.undelivered_by_effects = was.undelivered_by_effects + seen;
        }
    }

    /// Carries over from `known` the facts that come from the nodes' reports and are not in the ledger.
    pub(super) fn keep_reports(&mut self, known: &Self) {
        self.bounced = self.bounced.max(known.bounced);
        if self.client_unknown.is_none() {
            self.client_unknown.clone_from(&known.client_unknown);
        }
    }
}

impl Events {
    pub(super) fn of_domain(&mut self, name: &str, was: &Domain, is: &Domain) {
        if was == is {
            return;
        }
        let first = self.list.len();
        let changes = problems::changes(&was.problems, &is.problems);
        let (causes, others): (Vec<_>, _) =
            changes.into_iter().partition(|(topic, _)| topic.is_cause());
        self.of_problems(name, causes);
        self.of_queue(name, was, is);
        self.of_problems(name, others);
        self.of_fault(Fault {
            was: was.client_unknown.is_some(),
            is: is.client_unknown.is_some(),
            kind: kinds::CLIENT_UNKNOWN,
            begins: format!(
                "the primary of {name} is not given the original client of a message, and gets the mail without \
                 it: {}. See `holdfast domain check {name}`",
                is.client_unknown.as_deref().unwrap_or_default()
            ),
            ends: format!("the primary of {name} is given the original client of a message again"),
        });
        for event in &mut self.list[first..] {
            event.domain = name.into();
        }
    }

    fn of_queue(&mut self, name: &str, was: &Domain, is: &Domain) {
        let bounced = if is.is_expiry_routine {
            0
        } else {
            is.bounced.saturating_sub(was.bounced)
        };
        let undelivered = is.undelivered_by_lists.max(is.undelivered_by_effects);
        match (was.queued, is.queued) {
            (None, Some(since)) => {
                let text = format!("mail of {name} is queued: {} so far", messages(is.messages));
                let event = self.add(kinds::MAIL_QUEUED, false, text);
                event.at_ms = since.0;
                if is.is_queued_long {
                    event.alert = kinds::MAIL_QUEUED_LONG.alert.into();
                }
            }
            (Some(_), Some(_)) if is.is_queued_long && !was.is_queued_long => {
                let text = format!("mail of {name} has been queued for three days");
                self.add(kinds::MAIL_QUEUED_LONG, false, text);
            }
            (Some(_), None) if undelivered > bounced => {
                let text = format!(
                    "no mail of {name} waits any more, but {} finished undelivered: `holdfast mail list --domain \
                     {name} --finished`",
                    messages(undelivered)
                );
                self.add(kinds::MAIL_UNDELIVERED, false, text);
            }
            // If mail has bounced, the event below reports that instead.
            (Some(_), None) if bounced == 0 => {
                let text = format!("no mail of {name} waits for delivery any more");
                self.end(kinds::MAIL_QUEUED, text);
            }
            _ => {}
        }
        if bounced > 0 {
            let text = format!(
                "{} of {name} bounced: the queue lifetime expired",
                messages(bounced)
            );
            self.add(kinds::MAIL_BOUNCED, false, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{self, Counting, TestState};
    use holdfast_ledger::{Command, PolicyChange, Route, level};
    use holdfast_operations::domains::state::Kind;

    use super::*;

    fn add_with_hosts(state: &mut TestState, name: &str) {
        state.add(name);
        let route = Route {
            direct: true,
            ..Route::default()
        };
        let domain = ledger::domain(name);
        state.enter(Command::SetRoute { domain, route });
    }

    fn has(domain: &Domain, is_it: fn(&Kind) -> bool) -> bool {
        domain.problems.iter().any(|it| is_it(&it.kind))
    }

    #[test]
    fn mail_for_hosts_below_a_domain_fills_its_quota() {
        let mut state = TestState::at_level(level::NEWEST);
        add_with_hosts(&mut state, "example.org");
        let quota_messages = Some(1);
        state.set(
            "example.org",
            PolicyChange {
                quota_messages,
                ..PolicyChange::default()
            },
        );
        state.accept("pc.example.org");
        let domains = Domain::all(&state.kv, &Service::default(), state.now).unwrap();
        assert!(has(&domains["example.org"], |it| matches!(
            it,
            Kind::Full { .. }
        )));
    }

    #[test]
    fn the_server_of_the_primary_mx_is_the_first_mx_unless_that_is_newer_than_the_outage() {
        let mut state = TestState::at_level(level::NEWEST);
        let host = |state: &TestState| {
            let domains = Domain::all(&state.kv, &Service::default(), state.now).unwrap();
            domains["example.org"].server.clone().map(|it| it.host)
        };
        state.add("example.org");
        state.follow_mx("example.org", &["old.example"]);
        state.observe("example.org", false);
        assert_eq!(host(&state).as_deref(), Some("old.example"));
        state.pass(Duration::from_secs(600));
        state.follow_mx("example.org", &["new.example"]);
        assert_eq!(host(&state), None);
        state.observe("example.org", true);
        assert_eq!(host(&state).as_deref(), Some("new.example"));
    }

    #[test]
    fn a_shorter_lifetime_of_many_domains_with_hosts_is_read_in_linear_time() {
        let rows_read = |domains: usize| {
            let mut state = TestState::at_level(level::NEWEST);
            for name in (0..domains).map(|number| format!("d{number}.example")) {
                add_with_hosts(&mut state, &name);
                state.accept(&format!("pc.{name}"));
                let change = PolicyChange {
                    lifetime_ms: Some(3_600_000),
                    ..PolicyChange::default()
                };
                let domain = ledger::domain(&name);
                state.enter(Command::SetPolicy { domain, change });
            }
            let view = Counting::new(&state.kv);
            let all = Domain::all(&view, &Service::default(), state.now).unwrap();
            assert!(
                all.values()
                    .all(|domain| has(domain, |it| matches!(it, Kind::Shortened { .. })))
            );
            view.rows.get()
        };
        assert!(rows_read(100) <= 2 * rows_read(50));
    }
}
