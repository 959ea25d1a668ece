use holdfast_ledger::query::{Counts, Reach, Shortened};
use holdfast_ledger::{FateCounts, Policy};
use holdfast_mail::NodeId;
use holdfast_operations::domains::state::backlog::Expiring;
use holdfast_operations::domains::state::{DomainState, Obstacle, Progress};
use holdfast_operations::mail_search::State as MailState;

use super::*;
use crate::domain_status::Bounced;
use crate::domain_status::grace::Grace;

const NOW: Timestamp = Timestamp(1_800_000_000_000);

fn minutes_ago(minutes: u64) -> Timestamp {
    Timestamp(NOW.0 - minutes * 60_000)
}

fn idle() -> DomainStatus {
    DomainStatus {
        state: DomainState::default(),
        policy: Policy::default(),
        primary: "mx:25".to_owned(),
        by_mx: false,
        validates_recipients: false,
        defers_senders: false,
        tally: Tally::default(),
        charged: Counts::default(),
        quota_usage: Counts::default(),
        fates: FateCounts::default(),
        has_only_delivered: true,
        grace: None,
        loss: None,
        bounced: bounced(0),
        reach: Some(server(None, 134)),
        delivered: None,
        awaits_server: false,
        has_stall_outage: false,
        recent_outage: None,
        next_try_at: None,
        last_reply: String::new(),
        copies: "3 servers in 3 regions".to_owned(),
        receiving_at: None,
        is_retried: true,
        now: NOW,
    }
}

fn bounced(messages: u64) -> Bounced {
    let since = minutes_ago(24 * 60);
    Bounced { messages, since }
}

fn in_23_hours() -> Kind {
    let first = NOW.plus(Duration::from_secs(23 * 3600));
    Kind::Expiring(Expiring {
        messages: 1,
        unnotified: 1,
        first,
        age: Duration::ZERO,
    })
}

fn summary(status: DomainStatus) -> Summary {
    Summary::new(Domain::parse("a.example").unwrap(), status)
}

fn server(down: Option<&str>, minutes: u64) -> Reach {
    Reach {
        how: holdfast_mail::Unreached::Refused,
        down: down.map(str::to_owned),
        since: minutes_ago(minutes),
        at: NOW,
        node: NodeId(1),
    }
}

fn with(change: impl FnOnce(&mut DomainStatus)) -> DomainStatus {
    let mut status = idle();
    change(&mut status);
    status
}

/// With a problem that is graver than the others.
fn and(mut status: DomainStatus, kind: Kind) -> DomainStatus {
    let since = Some(minutes_ago(134));
    status.state.problems.insert(0, Problem { since, kind });
    status
}

fn queued(number: u64) -> DomainStatus {
    with(|status| {
        status.tally.queued = number;
        status.state.oldest = Some(minutes_ago(90));
    })
}

fn down(status: DomainStatus) -> DomainStatus {
    let reach = Some(server(Some("refused"), 134));
    let why = "refused".to_owned();
    and(
        DomainStatus { reach, ..status },
        Kind::Down {
            how: holdfast_mail::Unreached::Refused,
            why,
        },
    )
}

fn delivering(delivered: u64, all: u64) -> DomainStatus {
    let mut status = queued(all - delivered);
    let since = minutes_ago(1);
    status.state.progress = Some(Progress {
        since,
        delivered,
        all,
    });
    status
}

