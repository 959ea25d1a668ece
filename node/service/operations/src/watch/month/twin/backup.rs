//! The nodes, and an operator who does what an alarm says.
//!
//! The decisions at port 25, the ledger, the record of the zone, the domain's state and the leader's survey are the
//! product's. Only their sessions and look-ups are replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::FutureExt as _;
use holdfast_fixtures::ledger::{TestState, domain, envelope};
use holdfast_inbound::DeferredSenders;
use holdfast_inbound::admission::callout::{CalloutCase, CalloutReplies, CalloutResult};
use holdfast_inbound::admission::{
    self, NamedRecipient, RecipientRejection, RecipientSurroundings,
};
use holdfast_ledger::{
    AttemptStatus, Command, Fate, KvError, KvRead, PolicyChange, Primary, ZoneCheck, query,
};
use holdfast_mail::answer::Subject;
use holdfast_mail::checkup::{Evidence, Host, Leaves, Mail, Sts};
use holdfast_mail::routing::route::Exchanger;
use holdfast_mail::{
    Address, Authentication, Envelope, MessageId, NodeId, Proof, ReversePath, Timestamp,
};
use holdfast_smtp::client::{RcptStatus, RecipientResult};

use super::super::nodes::{Nodes, Receiver};
use super::super::{NAME, STEP, STEPS_PER_DAY};
use super::script::{Author, Post, Script};
use super::site::{NEW_SERVER, NO_USER, OLD_SERVER, Site};
use crate::domains::check::relay_denial::RelayAnswer;
use crate::domains::state::tests::state_of;
use crate::watch::news::News;
use crate::watch::zones::zone_of;

const NODE: &str = "n1.example";

pub(super) struct Backup {
    ledger: TestState,
    began_at: Timestamp,
    nodes: Nodes,
    news: News,
    deferred: DeferredSenders,
    has_list: bool,
    step: u32,
    /// The number in the script of each accepted message.
    numbers: BTreeMap<MessageId, usize>,
    accepted_at: BTreeMap<usize, u32>,
    bounced_as_unknown: BTreeSet<usize>,
    /// The words of the domain's problems at the last survey.
    pub(super) alarms: Vec<&'static str>,
    /// When the alarms that need the operator began.
    raised_at: BTreeMap<&'static str, u32>,
}

impl Backup {
    pub(super) fn new(level: u32, settings: PolicyChange, has_list: bool) -> Self {
        let mut ledger = TestState::at_level(level);
        ledger.add(NAME);
        let listed_only = has_list.then_some(true).or(settings.listed_only);
        ledger.set(
            NAME,
            PolicyChange {
                listed_only,
                ..settings
            },
        );
        Self {
            nodes: Nodes::join(&mut ledger),
            began_at: ledger.now,
            ledger,
            news: News::default(),
            deferred: DeferredSenders::default(),
            has_list,
            step: 0,
            numbers: BTreeMap::new(),
            accepted_at: BTreeMap::new(),
            bounced_as_unknown: BTreeSet::new(),
            alarms: Vec::new(),
            raised_at: BTreeMap::new(),
        }
    }

    pub(super) fn begin_step(&mut self, site: &Site, step: u32) {
        self.step = step;
        self.ledger.now = self.began_at.plus(STEP * (step + 1));
        if step.is_multiple_of(STEPS_PER_DAY) {
            self.check_zone(site);
            if self.has_list {
                self.ledger.enter(Command::SetRecipients {
                    domain: domain(NAME),
                    add: site.names.clone(),
                    remove: Vec::new(),
                    clear: true,
                });
            }
        }
        let is_up = site.is_up(&self.primary());
        let reach = query::reach(&self.ledger.kv, &domain(NAME)).unwrap();
        if reach.is_none_or(|reach| reach.down.is_none() != is_up) {
            self.ledger.observe(NAME, is_up);
            self.ledger.pass(Duration::from_secs(1));
        }
    }

    /// The first digit of a node's reply.
    pub(super) fn take(&mut self, number: usize, post: &Post, site: &mut Site) -> char {
        let (name, primary) = (domain(NAME), self.primary());
        let to = NamedRecipient {
            domain: &name,
            local: &post.local,
            is_direct: false,
            now: self.ledger.now,
        };
        let id = MessageId::new(self.ledger.now, number as u128);
        let envelope = envelope_of(post, id);
        let mut around = SimulatedSurroundings {
            ledger: &mut self.ledger,
            deferred: &mut self.deferred,
            is_primary_up: site.is_up(&primary),
            site,
            envelope: &envelope,
            client: IpAddr::from([198, 18, (number % 251) as u8, 1]),
        };
        let admission = admission::decide(to, &mut around).now_or_never();
        let is_forged = matches!(post.author, Author::Forger { .. });
        match admission.unwrap().unwrap() {
            Ok(Some(bypass)) if bypass.excludes(is_forged, is_forged) => '4',
            Ok(_) => {
                self.ledger.accept_envelope(envelope);
                self.numbers.insert(id, number);
                self.accepted_at.insert(number, self.step);
                '2'
            }
            Err(
                RecipientRejection::Unlisted { for_good: true } | RecipientRejection::NoSuchUser,
            ) => '5',
            Err(_) => '4',
        }
    }

