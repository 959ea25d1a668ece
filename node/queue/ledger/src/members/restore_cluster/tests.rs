use holdfast_mail::dsn::Kind;
use holdfast_mail::{Address, BodyRef, Recipient, ReversePath, Timestamp};

use super::*;
use crate::customers::account::AccountChange;
use crate::level::{NEWEST, PREVIOUS};
use crate::members::acme::{AcmeChange, AcmeDirectory, AcmeIssued, AcmeNextKey};
use crate::{AttemptResult, AttemptStatus, MemoryKv, Primary};

fn member(id: u64, name: &str) -> Member {
    Member {
        id: NodeId(id),
        name: name.to_owned(),
        region: String::new(),
        cluster_address: String::new(),
        smtp_name: String::new(),
        smtp_address: String::new(),
    }
}

fn message(number: u128) -> Envelope {
    let body = BodyRef {
        id: MessageId::new(Timestamp(1_000), number),
        len: 1,
        digest: [0; 32],
    };
    Envelope::new(body, vec![recipient("joe@example.org")])
}

#[test]
fn mail_and_domains_stay_and_the_members_of_the_old_cluster_go() {
    let domain = Domain::parse("example.org").unwrap();
    let mut kv = MemoryKv::new();
    let mut when = Logged {
        index: 1,
        position: 0,
        at: Timestamp(1_000),
    };
    let mut enter = |kv: &mut MemoryKv, command: Command| {
        when.index += 1;
        let reply = apply(kv, when, &command, &mut Vec::new()).unwrap();
        assert!(
            !matches!(reply, Reply::Refused(_)),
            "{command:?}: {reply:?}"
        );
    };
    enter(
        &mut kv,
        Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: vec![1],
            ca_key: vec![1],
            first: member(1, "old"),
            level: NEWEST,
        },
    );
    enter(
        &mut kv,
        Command::Invite {
            token_id: [2; 16],
            secret_hash: [2; 32],
            expires_at: Timestamp(u64::MAX),
        },
    );
    enter(
        &mut kv,
        Command::SetDomain {
            domain: domain.clone(),
            primary: Primary {
                host: "mx.example.org".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        },
    );
    for number in 1..=3 {
        let envelope = message(number);
        enter(&mut kv, Command::Accept { envelope });
    }
    enter(
        &mut kv,
        Command::AcquireLease {
            domain: domain.clone(),
            node: NodeId(1),
            ttl_ms: 60_000,
        },
    );

    let mut later = Logged {
        index: 100,
        position: 0,
        at: Timestamp(2_000),
    };
    let has_body = |id| id != message(2).id;
    let sorted = sort_mail(&mut kv, &mut later, "restored", false, &has_body).unwrap();
    let lost: Vec<_> = sorted.without_content.iter().map(|it| it.id).collect();
    assert_eq!((sorted.put_on_hold, lost), (2, vec![message(2).id]));
    let founding = Founding {
        cluster_id: [9; 16],
        ca_certificate: vec![9],
        ca_key: vec![9],
        first: member(first_node(99).0, "new"),
        level: NEWEST,
        at: Timestamp(2_000),
        purpose: Purpose::Recovery,
    };
    found_again(&mut kv, founding).unwrap();

    let members = query::members(&kv).unwrap();
    let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
    assert_eq!((names, members[0].id), (vec!["new"], NodeId(100)));
    assert_eq!(query::cluster(&kv).unwrap().unwrap().id, [9; 16]);
    assert!(query::lease(&kv, &domain).unwrap().is_none());
    assert!(kv.scan(tables::TOKENS, &[], 9).unwrap().is_empty());
    assert!(query::domain(&kv, &domain).unwrap().is_some());
    assert_eq!(query::queued(&kv, &domain, None, 9).unwrap(), []);
    for (number, is_there) in [(1, true), (2, false), (3, true)] {
        let envelope = query::envelope(&kv, message(number).id).unwrap();
        assert_eq!(envelope.is_some(), is_there, "message {number}");
    }
    // A member that joins later also gets a new number.
    assert!(first_node(99) > NodeId(99));
}

