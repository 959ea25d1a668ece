use holdfast_fixtures::ledger::{TestState, domain, envelope};
use holdfast_ledger::{AttemptResult, AttemptStatus, Command, PolicyChange, level};
use holdfast_mail::{Address, Authentication, Envelope, Proof, ReversePath};

use super::*;
use crate::domains::state::tests::answer;
use crate::notices::event_type;
use crate::notices::text::Text;

const NAME: &str = "example.org";
const NO_USER: &str = "550 5.1.1 no such user";

/// A leader that surveys one domain.
struct Leader {
    ledger: TestState,
    news: News,
    last_event: Event,
}

impl Leader {
    fn new() -> Self {
        let mut ledger = TestState::at_level(level::NEWEST);
        ledger.add(NAME);
        ledger.read_zone(NAME, Ok(""));
        ledger.observe(NAME, true);
        Self {
            ledger,
            news: News::default(),
            last_event: Event::default(),
        }
    }

    /// The events of so many minutes, with a survey in each.
    fn minutes(&mut self, minutes: u32) -> String {
        let mut types = Vec::new();
        for _ in 0..minutes {
            self.ledger.pass(Duration::from_secs(60));
            let ledger = &self.ledger;
            let state = crate::domains::state::tests::state_of(&self.ledger, NAME);
            self.news
                .look_at(&ledger.kv, &domain(NAME), &state, ledger.now)
                .unwrap();
            let announcements = self.news.take();
            types.extend(
                announcements
                    .iter()
                    .flat_map(|it| &it.events)
                    .map(event_type),
            );
            if let Some(event) = announcements.iter().flat_map(|it| &it.events).next_back() {
                self.last_event = event.clone();
            }
            if !announcements.is_empty() {
                self.ledger.enter(Command::Announce { announcements });
            }
            for command in std::mem::take(&mut self.news.due) {
                self.ledger.enter(command);
            }
        }
        types.join(" ")
    }

    fn last_text(&self) -> Text {
        let event = Event {
            domain: NAME.to_owned(),
            ..self.last_event.clone()
        };
        Text::from_events(&[event], Some("https://portal.example"))
    }

    fn server(&mut self, is_up: bool) -> &mut Self {
        self.ledger.observe(NAME, is_up);
        self
    }

    fn replace(&mut self) -> &mut Self {
        self.news = News::default();
        self
    }
}

#[test]
fn an_outage_makes_three_events_whichever_node_leads() {
    let mut leader = Leader::new();
    assert_eq!(leader.server(false).minutes(4), "");
    leader.ledger.accept(NAME);
    assert_eq!(leader.replace().minutes(1), "server.down");
    assert_eq!(leader.replace().minutes(60), "");
    assert_eq!(leader.server(true).minutes(5), "server.back");
    leader
        .ledger
        .settle(NAME, AttemptStatus::Delivered, "250 ok");
    assert_eq!(leader.replace().minutes(60), "backlog.delivered");
}

#[test]
fn a_new_threshold_holds_for_the_outage_that_is_under_way() {
    let mut leader = Leader::new();
    assert_eq!(leader.server(false).minutes(1), "");
    leader.ledger.set(
        NAME,
        PolicyChange {
            notify_after_ms: Some(3_600_000),
            ..PolicyChange::default()
        },
    );
    assert_eq!(leader.minutes(58), "");
    assert_eq!(leader.minutes(1), "server.down");
}

#[test]
fn an_outage_ends_when_the_customer_begins_to_fetch_the_mail() {
    let mut leader = Leader::new();
    assert_eq!(leader.server(false).minutes(5), "server.down");
    leader.ledger.set(
        NAME,
        PolicyChange {
            atrn: Some(true),
            ..PolicyChange::default()
        },
    );
    assert_eq!(leader.minutes(5), "server.back");
}

#[test]
fn a_restart_of_the_server_is_no_news() {
    let mut leader = Leader::new();
    assert_eq!(leader.server(false).minutes(4), "");
    assert_eq!(leader.server(true).minutes(60), "");
}

#[test]
fn a_server_that_comes_and_goes_fifty_times_makes_one_outage() {
    let mut leader = Leader::new();
    let events: String = (0..100)
        .map(|turn| leader.server(turn % 2 == 1).minutes(2))
        .collect();
    assert_eq!(events, "server.down");
    assert_eq!(leader.minutes(60), "server.back");
}

#[test]
fn a_server_that_comes_and_goes_slowly_makes_two_outages() {
    let mut leader = Leader::new();
    let events: Vec<String> = (0..100)
        .map(|turn| leader.server(turn % 2 == 1).minutes(20))
        .collect();
    assert_eq!(
        events.join(" ").trim(),
        "server.down server.back server.down"
    );
    assert_eq!(leader.minutes(60), "server.back");
}

