//! What an inbox shows of the mail that came while another person had its address.

use std::time::Duration;

use holdfast_fixtures::ledger::{TestState, domain, envelope};
use holdfast_ledger::customers::account::AccountChange;
use holdfast_ledger::customers::inbox::Entry;
use holdfast_ledger::{AttemptStatus, Command, level, query};
use holdfast_mail::{MessageId, Timestamp};

use super::{Rights, Search};

const NAME: &str = "example.org";
const HOUR: Duration = Duration::from_secs(3600);

struct Company {
    state: TestState,
    mail: Vec<MessageId>,
}

fn person(name: &str, id: &str) -> Entry {
    Entry {
        name: name.to_owned(),
        directory_id: id.as_bytes().to_vec().into(),
        ..Entry::default()
    }
}

fn removed(name: &str) -> Entry {
    Entry {
        is_removed: true,
        ..person(name, "")
    }
}

impl Company {
    /// Ann has the alias `berg` and is in the group `sales`. Message 0 has come for her.
    fn new() -> Self {
        let mut state = TestState::at_level(level::NEWEST);
        state.add(NAME);
        state.enter(Command::OfAccount {
            name: "it".to_owned(),
            change: AccountChange::Add {
                password: String::new(),
                domains: vec![domain(NAME)],
            },
        });
        state.enter(Command::SwitchInboxes {
            domain: domain(NAME),
            on: true,
        });
        let mail = Vec::new();
        let mut company = Self { state, mail };
        company.fetch([Entry {
            aliases: vec!["berg".to_owned(), "sales".to_owned()],
            groups: vec!["sales".to_owned()],
            ..person("ann", "1")
        }]);
        company.receive("ann");
        company
    }

    fn fetch<const N: usize>(&mut self, entries: [Entry; N]) {
        self.state.pass(HOUR);
        let version = query::people_version(&self.state.kv, &domain(NAME)).unwrap();
        let import = MessageId::new(self.state.now, 1);
        self.state.enter(Command::StagePeople {
            domain: domain(NAME),
            import,
            version,
            entries: entries.to_vec(),
        });
        self.state.enter(Command::ImportPeople {
            domain: domain(NAME),
            import,
            account: "it".to_owned(),
            version,
            source: 0,
            people: N as u64,
            clear: false,
            added: 0,
            removed: 0,
        });
        self.state.enter(Command::Sweep);
    }

    fn receive(&mut self, local: &str) {
        self.state.pass(HOUR);
        let id = MessageId::new(self.state.now, 0);
        self.state
            .accept_envelope(envelope(id, &format!("{local}@{NAME}")));
        self.mail.push(id);
    }

    /// The numbers of the messages that this inbox shows.
    fn shown_to(&self, name: &str) -> Vec<usize> {
        let kv = &self.state.kv;
        let inbox = query::inbox(kv, &domain(NAME), name).unwrap().unwrap();
        let search = Search::all(Rights::inbox(&domain(NAME), &inbox));
        let is_shown = |at: &usize| !search.message_rows(kv, self.mail[*at]).unwrap().is_empty();
        (0..self.mail.len()).filter(is_shown).collect()
    }
}

#[test]
fn a_successor_in_a_later_fetch_sees_only_the_mail_from_then_on() {
    let mut company = Company::new();
    company.receive("ann+private");
    company.fetch([removed("ann")]);
    company.receive("ann");
    company.fetch([person("ann", "2")]);
    company.receive("ann");
    assert_eq!(company.shown_to("ann"), [3]);

    // The second Ann is removed by mistake, and comes back.
    company.fetch([removed("ann")]);
    company.receive("ann");
    company.fetch([person("ann", "2")]);
    assert_eq!(company.shown_to("ann"), [3, 4]);
}

#[test]
fn the_same_person_gets_the_inbox_back() {
    let mut company = Company::new();
    company.fetch([removed("ann")]);
    company.receive("ann");
    company.fetch([person("ann", "1")]);
    assert_eq!(company.shown_to("ann"), [0, 1]);
}

#[test]
fn a_new_colleague_sees_the_mail_that_waits_and_that_of_groups_but_not_that_of_a_leavers_alias() {
    let mut company = Company::new();
    for local in ["ben", "sales", "berg"] {
        company.receive(local);
    }
    company.fetch([removed("ann")]);
    company.fetch([Entry {
        aliases: vec!["berg".to_owned(), "sales".to_owned()],
        groups: vec!["sales".to_owned()],
        ..person("ben", "2")
    }]);
    company.receive("berg");
    assert_eq!(company.shown_to("ben"), [1, 2, 4]);
}

#[test]
fn a_person_who_is_renamed_into_a_used_mailbox_does_not_see_its_earlier_mail() {
    for is_removed_before in [false, true] {
        let mut company = Company::new();
        company.fetch([person("cy", "3")]);
        if is_removed_before {
            company.fetch([removed("ann")]);
            company.receive("ann");
        }
        let renamed = Entry {
            renamed_from: "cy".to_owned(),
            ..person("ann", "3")
        };
        company.fetch([renamed, removed("cy")]);
        company.receive("ann");
        assert_eq!(company.shown_to("ann"), [company.mail.len() - 1]);
    }
}

#[test]
fn a_leaver_is_forgotten_with_the_mail_of_that_time() {
    let mut company = Company::new();
    company.fetch([removed("ann")]);
    company.fetch([person("ann", "2")]);
    let is_remembered = |company: &mut Company| {
        company.state.pass(2 * HOUR);
        company.state.enter(Command::Sweep);
        let kv = &company.state.kv;
        let inbox = query::inbox(kv, &domain(NAME), "ann").unwrap().unwrap();
        query::address_held_since(kv, &domain(NAME), &inbox, "ann").unwrap() > Timestamp(0)
    };
    assert!(is_remembered(&mut company));
    company.receive("ann");
    company
        .state
        .settle(NAME, AttemptStatus::Delivered, "250 ok");
    // Delivered mail stays readable for a while.
    assert!(is_remembered(&mut company));
    company.state.pass(90 * 24 * HOUR);
    company.state.enter(Command::Sweep);
    assert!(!is_remembered(&mut company));
}
