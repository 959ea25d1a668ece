use std::collections::BTreeSet;

use holdfast_fixtures::ledger::{TestState, domain, envelope};
use holdfast_ledger::{Command, Disposal, Reply, Role, level, query};
use holdfast_mail::{Address, MessageId, Recipient};

use super::record::ExportRecord;
use super::selection::SelectedMessage;
use super::{ExportSelection, MailExport};
use crate::Person;
use crate::mail_search::{MailFilter, State, all_states};

fn with_domains(level: u32) -> TestState {
    let mut state = TestState::at_level(level);
    state.add("a.example");
    state.add("b.example");
    state
}

fn accept(state: &mut TestState, number: u128, recipients: &[&str]) -> MessageId {
    let id = MessageId::new(state.now, number);
    let mut envelope = envelope(id, recipients[0]);
    let recipient = |to: &&str| Recipient::new(Address::parse(to, false).unwrap());
    envelope.recipients = recipients.iter().map(recipient).collect();
    state.accept_envelope(envelope);
    id
}

fn dispose(state: &mut TestState, name: &str, how: Disposal, id: MessageId) {
    let reply = state.enter(Command::Dispose {
        domain: domain(name),
        how,
        messages: vec![id],
        queued: how == Disposal::Discard,
        by: "ann".to_owned(),
        states: Vec::new(),
    });
    assert!(matches!(reply, Reply::Disposed { messages: 1, .. }));
}

fn everything() -> ExportSelection {
    ExportSelection::new(Vec::new(), MailFilter::default(), None)
}

fn batches(state: &TestState, mut selection: ExportSelection) -> Vec<Vec<SelectedMessage>> {
    let mut batches = Vec::new();
    loop {
        let batch = selection.next_batch(&state.kv).unwrap();
        batches.push(batch.messages);
        if batch.is_last {
            return batches;
        }
    }
}

/// The recipients of each selected message.
fn recipients(state: &TestState, selection: ExportSelection) -> Vec<String> {
    let messages = batches(state, selection).into_iter().flatten();
    let joined = |it: SelectedMessage| Vec::from_iter(it.recipients.into_values()).join(" ");
    messages.map(joined).collect()
}

fn record(is_by_id: bool) -> ExportRecord {
    let person = Person {
        who: "root".to_owned(),
        from: "192.0.2.1".to_owned(),
    };
    ExportRecord::new(person, is_by_id)
}

#[test]
fn only_an_admin_exports() {
    assert!(MailExport::check_role(Role::Viewer).is_err());
    assert!(MailExport::check_role(Role::Operator).is_err());
    assert!(MailExport::check_role(Role::Admin).is_ok());
}

#[test]
fn a_message_comes_once_and_names_only_the_selected_recipients() {
    let mut state = with_domains(level::NEWEST);
    let all = ["bob@b.example", "ann@a.example", "joann@a.example"];
    let id = accept(&mut state, 1, &all);
    dispose(&mut state, "b.example", Disposal::Hold, id);
    for ids in [Vec::new(), vec![id, id]] {
        let select = |to: &str, only: Option<&str>| {
            let filter = MailFilter {
                to: to.into(),
                ..MailFilter::default()
            };
            let selection = ExportSelection::new(ids.clone(), filter, only.map(domain));
            recipients(&state, selection)
        };
        assert_eq!(select("", None), [all.join(" ")]);
        assert_eq!(select("", Some("a.example")), [all[1..].join(" ")]);
        assert_eq!(select("", Some("b.example")), ["bob@b.example"]);
        assert_eq!(select("ann@a.example", None), ["ann@a.example"]);
        assert_eq!(select("@b.example", None), ["bob@b.example"]);
        assert_eq!(select("bob@b.example", Some("a.example")), [""; 0]);
    }
}