/// The story of an outage, as its owner reads it.
#[test]
fn the_headline_says_what_matters_most() {
    let refused = |messages| {
        and(
            with(|s| s.tally.refused = messages),
            Kind::Refused { is_retried: true },
        )
    };
    let mut queued_and_refused = and(
        queued(1),
        Kind::Waiting {
            reply: String::new(),
        },
    );
    queued_and_refused.tally.refused = 1;
    let stories = [
        (
            idle(),
            State::Idle,
            Tone::Good,
            "All delivered",
            "Your server is up. New mail that arrives",
        ),
        (
            with(|s| s.has_only_delivered = false),
            State::Idle,
            Tone::Good,
            "No mail is queued",
            "Your server is up",
        ),
        (
            with(|s| (s.bounced, s.has_only_delivered) = (bounced(2), false)),
            State::Idle,
            Tone::Good,
            "No mail is queued",
            "Since 2027-01-14 08:00 UTC, 2 messages bounced to the sender.",
        ),
        (
            with(|s| s.reach = None),
            State::Idle,
            Tone::Good,
            "All delivered",
            "delivered to mx:25 at once",
        ),
        (
            down(idle()),
            State::Down,
            Tone::Waiting,
            "Your server is down",
            "has been down for 2 hours 14 minutes.",
        ),
        (
            down(queued(3000)),
            State::Queued,
            Tone::Waiting,
            "Your server is down",
            "down for 2 hours 14 minutes. 3,000 messages are queued, safe on 3 servers in 3 regions. All mail will be delivered \
             as soon as your server is back.",
        ),
        (
            delivering(1260, 3000),
            State::Delivering,
            Tone::Good,
            "Delivering: 1,260 of 3,000",
            "has accepted 1,260 messages since. 1,740 messages are still queued.",
        ),
        (
            and(
                queued(1),
                Kind::Stalled {
                    reply: String::new(),
                },
            ),
            State::Queued,
            Tone::Bad,
            "1 message queued",
            "Your server has accepted no mail for 2 hours 14 minutes.",
        ),
        (
            with(|s| s.tally.refused = 30),
            State::Refused,
            Tone::Good,
            "Your domain is protected",
            "Your server refused 30 messages, as is usual with spam.",
        ),
        (
            refused(2574),
            State::Refused,
            Tone::Waiting,
            "Your server refused 2,574 messages",
            "tried again automatically",
        ),
        (
            down(refused(2)),
            State::Refused,
            Tone::Waiting,
            "Your server is down",
            "as soon as it is back. Your server refused 2 messages. Refused mail is kept",
        ),
        (
            queued_and_refused,
            State::Queued,
            Tone::Waiting,
            "1 message queued",
            "waited for 1 hour 30 minutes. Your server is tried again at any moment. All mail is delivered, in order, as soon \
             as it is accepted. Your server refused 1 message.",
        ),
        (
            and(with(|s| s.tally.on_hold = 1), Kind::OnHold),
            State::OnHold,
            Tone::Waiting,
            "1 message on hold",
            "until you release it",
        ),
        (
            and(queued(1), in_23_hours()),
            State::Queued,
            Tone::Bad,
            "1 message queued",
            "expires in 23 hours, unless it is delivered before. For 1 expiring message, the sender will not be notified.",
        ),
        // Refused mail expires too.
        (
            and(refused(1), in_23_hours()),
            State::Refused,
            Tone::Bad,
            "Your server refused 1 message",
            "expires in 23 hours, unless",
        ),
    ];
    for (status, state, tone, headline, part) in stories {
        let summary = summary(status);
        assert_eq!(summary.headline, headline, "{}", summary.text);
        let text = summary.text.to_string();
        assert!(text.contains(part), "{part}: {text}");
        assert_eq!((summary.state, summary.tone), (state, tone), "{headline}");
    }
}

#[test]
fn refused_spam_hides_nothing_about_the_dns() {
    for refused in [0, 1] {
        let status = || with(|s| s.tally.refused = refused);
        let mut partial = status();
        partial.state.mx.listed = vec!["n1".to_owned()];
        partial.state.mx.missing = vec!["n2".to_owned(), "n3".to_owned()];
        let partial = summary(partial);
        assert_eq!(partial.headline, "Protected, but MX records are missing");
        assert!(partial.says().contains("only 1 of 3 MX records"));

        let (why, fix) = ("it lists only our nodes".to_owned(), "add one".to_owned());
        let wrong = summary(and(status(), Kind::DnsFault { why, fix }));
        assert_eq!(wrong.headline, "Your DNS records have a fault");
        assert!(wrong.says().ends_with("only our backup servers. Add one."));
    }
}

#[test]
fn a_server_that_is_being_set_up_has_no_outage() {
    let summary = summary(down(with(|s| s.awaits_server = true)));
    assert_eq!(summary.headline, "We cannot reach your server yet");
    assert!(!summary.status.is_in_outage() && !summary.says().contains("queued"));
}

#[test]
fn the_reply_of_a_server_is_shown_as_it_is() {
    let reply = "451 Mailbox node EX02 is offline, the cluster has no quorum";
    let status = DomainStatus {
        last_reply: reply.to_owned(),
        ..queued(1)
    };
    assert!(summary(status).reasons[0].ends_with(reply));
}

#[test]
fn a_number_that_changes_is_no_news_for_a_screen_reader() {
    let topic = |status| summary(status).topic().to_owned();
    assert_eq!(topic(delivering(1, 9)), topic(delivering(2, 9)));
    assert_eq!(topic(down(idle())), topic(down(queued(3))));
    assert_ne!(topic(queued(3)), topic(down(queued(3))));
}

#[test]
fn a_domain_that_takes_no_mail_says_so_first_and_shows_nothing_green() {
    let unprotected = Kind::Unprotected {
        why: "no MX record names a node".to_owned(),
        fix: "add one".to_owned(),
        was_protected: true,
    };
    for (kind, title) in [
        (unprotected, "Not protected"),
        (
            Kind::NotAccepting(Obstacle::NoRoom),
            "No new mail is accepted now",
        ),
        (
            Kind::NotAccepting(Obstacle::NoQuorum),
            "This backup server is cut off",
        ),
    ] {
        let in_outage = summary(and(down(idle()), kind.clone()));
        assert_eq!(
            in_outage.text.to_string(),
            "Your server has been down for 2 hours 14 minutes.",
            "no new mail is queued"
        );
        let summary = summary(and(idle(), kind));
        assert_eq!(
            (summary.title(), summary.colour(), summary.tone),
            (title, Tone::Bad, Tone::Plain)
        );
    }
}