const ALONE: NodeId = NodeId(1);

/// A cluster with the domain example.org, whose customer sends mail.
struct Old {
    kv: MemoryKv,
    when: Logged,
}

impl Old {
    fn new() -> Self {
        let when = Logged {
            index: 1,
            position: 0,
            at: Timestamp(1_000),
        };
        let mut old = Self {
            kv: MemoryKv::new(),
            when,
        };
        old.enter(Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: vec![1],
            ca_key: vec![1],
            first: member(ALONE.0, "old"),
            level: NEWEST,
        });
        old.enter(Command::SetDomain {
            domain: domain("example.org"),
            primary: Primary {
                host: "mx.example.org".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        });
        old.enter(Command::OfAccount {
            name: "joe".to_owned(),
            change: AccountChange::Add {
                password: "hash".to_owned(),
                domains: vec![domain("example.org")],
            },
        });
        old
    }

    fn enter(&mut self, command: Command) -> Reply {
        self.when.index += 1;
        let reply = apply(&mut self.kv, self.when, &command, &mut Vec::new()).unwrap();
        assert!(
            !matches!(reply, Reply::Refused(_)),
            "{command:?}: {reply:?}"
        );
        reply
    }

    /// Joe sends a message to one recipient at each of the domains.
    fn submit(&mut self, number: u128, to: &[&str]) {
        let to = to.iter().map(|domain| recipient(&format!("ann@{domain}")));
        self.enter(Command::Submit {
            account: "joe".to_owned(),
            envelope: Envelope {
                reverse_path: from("joe@example.org"),
                recipients: to.collect(),
                ..message(number)
            },
        });
    }

    /// A server has answered for one recipient.
    fn settle(&mut self, number: u128, at: &str, recipient: u32, verdict: AttemptStatus) {
        let acquired = self.enter(Command::AcquireLease {
            domain: domain(at),
            node: ALONE,
            ttl_ms: 60_000,
        });
        let Reply::Lease { epoch, .. } = acquired else {
            panic!("{acquired:?}");
        };
        self.enter(Command::Settle {
            domain: domain(at),
            node: ALONE,
            epoch,
            outcomes: vec![AttemptResult {
                message: message(number).id,
                recipient,
                verdict,
                reply: "said".to_owned(),
                is_by_filter: false,
                is_client_named: false,
            }],
        });
    }

    /// A message to an external domain is returned. Its notification is pending.
    fn bounce(&mut self, number: u128) {
        self.enter(Command::Accept {
            envelope: Envelope {
                reverse_path: from("ann@external.example"),
                ..message(number)
            },
        });
        self.enter(Command::Dispose {
            domain: domain("example.org"),
            how: Disposal::Bounce,
            messages: vec![message(number).id],
            queued: true,
            by: String::new(),
            states: Vec::new(),
        });
    }

    /// The notification to the external domain is queued.
    fn report(&mut self, number: u128, about: u128) {
        let taken = self.enter(Command::LeaseBounceSender {
            node: ALONE,
            ttl_ms: 60_000,
            epoch: 0,
        });
        let Reply::Lease { epoch, .. } = taken else {
            panic!("{taken:?}");
        };
        let about = message(about).id;
        let pending = query::pending_dsn(&self.kv, about, Kind::Failed).unwrap();
        self.enter(Command::Report {
            node: ALONE,
            epoch,
            about,
            kind: Kind::Failed,
            version: pending.unwrap().version,
            envelope: Envelope {
                recipients: vec![recipient("ann@external.example")],
                ..message(number)
            },
            merged: Vec::new(),
        });
    }
}

fn domain(name: &str) -> Domain {
    Domain::parse(name).unwrap()
}

