//! The books balance. Random commands of all kinds meet, and after each of them every accepted recipient is open,
//! delivered, or listed with its fate, until the time of the list is over or a person removes it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{
    AttemptStatus, Cause, Command, Content, Disposal, Ended, Fate, Finished, GRACE_TIME,
    PolicyChange, Reply, ReportFate, Route, Silence, State,
};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    Address, Authentication, Domain, Envelope, MessageId, Proof, ReversePath, Timestamp,
};

use crate::commands::{self, NODE, address};
use crate::{ALL, HOUR, Random, START, Who, World, audit, domain, pending};

const DOMAINS: [&str; 3] = ["a.example", "b.example", "pc.a.example"];

#[test]
fn every_accepted_recipient_is_accounted_for() {
    let mut seen = BTreeSet::new();
    for seed in 0..8 {
        let random = Random::Linear {
            state: seed,
            increment: 1,
        };
        let mut world = World::<Books>::new(random, START);
        world.set_up();
        if seed % 4 == 0 {
            world.bounce_many();
        }
        for _ in 0..700 {
            let command = world.command();
            world.enter(command);
        }
        seen.append(&mut world.model.seen);
    }
    let expected = [
        "bounced",
        "delivered",
        "discarded",
        "forged",
        "evicted",
        "merged",
        "redelivered",
        "spam",
        "unreachable",
        "withdrawn",
    ];
    assert!(seen.is_superset(&expected.into()), "only {seen:?} happened");
}

#[derive(Default)]
struct Books {
    accepted: BTreeSet<Who>,
    /// The primary has said yes, and the ledger was told.
    delivered: BTreeSet<Who>,
    /// A notification about the failure is written, and not dropped.
    notified: BTreeSet<Who>,
    /// A server has accepted that notification.
    arrived: BTreeSet<Who>,
    /// The recipients that each notification names, without those that were delivered since.
    untold: BTreeMap<MessageId, BTreeSet<Who>>,
    /// No change of a setting may let the message expire in this domain before this time.
    safe_until: BTreeMap<(MessageId, Domain), Timestamp>,
    seen: BTreeSet<&'static str>,
}

/// Where each recipient is.
#[derive(Default)]
struct Places {
    open: BTreeMap<Who, State>,
    finished: BTreeMap<Who, (Ended, Finished)>,
}

impl World<Books> {
    fn set_up(&mut self) {
        self.enter(commands::bootstrap());
        for name in &DOMAINS[..2] {
            self.enter(commands::set_domain(domain(name), true));
        }
        self.enter(Command::SetRoute {
            domain: domain(DOMAINS[0]),
            route: Route {
                direct: true,
                ..Route::default()
            },
        });
    }

    fn enter(&mut self, command: Command) {
        let before = self.places();
        let reports = self.reports_after(&command);
        self.note_settled_reports(&command);
        let reply = self.apply(&self.batch(command.clone()));
        audit::audit(&self.kv);
        let after = self.places();
        if !matches!(reply, Reply::Refused(_)) {
            self.note(&command, &before, &after);
        }
        self.check_moves(&command, &before, &after);
        if let Some(reports) = reports {
            assert_eq!(self.reports(), reports, "after {command:?}");
        }
        let fates = query::fates(&self.kv).unwrap();
        let ended = fates.delivered + fates.bounced + fates.dropped + fates.discarded;
        assert_eq!(
            self.model.accepted.len() as u64 + fates.reopened,
            after.open.len() as u64 + ended,
            "the counts balance after {command:?}"
        );
    }

    fn reports(&self) -> Vec<MessageId> {
        let reports = query::reports(&self.kv, None, ALL).unwrap();
        reports.iter().map(|it| it.message).collect()
    }

    /// A notification can arrive, or be dropped, also while its recipients are open again.
    fn note_settled_reports(&mut self, command: &Command) {
        let Command::SettleReports { outcomes, .. } = command else {
            return;
        };
        for report in query::reports(&self.kv, None, ALL).unwrap() {
            let named = &self.model.untold[&report.message];
            for outcome in outcomes.iter().filter(|it| it.seq == report.seq) {
                if outcome.fate == ReportFate::Delivered {
                    self.model.arrived.extend(named);
                } else if outcome.fate == ReportFate::Dropped {
                    self.model.notified.retain(|who| !named.contains(who));
                }
            }
        }
    }

