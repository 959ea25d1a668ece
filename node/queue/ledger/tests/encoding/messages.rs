//! Mail, its delivery, and notifications.

use holdfast_ledger::{
    AttemptResult, AttemptStatus, Command, Disposal, Origin, ReportFate, ReportOutcome, Seq,
};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    Address, Authentication, BodyRef, BodyType, Envelope, MessageId, Notify, Recipient, Ret,
    ReversePath, Timestamp,
};

use crate::{NODE, domain};

pub(crate) fn commands() -> Vec<Command> {
    let node = NODE;
    vec![
        Command::Accept {
            envelope: plain_envelope(),
        },
        Command::Accept {
            envelope: full_envelope(),
        },
        Command::Accept {
            envelope: Envelope {
                authentication: Some(Authentication {
                    proof: holdfast_mail::Proof::Authenticated,
                    results: "mx1.example; spf=pass".to_owned(),
                    spam_status: None,
                    relies_on_spf: false,
                }),
                ..plain_envelope()
            },
        },
        Command::Accept {
            envelope: Envelope {
                authentication: Some(Authentication {
                    proof: holdfast_mail::Proof::Authenticated,
                    results: String::new(),
                    spam_status: Some("No, score=0.10".to_owned()),
                    relies_on_spf: false,
                }),
                ..plain_envelope()
            },
        },
        Command::Submit {
            account: "ann@example.org".to_owned(),
            envelope: plain_envelope(),
        },
        Command::Receive {
            origin: Origin {
                fingerprint: [4; 16],
                node,
                client_may_be_gone: true,
                besides: Some(MessageId(9)),
                primary_may_have_it: false,
                is_beyond_quota: false,
                wants_confirmation: false,
            },
            command: Box::new(Command::Accept {
                envelope: plain_envelope(),
            }),
        },
        Command::Answered {
            fingerprint: [4; 16],
            message: MessageId(10),
            heard: true,
        },
        Command::Cancel {
            message: MessageId(u128::MAX),
        },
        settle(),
        relayed(),
        report(Kind::Failed),
        report(Kind::Delayed),
        report(Kind::Relayed),
        Command::SettleReports {
            node,
            epoch: 7,
            outcomes: [
                ReportFate::Delivered,
                ReportFate::Deferred,
                ReportFate::Dropped,
            ]
            .map(|fate| ReportOutcome {
                seq: Seq(8),
                fate,
                reply: "250 ok".to_owned(),
            })
            .to_vec(),
        },
        dispose(Disposal::Requeue, false),
        dispose(Disposal::Discard, true),
        dispose(Disposal::Bounce, true),
        dispose(Disposal::Hold, false),
        dispose(Disposal::Release, false),
        dispose(Disposal::Delete, false),
        dispose(Disposal::Undelete, false),
    ]
}

pub(crate) fn settle() -> Command {
    let outcome = |recipient, verdict| AttemptResult {
        message: MessageId(9),
        recipient,
        verdict,
        reply: "250 2.0.0 ok".to_owned(),
        is_by_filter: false,
        is_client_named: false,
    };
    Command::Settle {
        domain: domain(),
        node: NODE,
        epoch: 7,
        outcomes: vec![
            outcome(1, AttemptStatus::Delivered),
            outcome(2, AttemptStatus::Deferred),
            outcome(u32::MAX, AttemptStatus::Refused),
        ],
    }
}

fn relayed() -> Command {
    Command::Settle {
        domain: domain(),
        node: NODE,
        epoch: 7,
        outcomes: vec![AttemptResult {
            message: MessageId(9),
            recipient: 0,
            verdict: AttemptStatus::Relayed,
            reply: "250 2.0.0 ok".to_owned(),
            is_by_filter: false,
            is_client_named: false,
        }],
    }
}

fn report(kind: Kind) -> Command {
    Command::Report {
        node: NODE,
        epoch: 7,
        about: MessageId(9),
        kind,
        version: 8,
        envelope: plain_envelope(),
        merged: Vec::new(),
    }
}

fn dispose(how: Disposal, queued: bool) -> Command {
    Command::Dispose {
        domain: domain(),
        how,
        messages: if queued { vec![MessageId(9)] } else { vec![] },
        queued,
        by: "ann".to_owned(),
        states: Vec::new(),
    }
}

fn plain_envelope() -> Envelope {
    let body = BodyRef {
        id: MessageId(10),
        len: 0,
        digest: [0; 32],
    };
    Envelope::new(body, vec![recipient("Postmaster")])
}

fn full_envelope() -> Envelope {
    let body = BodyRef {
        id: MessageId::new(Timestamp(1_800_000_000_000), 11),
        len: u64::MAX,
        digest: [0xd1; 32],
    };
    let notify = Notify {
        success: true,
        failure: false,
        delay: true,
    };
    let recipients = vec![
        Recipient {
            notify: Some(notify),
            orcpt: Some("rfc822;joe+2Bx@example.org".to_owned()),
            ..recipient("joe@Example.ORG")
        },
        Recipient {
            notify: Some(Notify::default()),
            ..recipient("jürgen@straße.example")
        },
        recipient("joe@[192.0.2.1]"),
    ];
    Envelope {
        reverse_path: ReversePath::Mailbox(
            Address::parse("\"a @ b\"@Example.COM.", false).unwrap(),
        ),
        received_at: Timestamp(u64::MAX),
        body_type: BodyType::EightBitMime,
        smtputf8: true,
        ret: Some(Ret::Headers),
        envid: Some(String::new()),
        helo: "client.example".to_owned(),
        client: "2001:db8::7".to_owned(),
        ..Envelope::new(body, recipients)
    }
}

fn recipient(text: &str) -> Recipient {
    Recipient::new(Address::from_stored(text).unwrap())
}
