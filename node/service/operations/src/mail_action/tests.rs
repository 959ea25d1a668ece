use holdfast_fixtures::ledger::TestState;
use holdfast_ledger::{
    AttemptResult, AttemptStatus, Batch, DISPOSE_MAX, MemoryKv, PolicyChange, Primary, Route, Seq,
    Silence, apply_batch, level, query,
};
use holdfast_mail::{
    Address, Authentication, BodyRef, Envelope, NodeId, Proof, Recipient, ReversePath, Timestamp,
};

use super::*;
use crate::domains::state::{DomainState, backlog};
use crate::mail_search::{Rights, Search, Stage, Walk, domains_with_missed_mail};

const HOUR_MS: u64 = 3_600_000;

/// A ledger with the domain example.org and its hosts.
struct World {
    kv: MemoryKv,
    index: u64,
    now: Timestamp,
}

fn domain(name: &str) -> Domain {
    Domain::parse(name).unwrap()
}

fn action(how: Disposal, states: &[State]) -> Action {
    Action {
        how,
        states: states.to_vec(),
        by: "ops".to_owned(),
        dry_run: false,
    }
}

fn all() -> Selection {
    Selection::Search(MailFilter::default())
}

fn ids(ids: &[MessageId]) -> Selection {
    Selection::Ids(ids.to_vec())
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            kv: MemoryKv::new(),
            index: 0,
            now: Timestamp(HOUR_MS),
        };
        world.apply(holdfast_fixtures::ledger::bootstrap(level::NEWEST));
        world.apply(Command::SetDomain {
            domain: domain("example.org"),
            primary: Primary {
                host: "mx.example".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        });
        world.apply(Command::SetRoute {
            domain: domain("example.org"),
            route: Route {
                direct: true,
                ..Route::default()
            },
        });
        world
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.index += 1;
        self.now.0 += 1;
        let batch = Batch {
            at: self.now,
            commands: vec![command],
        };
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new());
        let reply = replies.unwrap().pop().unwrap();
        assert!(!matches!(reply, Reply::Refused(_)), "{batch:?}: {reply:?}");
        reply
    }

    fn set(&mut self, change: PolicyChange) {
        let domain = domain("example.org");
        self.apply(Command::SetPolicy { domain, change });
    }

    fn receive(&mut self, proof: Proof, to: &[&str]) -> MessageId {
        let id = MessageId::new(self.now, self.index.into());
        let body = BodyRef {
            id,
            len: 100,
            digest: [0; 32],
        };
        let address = |text: &str| Address::parse(text, false).unwrap();
        let recipients = to.iter().map(|to| Recipient::new(address(to)));
        let envelope = Envelope {
            reverse_path: ReversePath::Mailbox(address("ann@sender.example")),
            received_at: self.now,
            authentication: (proof != Proof::Authenticated).then(|| Authentication {
                proof,
                results: "mx.example; spf=fail".to_owned(),
                spam_status: None,
                relies_on_spf: false,
            }),
            ..Envelope::new(body, recipients.collect())
        };
        self.apply(Command::Accept { envelope });
        id
    }

    fn seq(&self, id: MessageId) -> Seq {
        query::message(&self.kv, id).unwrap().unwrap().0
    }

    /// The primary answers for one recipient.
    fn answer(&mut self, message: MessageId, recipient: u32, verdict: AttemptStatus, reply: &str) {
        let domain = domain("example.org");
        let node = NodeId(1);
        let acquire = Command::AcquireLease {
            domain: domain.clone(),
            node,
            ttl_ms: 10_000,
        };
        let Reply::Lease { epoch, .. } = self.apply(acquire) else {
            panic!("no lease");
        };
        let outcomes = vec![AttemptResult {
            message,
            recipient,
            verdict,
            reply: reply.to_owned(),
            is_by_filter: false,
            is_client_named: false,
        }];
        self.apply(Command::Settle {
            domain,
            node,
            epoch,
            outcomes,
        });
    }

    /// The queue lifetime of these messages is over.
    fn expire(&mut self, messages: &[MessageId]) {
        self.now.0 += 6 * 24 * HOUR_MS;
        self.apply(Command::Review {
            domain: domain("example.org"),
            seqs: messages.iter().map(|id| self.seq(*id)).collect(),
            routine: Vec::new(),
        });
    }

    /// As `run`, without a cluster.
    fn run(&mut self, action: &Action, only: Option<&str>, selection: Selection) -> ActionResult {
        let only = only.map(domain);
        let mut batches = Batches::new(Plan::new(action, only.as_ref(), selection).unwrap());
        let mut changed = 0;
        while let Some(pieces) = batches.next(&self.kv).unwrap() {
            for piece in pieces {
                let planned = piece.messages.len() as u64;
                let command = action.command(piece);
                assert!(
                    command.level() <= query::level(&self.kv).unwrap(),
                    "{command:?}"
                );
                let Reply::Disposed { messages, .. } = self.apply(command) else {
                    panic!("no reply to Dispose");
                };
                assert_eq!(messages, planned, "a dry run has the same number");
                changed += messages;
            }
        }
        ActionResult {
            messages: changed,
            ..batches.result
        }
    }

    /// The rows of a list, as `state: recipients`.
    fn list(&self, only: Option<&str>, filter: MailFilter) -> Vec<String> {
        let mut walk = Walk::new(Search::new(Rights::operator(), filter), only.map(domain));
        let mut rows = Vec::new();
        while let Some(page) = walk.next(&self.kv, 7).unwrap() {
            rows.extend(page.iter().map(|row| match row.stage {
                Stage::Notification(_) => "notification".to_owned(),
                _ => format!(
                    "{}: {}",
                    row.state.word(),
                    Vec::from_iter(row.addresses()).join(" ")
                ),
            }));
        }
        rows
    }

    fn rows(&self) -> Vec<String> {
        self.list(None, in_states(&[State::OPEN, State::FINISHED].concat()))
    }

    /// A message that the primary has refused for one recipient, and not yet taken for the other.
    fn half_refused(&mut self) -> MessageId {
        let id = self.receive(
            Proof::Authenticated,
            &["former@example.org", "sales@example.org"],
        );
        self.answer(id, 0, AttemptStatus::Refused, "550 5.1.1 user unknown");
        id
    }
}

