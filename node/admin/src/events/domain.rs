//! Events about domains and their mail.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::drill::DRILL_DOMAIN;
use holdfast_ledger::query::{self, DomainRecord, Loss};
use holdfast_ledger::{KvError, KvRead, State};
use holdfast_mail::Timestamp;
use holdfast_mail::answer::Demand;
use holdfast_mail::readable::span;

use super::slips::{Shorter, Slips};
use super::{Events, Fault, messages};
use crate::domains::backlog::Expiring;
use crate::domains::state::{Audience, DomainState, Kind, Problem, QUEUED_AFTER, Service, States};
use crate::domains::{self, node_addresses};

const UNCHECKED_LONG: Duration = Duration::from_secs(3600);

/// As the alert HoldfastMailHeldLong.
const QUEUED_LONG: Duration = Duration::from_secs(3 * 86_400);

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Domain {
    /// Since when its oldest mail has waited.
    pub(super) queued: Option<Timestamp>,
    pub(super) is_queued_long: bool,
    pub(super) messages: u64,
    /// What expires soon.
    pub(super) expiring: Option<Expiring>,
    /// Messages whose hold has ended since the nodes started.
    pub(super) returned: u64,
    /// The last of them. The first look reports only what happened lately.
    pub(super) was_returned_long_ago: bool,
    /// Finished messages that are listed as not delivered.
    pub(super) listed_undelivered: u64,
    /// Messages that ended without delivery since mail was reported as queued: by the lists, and by the effects.
    pub(super) undelivered: (u64, u64),
    pub(super) has_mail_on_hold: bool,
    pub(super) slips: Slips,
    /// Why its primary cannot be reached, and since when.
    pub(super) down: Option<(String, Timestamp)>,
    pub(super) is_full: bool,
    pub(super) refuses: bool,
    /// What the primary demands of this cluster, and its answer.
    pub(super) demands: Option<(Demand, String)>,
    /// Why its primary does not learn the original clients of its mail, although the route says so.
    pub(super) client_unknown: Option<String>,
    /// Its primary knows the nodes by their addresses.
    pub(super) knows_addresses: bool,
    /// The problems that have no words of their own here, by the kind of their event.
    pub(super) others: BTreeMap<&'static str, Other>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Other {
    since: Option<Timestamp>,
    /// Empty: there is none.
    alert: &'static str,
    text: String,
}

impl Domain {
    /// All domains by name.
    pub(super) fn all(
        view: &dyn KvRead,
        service: &Service,
        at: Timestamp,
    ) -> Result<BTreeMap<String, Self>, KvError> {
        let (mut all, mut states) = (BTreeMap::new(), States::new(view, service, at));
        for record in domains::all(view) {
            let record = record?;
            let state = states.of(&record.name)?;
            all.insert(record.name.to_string(), Self::of(view, &record, state, at)?);
        }
        Ok(all)
    }

    fn of(
        view: &dyn KvRead,
        record: &DomainRecord,
        state: DomainState,
        at: Timestamp,
    ) -> Result<Self, KvError> {
        let name = &record.name;
        let finished = query::finished_counts(view, name)?;
        let mut domain = Self {
            queued: state
                .oldest
                .filter(|since| at.since(*since) >= QUEUED_AFTER),
            is_queued_long: state
                .oldest
                .is_some_and(|since| at.since(since) >= QUEUED_LONG),
            messages: query::counts(view, name)?.messages,
            listed_undelivered: State::UNDELIVERED
                .iter()
                .map(|it| it.messages(&finished))
                .sum(),
            knows_addresses: node_addresses::are_known_to(view, record)?,
            ..Self::default()
        };
        for problem in state.problems {
            domain.add(name, problem, at);
        }
        Ok(domain)
    }

