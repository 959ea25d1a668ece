use holdfast_fixtures::ledger::{TestState, domain, envelope};
use holdfast_ledger::{AttemptResult, AttemptStatus, Disposal, PolicyChange, level};
use holdfast_mail::{Address, Authentication, MessageId, ReversePath};

use super::*;

const NAME: &str = "example.org";

/// A domain at one node.
struct Customer {
    ledger: TestState,
    senders: u32,
    is_away: bool,
    /// The replies that the server gives when it is back.
    replies: Vec<AttemptResult>,
}

impl Customer {
    /// Plays steps: `first-mx`, `down`, `away` without a recorded outage, `up`, `replaced`, `+MINUTES`, `retry REPLY`
    /// for the refused mail, or `NUMBER REPLY [SENDERS]` for new mail.
    /// Without `SENDERS`, each message comes from another authenticated domain.
    fn after(steps: &str) -> Self {
        let mut ledger = TestState::at_level(level::NEWEST);
        ledger.add(NAME);
        ledger.observe(NAME, true);
        let mut customer = Self {
            ledger,
            senders: 0,
            is_away: false,
            replies: Vec::new(),
        };
        for step in steps.split(", ") {
            customer.ledger.pass(Duration::from_secs(1));
            customer.play(step);
            if !customer.is_away {
                let replies = std::mem::take(&mut customer.replies);
                customer.ledger.settle_all(NAME, replies);
            }
            let command = customer.share().and_then(|it| it.keep_command);
            let spf_only = customer.read(|it| it.spf_only_refusals());
            let command = command.or(spf_only.and_then(|it| it.keep_command));
            command.map(|command| customer.ledger.enter(command));
        }
        customer
    }

    fn play(&mut self, step: &str) {
        let ledger = &mut self.ledger;
        match Vec::from_iter(step.split(' '))[..] {
            ["first-mx"] => {
                let change = PolicyChange {
                    first_mx: Some(true),
                    ..PolicyChange::default()
                };
                ledger.set(NAME, change);
            }
            [state @ ("down" | "up" | "away")] => {
                self.is_away = state != "up";
                ledger.observe(NAME, state != "down");
            }
            ["replaced"] => {
                let domain = domain(NAME);
                ledger.enter(Command::RestartProbation { domain });
            }
            ["retry", reply] => {
                ledger.pass(Duration::from_secs(600));
                let refused = query::refused(&ledger.kv, &domain(NAME), 100).unwrap();
                assert!(!refused.is_empty());
                let seqs = refused.iter().map(|row| row.seq).collect();
                let review = self.read(|it| it.review(seqs));
                self.ledger.enter(review);
                for row in refused {
                    self.answer(row.message, reply);
                }
            }
            [minutes] => ledger.pass(Duration::from_secs(60 * minutes.parse::<u64>().unwrap())),
            [number, reply, ref senders @ ..] => {
                for _ in 0..number.parse().unwrap() {
                    self.receive(reply, senders.first().copied());
                }
            }
            [] => {}
        }
    }

    fn receive(&mut self, reply: &str, senders: Option<&str>) {
        self.senders += 1;
        self.ledger.pass(Duration::from_millis(10));
        let id = MessageId::new(self.ledger.now, self.senders.into());
        let from = match senders {
            Some("of-one-domain") => format!("s{}@firm.example", self.senders),
            _ => format!("s@firm{}.example", self.senders),
        };
        let checked = Authentication {
            proof: match senders {
                Some("unproven") => Proof::Unknown,
                _ => Proof::Authenticated,
            },
            results: "n1.example; spf=checked".to_owned(),
            spam_status: None,
            relies_on_spf: senders == Some("spf-only"),
        };
        let to = match senders {
            Some("to-postmaster") => "postmaster",
            _ => "joe",
        };
        self.ledger.accept_envelope(Envelope {
            reverse_path: ReversePath::Mailbox(Address::parse(&from, false).unwrap()),
            authentication: (senders != Some("unchecked")).then_some(checked),
            ..envelope(id, &format!("{to}@{NAME}"))
        });
        self.answer(id, reply);
    }

