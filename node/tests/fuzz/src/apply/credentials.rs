//! Changes of accounts and of the shared certificate, chosen by bytes.

use holdfast_ledger::customers::account::{AccessToken, AccountChange, Scopes};
use holdfast_ledger::members::acme::{AcmeChange, AcmeDirectory, AcmeIssued, AcmeNextKey};
use holdfast_mail::Timestamp;

use super::command::domain;
use crate::choices::Choices;

pub(super) fn acme(choices: &mut Choices<'_>) -> AcmeChange {
    let url = ["https://ca.example", "https://b.example", "ftp://c.example"];
    let directory = url[choices.below(3) as usize].to_owned();
    match choices.below(11) {
        0 | 1 => AcmeChange::Use(AcmeDirectory {
            url: directory,
            contacts: (0..choices.below(2))
                .map(|_| "mailto:a@b".to_owned())
                .collect(),
            ..AcmeDirectory::default()
        }),
        2 => AcmeChange::Stop,
        3 => AcmeChange::Try {
            tries: choices.below(3) as u32,
        },
        4 => AcmeChange::Failed {
            why: "no address".to_owned(),
        },
        5 => AcmeChange::Account {
            directory,
            credentials: vec![1; choices.below(2) as usize],
        },
        6 => AcmeChange::Answer {
            token: ["abc", "def", "a/c"][choices.below(3) as usize].to_owned(),
            key_authorization: "abc.key".to_owned(),
        },
        7 => AcmeChange::NextKey(AcmeNextKey {
            key: ["", "key", "other"][choices.below(3) as usize].to_owned(),
            use_at: Timestamp(choices.below(3)),
        }),
        8 => AcmeChange::PortalNames(vec!["portal.example".to_owned(); choices.below(2) as usize]),
        9 => AcmeChange::LeftOut {
            why: "no address".to_owned(),
        },
        _ => AcmeChange::Issued(AcmeIssued {
            directory,
            chain: "chain".to_owned(),
            key: "key".to_owned(),
            names: (0..choices.below(3))
                .map(|_| "mx.example".to_owned())
                .collect(),
        }),
    }
}

pub(super) fn account_change(choices: &mut Choices<'_>) -> AccountChange {
    match choices.below(11) {
        0 | 1 => AccountChange::Add {
            password: "hash".to_owned(),
            domains: vec![domain(choices)],
        },
        2 => AccountChange::Remove,
        3 => AccountChange::Password("other".to_owned()),
        4 => AccountChange::SecondFactor(choices.flag().then(|| vec![7; 20])),
        5 => AccountChange::Domains((0..choices.below(3)).map(|_| domain(choices)).collect()),
        6 => AccountChange::SignOut,
        7 => AccountChange::SignIn {
            good: choices.flag(),
            step: choices.below(3),
            from: "192.0.2.1".to_owned(),
        },
        8 => AccountChange::AddToken(AccessToken {
            id: [choices.below(4) as u8; 16],
            secret_hash: [1; 32],
            scopes: Scopes::ALL,
            label: "backup".to_owned(),
            expires_at: None,
            cram_key: choices.flag().then_some([2; 16]),
        }),
        9 => AccountChange::SendLimits {
            recipients: choices.below(5),
            bytes: choices.below(5),
        },
        _ => AccountChange::RemoveToken([choices.below(4) as u8; 16]),
    }
}