    fn add(
        &mut self,
        name: &holdfast_mail::Domain,
        Problem { since, kind }: Problem,
        at: Timestamp,
    ) {
        let mut other = |event, alert| {
            let (what, fix) = (kind.what(at), kind.fix(name, Audience::Operator));
            let text = format!("{name}: {what} {fix}");
            self.others.insert(event, Other { since, alert, text });
        };
        match kind {
            // A drill's domain is in no zone.
            Kind::Unprotected { .. } if name.as_str() == DRILL_DOMAIN => {}
            Kind::Unprotected {
                was_protected: true,
                ..
            } => other("unprotected", "HoldfastDomainsUnprotected"),
            Kind::Unprotected { .. } => other("unprotected", ""),
            // The first check of a new domain takes a moment.
            Kind::Unchecked { .. } if since.is_some_and(|it| at.since(it) >= UNCHECKED_LONG) => {
                other("zone_unchecked", "")
            }
            Kind::SourceFailed { .. } => other("source_failed", ""),
            Kind::Paused { .. } => other("delivery_paused", ""),
            Kind::ServerChange { .. } => other("server_change", ""),
            // An operator or a billing system knows of these.
            Kind::Unproven(_) | Kind::Suspended => {}
            Kind::QuotaTiny => other("quota_tiny", ""),
            Kind::QuotaHigh { .. } => other("quota_high", ""),
            Kind::RecipientsUnknown => other("recipients_unknown", ""),
            Kind::Stalled { .. } => other("delivery_stalled", ""),
            Kind::HostWaiting { .. } => other("mail_of_host_held", ""),
            Kind::Expired { .. } => other("mail_expired", ""),
            Kind::Full { .. } => self.is_full = true,
            Kind::Expiring(soon) => self.expiring = Some(soon),
            Kind::RefusesNodes { demand, reply } => self.demands = Some((demand, reply)),
            Kind::Down { why } => self.down = Some((why, since.unwrap_or(at))),
            Kind::Refused { .. } => self.refuses = true,
            Kind::OnHold => self.has_mail_on_hold = true,
            Kind::LostRecipients { names } => self.slips.loss = since.map(|at| Loss { names, at }),
            Kind::Shortened {
                grace,
                lifetime,
                mail,
            } => {
                self.slips.shorter = Some(Shorter {
                    grace,
                    lifetime,
                    mail,
                })
            }
            // The events of the cluster, of missed mail and of the queue tell these.
            Kind::NotAccepting(_)
            | Kind::Missed { .. }
            | Kind::Waiting { .. }
            | Kind::Unchecked { .. } => {}
        }
    }

    pub(super) fn if_all_were_well(&self) -> Self {
        Self {
            returned: if self.was_returned_long_ago {
                self.returned
            } else {
                0
            },
            ..Self::default()
        }
    }

    /// `seen`: the messages that were seen to end without delivery since `was`. Some may have passed unseen.
    pub(super) fn count_undelivered(&mut self, was: &Self, seen: u64) {
        if was.queued.is_some() {
            let listed = self
                .listed_undelivered
                .saturating_sub(was.listed_undelivered);
            self.undelivered = (was.undelivered.0 + listed, was.undelivered.1 + seen);
        }
    }

    /// Keeps what only the nodes know.
    pub(super) fn keep_reports(&mut self, known: &Self) {
        self.returned = self.returned.max(known.returned);
        if self.client_unknown.is_none() {
            self.client_unknown.clone_from(&known.client_unknown);
        }
    }

    fn faults(&self, was: &Self, name: &str) -> [Fault; 4] {
        let client_unknown = self.client_unknown.as_deref().unwrap_or_default();
        [
            Fault {
                was: was.client_unknown.is_some(),
                is: self.client_unknown.is_some(),
                begins: (
                    "client_unknown",
                    "",
                    format!(
                        "the primary of {name} does not learn which client sent a message, and gets the mail without \
                         that: {client_unknown}. See `holdfast domain check {name}`"
                    ),
                ),
                ends: (
                    "client_known",
                    format!("the primary of {name} learns again which client sent a message"),
                ),
            },
            Fault {
                was: was.has_mail_on_hold,
                is: self.has_mail_on_hold,
                begins: (
                    "mail_on_hold",
                    "",
                    format!(
                        "mail of {name} is on hold, and is not delivered until a person releases it: `holdfast mail list \
                         --domain {name} --on-hold`"
                    ),
                ),
                ends: (
                    "mail_on_hold_no_more",
                    format!("no mail of {name} is on hold any more"),
                ),
            },
            Fault {
                was: was.is_full,
                is: self.is_full,
                begins: (
                    "quota_full",
                    "",
                    format!("{name} accepts no more mail: its quota is full"),
                ),
                ends: ("quota_free", format!("{name} is below its quota again")),
            },
            Fault {
                was: was.refuses,
                is: self.refuses,
                begins: (
                    "mail_refused",
                    "HoldfastPrimaryRefuses",
                    format!(
                        "the primary of {name} refuses mail, which is kept: `holdfast mail list --domain {name} --refused`"
                    ),
                ),
                ends: (
                    "mail_refused_no_more",
                    format!("no refused mail of {name} is kept any more"),
                ),
            },
        ]
    }
}