#[test]
fn a_message_that_finishes_during_the_export_is_neither_repeated_nor_missed() {
    let mut state = with_domains(level::NEWEST);
    let ids = Vec::from_iter((1..=600).map(|n| accept(&mut state, n, &["ann@a.example"])));
    let filter = MailFilter::in_states(all_states());
    let mut selection = ExportSelection::new(Vec::new(), filter, None);
    let mut found = selection.next_batch(&state.kv).unwrap().messages;
    assert!((1..599).contains(&found.len()));
    for id in [ids[0], ids[599]] {
        dispose(&mut state, "a.example", Disposal::Discard, id);
    }
    found.extend(batches(&state, selection).into_iter().flatten());
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.id)), ids);
}

#[test]
fn deleted_mail_is_counted_and_comes_only_by_its_id_or_its_state() {
    let mut state = with_domains(level::NEWEST);
    let ids = [1, 2, 3].map(|n| accept(&mut state, n, &["ann@a.example"]));
    dispose(&mut state, "a.example", Disposal::Delete, ids[0]);
    dispose(&mut state, "a.example", Disposal::Discard, ids[1]);
    let batch = everything().next_batch(&state.kv).unwrap();
    assert_eq!((batch.messages.len(), batch.deleted), (1, 2));
    let by_id = ExportSelection::new(ids.to_vec(), MailFilter::default(), None);
    assert_eq!(recipients(&state, by_id).len(), 3);
    let filter = MailFilter::in_states([State::Deleted, State::Discarded]);
    let by_state = ExportSelection::new(Vec::new(), filter, None);
    assert_eq!(recipients(&state, by_state).len(), 2);
}

#[test]
fn many_small_domains_share_a_batch_and_each_gets_one_audit_entry() {
    let mut state = TestState::at_level(level::NEWEST);
    for number in 0..300 {
        let name = format!("d{number}.example");
        state.add(&name);
        (0..5).for_each(|_| state.accept(&name));
    }
    let batches = batches(&state, everything());
    assert!(batches.len() <= 8, "{}", batches.len());
    let mut record = record(false);
    let entries = Vec::from_iter(batches.iter().flat_map(|it| record.new_entries(it)));
    assert_eq!(entries.len(), 300);
    let events = Vec::from_iter(batches.iter().flat_map(|it| record.new_events(it)));
    assert_eq!(events.len(), 1_000 + 100);
    let domains = BTreeSet::from_iter(events.iter().map(|it| &it.domain));
    assert_eq!(domains.len(), 300);
}

#[test]
fn an_audit_entry_names_only_the_messages_of_its_domain_at_each_level() {
    for level in [level::PREVIOUS, level::NEWEST] {
        let mut state = with_domains(level);
        let ids = vec![
            accept(&mut state, 1, &["ann@a.example"]),
            accept(&mut state, 2, &["bob@b.example"]),
        ];
        let selection = ExportSelection::new(ids.clone(), MailFilter::default(), None);
        let mut record = record(true);
        for (domain, what) in record.new_entries(&batches(&state, selection)[0]) {
            assert_eq!(state.enter(record.note(level, domain, what)), Reply::Done);
        }
        let last = query::audit(&state.kv).unwrap().pop().unwrap();
        let what = format!("mail exported: {}", ids[1]);
        let expected = match level {
            level::NEWEST => ("b.example".to_owned(), what),
            _ => (String::new(), format!("b.example: {what}")),
        };
        assert_eq!((last.domain, last.what), expected);
    }
}

#[test]
fn the_audit_names_each_id_of_a_long_list() {
    for level in [level::PREVIOUS, level::NEWEST] {
        let mut state = with_domains(level);
        let ids = Vec::from_iter((1..=100).map(|n| accept(&mut state, n, &["ann@a.example"])));
        let selection = ExportSelection::new(ids.clone(), MailFilter::default(), None);
        let mut record = record(true);
        for (domain, what) in record.new_entries(&batches(&state, selection)[0]) {
            assert_eq!(state.enter(record.note(level, domain, what)), Reply::Done);
        }
        let audit = query::audit(&state.kv).unwrap();
        let said = String::from_iter(audit.into_iter().map(|entry| entry.what));
        assert!(ids.iter().all(|id| said.contains(&id.to_string())));
    }
}