fn in_states(states: &[State]) -> MailFilter {
    MailFilter {
        states: states.to_vec(),
        ..MailFilter::default()
    }
}

#[test]
fn an_action_spares_the_recipients_that_the_same_list_does_not_show() {
    let by_reply = MailFilter {
        reply: "user unknown".to_owned(),
        ..MailFilter::default()
    };
    let by_address = MailFilter {
        to: "former@".into(),
        ..MailFilter::default()
    };
    for way in 0..4 {
        let mut world = World::new();
        let id = world.half_refused();
        let (states, selection) = match way {
            0 => (&[State::Refused][..], all()),
            1 => (&[State::Refused][..], ids(&[id])),
            2 => (&[][..], Selection::Search(by_reply.clone())),
            _ => (&[][..], Selection::Search(by_address.clone())),
        };
        let done = world.run(&action(Disposal::Delete, states), None, selection);
        assert_eq!(done.messages, 1);
        let rows = ["queued: sales@example.org", "deleted: former@example.org"];
        assert_eq!(world.rows(), rows, "way {way}");
    }
}

fn to(pattern: &str) -> MailFilter {
    MailFilter {
        to: pattern.into(),
        ..MailFilter::default()
    }
}

#[test]
fn a_list_and_an_action_select_the_same_mail() {
    let names = [
        "ann@example.org",
        "joann@example.org",
        "ann@example.org.example.org",
    ];
    let from = |pattern: &str| MailFilter {
        from: pattern.into(),
        ..MailFilter::default()
    };
    for (filter, selected) in [
        (to("ann@example.org"), 1),
        (to("ANN@Example.org"), 1),
        (to("nn@example.org"), 0),
        (to("ann@"), 3),
        (to("ann@example"), 2),
        (to("@example.org"), 3),
        (from("ann@sender.example"), 3),
        (from("n@sender.example"), 0),
        (from("@sender.example"), 3),
    ] {
        let mut world = World::new();
        for name in names {
            world.receive(Proof::Authenticated, &[name]);
        }
        let listed = world.list(None, filter.clone()).len();
        assert_eq!(listed as u64, selected, "{filter:?}");
        let selection = Selection::Search(filter.clone());
        let done = world.run(&action(Disposal::Hold, &[]), None, selection);
        assert_eq!(done.messages, selected, "{filter:?}");
    }
}