impl Events {
    pub(super) fn of_domain(&mut self, name: &str, was: &Domain, is: &Domain) {
        if was == is {
            return;
        }
        let first = self.list.len();
        self.of_primary(name, was, is);
        self.of_queue(name, was, is);
        self.of_demands(name, was, is);
        self.of_others(name, was, is);
        self.of_slips(name, &was.slips, &is.slips);
        for fault in is.faults(was, name) {
            self.of_fault(fault);
        }
        for event in &mut self.list[first..] {
            event.domain = name.into();
        }
    }

    fn of_others(&mut self, name: &str, was: &Domain, is: &Domain) {
        for (kind, new) in is
            .others
            .iter()
            .filter(|(kind, _)| !was.others.contains_key(*kind))
        {
            let at = new.since.unwrap_or(self.at);
            let event = self.add(kind, false, new.text.clone());
            (event.at_ms, event.alert) = (at.0, new.alert.into());
        }
        for kind in was
            .others
            .keys()
            .filter(|kind| !is.others.contains_key(*kind))
        {
            let text = format!("{name}: the problem \"{}\" is over", kind.replace('_', " "));
            self.add(&format!("{kind}_no_more"), true, text);
        }
    }

    fn of_primary(&mut self, name: &str, was: &Domain, is: &Domain) {
        match (&was.down, &is.down) {
            (None, Some((why, since))) => {
                let text = format!("the primary of {name} cannot be reached: {why}");
                self.add("primary_down", false, text).at_ms = since.0;
            }
            (Some(_), None) => {
                let text = format!("the primary of {name} can be reached again");
                self.add("primary_up", true, text);
            }
            _ => {}
        }
    }

    /// Mail that waits, and what becomes of it.
    fn of_queue(&mut self, name: &str, was: &Domain, is: &Domain) {
        let returned = is.returned.saturating_sub(was.returned);
        let undelivered = is.undelivered.0.max(is.undelivered.1);
        match (was.queued, is.queued) {
            (None, Some(since)) => {
                let text = format!("mail of {name} is queued: {} so far", messages(is.messages));
                let event = self.add("mail_held", false, text);
                event.at_ms = since.0;
                if is.is_queued_long {
                    event.alert = "HoldfastMailHeldLong".into();
                }
            }
            (Some(_), Some(_)) if is.is_queued_long && !was.is_queued_long => {
                let text = format!("mail of {name} has been queued for three days");
                self.add("mail_held_long", false, text).alert = "HoldfastMailHeldLong".into();
            }
            (Some(_), None) if undelivered > returned => {
                let text = format!(
                    "no mail of {name} waits any more, but {} ended without delivery: `holdfast mail list --domain \
                     {name} --finished`",
                    messages(undelivered)
                );
                self.add("mail_undelivered", false, text);
            }
            // If some has bounced, that is reported instead.
            (Some(_), None) if returned == 0 => {
                let text = format!("no mail of {name} waits for delivery any more");
                self.add("mail_drained", true, text);
            }
            _ => {}
        }
        if let (None, Some(soon)) = (was.expiring, is.expiring) {
            let then = match soon.unnotified {
                0 => "the senders are notified then".to_owned(),
                unnotified => format!("for {unnotified} of them, no sender is notified"),
            };
            let longer = soon.age.as_secs().div_ceil(86_400) + 5;
            let text = format!(
                "{}{} of {name} waiting: the first expires in {} unless the primary takes mail before; {then}; longer: \
                 `holdfast domain set {name} --lifetime {longer}d`",
                messages(soon.messages),
                soon.or_more(),
                span(soon.first.since(self.at))
            );
            self.add("mail_expires", false, text).alert = "HoldfastMailGivenBackSoon".into();
        }
        if returned > 0 {
            let text = format!(
                "{} of {name} bounced: the queue lifetime was over",
                messages(returned)
            );
            self.add("mail_given_back", false, text).alert = "HoldfastMailGivenBack".into();
        }
    }