fn recipient(address: &str) -> Recipient {
    Recipient::new(Address::parse(address, false).unwrap())
}

fn from(address: &str) -> ReversePath {
    ReversePath::Mailbox(Address::parse(address, false).unwrap())
}

const LATER: Logged = Logged {
    index: 100,
    position: 0,
    at: Timestamp(2_000),
};

#[test]
fn a_message_without_content_goes_whatever_is_left_of_it() {
    let mut old = Old::new();
    // The notification is pending, and the message is in no queue any more.
    old.bounce(1);
    // This also happens to a message that was the only one for its domain.
    old.submit(2, &["external.example"]);
    old.settle(2, "external.example", 0, AttemptStatus::Refused);
    // A notification is queued for an external domain.
    old.bounce(3);
    old.report(4, 3);
    // One recipient has a pending notification, and the other still waits.
    old.submit(5, &["external.example", "elsewhere.example"]);
    old.settle(5, "external.example", 0, AttemptStatus::Refused);
    let sorted = sort_mail(&mut old.kv, &mut { LATER }, "restored", false, &|_| false).unwrap();
    let lost: Vec<_> = sorted.without_content.iter().map(|it| it.id).collect();
    assert_eq!(lost, [1, 2, 4, 5].map(|number| message(number).id));
    assert_eq!(query::bodies(&old.kv, None, 9).unwrap(), []);
    assert_eq!(query::total(&old.kv).unwrap(), query::Counts::default());
    for table in [
        tables::PENDING_DSNS,
        tables::REPORTS,
        tables::QUEUED,
        tables::COUNTS,
    ] {
        assert_eq!(old.kv.scan(table, &[], 9).unwrap(), [], "{table:?}");
    }
}

#[test]
fn what_was_refused_and_would_be_tried_again_is_put_on_hold_too() {
    let mut old = Old::new();
    let home = domain("example.org");
    let envelope = message(1);
    old.enter(Command::Accept { envelope });
    // It is not clear yet whether the primary's refusal is correct.
    old.settle(1, "example.org", 0, AttemptStatus::Refused);
    assert_eq!(query::queued(&old.kv, &home, None, 9).unwrap(), []);
    let refused = query::refused(&old.kv, &home, 9).unwrap();
    assert!(refused[0].retry_at.is_some(), "{refused:?}");
    let sorted = sort_mail(&mut old.kv, &mut { LATER }, "restored", false, &|_| true).unwrap();
    assert_eq!(sorted.put_on_hold, 1);
    assert_eq!(query::refused(&old.kv, &home, 9).unwrap(), []);
    let on_hold = query::on_hold(&old.kv, &home, None, 9).unwrap();
    assert!(on_hold[0].on_hold, "{on_hold:?}");
}

#[test]
fn notifications_go_out_in_any_case_and_are_counted() {
    for keep_queued in [false, true] {
        let mut old = Old::new();
        // One notification is queued, one is pending, and one has no recipient.
        old.bounce(1);
        old.report(2, 1);
        old.bounce(3);
        old.submit(4, &["external.example"]);
        old.settle(4, "external.example", 0, AttemptStatus::Refused);
        let has_body = |id| id != message(4).id;
        let sorted = sort_mail(&mut old.kv, &mut { LATER }, "", keep_queued, &has_body);
        assert_eq!(sorted.unwrap().notifications, 2);
    }
}