#[test]
fn an_outage_that_ended_while_no_node_led_still_makes_both_events() {
    let mut leader = Leader::new();
    leader.server(false).ledger.pass(Duration::from_secs(3600));
    leader.server(true).ledger.pass(Duration::from_secs(3600));
    assert_eq!(leader.minutes(1), "server.down server.back");
}

#[test]
fn a_lost_protection_is_news_but_a_zone_that_is_not_ready_is_none() {
    let mut leader = Leader::new();
    leader
        .ledger
        .read_zone(NAME, Ok("no MX record names a node"));
    assert_eq!(leader.minutes(6), "domain.unprotected");
    assert_eq!(leader.replace().minutes(60), "");
    leader.ledger.read_zone(NAME, Ok(""));
    assert_eq!(leader.minutes(6), "domain.protected");

    leader.ledger = TestState::at_level(level::NEWEST);
    leader.ledger.add(NAME);
    leader
        .ledger
        .read_zone(NAME, Ok("no MX record names a node"));
    assert_eq!(leader.minutes(60), "");
}

#[test]
fn a_quota_that_fills_and_empties_makes_each_event_once_an_hour_at_most() {
    let mut leader = Leader::new();
    leader.ledger.set(
        NAME,
        PolicyChange {
            quota_messages: Some(5),
            ..PolicyChange::default()
        },
    );
    (0..4).for_each(|_| leader.ledger.accept(NAME));
    assert_eq!(leader.minutes(2), "quota.high");
    let mut events = String::new();
    for _ in 0..20 {
        leader.ledger.accept(NAME);
        events += &leader.minutes(2);
        leader
            .ledger
            .settle(NAME, AttemptStatus::Delivered, "250 ok");
        events += &leader.minutes(2);
    }
    assert_eq!(events, "quota.full");
}

#[test]
fn mail_that_stands_or_is_about_to_expire_is_news() {
    let mut leader = Leader::new();
    leader.ledger.set(
        NAME,
        PolicyChange {
            lifetime_ms: Some(4 * 3_600_000),
            ..PolicyChange::default()
        },
    );
    leader.ledger.accept(NAME);
    assert_eq!(leader.minutes(60), "delivery.stalled");
    leader.ledger.settle(
        NAME,
        AttemptStatus::Deferred,
        "530 5.7.0 Must issue a STARTTLS command first",
    );
    assert_eq!(leader.minutes(120), "server.refuses mail.expiring");
}

#[test]
fn undelivered_mail_makes_one_event_a_day() {
    let hours = |hours: u64| Timestamp(hours * 3_600_000);
    let known = |expired, digest_at| Announced {
        undelivered: 7,
        expired,
        first_undelivered_ms: hours(100).0,
        digest_at_ms: hours(digest_at).0,
        ..Announced::default()
    };
    let first_hour = |known: Announced| {
        (100..).find(|hour| digest(&known, Duration::from_secs(300), hours(*hour)).is_some())
    };
    assert_eq!(first_hour(known(0, 0)), Some(124));
    assert_eq!(first_hour(known(1, 0)), Some(101));
    assert_eq!(first_hour(known(1, 90)), Some(114));
}

#[test]
fn refusals_of_real_mail_are_told_once_with_their_numbers() {
    let mut leader = Leader::new();
    let refuse = |leader: &mut Leader, numbers: std::ops::Range<u32>| {
        for number in numbers {
            answer(
                &mut leader.ledger,
                &format!("!firm{number}"),
                "joe",
                NO_USER,
            );
        }
    };
    let first_mx = PolicyChange {
        first_mx: Some(true),
        ..PolicyChange::default()
    };
    leader.ledger.set(NAME, first_mx);
    refuse(&mut leader, 0..4);
    answer(&mut leader.ledger, "!vera", "ann", "250 ok");
    assert_eq!(leader.minutes(60), "");
    refuse(&mut leader, 4..6);
    assert_eq!(leader.minutes(60), "server.refuses");
    let text = leader.last_text().body();
    assert!(
        text.contains("refused 6 messages")
            && text.contains("of 6 domains, and accepted mail of 1."),
        "{text}"
    );
    refuse(&mut leader, 6..12);
    assert_eq!(leader.minutes(25 * 60), "");
}