#[test]
fn mail_that_ended_otherwise_is_never_called_delivered() {
    for (status, link) in [
        (
            with(|s| s.tally.finished.bounced = 97),
            Some("mail?state=bounced"),
        ),
        (
            with(|s| s.tally.finished.dropped = 1),
            Some("mail?state=dropped"),
        ),
        (with(|s| s.tally.finished.discarded = 1), None),
        (
            with(|s| (s.tally.deleted, s.charged.messages) = (1, 1)),
            None,
        ),
        // Only the usage knows of dropped mail that is no longer listed.
        (with(|s| s.has_only_delivered = false), None),
    ] {
        let summary = summary(status);
        assert_eq!(summary.headline, "No mail is queued");
        assert_eq!(summary.remarks.first().map(|it| &*it.links[0].0), link);
    }
}

#[test]
fn mail_that_expired_without_a_notice_is_a_problem_whatever_else_happens() {
    let missing = |mut status: DomainStatus| {
        (status.tally.finished.dropped, status.tally.finished.missed) = (3, 3);
        summary(and(status, Kind::Missed { messages: 3 }))
    };
    let alone = missing(idle());
    assert_eq!(alone.headline, "3 messages expired without a bounce");
    assert_eq!(alone.state, State::Missed);
    for summary in [alone, missing(delivering(1, 2))] {
        assert_eq!(summary.tone, Tone::Bad);
        let expired = summary.remarks.iter().map(|it| it.expired);
        assert!(expired.eq([Some((MailState::Dropped, 3))]));
        assert!(
            summary
                .says()
                .contains("3 messages expired, and no sender was notified")
        );
    }
}

#[test]
fn a_change_that_may_be_a_mistake_is_shown() {
    let grace = Grace {
        since: NOW,
        until: NOW,
        messages: 3,
        in_grace: 2,
        text: "A day of grace".into(),
    };
    let shortened = Kind::Shortened {
        grace: holdfast_ledger::Grace {
            since: NOW,
            lifetime: None,
        },
        lifetime: Duration::from_secs(3600),
        mail: Shortened {
            messages: 3,
            in_grace: 2,
        },
    };
    let lost = and(
        with(|s| s.grace = Some(grace)),
        Kind::LostRecipients { names: 40 },
    );
    let summary = summary(and(lost, shortened));
    assert_eq!(summary.tone, Tone::Waiting);
    let links = summary.remarks.iter().flat_map(|it| &it.links);
    let paths: Vec<&str> = links.map(|(path, _)| path.as_str()).collect();
    assert_eq!(paths, ["settings", "grace", "recipients"]);
    assert!(summary.says().contains("40 lost names"));
}

#[test]
fn the_summary_says_how_mail_leaves_the_cluster() {
    let down = || Some(server(Some("refused"), 134));
    let atrn = Policy {
        atrn: true,
        ..Policy::default()
    };
    let signed_in_only = Policy {
        signed_in_only: true,
        ..Policy::default()
    };
    let defer = Policy {
        while_up: WhileUp::Defer,
        ..Policy::default()
    };
    let pass = Policy {
        while_up: WhileUp::Pass,
        ..Policy::default()
    };
    for (status, part) in [
        (
            DomainStatus {
                policy: atrn,
                reach: down(),
                ..idle()
            },
            "queued until you fetch it",
        ),
        (
            DomainStatus {
                policy: signed_in_only,
                reach: None,
                ..idle()
            },
            "queued until you receive it",
        ),
        (
            DomainStatus {
                policy: defer,
                defers_senders: true,
                ..idle()
            },
            "asked to use it",
        ),
        (
            DomainStatus {
                policy: pass,
                ..idle()
            },
            "are passed through to it",
        ),
        (
            DomainStatus {
                policy: atrn,
                ..queued(1)
            },
            "as soon as it is accepted, or when you fetch it.",
        ),
        (
            DomainStatus {
                by_mx: true,
                ..queued(1)
            },
            "your MX records list before ours are tried again",
        ),
        (
            DomainStatus {
                policy: signed_in_only,
                reach: None,
                ..queued(1)
            },
            "while you receive it here",
        ),
    ] {
        let text = summary(status).text.to_string();
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn the_owner_is_warned_before_the_quota_is_full() {
    let of = |messages, full_for_good, kind| {
        let status = DomainStatus {
            policy: Policy {
                quota_messages: Some(100),
                full_for_good,
                ..Policy::default()
            },
            quota_usage: Counts {
                messages,
                bytes: 20_000_000,
            },
            ..idle()
        };
        summary(and(status, kind))
    };
    let nearly = of(97, false, Kind::QuotaHigh { percent: 97 });
    assert_eq!(
        (nearly.tone, nearly.status.quota_used()),
        (Tone::Waiting, Some(97))
    );
    assert_eq!(nearly.status.quota_text(), "97 of 100 messages");
    let text = nearly.text.to_string();
    assert!(
        text.contains("97% full. When it is full, senders"),
        "{text}"
    );
    for (for_good, fate) in [(false, "try again later"), (true, "bounces at once")] {
        let full = of(100, for_good, Kind::Full { for_good });
        assert_eq!((full.state, full.tone), (State::Full, Tone::Bad));
        assert!(full.text.to_string().contains(fate), "{}", full.text);
    }
}
