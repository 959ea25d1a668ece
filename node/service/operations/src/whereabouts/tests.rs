use std::time::Duration;

use holdfast_fixtures::ledger::{TestState, domain, envelope};
use holdfast_ledger::{
    AttemptResult, AttemptStatus, Command, Disposal, Member, PolicyChange, Reply, level,
};
use holdfast_mail::{Address, NodeId, ReversePath};

use super::*;

const NAME: &str = "example.org";
const MINUTE: Duration = Duration::from_secs(60);

/// A message to three people, accepted six minutes ago.
fn queued() -> (TestState, MessageId) {
    let mut state = TestState::at_level(level::NEWEST);
    state.add(NAME);
    let id = MessageId::new(state.now, 1);
    let address = |text| Address::parse(text, false).unwrap();
    let mut envelope = envelope(id, "joe@example.org");
    envelope.reverse_path = ReversePath::Mailbox(address("ann@sender.example"));
    let others = ["kim@example.org", "lee@example.org"].map(address);
    envelope
        .recipients
        .extend(others.map(holdfast_mail::Recipient::new));
    state.enter(Command::Accept { envelope });
    state.pass(6 * MINUTE);
    (state, id)
}

fn recipients(state: &TestState, id: MessageId) -> Vec<Recipient> {
    locate(
        &state.kv,
        &crate::mail_search::Rights::operator(),
        id,
        state.now,
    )
    .unwrap()
    .unwrap()
    .recipients
}

fn text(state: &TestState, id: MessageId, reader: Reader) -> String {
    let says = recipients(state, id)[0].says(reader, state.now);
    format!("{} {}", says.sentence, says.next).trim().to_owned()
}

#[test]
fn the_sentence_follows_the_message_and_tells_a_sender_nothing_of_another_customer() {
    let (mut state, id) = queued();
    let expect = |state: &TestState, start: &str| {
        let said = text(state, id, Reader::Operator);
        assert!(said.starts_with(start), "{said}");
        assert!(!recipients(state, id)[0].is_reply_for_sender());
        assert_eq!(
            text(state, id, Reader::Sender),
            "Queued for 6 minutes, because the recipient's server has not accepted it yet."
        );
    };
    let dispose = |how| Command::Dispose {
        domain: domain(NAME),
        how,
        messages: vec![id],
        queued: how == Disposal::Discard,
        by: "olga".to_owned(),
        states: Vec::new(),
    };
    expect(
        &state,
        "Queued for 6 minutes, and waiting for its turn. It is tried automatically. It expires in ",
    );
    state.observe(NAME, false);
    expect(
        &state,
        "Queued for 6 minutes, because the customer's server refuses connections. It is delivered when the server is back.",
    );
    assert!(text(&state, id, Reader::Customer).contains("because your server refuses"));
    let until = state.now.plus(180 * MINUTE);
    state.enter(Command::PauseDelivery {
        domain: domain(NAME),
        until,
    });
    expect(
        &state,
        "Queued for 6 minutes, because delivery is paused. The pause ends in 3 hours.",
    );
    assert!(!text(&state, id, Reader::Operator).contains("expires"));
    let in_list = why_queued(&state.kv, &domain(NAME), &FailedTries::default(), state.now);
    assert_eq!(in_list.unwrap(), "delivery is paused");
    state.enter(dispose(Disposal::Hold));
    expect(&state, "On hold, because a person");
    state.enter(dispose(Disposal::Delete));
    expect(
        &state,
        "Deleted by a person. It can be restored for 24 hours.",
    );
    state.enter(dispose(Disposal::Discard));
    state.pass(MINUTE);
    let said = text(&state, id, Reader::Customer);
    assert!(
        said.starts_with("Discarded 1 minute ago by olga. The sender was not notified."),
        "{said}"
    );
    assert_eq!(text(&state, id, Reader::Sender), "Not delivered.");
}

#[test]
fn each_recipient_has_its_own_reply() {
    let (mut state, id) = queued();
    let node = NodeId(1);
    let acquire = Command::AcquireLease {
        domain: domain(NAME),
        node,
        ttl_ms: 6_000,
    };
    let Reply::Lease { epoch, .. } = state.enter(acquire) else {
        panic!("no other node has the lease");
    };
    let answers = [
        (0, AttemptStatus::Deferred, "452 4.2.2 mailbox full"),
        (1, AttemptStatus::Deferred, "450 4.2.0 greylisted"),
        (2, AttemptStatus::RefusedForAll, "550 5.1.1 no such user"),
    ];
    let outcomes = answers.map(|(recipient, verdict, reply)| AttemptResult {
        message: id,
        recipient,
        verdict,
        reply: reply.into(),
        is_by_filter: false,
        is_client_named: false,
    });
    state.enter(Command::Settle {
        domain: domain(NAME),
        node,
        epoch,
        outcomes: outcomes.into(),
    });
    let mut all = recipients(&state, id);
    assert_eq!(
        Vec::from_iter(
            all.iter()
                .map(|to| to.says(Reader::Customer, state.now).sentence)
        ),
        [
            "Queued for 6 minutes, because your server reports a full mailbox.",
            "Queued for 6 minutes, because your server asks to try later.",
            "Refused and kept, because your server does not know the mailbox.",
        ]
    );
    let says = Vec::from_iter(all.iter().map(|to| to.says(Reader::Customer, state.now)));
    assert_eq!(common_cause(says.iter().map(|it| &*it.cause)), None);
    assert_eq!(
        common_cause([0, 2, 2].map(|at| &*says[at].cause)),
        Some("is refused and kept, because your server does not know the mailbox")
    );
    // A failed connection is newer than a deferral, and says nothing about a refusal.
    let tried = FailedTries {
        failed: 1,
        why: "timed out".to_owned(),
        next_ms: 0,
    };
    for to in &mut all {
        to.add_attempts(&tried);
    }
    let reasons = Vec::from_iter(all.iter().map(|to| to.reason.word()));
    assert_eq!(reasons, ["down", "down", "refused"]);
}