    fn of_demands(&mut self, name: &str, was: &Domain, is: &Domain) {
        match (&was.demands, &is.demands) {
            (None, Some((demand, reply))) => {
                let text = format!(
                    "mail of {name} waits: the primary {}. To have it delivered, {}. Its answer: {reply}",
                    demand.meaning(),
                    demand.fix()
                );
                self.add("primary_demands", false, text).alert = "HoldfastPrimaryRefuses".into();
            }
            (Some(_), None) => {
                let text =
                    format!("the primary of {name} demands nothing of this cluster any more");
                self.add("primary_demands_no_more", true, text);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::{
        Batch, Command, Member, MemoryKv, PolicyChange, Primary, Reply, Route, apply_batch, level,
    };
    use holdfast_mail::{Address, BodyRef, Envelope, MessageId, NodeId, Recipient};

    use super::*;
    use crate::domains::test_state::{self, Counting, TestState};

    fn envelope(to: &str) -> Envelope {
        let id = MessageId::new(Timestamp(1_000), 1);
        let body = BodyRef {
            id,
            len: 40,
            digest: [0; 32],
        };
        let recipients = vec![Recipient::new(Address::parse(to, false).unwrap())];
        Envelope {
            received_at: Timestamp(1_000),
            ..Envelope::new(body, recipients)
        }
    }

    #[test]
    fn mail_for_hosts_below_a_domain_fills_its_quota() {
        let name = holdfast_mail::Domain::parse("example.org").unwrap();
        let commands = [
            Command::Bootstrap {
                cluster_id: [0; 16],
                ca_certificate: vec![],
                ca_key: vec![],
                first: Member {
                    id: NodeId(1),
                    name: "oslo".to_owned(),
                    region: String::new(),
                    cluster_address: String::new(),
                    smtp_name: String::new(),
                    smtp_address: String::new(),
                },
                level: level::NEWEST,
            },
            Command::SetDomain {
                domain: name.clone(),
                primary: Primary {
                    host: "mx.example".to_owned(),
                    port: 25,
                },
                must_be_new: true,
                must_exist: false,
            },
            Command::SetRoute {
                domain: name.clone(),
                route: Route {
                    direct: true,
                    ..Route::default()
                },
            },
            Command::SetPolicy {
                domain: name.clone(),
                change: PolicyChange {
                    quota_messages: Some(1),
                    ..PolicyChange::default()
                },
            },
            Command::Accept {
                envelope: envelope("joe@pc.example.org"),
            },
        ];
        let mut kv = MemoryKv::new();
        for (index, command) in (1..).zip(commands) {
            let batch = Batch {
                at: Timestamp(1_000 + index),
                commands: vec![command],
            };
            let replies = apply_batch(&mut kv, index, &batch, &mut Vec::new()).unwrap();
            assert!(!matches!(replies[..], [Reply::Refused(_)]), "{replies:?}");
        }
        let domains = Domain::all(&kv, &Service::default(), Timestamp(2_000)).unwrap();
        assert!(domains[name.as_str()].is_full);
    }

    #[test]
    fn a_shorter_lifetime_of_many_domains_with_hosts_is_read_in_linear_time() {
        let rows_read = |domains: usize| {
            let mut state = TestState::at_level(level::NEWEST);
            for name in (0..domains).map(|number| format!("d{number}.example")) {
                let domain = || test_state::domain(&name);
                state.add(&name);
                let route = Route {
                    direct: true,
                    ..Route::default()
                };
                state.enter(Command::SetRoute {
                    domain: domain(),
                    route,
                });
                state.accept(&format!("pc.{name}"));
                let change = PolicyChange {
                    hold_ms: Some(3_600_000),
                    ..PolicyChange::default()
                };
                state.enter(Command::SetPolicy {
                    domain: domain(),
                    change,
                });
            }
            let view = Counting::new(&state.kv);
            let all = Domain::all(&view, &Service::default(), state.now).unwrap();
            assert!(all.values().all(|domain| domain.slips.shorter.is_some()));
            view.rows.get()
        };
        assert!(rows_read(100) <= 2 * rows_read(50));
    }
}