    /// After a Settle, exactly those notifications still wait that name an undelivered recipient.
    fn reports_after(&mut self, command: &Command) -> Option<Vec<MessageId>> {
        let Command::Settle { outcomes, .. } = command else {
            return None;
        };
        for it in outcomes.iter().filter(|it| it.verdict.is_delivered()) {
            // No node can deliver a message whose content is gone.
            if query::envelope(&self.kv, it.message).unwrap().is_some() {
                for untold in self.model.untold.values_mut() {
                    untold.remove(&(it.message, it.recipient));
                }
            }
        }
        let (withdrawn, left): (Vec<_>, _) = self
            .reports()
            .into_iter()
            .partition(|it| self.model.untold[it].is_empty());
        self.model
            .seen
            .extend(withdrawn.first().map(|_| "withdrawn"));
        Some(left)
    }

    /// Records what the world outside knows after the command.
    fn note(&mut self, command: &Command, before: &Places, after: &Places) {
        match command {
            Command::Accept { envelope } => {
                let recipients = 0..u32::try_from(envelope.recipients.len()).unwrap();
                self.model
                    .accepted
                    .extend(recipients.map(|to| (envelope.id, to)));
                for domain in envelope.domains() {
                    let hold = query::policy(&self.kv, &domain).unwrap().lifetime;
                    let safe = hold.map_or(GRACE_TIME, |hold| hold.min(GRACE_TIME));
                    let until = Timestamp(self.now).plus(safe);
                    self.model.safe_until.insert((envelope.id, domain), until);
                }
            }
            Command::Settle { outcomes, .. } => {
                let delivered = outcomes.iter().filter(|it| it.verdict.is_delivered());
                let delivered = delivered.map(|it| (it.message, it.recipient));
                self.model
                    .delivered
                    .extend(delivered.filter(|who| !after.open.contains_key(who)));
            }
            Command::Dispose { how, .. } if *how == Disposal::Redeliver => {
                let is_back = |who: &Who| !before.open.contains_key(who);
                self.model
                    .seen
                    .extend(after.open.keys().any(is_back).then_some("redelivered"));
            }
            Command::Report { merged, .. } if !merged.is_empty() => {
                self.model.seen.insert("merged");
            }
            _ => {}
        }
    }

    fn check_moves(&mut self, command: &Command, before: &Places, after: &Places) {
        let now = Timestamp(self.now);
        for (who, state) in &before.open {
            if let Command::Dispose { states, .. } = command
                && !states.is_empty()
                && !states.contains(state)
            {
                assert_eq!(
                    after.open.get(who),
                    Some(state),
                    "an action keeps to its row"
                );
            }
            if after.open.contains_key(who) {
                continue;
            }
            match after.finished.get(who) {
                Some((to, mail)) => self.check_end(*who, *state, to, mail),
                None => assert!(
                    self.model.delivered.contains(who),
                    "{who:?} is gone: {command:?}"
                ),
            }
        }
        let is_purged = matches!(
            command,
            Command::Dispose {
                how: Disposal::Purge,
                ..
            }
        );
        for (who, (_, old)) in &before.finished {
            let Some((_, new)) = after.finished.get(who) else {
                let is_over =
                    old.listed_until <= now || is_purged || self.model.delivered.contains(who);
                assert!(
                    is_over || after.open.contains_key(who),
                    "{who:?} is no longer listed"
                );
                continue;
            };
            match (old.content, new.content) {
                (Content::Kept { until }, Content::Removed) => assert!(until <= now),
                (Content::Kept { .. }, Content::Evicted) => {
                    assert!(old.recipients.iter().all(may_be_evicted), "{old:?}");
                    self.model.seen.insert("evicted");
                }
                _ => {}
            }
        }
        for (who, (to, _)) in &after.finished {
            if let Fate::Dropped {
                why: Silence::Unreachable,
                ..
            } = to.fate
            {
                self.model.seen.insert("unreachable");
            }
            if let Fate::Bounced {
                is_notified: true, ..
            } = to.fate
            {
                assert!(
                    self.model.arrived.contains(who),
                    "no notification about {who:?}"
                );
            }
        }
    }

