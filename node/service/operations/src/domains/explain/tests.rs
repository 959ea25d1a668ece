use holdfast_ledger::level;
use holdfast_mail::{Network, NodeId};
use holdfast_transport::primary::recipient_rule::{CalloutRule, ListRule, UnlistedReply};

use super::*;

#[test]
fn a_new_domain_is_told_of_in_words() {
    let domain = Domain::parse("a.example").unwrap();
    let policy = Policy::default();
    let facts = Facts {
        units: Units::AsTyped,
        domain: &domain,
        primary: "mx.a.example:25",
        policy: &policy,
        own: &PolicyChange::default(),
        plan: None,
        refuses_real_mail: false,
        stored: Counts::default(),
        lost: 0,
        level: level::NEWEST,
        refused: 0,
        pickup_acl: &PickupAcl::Anybody,
        recipients: RecipientRule {
            list: ListRule::Off,
            callouts: CalloutRule::WhileUp,
        },
        defers_senders: false,
        session: None,
        reach: None,
        clock: Timestamp(1_800_000_000_000),
    };
    assert_eq!(
        Vec::from_iter(explain(&facts).iter().map(Sentence::to_string)),
        [
            "A message for a.example is accepted now and delivered to mx.a.example:25; there is no quota.",
            "The primary was not checked yet. It is checked every 5m, and every few seconds while mail is queued and it \
             is down. While it is up, new mail is passed on at once.",
            "Mail for any recipient is accepted. But while the primary answers, it is asked first. If the primary does \
             not know the recipient, the mail is rejected with 550. For one day after an outage, a pause or a change \
             of the server, it is deferred with 451 instead.",
            "Mail that cannot be delivered is tried again for 5d after it arrived. Then it expires, and bounces \
             unless its sender looks forged.",
            "Mail that ends undelivered is kept for 7d, and can be redelivered. If it has expired in an outage \
             without a bounce, it is delivered when the primary returns within 30d. Delivered mail is not kept.",
            "Mail that the primary refuses (5xx) is tried again for 1h10m. Then it bounces unless its sender looks forged. Mail of an outage is tried until \
             1d after the primary's return, or until it expires if the primary accepts none of it.",
            "Senders are not notified that their mail is late, unless the primary refuses the recipient of an \
             authenticated sender.",
            "Any client may ask for delivery (ETRN, finger). The mail goes only to mx.a.example:25.",
            "Senders are checked by SPF, DKIM and DMARC.",
        ]
    );
    let on_plan = ("small".to_owned(), 2);
    let plan_of = |own: &PolicyChange| {
        let facts = Facts {
            plan: Some(&on_plan),
            own,
            ..facts
        };
        plan(&facts).unwrap()
    };
    assert_eq!(
        plan_of(&PolicyChange::default()),
        "The domain is on the plan small with 2 extra steps. The plan sets the quota, how long mail is queued and kept, and how \
         the primary is checked."
    );
    let own = PolicyChange {
        quota_bytes: Some(0),
        lifetime_ms: Some(1),
        ..PolicyChange::default()
    };
    assert_eq!(
        plan_of(&own),
        "The domain is on the plan small with 2 extra steps. Set for the domain itself, and not by the plan: the quota \
         of bytes, how long mail is queued."
    );
    let full = Policy {
        quota_messages: Some(3),
        ..policy
    };
    let stored = Counts {
        messages: 3,
        bytes: 9,
    };
    let facts = Facts {
        policy: &full,
        stored,
        refused: 2,
        ..facts
    };
    assert_eq!(
        arrival(&facts),
        "A message for a.example gets 452 now, and its sender tries again; 3 of 3 messages are used."
    );
    let in_bytes = |quota| Policy {
        quota_bytes: Some(quota),
        ..policy
    };
    let nearly = |policy| Facts {
        policy,
        stored: Counts {
            messages: 3,
            bytes: 4_999_965,
        },
        ..facts
    };
    let (small, large) = (in_bytes(5_000_000), in_bytes(5_020_000));
    assert!(arrival(&nearly(&small)).contains("gets 452 now"));
    let room = quota(&nearly(&large)).unwrap();
    assert!(room.ends_with("more than 20 kB does not fit now."));
    let in_portal = Facts {
        units: Units::InWords,
        ..nearly(&large)
    };
    assert!(
        quota(&in_portal)
            .unwrap()
            .contains("more than 20 kB does not")
    );
    assert!(arrival(&in_portal).contains("5.0 MB of 5.0 MB are used"));
    assert!(refusal(&facts).ends_with(" 2 refused messages are kept."));
    let session = ReceiveSession {
        session: [0; 16],
        account: "ann".to_owned(),
        to: "192.0.2.7:25".parse().unwrap(),
        over: None,
        since: Timestamp(0),
        until: Timestamp(1),
    };
    let there = Policy {
        signed_in_only: true,
        ..policy
    };
    let at_host = Policy {
        at_host: true,
        ..there
    };
    for (policy, session, said) in [
        (
            &there,
            None,
            "accepted now and queued until a customer signs in",
        ),
        (
            &there,
            Some(&session),
            "accepted now and delivered to 192.0.2.7:25, where ann is signed in",
        ),
        (
            &at_host,
            None,
            "accepted now and queued until a customer signs in",
        ),
        (
            &at_host,
            Some(&session),
            "accepted now and delivered to mx.a.example:25, while ann is signed in",
        ),
    ] {
        let text = arrival(&Facts {
            policy,
            session,
            ..facts
        });
        assert!(text.contains(said), "{text}");
    }
    for (list, said) in [
        (
            &[][..],
            "Only operators and the domain's accounts can start delivery.",
        ),
        (
            &["192.0.2.0/24", "::1"],
            "Clients in 192.0.2.0/24, ::1/128 may ask",
        ),
    ] {
        let networks = list.iter().map(|text| Network::parse(text).unwrap());
        let pickup_acl = &PickupAcl::Networks(networks.collect());
        assert!(
            pickup(&Facts {
                pickup_acl,
                ..facts
            })
            .starts_with(said)
        );
    }
}