#[test]
fn an_action_by_recipient_does_not_end_or_repeat_the_mail_of_others() {
    use Disposal::{Bounce, Delete, Discard, Hold, Purge, Redeliver};
    for (how, state) in [
        (Delete, State::Queued),
        (Discard, State::Queued),
        (Bounce, State::Queued),
        (Purge, State::Delivered),
        (Redeliver, State::Delivered),
        (Hold, State::Queued),
    ] {
        for has_ids in [false, true] {
            let mut world = World::new();
            world.set(PolicyChange {
                keep_delivered_ms: Some(HOUR_MS),
                ..PolicyChange::default()
            });
            let alone = world.receive(Proof::Authenticated, &["ann@example.org"]);
            let shared = world.receive(
                Proof::Authenticated,
                &["boss@example.org", "ann@example.org"],
            );
            let other = world.receive(Proof::Authenticated, &["boss@example.org"]);
            if state == State::Delivered {
                for (id, index) in [(alone, 0), (shared, 0), (shared, 1), (other, 0)] {
                    world.answer(id, index, AttemptStatus::Delivered, "250 ok");
                }
            }
            let of_the_boss = |world: &World| {
                let rows = world.rows().into_iter();
                Vec::from_iter(rows.filter(|it| it.contains("boss@")))
            };
            let before = of_the_boss(&world);
            let selection = if has_ids {
                Selection::FittingIds(vec![alone, shared, other], to("ann@example.org"))
            } else {
                Selection::Search(to("ann@example.org"))
            };
            let done = world.run(&action(how, &[state]), None, selection);
            let recipients = Vec::from_iter(done.sample.recipients.first);
            if how == Hold {
                assert_eq!((done.messages, done.shared), (2, 0));
                assert_eq!(recipients, ["ann@example.org", "boss@example.org"]);
            } else {
                assert_eq!(
                    (done.messages, done.shared_ids),
                    (1, vec![shared]),
                    "{how:?}"
                );
                assert_eq!(recipients, ["ann@example.org"]);
                assert_eq!(of_the_boss(&world), before, "{how:?}");
            }
        }
    }
}

#[test]
fn mail_that_a_wrong_primary_has_accepted_can_be_redelivered_for_a_day() {
    for (hours_after_change, hours_after_delivery, is_kept) in [
        (0, 23, true),
        (23, 23, true),
        (0, 25, false),
        (25, 0, false),
    ] {
        let mut world = World::new();
        let before = world.receive(Proof::Authenticated, &["ann@example.org"]);
        world.answer(before, 0, AttemptStatus::Delivered, "250 ok");
        let id = world.receive(Proof::Authenticated, &["ann@example.org"]);
        world.apply(holdfast_fixtures::ledger::local_primary(
            domain("example.org"),
            26,
        ));
        world.now.0 += hours_after_change * HOUR_MS;
        world.answer(id, 0, AttemptStatus::Delivered, "250 ok");
        world.now.0 += hours_after_delivery * HOUR_MS;
        world.apply(Command::Sweep);
        let done = world.run(
            &action(Disposal::Redeliver, &[State::Delivered]),
            None,
            all(),
        );
        let case = (hours_after_change, hours_after_delivery);
        assert_eq!(done.messages, u64::from(is_kept), "{case:?}");
    }
}

#[test]
fn lists_and_actions_for_open_mail_do_not_touch_finished_mail() {
    let mut world = World::new();
    let id = world.receive(Proof::Authenticated, &["joe@example.org"]);
    world.run(&action(Disposal::Discard, &State::OPEN), None, all());
    assert!(world.list(None, MailFilter::default()).is_empty());
    for word in [
        "requeue", "discard", "bounce", "hold", "release", "delete", "undelete",
    ] {
        let how = named(word).unwrap();
        for selection in [all(), ids(&[id])] {
            let done = world.run(&action(how, how.states()), None, selection);
            assert_eq!(done, ActionResult::default(), "{word}");
        }
        let plan = Plan::new(&action(how, &[State::Discarded]), None, all());
        let why = "this action is not for mail that is discarded";
        assert!(plan.is_err_and(|it| it.why == why));
    }
    assert_eq!(world.rows(), ["discarded: joe@example.org"]);
}