#[test]
fn a_message_of_another_survivor_is_taken_as_it_stands_there() {
    let mut old = Old::new();
    let mut other = Old::new();
    // One recipient has got the message.
    other.submit(1, &["external.example", "elsewhere.example"]);
    other.settle(1, "external.example", 0, AttemptStatus::Delivered);
    // One message was refused, and its notification is pending.
    other.submit(2, &["external.example"]);
    other.settle(2, "external.example", 0, AttemptStatus::Refused);
    other.bounce(3);
    other.report(4, 3);
    // The survivor with the newer log knows that this message was delivered.
    for side in [&mut old, &mut other] {
        side.submit(5, &["external.example"]);
    }
    old.settle(5, "external.example", 0, AttemptStatus::Delivered);
    let mut when = LATER;
    let taken = take_messages(&mut old.kv, &mut when, &other.kv).unwrap();
    assert_eq!((taken.taken, taken.refused), (4, 0));
    let again = take_messages(&mut old.kv, &mut when, &other.kv).unwrap();
    assert_eq!(again, MergeCounts::default());

    // The bounced message comes with its fate and its content, and is not open.
    let bounced = query::finished_message(&old.kv, message(3).id).unwrap();
    assert!(bounced[0].1.has_content());
    assert_eq!(query::total(&old.kv).unwrap().messages, 3);
    let queued = |at: &str| query::queued(&old.kv, &domain(at), None, 9).unwrap();
    assert_eq!(queued("external.example"), []);
    let waits = queued("elsewhere.example");
    assert_eq!(waits.len(), 1);
    assert_eq!(
        (waits[0].message, &waits[0].pending[..]),
        (message(1).id, &[1][..])
    );
    let pending = query::pending_dsn(&old.kv, message(2).id, Kind::Failed).unwrap();
    assert_eq!(pending.unwrap().recipients.len(), 1);
    let reports = query::reports(&old.kv, None, 9).unwrap();
    assert_eq!(reports.len(), 1);
    let (seq, _) = query::message(&old.kv, message(4).id).unwrap().unwrap();
    assert_eq!(reports[0].seq, seq);
}

#[test]
fn a_damaged_message_of_another_survivor_goes_on_when_a_copy_is_found() {
    let mut old = Old::new();
    let mut other = Old::new();
    other.submit(1, &["external.example"]);
    let messages = vec![message(1).id];
    other.enter(Command::MarkDamaged {
        messages: messages.clone(),
    });
    old.when = LATER;
    take_messages(&mut old.kv, &mut old.when, &other.kv).unwrap();
    let queued = |old: &Old| query::pending(&old.kv, &domain("external.example")).unwrap();
    assert_eq!(query::damaged(&old.kv, None, 9).unwrap().len(), 1);
    assert_eq!(queued(&old), 0);
    old.enter(Command::MarkRepaired { messages });
    assert_eq!(queued(&old), 1);
}

fn forget_tombstones(kv: &mut MemoryKv) {
    let batch = crate::Batch {
        at: Timestamp(1_000).plus(crate::TOMBSTONE_KEPT * 2),
        commands: Vec::new(),
    };
    crate::apply_batch(kv, 50, &batch, &mut Vec::new()).unwrap();
}

#[test]
fn a_message_that_may_be_delivered_and_forgotten_waits_for_its_own_release() {
    for keep_queued in [false, true] {
        let mut other = Old::new();
        other.submit(1, &["external.example"]);
        let mut kv = Old::new().kv;
        let mut when = LATER;
        forget_tombstones(&mut kv);
        let taken = take_messages(&mut kv, &mut when, &other.kv).unwrap();
        assert_eq!((taken.taken, taken.in_doubt, taken.refused), (1, 1, 0));
        sort_mail(&mut kv, &mut when, "", keep_queued, &|_| true).unwrap();
        let to = domain("external.example");
        assert_eq!(query::pending(&kv, &to).unwrap(), 0);
        let reply = &query::on_hold(&kv, &to, None, 9).unwrap()[0].last_reply;
        assert!(reply.starts_with("older-copy") && !reply.contains("restored"));
    }
}