    pub(super) fn end_step(&mut self, site: &mut Site, script: &Script, step: u32) {
        let has_mail = query::counts(&self.ledger.kv, &domain(NAME))
            .unwrap()
            .messages
            > 0;
        // Mail is not tried in an outage, so that needs fewer turns.
        let is_up = site.is_up(&self.primary());
        if has_mail && (is_up || step.is_multiple_of(12)) {
            self.nodes.review(&mut self.ledger);
        }
        if has_mail && is_up {
            self.deliver(site, script);
        }
        if step.is_multiple_of(12) {
            self.survey();
            self.operate(site);
        }
    }

    fn deliver(&mut self, site: &mut Site, script: &Script) {
        let zone = query::zone(&self.ledger.kv, &domain(NAME)).unwrap();
        let first_mx = zone.unwrap().zone.unwrap().first_mx;
        // A session compares the MX records with the last check (`transport/src/primary/zone_requests.rs`).
        if !first_mx.is_empty() && first_mx != [site.first_mx()] {
            self.check_zone(site);
        }
        let leaving = query::may_leave(&self.ledger.kv, &domain(NAME), self.ledger.now);
        if leaving.unwrap().clearance().is_some() {
            let mut receiver = SimulatedPrimary {
                server: self.primary(),
                numbers: &self.numbers,
                site,
                script,
            };
            self.nodes.deliver(&mut self.ledger, &mut receiver);
        }
    }

    fn survey(&mut self) {
        let (name, state) = (domain(NAME), state_of(&self.ledger, NAME));
        self.alarms = state.problems.iter().map(|it| it.kind.word()).collect();
        (self
            .news
            .look_at(&self.ledger.kv, &name, &state, self.ledger.now))
        .unwrap();
        let announcements = self.news.take();
        if !announcements.is_empty() {
            self.ledger.enter(Command::Announce { announcements });
        }
        for command in std::mem::take(&mut self.news.due) {
            self.ledger.enter(command);
        }
        // Bounces stay listed for a week.
        if self.step.is_multiple_of(STEPS_PER_DAY) {
            for mail in query::finished(&self.ledger.kv, &name, None, usize::MAX).unwrap() {
                let to = &mail.recipients[0];
                if matches!(to.fate, Fate::Bounced { .. }) && to.reply == NO_USER {
                    self.bounced_as_unknown.insert(self.numbers[&mail.message]);
                }
            }
            self.ledger.enter(Command::Sweep {});
        }
    }

    fn operate(&mut self, site: &mut Site) {
        for &word in &self.alarms {
            self.raised_at.entry(word).or_insert(self.step);
        }
        self.raised_at.retain(|word, _| self.alarms.contains(word));
        let is_noticed =
            |word, steps| (self.raised_at.get(word)).is_some_and(|at| self.step - at >= steps);
        // The oldest mail of a long outage is about to expire when the server returns.
        site.trusts_nodes |= is_noticed("refuses_nodes", 0);
        if is_noticed("moved", STEPS_PER_DAY) {
            let host = NEW_SERVER.to_owned();
            self.ledger.enter(Command::SetDomain {
                domain: domain(NAME),
                primary: Primary { host, port: 25 },
                must_be_new: false,
                must_exist: true,
            });
        }
    }

    fn check_zone(&mut self, site: &Site) {
        let mx = |preference, host: &str| Exchanger {
            preference,
            host: host.to_owned(),
        };
        let hosts = (1..)
            .zip([NODE, OLD_SERVER, NEW_SERVER])
            .map(|(last, name)| {
                let addresses = vec![IpAddr::from([192, 0, 2, last])];
                (
                    name.to_owned(),
                    Host {
                        addresses,
                        ..Host::default()
                    },
                )
            });
        let evidence = Evidence {
            domain: domain(NAME),
            primary: Some(self.primary()),
            was_primary_first: false,
            leaves: Leaves::Delivered,
            ours: vec![NODE.to_owned()],
            out_of_service: Vec::new(),
            former: Vec::new(),
            is_first_mx: false,
            hosts_wanted: 1,
            mail: Mail::Exchangers(vec![mx(10, site.first_mx()), mx(20, NODE)]),
            hosts: hosts.collect(),
            greeted: Ok(()),
            me: NODE.to_owned(),
            my_pointers: Vec::new(),
            mta_sts: Sts::None,
            untrusted: Vec::new(),
            unverified: Vec::new(),
        };
        let checks = vec![ZoneCheck {
            domain: domain(NAME),
            zone: zone_of(
                &self.ledger.kv,
                &evidence,
                &RelayAnswer::Unknown,
                self.ledger.now,
            ),
            members: 0,
        }];
        self.ledger.enter(Command::RecordZones { checks });
    }