#[test]
fn a_doubt_a_missing_session_and_damage_have_their_own_sentences() {
    let (mut state, id) = queued();
    let expect = |state: &TestState, part: &str| {
        let said = text(state, id, Reader::Customer);
        assert!(said.contains(part), "{said}");
    };
    state.settle(NAME, AttemptStatus::InDoubt, "the connection was lost");
    expect(
        &state,
        "the connection broke before your server confirmed the message.",
    );
    expect(&state, "It may be delivered twice.");
    let change = PolicyChange {
        signed_in_only: Some(true),
        ..PolicyChange::default()
    };
    state.set(NAME, change);
    expect(&state, "because no account is signed in");
    state.enter(Command::MarkDamaged { messages: vec![id] });
    expect(&state, "On hold, because no good copy");
}

#[test]
fn an_open_round_says_that_another_node_tries() {
    let (mut state, id) = queued();
    let (token_id, secret_hash) = ([4; 16], [5; 32]);
    let expires_at = state.now.plus(MINUTE);
    state.enter(Command::Invite {
        token_id,
        secret_hash,
        expires_at,
    });
    let member = Member {
        id: NodeId(2),
        name: "n2".to_owned(),
        region: "us".to_owned(),
        cluster_address: "n2.example:7400".to_owned(),
        smtp_name: "n2.example".to_owned(),
        smtp_address: "n2.example:25".to_owned(),
    };
    state.enter(Command::Redeem {
        token_id,
        secret_hash,
        member,
    });
    state.settle(
        NAME,
        AttemptStatus::Blocked,
        "554 5.7.1 client host blocked",
    );
    for (reader, next) in [
        (Reader::Operator, "Another node tries next."),
        (Reader::Customer, "Another of our servers tries next."),
    ] {
        let said = text(&state, id, reader);
        assert!(said.contains(next), "{said}");
    }
}

#[test]
fn replies_and_errors_become_plain_words() {
    const CASES: &str = "\
no connection to 192.0.2.1:25: Connection refused (os error 111); mail is kept | refuses connections
192.0.2.1:25: the primary takes no mail now: 421 backend: connection refused | answers, but accepts no mail
no address of mx.example is known: request timed out; mail is kept | cannot be found in the DNS
the connection was lost while waiting for the answer to RCPT: it was closed or reset | drops the connection
5.1.2 there is no domain far.example | cannot be found in the DNS
5.3.4 the message has 9 bytes, the primary takes 8; not sent | accepts no message of this size
552 5.3.4 message too big | accepts no message of this size
554 5.7.1 message rejected as spam | treats the message as spam
550 5.7.23 SPF validation failed | does not accept this mail from our servers
something new | has not accepted the message";
    for (reply, meaning) in CASES.lines().map(|case| case.split_once(" | ").unwrap()) {
        assert_eq!(what_reply_means(reply), meaning, "{reply}");
    }
    assert_eq!(
        why_down(Unreached::from_text("something new")),
        "cannot be reached"
    );
}

#[test]
fn a_message_in_transfer_does_not_wait_and_may_arrive_despite_a_hold() {
    let (mut state, id) = queued();
    let said = |state: &TestState| {
        let rights = crate::mail_search::Rights::operator();
        let mut message = locate(&state.kv, &rights, id, state.now).unwrap().unwrap();
        RunningTransfers([(id, vec![domain(NAME)])].into()).mark(id, &mut message.recipients);
        message.recipients[0].says(Reader::Operator, state.now)
    };
    assert_eq!(
        said(&state).sentence,
        "Queued for 6 minutes, and being transferred to the customer's server."
    );
    state.enter(Command::Dispose {
        domain: domain(NAME),
        how: Disposal::Hold,
        messages: vec![id],
        queued: false,
        by: "olga".to_owned(),
        states: Vec::new(),
    });
    let next = said(&state).next;
    assert!(next.contains("it may still arrive"), "{next}");
}