#[test]
fn a_domain_that_only_another_survivor_has_comes_with_its_settings() {
    let mut old = Old::new();
    let mut other = Old::new();
    let new = domain("new.example");
    other.enter(Command::SetDomain {
        domain: new.clone(),
        primary: Primary {
            host: "mx.new.example".to_owned(),
            port: 26,
        },
        must_be_new: true,
        must_exist: false,
    });
    other.enter(Command::SetPolicy {
        domain: new.clone(),
        change: crate::PolicyChange {
            listed_only: Some(true),
            ..Default::default()
        },
    });
    let taken = take_domains(&mut old.kv, LATER, &other.kv).unwrap();
    assert_eq!(query::domain(&old.kv, &new), query::domain(&other.kv, &new));
    assert!(query::policy(&old.kv, &new).unwrap().listed_only);
    assert_eq!(taken, [new]);
    assert_eq!(take_domains(&mut old.kv, LATER, &other.kv).unwrap(), []);
}

#[test]
fn a_domain_from_another_survivor_gets_no_bill_for_earlier_months() {
    let (mut old, mut other) = (Old::new(), Old::new());
    let first = crate::Month::containing(LATER.at);
    let at = first.next().start();
    for copy in [&mut old, &mut other] {
        copy.enter(Command::SetPlan {
            name: "basic".to_owned(),
            change: crate::PlanChange {
                currency: Some("EUR".to_owned()),
                ..Default::default()
            },
            must_be_new: true,
            must_exist: false,
        });
        copy.when.at = at;
    }
    let new = domain("new.example");
    other.enter(Command::SetDomain {
        domain: new.clone(),
        primary: Primary {
            host: "mx.new.example".to_owned(),
            port: 25,
        },
        must_be_new: true,
        must_exist: false,
    });
    other.enter(Command::Subscribe {
        domain: new.clone(),
        plan: Some("basic".to_owned()),
        extra_steps: None,
        follow: false,
    });
    let batch = crate::Batch {
        at,
        commands: Vec::new(),
    };
    crate::apply_batch(&mut old.kv, 50, &batch, &mut Vec::new()).unwrap();
    take_domains(&mut old.kv, Logged { at, ..LATER }, &other.kv).unwrap();
    let lines =
        [first, first.next()].map(|month| query::usage(&old.kv, &new, month).unwrap().len());
    assert_eq!(lines, [0, 1]);
}

#[test]
fn an_older_copy_brings_back_no_customer_who_has_gone() {
    let mut old = Old::new();
    let mut other = Old::new();
    other.enter(Command::Accept {
        envelope: message(1),
    });
    old.enter(Command::RemoveDomain {
        domain: domain("example.org"),
    });
    forget_tombstones(&mut old.kv);
    assert_eq!(take_domains(&mut old.kv, LATER, &other.kv).unwrap(), []);
    let taken = take_messages(&mut old.kv, &mut { LATER }, &other.kv).unwrap();
    assert_eq!((taken.taken, taken.refused), (0, 1));
}

#[test]
fn more_is_sorted_than_one_entry_has_places() {
    let mut when = Logged {
        position: u32::from(u16::MAX),
        ..LATER
    };
    when.step();
    assert_eq!((when.index, when.position), (LATER.index + 1, 0));
}

#[test]
fn rows_of_no_cluster_are_refused() {
    let founding = Founding {
        cluster_id: [9; 16],
        ca_certificate: Vec::new(),
        ca_key: Vec::new(),
        first: member(1, "new"),
        level: NEWEST,
        at: Timestamp(2_000),
        purpose: Purpose::Recovery,
    };
    assert!(found_again(&mut MemoryKv::new(), founding).is_err());
}