#[test]
fn spam_is_told_of_where_filters_are_asked() {
    let said = |filter, while_up| {
        filters(&Policy {
            filter,
            while_up,
            ..Policy::default()
        })
    };
    assert_eq!(said(Filter::Off, WhileUp::Relay), None);
    assert_eq!(
        said(Filter::Refuse, WhileUp::Relay).as_deref(),
        Some(
            "Where a filter is configured, suspect mail is rejected with 554 while the primary is down. \
             While the primary is up, \
             it gets 451."
        )
    );
    let passed = said(Filter::Mark, WhileUp::Pass).unwrap();
    assert!(passed.ends_with("the primary judges it."), "{passed}");
}

#[test]
fn what_becomes_of_a_message_is_what_its_sender_is_answered() {
    let domain = Domain::parse("a.example").unwrap();
    let at = |minutes: u64| Timestamp(1_800_000_000_000 + minutes * 60_000);
    let defer = Policy {
        while_up: WhileUp::Defer,
        ..Policy::default()
    };
    let up = Reach {
        how: holdfast_mail::Unreached::Refused,
        down: None,
        since: at(0),
        at: at(2),
        node: NodeId(1),
    };
    let down = Reach {
        down: Some("refused".to_owned()),
        ..up.clone()
    };
    let tell = |policy: &Policy, reach: &Reach, clock: Timestamp| {
        arrival(&Facts {
            units: Units::AsTyped,
            domain: &domain,
            primary: "mx.a.example:25",
            policy,
            own: &PolicyChange::default(),
            plan: None,
            refuses_real_mail: false,
            stored: Counts {
                messages: 3,
                bytes: 9,
            },
            lost: 0,
            level: level::NEWEST,
            refused: 0,
            pickup_acl: &PickupAcl::Anybody,
            recipients: RecipientRule {
                list: if policy.listed_only {
                    ListRule::InForce(UnlistedReply::Rejected)
                } else {
                    ListRule::Off
                },
                callouts: CalloutRule::WhileUp,
            },
            defers_senders: policy.while_up == WhileUp::Defer,
            session: None,
            reach: Some(reach),
            // Nothing has happened since the primary was first looked at.
            clock,
        })
    };
    let relay = Policy {
        while_up: WhileUp::Relay,
        ..defer
    };
    let pass = Policy {
        while_up: WhileUp::Pass,
        ..defer
    };
    let listed = Policy {
        listed_only: true,
        ..defer
    };
    let full = Policy {
        quota_messages: Some(3),
        ..defer
    };
    let atrn = Policy {
        atrn: true,
        ..relay
    };
    for (policy, reach, clock, said) in [
        (&relay, &up, at(3), "is accepted now and delivered to mx.a"),
        (
            &relay,
            &down,
            at(3),
            "is accepted now and queued until mx.a.example:25 can be reached;",
        ),
        (
            &atrn,
            &down,
            at(3),
            "can be reached, or a client fetches it (ATRN);",
        ),
        (
            &pass,
            &up,
            at(3),
            "goes to mx.a.example:25 now while its sender waits",
        ),
        (&pass, &down, at(3), "is accepted now and queued"),
        (&defer, &up, at(3), "gets 451 now"),
        (
            &listed,
            &up,
            at(3),
            "for a listed recipient of a.example gets 451 now",
        ),
        (&full, &up, at(3), "gets 452 now"),
        // Each sender causes a probe, so the age of the last check does not matter.
        (&defer, &up, at(60), "gets 451 now"),
        (&defer, &down, at(3), "is accepted now and queued"),
    ] {
        let text = tell(policy, reach, clock);
        assert!(text.contains(said), "{said}: {text}");
    }
}