    fn answer(&mut self, id: MessageId, reply: &str) {
        let (verdict, reply) = match reply {
            "untried" => return,
            "accepted" => (AttemptStatus::Delivered, "250 2.0.0 Ok"),
            "unknown" => (AttemptStatus::RefusedForAll, "550 5.1.1 User unknown"),
            "filtered" => (AttemptStatus::Refused, "550 5.7.1 message content rejected"),
            "full" => (AttemptStatus::Deferred, "452 4.2.2 Mailbox is full"),
            "no-space" => (
                AttemptStatus::Deferred,
                "452 4.3.1 Insufficient system storage",
            ),
            "cut-off" => (AttemptStatus::Stalled, "the connection was lost"),
            "spf" => (AttemptStatus::Blocked, "550 5.7.23 SPF validation failed"),
            "blocklist" => (
                AttemptStatus::Blocked,
                "554 5.7.1 Service unavailable; Client host [192.0.2.1] blocked using zen.spamhaus.org",
            ),
            other => panic!("{other}"),
        };
        self.replies.push(AttemptResult {
            message: id,
            recipient: 0,
            verdict,
            reply: reply.to_owned(),
            is_by_filter: false,
            is_client_named: false,
        });
    }

    fn read<T>(&self, read: impl FnOnce(&RealMail<'_>) -> Result<T, KvError>) -> T {
        let domain = domain(NAME);
        read(&RealMail::read(&self.ledger.kv, &domain, self.ledger.now).unwrap()).unwrap()
    }

    fn share(&self) -> Option<RefusedShare> {
        self.read(|it| it.refused_share())
    }
}

#[test]
fn a_server_refuses_real_mail_if_it_refuses_most_authenticated_senders_where_real_mail_flows() {
    // The numbers of refused and of accepted sender domains.
    let cases = [
        // A backup MX, while its server is up or after a restart.
        ("50 unknown, 50 filtered", None),
        ("down, 50 unknown, +4, up", None),
        // A backlog.
        ("down, 2 accepted, 18 unknown, +5, up", Some((18, 2))),
        ("down, 5 unknown, +5, up", Some((5, 0))),
        ("down, 4 unknown, +5, up", None),
        ("down, 9 accepted, 9 unknown, +5, up", None),
        ("down, 50 unknown of-one-domain, +5, up", None),
        ("down, 50 unknown unproven, +5, up", None),
        ("down, 50 unknown unchecked, +5, up", None),
        (
            "down, 50 accepted of-one-domain, 9 unknown, +5, up",
            Some((9, 1)),
        ),
        ("down, 9 filtered, +5, up", Some((9, 0))),
        ("down, 9 filtered, 1 accepted, +5, up", None),
        (
            "down, 9 filtered, 1 accepted to-postmaster, +5, up",
            Some((9, 0)),
        ),
        ("away, 9 unknown, replaced, up", Some((9, 0))),
        ("away, 9 unknown, +60, up", Some((9, 0))),
        // A long backlog is judged by its end.
        ("down, 60 unknown, 500 accepted, 20 unknown, +5, up", None),
        // The rest of a backlog is awaited for half an hour.
        ("down, 9 unknown, 20 untried, +5, up, +29", None),
        ("down, 9 unknown, 20 untried, +5, up, +30", Some((9, 0))),
        // Each outage is judged alone, and a restart changes nothing.
        (
            "down, 30 accepted, +5, up, +600, down, 9 unknown, +5, up",
            Some((9, 0)),
        ),
        (
            "down, 9 accepted, 6 unknown, +5, up, +600, down, 1 accepted, +5, up",
            None,
        ),
        ("down, 9 unknown, +5, up, +600, down, +4, up", Some((9, 0))),
        // Later mail of the same senders takes nothing out of a backlog.
        (
            "down, 1 accepted of-one-domain, 9 filtered, +5, up, +600, down, 1 accepted of-one-domain, +5, up",
            None,
        ),
        // A first MX.
        ("first-mx, 5 unknown", Some((5, 0))),
        (
            "first-mx, 20 accepted, +600, 9 filtered, +180, 9 unknown",
            None,
        ),
        ("first-mx, 20 accepted, +1440, 5 filtered", Some((5, 0))),
        ("first-mx, 20 accepted, 9 filtered, +30", None),
        ("first-mx, 20 accepted, 10 filtered, +29", None),
        ("first-mx, 20 accepted, 10 filtered, +30", Some((10, 0))),
        ("first-mx, 20 accepted, replaced, 5 unknown", Some((5, 0))),
        // The alarm lasts while its mail is kept.
        ("down, 9 unknown, +5, up, +1, retry no-space", Some((9, 0))),
        ("down, 9 unknown, +5, up, +1, retry cut-off", Some((9, 0))),
        ("down, 9 unknown, +5, up, +1, retry full", Some((9, 0))),
        ("first-mx, 12 filtered, 3 accepted", Some((12, 3))),
        ("first-mx, 12 filtered, 4 accepted", None),
        (
            "first-mx, 20 accepted, 10 filtered, +30, +300, +3000",
            Some((10, 0)),
        ),
        (
            "first-mx, 18 unknown, 2 accepted, +3000, 1 accepted",
            Some((18, 3)),
        ),
    ];
    for (steps, expected) in cases {
        let share = Customer::after(steps).share();
        assert_eq!(
            share.map(|it| (it.refused, it.accepted)),
            expected,
            "{steps}"
        );
    }
}

#[test]
fn a_server_that_refuses_all_mail_which_relies_on_spf_refuses_the_nodes() {
    for (steps, expected) in [
        ("down, 9 accepted, 5 filtered spf-only, +5, up", true),
        ("down, 5 filtered spf-only, 500 accepted, +5, up", true),
        ("away, 9 accepted, 5 filtered spf-only, +60, up", true),
        (
            "1 accepted spf-only, down, 9 accepted, 5 filtered spf-only, +5, up",
            true,
        ),
        ("down, 9 accepted, 4 filtered spf-only, +5, up", false),
        ("down, 9 accepted, 5 filtered, +5, up", false),
        ("down, 9 accepted, 5 unknown spf-only, +5, up", false),
        (
            "down, 1 accepted spf-only, 9 filtered spf-only, +5, up",
            false,
        ),
        ("down, 9 filtered spf-only, 1 untried, +5, up, +29", false),
        ("9 filtered spf-only", false),
    ] {
        let found = Customer::after(steps).read(|it| it.spf_only_refusals());
        assert_eq!(found.is_some(), expected, "{steps}");
    }
}

#[test]
fn refused_mail_that_relies_on_spf_is_kept_until_the_server_accepts_it() {
    let backlog = |senders| format!("down, 9 accepted, 5 filtered{senders}, +5, up, +1500");
    let kept = |steps: &str| {
        let customer = Customer::after(steps);
        let counts = query::counts(&customer.ledger.kv, &domain(NAME)).unwrap();
        let found = customer.read(|it| it.spf_only_refusals());
        (counts.messages, found.is_some())
    };
    assert_eq!(kept(&(backlog("") + ", retry filtered")), (0, false));
    let refused_again = backlog(" spf-only") + ", retry filtered";
    assert_eq!(kept(&refused_again), (5, true));
    assert_eq!(
        kept(&(refused_again + ", +300, retry accepted")),
        (0, false)
    );
}

#[test]
fn the_alarm_ends_when_its_mail_is_delivered_or_gone() {
    for steps in ["down, 9 unknown, +5, up", "first-mx, 9 unknown"] {
        for is_fixed in [true, false] {
            let mut customer = Customer::after(steps);
            assert!(customer.share().is_some_and(|it| it.keep_command.is_none()));
            let refused = query::refused(&customer.ledger.kv, &domain(NAME), 100).unwrap();
            customer
                .ledger
                .pass(Duration::from_secs(if is_fixed { 600 } else { 5 * 86_400 }));
            let review = customer.read(|it| it.review(refused.iter().map(|row| row.seq).collect()));
            customer.ledger.enter(review);
            // One message is spam, and stays.
            for _ in refused.iter().skip(1).filter(|_| is_fixed) {
                customer
                    .ledger
                    .settle(NAME, AttemptStatus::Delivered, "250 Ok");
            }
            assert_eq!(customer.share(), None, "{steps}");
            let finished = query::finished_counts(&customer.ledger.kv, &domain(NAME)).unwrap();
            assert_eq!((finished.expired, finished.missed), (0, 0), "{steps}");
        }
    }
}

#[test]
fn mail_that_a_working_server_defers_is_routine_unless_it_is_real() {
    for (steps, is_routine) in [
        ("1 full", true),
        ("1 full, +120, down, +60, up", true),
        ("down, 1 full, +4, up", true),
        ("down, 1 full, +5, up", false),
        ("down, 1 full unproven, +5, up", true),
        ("down, 1 full unchecked, +5, up", false),
        ("away, 1 full, replaced, up", false),
        ("away, 1 full, +60, up", false),
        ("first-mx, 1 full", false),
        ("first-mx, 1 full unproven", true),
        // The server has not said what it thinks of the message.
        ("1 untried unproven", false),
        ("1 cut-off unproven, 1 accepted", false),
        ("1 no-space unproven", false),
        ("1 no-space unproven, 1 accepted", true),
        ("1 blocklist unproven", false),
        ("1 spf", false),
        ("1 spf unproven", true),
        // An earlier refusal makes no real mail routine.
        ("down, 1 unknown, +5, up, retry no-space", false),
        ("down, 1 unknown, +5, up, retry cut-off", false),
        ("down, 1 unknown, +5, up, retry full", false),
        ("down, 1 unknown, +5, up, retry blocklist", false),
        ("down, 1 unknown unproven, +5, up, retry no-space", true),
        ("down, 1 unknown unproven, +5, up, retry blocklist", true),
        ("first-mx, 1 unknown, retry no-space", false),
        ("1 unknown, retry no-space", true),
    ] {
        let customer = Customer::after(steps);
        let row = query::queued(&customer.ledger.kv, &domain(NAME), None, 1).unwrap();
        let found = customer.read(|it| it.expires_quietly(row[0].clone()));
        assert_eq!(found, is_routine, "{steps}");
    }
}

#[test]
fn redelivered_mail_is_not_routine_whoever_sent_it() {
    let mut customer = Customer::after("1 full unproven");
    let queued = |ledger: &TestState| {
        query::queued(&ledger.kv, &domain(NAME), None, 1)
            .unwrap()
            .remove(0)
    };
    let message = queued(&customer.ledger).message;
    for how in [Disposal::Bounce, Disposal::Redeliver] {
        customer.ledger.enter(Command::Dispose {
            domain: domain(NAME),
            how,
            queued: how == Disposal::Bounce,
            messages: vec![message],
            by: "ann".to_owned(),
            states: Vec::new(),
        });
    }
    customer
        .ledger
        .settle(NAME, AttemptStatus::Deferred, "452 4.2.2 Mailbox is full");
    assert!(!customer.read(|it| it.expires_quietly(queued(&customer.ledger))));
}

#[test]
fn only_a_real_outage_leaves_a_backlog_that_the_server_refuses_as_a_whole() {
    for (steps, expected) in [
        ("down, 1 unknown unproven, +5, up", true),
        ("down, 1 unknown, 1 accepted unproven, +5, up", false),
        ("down, 1 unknown, +4, up", false),
        ("1 unknown", false),
    ] {
        let found = Customer::after(steps).read(|it| it.refuses_whole_backlog());
        assert_eq!(found, expected, "{steps}");
    }
}