#[test]
fn more_mail_than_one_command_takes_is_ended_listed_and_redelivered() {
    let mut world = World::new();
    let count = 2 * DISPOSE_MAX + 3;
    let sent: Vec<MessageId> = (0..count)
        .map(|n| world.receive(Proof::Authenticated, &[&format!("to{n}@example.org")]))
        .collect();
    let before = world.rows();
    let done = world.run(&action(Disposal::Discard, &State::OPEN), None, ids(&sent));
    assert_eq!(done.messages, count as u64);
    assert_eq!(
        world.list(None, in_states(&[State::Discarded])).len(),
        count
    );
    let done = world.run(&action(Disposal::Redeliver, &[]), None, all());
    assert_eq!((done.messages, world.rows()), (count as u64, before));
}

#[test]
fn a_domains_finished_mail_includes_its_hosts_and_no_other_customers() {
    let mut world = World::new();
    let of_host = world.receive(Proof::Authenticated, &["joe@pc.example.org"]);
    world.receive(Proof::Authenticated, &["ann@example.org"]);
    world.run(&action(Disposal::Discard, &State::OPEN), None, all());
    let list = |world: &World, of| world.list(Some(of), in_states(&State::FINISHED));
    assert_eq!(list(&world, "example.org").len(), 2);
    let rows = ["discarded: joe@pc.example.org"];
    assert_eq!(list(&world, "pc.example.org"), rows);
    let purge = action(Disposal::Purge, &[]);
    for selection in [all(), ids(&[of_host])] {
        let done = world.run(&purge, Some("other.example"), selection);
        assert_eq!(done.messages, 0);
    }
    assert_eq!(world.run(&purge, Some("pc.example.org"), all()).messages, 1);
    assert_eq!(world.rows(), ["discarded: ann@example.org"]);
}

#[test]
fn delivered_mail_comes_again_only_on_request_and_from_the_given_time_on() {
    let mut world = World::new();
    world.set(PolicyChange {
        keep_delivered_ms: Some(48 * HOUR_MS),
        ..PolicyChange::default()
    });
    let late = world.receive(Proof::Authenticated, &["late@example.org"]);
    let early = world.receive(Proof::Authenticated, &["early@example.org"]);
    world.answer(early, 0, AttemptStatus::Delivered, "250 Ok");
    world.now.0 += HOUR_MS;
    let since = Selection::Search(MailFilter {
        ended_after: Some(world.now),
        ..MailFilter::default()
    });
    world.answer(late, 0, AttemptStatus::Delivered, "250 Ok");
    let done = world.run(&action(Disposal::Redeliver, &[]), None, all());
    assert_eq!(done.messages, 0);
    world.run(
        &action(Disposal::Redeliver, &[State::Delivered]),
        None,
        since,
    );
    let rows = ["queued: late@example.org", "delivered: early@example.org"];
    assert_eq!(world.rows(), rows);
    let rows = Search::open_for_operator()
        .message_rows(&world.kv, late)
        .unwrap();
    assert_eq!(
        rows[0].recipients[0].silence,
        Some(Silence::DeliveredBefore)
    );
}

#[test]
fn mail_of_a_forged_sender_is_announced_as_untold_and_then_missed_until_it_is_dismissed() {
    let mut world = World::new();
    world.set(PolicyChange {
        keep_finished_ms: Some(0),
        ..PolicyChange::default()
    });
    let forged = world.receive(Proof::Forged, &["joe@example.org"]);
    let unknown = world.receive(Proof::Unknown, &["ann@example.org"]);
    let unnotified = |id| {
        let rows = Search::open_for_operator()
            .message_rows(&world.kv, id)
            .unwrap();
        Vec::from_iter(rows[0].unnotified().map(|(to, why)| (to.to_owned(), why)))
    };
    let joe = ("joe@example.org".to_owned(), Silence::Forged);
    assert_eq!(
        (unnotified(forged), unnotified(unknown)),
        (vec![joe], vec![])
    );
    let last_day = Timestamp(world.now.0 + 100 * HOUR_MS);
    let soon = backlog::expiring(&world.kv, &domain("example.org"), last_day);
    assert_eq!(
        soon.unwrap().map(|it| (it.messages, it.unnotified)),
        Some((2, 1))
    );

    world.expire(&[forged, unknown]);
    assert!(world.list(None, MailFilter::default()).is_empty());
    let missed = |world: &World| domains_with_missed_mail(&world.kv, 20).unwrap();
    assert_eq!(missed(&world), [(domain("example.org"), 1)]);
    let done = world.run(&action(Disposal::Redeliver, &[]), None, all());
    assert_eq!((done.messages, done.without_content), (0, 2));
    for messages in [2, 0] {
        let done = world.run(&action(Disposal::Dismiss, &[]), None, all());
        assert_eq!((done.messages, missed(&world)), (messages, vec![]));
    }
    let rows = ["dropped: joe@example.org", "bounced: ann@example.org"];
    assert_eq!(world.rows(), rows);
}