    /// A recipient in this state has ended now.
    fn check_end(&mut self, who: Who, state: State, to: &Ended, mail: &Finished) {
        let now = Timestamp(self.now);
        let was_deleted = state == State::Deleted && matches!(to.fate, Fate::Discarded { .. });
        assert!(
            mail.has_content() || was_deleted,
            "{who:?} can be redelivered"
        );
        let Some(envelope) = query::envelope(&self.kv, who.0).unwrap() else {
            return;
        };
        if let Fate::Bounced { cause, .. } | Fate::Dropped { cause, .. } = to.fate
            && cause == Cause::Expired
        {
            let domain = envelope.recipients[who.1 as usize].address.domain();
            let safe_until = self.model.safe_until[&(who.0, domain.unwrap().clone())];
            assert!(safe_until <= now, "a change of a setting has ended {who:?}");
        }
        self.model.seen.insert(match to.fate {
            Fate::Dropped { why, .. } => {
                let is_right = match why {
                    Silence::Forged => envelope.proof() == Proof::Forged,
                    Silence::Spam => envelope.proof() == Proof::Unknown && to.is_spam,
                    Silence::NullSender => envelope.reverse_path == ReversePath::Null,
                    Silence::DeliveredBefore => self.model.delivered.contains(&who),
                    Silence::NotWanted | Silence::Unreachable => false,
                };
                assert!(is_right, "the sender of {who:?} is not told: {why}");
                why.word()
            }
            ref fate => fate.state().word(),
        });
    }

    fn places(&self) -> Places {
        let mut places = Places::default();
        for domain in DOMAINS.map(domain) {
            places.open.extend(self.open(&domain));
            for mail in query::finished(&self.kv, &domain, None, ALL).unwrap() {
                for to in &mail.recipients {
                    let place = (to.clone(), mail.clone());
                    places.finished.insert((mail.message, to.recipient), place);
                }
            }
        }
        places
    }
}

/// The commands.
impl World<Books> {
    fn command(&mut self) -> Command {
        self.now += self.pick(&[0, 1_000, 1_000, 1_000, 60_000, 60_000, HOUR]);
        self.now += 30 * HOUR * u64::from(self.below(60) == 0);
        let domain = domain(self.pick(&DOMAINS));
        let rows = self.rows(&domain);
        let finished = query::finished(&self.kv, &domain, None, ALL).unwrap();
        match self.below(20) {
            0..=3 => self.accept(),
            4..=7 => self.settle(domain, rows, &finished),
            8 | 9 => Command::Review {
                domain,
                seqs: rows.iter().map(|(_, row)| row.seq).collect(),
                routine: Vec::new(),
            },
            10 | 11 if !rows.is_empty() => {
                use Disposal::{Bounce, Delete, Discard, Hold, Release, Requeue, Undelete};
                let how = self.pick(&[Requeue, Discard, Bounce, Hold, Release, Delete, Undelete]);
                let (state, row) = self.pick(&rows);
                commands::dispose(domain, how, &[row.message], false, &[state])
            }
            12 | 13 if !finished.is_empty() => {
                use Disposal::{Dismiss, Purge, Redeliver};
                let how = self.pick(&[Redeliver, Redeliver, Redeliver, Dismiss, Purge]);
                let mail = self.pick(&finished);
                let state = self.pick(&mail.recipients).fate.state();
                commands::dispose(domain, how, &[mail.message], false, &[state])
            }
            14 => self.setting(domain),
            15 if self.below(4) == 0 => Command::EvictContent {
                content_bytes: self.below(2_000),
            },
            15 => Command::Sweep,
            _ => self.notify(),
        }
    }

    /// Enough messages from one sender that notifications are merged, which is rare by chance.
    fn bounce_many(&mut self) {
        for _ in 0..50 {
            let accept = self.accept();
            self.enter(accept);
        }
        for domain in DOMAINS.map(domain) {
            for (state, row) in self.rows(&domain) {
                let how = Disposal::Bounce;
                let bounce =
                    commands::dispose(domain.clone(), how, &[row.message], false, &[state]);
                self.enter(bounce);
            }
        }
    }

    fn accept(&mut self) -> Command {
        let to = (0..=self.below(3)).map(|number| format!("{number}@{}", self.pick(&DOMAINS)));
        let to = to.map(|to| address(&to)).collect();
        let proof = self.pick(&[
            Proof::Authenticated,
            Proof::Unknown,
            Proof::DnsFailed,
            Proof::Forged,
        ]);
        let mut envelope = self.envelope(to);
        if self.below(8) > 0 {
            envelope.reverse_path = ReversePath::Mailbox(address("ann@sender.example"));
        }
        envelope.authentication = Some(Authentication {
            proof,
            ..Authentication::by_login()
        });
        Command::Accept { envelope }
    }