#[test]
fn the_report_of_an_outage_gives_facts_and_does_not_wait_for_deferred_spam() {
    let mut leader = Leader::new();
    assert_eq!(leader.server(false).minutes(5), "server.down");
    for (to, reply) in [
        ("ann", "250 ok"),
        ("admin", NO_USER),
        ("Sales", NO_USER),
        ("sales", NO_USER),
        ("ann", "450 4.1.8 Sender address rejected: Domain not found"),
    ] {
        answer(&mut leader.ledger, "spam", to, reply);
    }
    assert_eq!(leader.server(true).minutes(59), "server.back");
    assert_eq!(leader.minutes(1), "backlog.delivered");
    let text = leader.last_text();
    assert_eq!(text.subject, "Report on the outage of example.org");
    assert_eq!(
        text.body(),
        "The server has accepted 1 message from the outage of 2027-01-15 08:00 UTC. 3 messages: still refused by the \
         server, and kept for now. 1 message: deferred by the server, or on hold.\n\n\
         The server called these mailboxes unknown (with the number of messages): sales (2), admin (1).\n\n\
         The most frequent reply: 550 5.1.1 no such user\n\n\
         Spam and mistyped addresses need no action. If the server should accept some of this mail, fix the server, and \
         then retry the mail in the portal.\n\n\
         https://portal.example/d/example.org/mail?state=refused"
    );
}

/// Four senders have written, and the server gives each of them this reply.
fn deferring(reply: &str, proof: Proof, mailboxes: u64) -> Leader {
    let mut leader = Leader::new();
    let ledger = &mut leader.ledger;
    let mut outcomes = Vec::new();
    for number in 0..4 {
        let id = MessageId::new(ledger.now, number.into());
        let from = Address::parse(&format!("s@sender{number}.example"), false).unwrap();
        let envelope = Envelope {
            reverse_path: ReversePath::Mailbox(from),
            authentication: Some(Authentication {
                proof,
                results: "n1.example; spf=checked".to_owned(),
                spam_status: None,
                relies_on_spf: false,
            }),
            ..envelope(id, &format!("u{}@{NAME}", number % mailboxes))
        };
        ledger.accept_envelope(envelope);
        outcomes.push(AttemptResult {
            message: id,
            recipient: 0,
            verdict: AttemptStatus::Deferred,
            reply: reply.to_owned(),
            is_by_filter: false,
            is_client_named: false,
        });
    }
    ledger.settle_all(NAME, outcomes);
    leader
}

#[test]
fn a_server_that_takes_no_mail_is_in_an_outage_but_not_for_spam_or_full_mailboxes() {
    const FULL_DISK: &str = "452 4.3.1 Insufficient system storage";
    for (reply, proof, mailboxes, is_outage) in [
        (FULL_DISK, Proof::Authenticated, 4, true),
        (
            "451 4.7.1 Service unavailable - try again later",
            Proof::Authenticated,
            2,
            true,
        ),
        ("451 nicht jetzt", Proof::Authenticated, 4, true),
        ("451 nicht jetzt", Proof::Unknown, 4, false),
        (FULL_DISK, Proof::Unknown, 4, true),
        (FULL_DISK, Proof::Forged, 4, false),
        (FULL_DISK, Proof::Authenticated, 1, false),
        ("451 4.7.1 not now", Proof::Forged, 4, false),
        ("452 4.2.2 Mailbox full", Proof::Authenticated, 4, false),
        (
            "450 4.1.8 Sender address rejected: Domain not found",
            Proof::Unknown,
            4,
            false,
        ),
    ] {
        let mut leader = deferring(reply, proof, mailboxes);
        assert!(!leader.minutes(44).contains("server.down"), "{reply}");
        assert_eq!(
            leader.minutes(5) == "server.down",
            is_outage,
            "{reply} {proof:?}"
        );
    }
}

#[test]
fn a_stall_ends_with_accepted_mail_and_not_with_a_greeting() {
    let mut leader = deferring(
        "452 4.3.1 Insufficient system storage",
        Proof::Authenticated,
        4,
    );
    assert_eq!(leader.minutes(50), "delivery.stalled server.down");
    assert_eq!(leader.server(false).server(true).minutes(60), "");
    assert_eq!(query::is_away(&leader.ledger.kv, &domain(NAME)), Ok(true));
    leader
        .ledger
        .settle(NAME, AttemptStatus::Delivered, "250 ok");
    assert_eq!(leader.minutes(10), "server.back");
}

#[test]
fn a_server_that_takes_no_mail_raises_its_alarms_although_it_flaps() {
    for every in [1, 4, 7, 14] {
        let mut leader = deferring("451 4.3.2 Internal server error", Proof::Authenticated, 4);
        let events = Vec::from_iter((0..55).map(|minute| {
            if minute % every == 0 {
                leader.server(false).server(true);
            }
            leader.minutes(1)
        }));
        assert_eq!(events[..17].concat(), "delivery.stalled", "{every}");
        assert_eq!(events[17..].concat(), "server.down", "{every}");
    }
}

#[test]
fn a_stall_gets_its_notice_although_each_second_survey_finds_the_server_down() {
    let mut leader = deferring("451 4.3.2 Internal server error", Proof::Authenticated, 4);
    leader.minutes(14);
    let events = (0..5).map(|minute| leader.server(minute % 2 == 0).minutes(1));
    assert_eq!(String::from_iter(events), "delivery.stalled");
}