#[test]
fn a_forged_sender_gets_a_bounce_only_for_a_message_that_is_named() {
    let mut world = World::new();
    let id = world.receive(Proof::Forged, &["joe@example.org"]);
    let bounce = action(Disposal::Bounce, &[State::Queued]);
    let done = world.run(&bounce, None, all());
    assert_eq!((done.messages, done.forged), (0, 1));
    assert_eq!(world.run(&bounce, None, ids(&[id])).messages, 1);
}

#[test]
fn mail_in_its_grace_expires_when_the_grace_ends() {
    let mut world = World::new();
    let name = domain("example.org");
    world.receive(Proof::Authenticated, &["joe@example.org"]);
    assert!(!backlog::needs_grace(&world.kv, &name, world.now).unwrap());
    world.now.0 += 48 * HOUR_MS;
    world.set(PolicyChange {
        lifetime_ms: Some(2 * HOUR_MS),
        ..PolicyChange::default()
    });
    assert!(backlog::needs_grace(&world.kv, &name, world.now).unwrap());
    let end = Timestamp(world.now.0 + 24 * HOUR_MS);
    let first = |at| {
        backlog::expiring(&world.kv, &name, at)
            .unwrap()
            .map(|it| it.first)
    };
    assert_eq!(first(world.now), None);
    assert_eq!(first(Timestamp(end.0 - HOUR_MS)), Some(end));
}

#[test]
fn the_status_counts_all_refused_mail() {
    let mut world = World::new();
    for _ in 0..1_103 {
        let id = world.receive(Proof::Authenticated, &["gone@example.org"]);
        world.answer(id, 0, AttemptStatus::Refused, "550 5.1.1 user unknown");
    }
    let tally = crate::mail_search::tally(&world.kv, &domain("example.org")).unwrap();
    assert_eq!(
        DomainState::default().brief(&tally, world.now),
        "1103 refused"
    );
}

/// The messages of each batch that would put all mail on hold.
fn batches_of(state: &TestState) -> Vec<Vec<MessageId>> {
    let plan = Plan::new(&action(Disposal::Hold, &[]), None, all()).unwrap();
    let mut batches = Batches::new(plan);
    let all = std::iter::from_fn(|| batches.next(&state.kv).unwrap());
    let messages = |batch: Vec<Piece>| batch.into_iter().flat_map(|it| it.messages).collect();
    all.map(messages).collect()
}

#[test]
fn many_domains_share_a_round_trip() {
    let mut state = TestState::at_level(level::NEWEST);
    for name in (0..600).map(|number| format!("d{number}.example")) {
        state.add(&name);
        state.accept(&name);
    }
    let sizes = Vec::from_iter(batches_of(&state).iter().map(Vec::len));
    assert_eq!(sizes, [256, 256, 88]);
}

#[test]
fn a_long_queue_is_changed_in_its_order_and_in_limited_batches() {
    let mut state = TestState::at_level(level::NEWEST);
    state.add("example.org");
    (0..5_000).for_each(|_| state.accept("example.org"));
    let batches = batches_of(&state);
    let sizes = Vec::from_iter(batches.iter().map(Vec::len));
    assert_eq!(sizes, [2_048, 2_048, 904]);
    assert!(batches.concat().is_sorted());
}

#[test]
fn a_transfer_is_late_only_if_the_action_has_taken_its_message_out_of_the_queue() {
    let mut world = World::new();
    let [held, queued] =
        [(); 2].map(|()| world.receive(Proof::Authenticated, &["joe@example.org"]));
    world.run(&action(Disposal::Hold, &[]), None, ids(&[held]));
    let is_late = |selection, id| {
        let domain = domain("example.org");
        transfers::is_withdrawn(&world.kv, &selection, State::OnHold, id, &domain).unwrap()
    };
    assert!(is_late(all(), held) && is_late(ids(&[held]), held));
    assert!(!is_late(all(), queued));
    assert!(!is_late(ids(&[queued]), held));
}