    fn primary(&self) -> String {
        let record = query::domain(&self.ledger.kv, &domain(NAME));
        record.unwrap().unwrap().primary.host
    }

    /// The accepted messages that are not in their mailboxes.
    pub(super) fn waiting<'a>(&'a self, site: &'a Site) -> impl Iterator<Item = usize> + 'a {
        let accepted = self.accepted_at.keys().copied();
        accepted.filter(|number| self.step.is_multiple_of(12) && !site.arrived.contains_key(number))
    }

    pub(super) fn accepted(&self) -> usize {
        self.accepted_at.len()
    }

    pub(super) fn accepted_at(&self, number: usize) -> Option<u32> {
        self.accepted_at.get(&number).copied()
    }

    pub(super) fn has_bounced_as_unknown(&self, number: usize) -> bool {
        self.bounced_as_unknown.contains(&number)
    }
}

fn envelope_of(post: &Post, id: MessageId) -> Envelope {
    let proof = match post.author {
        Author::Firm | Author::CutOff => Proof::Authenticated,
        Author::Daemon | Author::Spammer => Proof::Unknown,
        Author::Forger { .. } => Proof::Forged,
    };
    Envelope {
        reverse_path: Address::parse(&post.from, false)
            .map_or(ReversePath::Null, ReversePath::Mailbox),
        authentication: Some(Authentication {
            proof,
            results: "n1.example; spf=checked".to_owned(),
            spam_status: None,
            relies_on_spf: false,
        }),
        ..envelope(id, &format!("{}@{NAME}", post.local))
    }
}

struct SimulatedPrimary<'a> {
    server: String,
    numbers: &'a BTreeMap<MessageId, usize>,
    site: &'a mut Site,
    script: &'a Script,
}

impl Receiver for SimulatedPrimary<'_> {
    fn answer(
        &mut self,
        node: usize,
        id: MessageId,
        _: Timestamp,
    ) -> (AttemptStatus, &'static str) {
        let number = self.numbers[&id];
        (self.site).take_from_node(&self.server, node, number, &self.script.posts[number])
    }
}

struct SimulatedSurroundings<'a> {
    ledger: &'a mut TestState,
    deferred: &'a mut DeferredSenders,
    site: &'a mut Site,
    is_primary_up: bool,
    envelope: &'a Envelope,
    client: IpAddr,
}

impl RecipientSurroundings for SimulatedSurroundings<'_> {
    fn read<T>(&self, read: impl FnOnce(&dyn KvRead) -> Result<T, KvError>) -> Result<T, KvError> {
        read(&self.ledger.kv)
    }

    async fn better_host_answers(&mut self) -> bool {
        !self.site.is_down
    }

    fn has_kept_trying(&mut self) -> bool {
        let (from, to) = (
            &self.envelope.reverse_path,
            &self.envelope.recipients[0].address,
        );
        (self.deferred).count_try(self.client, from, to, &domain(NAME), self.ledger.now)
    }

    async fn ask_primary(&mut self) -> CalloutResult {
        if !self.is_primary_up {
            return CalloutResult::NoAnswer;
        }
        let case = CalloutCase {
            view: &self.ledger.kv,
            domain: &domain(NAME),
            local: self.envelope.recipients[0].address.local(),
            node: NodeId(1),
            now: self.ledger.now,
        };
        let mut ask = |local: &str| {
            let reply = self.site.answer_callout(local);
            RecipientResult {
                recipient: 0,
                fate: match &reply[..1] {
                    "2" => RcptStatus::Known,
                    "4" => RcptStatus::Deferred,
                    _ => RcptStatus::Refused,
                },
                about: Subject::of_recorded(reply, false),
                is_for_content: false,
                reply: reply.to_owned(),
            }
        };
        let replies = CalloutReplies {
            name: ask(case.local),
            invented: case.needs_invented_name().unwrap().then(|| ask("invented")),
        };
        let (result, commands) = case.judge(&replies).unwrap();
        for command in commands {
            self.ledger.enter(command);
        }
        result
    }
}