#[test]
fn a_recovery_ends_after_a_day_or_by_a_command_and_a_rehearsal_never() {
    let at = Timestamp(2_000);
    let day = std::time::Duration::from_secs(24 * 3600);
    for (purpose, level, keeps_waiting) in [
        (Purpose::Recovery, NEWEST, false),
        (Purpose::Recovery, PREVIOUS, false),
        (Purpose::Rehearsal, PREVIOUS, true),
    ] {
        let Old { mut kv, when } = Old::new();
        let founding = Founding {
            cluster_id: [9; 16],
            ca_certificate: Vec::new(),
            ca_key: Vec::new(),
            first: member(100, "new"),
            level,
            at,
            purpose,
        };
        found_again(&mut kv, founding).unwrap();
        let awaits = |kv: &MemoryKv, now| {
            query::restored(kv)
                .unwrap()
                .is_some_and(|it| it.awaits_nodes(now))
        };
        assert_eq!(query::level(&kv).unwrap(), level);
        assert!(awaits(&kv, at.plus(day / 2)));
        assert_eq!(awaits(&kv, at.plus(day)), keeps_waiting);
        apply(&mut kv, when, &Command::EndRecovery, &mut Vec::new()).unwrap();
        assert_eq!(awaits(&kv, at), keeps_waiting, "{purpose:?} at {level}");
    }
}

#[test]
fn a_recovery_keeps_the_keys_that_tlsa_records_pin_and_a_rehearsal_has_none() {
    let restored = |purpose| {
        let url = "https://ca.example".to_owned();
        let mut old = Old::new();
        for change in [
            AcmeChange::Use(AcmeDirectory {
                url: url.clone(),
                ..AcmeDirectory::default()
            }),
            AcmeChange::Issued(AcmeIssued {
                directory: url,
                chain: "chain".to_owned(),
                key: "pinned".to_owned(),
                names: vec!["mx1.example".to_owned()],
            }),
            AcmeChange::NextKey(AcmeNextKey {
                key: "announced".to_owned(),
                use_at: Timestamp(9_000),
            }),
            AcmeChange::Try { tries: 0 },
        ] {
            old.enter(Command::Acme { change });
        }
        let founding = Founding {
            cluster_id: [9; 16],
            ca_certificate: vec![9],
            ca_key: vec![9],
            first: member(100, "new"),
            level: NEWEST,
            at: Timestamp(2_000),
            purpose,
        };
        found_again(&mut old.kv, founding).unwrap();
        old.kv
    };
    let kv = restored(Purpose::Recovery);
    assert_eq!(query::ordered(&kv).unwrap().unwrap().0.key, "pinned");
    let acme = query::acme(&kv).unwrap().unwrap();
    assert!(!acme.is_under_way());
    assert_eq!(acme.next_key.unwrap().key, "announced");

    let kv = restored(Purpose::Rehearsal);
    assert!(query::acme(&kv).unwrap().is_none());
    assert!(query::ordered(&kv).unwrap().is_none());
}

#[test]
fn a_restore_begins_the_day_of_a_cancellation_again() {
    let day = crate::CANCELLATION_TIME;
    let name = domain("example.org");
    let restore = |old: &mut Old| {
        old.when.at = old.when.at.plus(30 * day);
        let founding = Founding {
            cluster_id: [9; 16],
            ca_certificate: vec![9],
            ca_key: vec![9],
            first: member(100, "new"),
            level: NEWEST,
            at: old.when.at,
            purpose: Purpose::Recovery,
        };
        found_again(&mut old.kv, founding).unwrap();
        [old.when.at.plus(day / 2), old.when.at.plus(day)]
    };
    let mut old = Old::new();
    old.bounce(1);
    old.enter(Command::CancelDomain {
        domain: name.clone(),
    });
    let [noon, end] = restore(&mut old);
    let is_over = |at| query::is_cancellation_over(&old.kv, &name, at).unwrap();
    assert_eq!([noon, end].map(is_over), [false, true]);
    let policy = query::policy(&old.kv, &name).unwrap();
    assert_eq!(policy.expires_at(Timestamp(1_000)), Some(end));

    // A retired domain may have been brought back since the copy was made.
    old.when.at = end;
    old.enter(Command::EndCancellation {
        domain: name.clone(),
    });
    let times = restore(&mut old);
    old.enter(Command::Sweep);
    let is_over = |at| query::is_retirement_over(&old.kv, &name, at).unwrap();
    assert_eq!(times.map(is_over), [false, true]);
}