    /// Also for recipients that have left the queue during their delivery.
    fn settle(
        &mut self,
        domain: Domain,
        rows: Vec<(State, QueueEntry)>,
        finished: &[Finished],
    ) -> Command {
        let Some(lease) = query::lease(&self.kv, &domain).unwrap() else {
            return commands::acquire_lease(domain);
        };
        let open = pending(rows.into_iter().map(|(_, row)| row).collect());
        let late = finished
            .last()
            .map(|it| (it.message, it.recipients[0].recipient));
        let mut verdicts = Vec::new();
        for who in open.into_iter().take(6).chain(late) {
            use AttemptStatus::{Deferred, Delivered, Refused, RefusedAsSpam};
            let verdict = self.pick(&[
                Delivered,
                Deferred,
                Deferred,
                Deferred,
                Refused,
                RefusedAsSpam,
            ]);
            verdicts.push((who, verdict));
        }
        commands::settle(domain, lease.epoch, &verdicts, "an answer")
    }

    fn setting(&mut self, domain: Domain) -> Command {
        let lifetime_ms = Some(self.pick(&[60_000, 48 * HOUR, 0]));
        match self.below(4) {
            0 => commands::set_plan("plan", lifetime_ms, false),
            1 => Command::Subscribe {
                domain,
                plan: Some(self.pick(&["plan", ""]).into()),
                extra_steps: None,
                follow: true,
            },
            _ => Command::SetPolicy {
                domain,
                change: PolicyChange {
                    lifetime_ms,
                    probation_ms: Some(self.pick(&[0, 0, HOUR])),
                    keep_delivered_ms: Some(self.pick(&[0, 24 * HOUR])),
                    ..PolicyChange::default()
                },
            },
        }
    }

    /// The next step of the node that writes and sends notifications.
    fn notify(&mut self) -> Command {
        let Some(lease) = query::bounce_sender(&self.kv).unwrap() else {
            return commands::lease_bounce_sender();
        };
        let epoch = lease.epoch;
        let mut due = query::pending_dsns(&self.kv, None, ALL).unwrap();
        due.retain(|it| it.not_before <= Timestamp(self.now));
        due.truncate(if due.first().is_some_and(|it| it.is_merged) {
            5
        } else {
            1
        });
        for pending in &due {
            let proof = query::envelope(&self.kv, pending.about)
                .unwrap()
                .unwrap()
                .proof();
            if proof == Proof::DnsFailed {
                let proof = self.pick(&[Proof::Authenticated, Proof::Unknown, Proof::Forged]);
                return Command::Recheck {
                    message: pending.about,
                    proof,
                };
            }
        }
        let Some((first, others)) = due.split_first().filter(|_| self.below(4) > 0) else {
            use ReportFate::{Delivered, Dropped};
            let reports = query::reports(&self.kv, None, 3).unwrap();
            let fates =
                (reports.iter()).map(|it| (it.seq, self.pick(&[Delivered, Delivered, Dropped])));
            return commands::settle_reports(epoch, fates);
        };
        let envelope = self.envelope(vec![address("ann@sender.example")]);
        for pending in &due {
            for to in &pending.recipients {
                let who = (pending.about, to.recipient);
                self.model
                    .untold
                    .entry(envelope.id)
                    .or_default()
                    .insert(who);
                assert!(
                    self.model.notified.insert(who),
                    "the sender of {who:?} is told twice"
                );
            }
        }
        Command::Report {
            node: NODE,
            epoch,
            about: first.about,
            kind: Kind::Failed,
            version: first.version,
            envelope,
            merged: others.iter().map(|it| (it.about, it.version)).collect(),
        }
    }

    fn envelope(&mut self, to: Vec<Address>) -> Envelope {
        let id = MessageId::new(Timestamp(self.now), self.index.into());
        commands::envelope(id, 1 + self.below(200), to)
    }
}

fn may_be_evicted(to: &Ended) -> bool {
    match &to.fate {
        Fate::Dropped { .. } if to.is_unanswered => !to.fate.is_missed(),
        Fate::Delivered
        | Fate::Bounced {
            is_notified: true, ..
        } => true,
        Fate::Bounced { cause, .. } | Fate::Dropped { cause, .. } => *cause == Cause::Refused,
        Fate::Discarded { .. } => false,
    }
}
