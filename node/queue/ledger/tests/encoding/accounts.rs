//! Accounts of customers.

use holdfast_ledger::Command;
use holdfast_ledger::customers::account::{AccessToken, AccountChange, Scopes};
use holdfast_mail::Timestamp;

use crate::domain;

pub(crate) fn commands() -> Vec<Command> {
    vec![
        of_account(AccountChange::Add {
            password: "$argon2id$".to_owned(),
            domains: vec![domain()],
        }),
        of_account(AccountChange::Remove),
        of_account(AccountChange::SendLimits {
            recipients: 3,
            bytes: 4,
        }),
        of_account(AccountChange::Password("$argon2id$".to_owned())),
        of_account(AccountChange::SecondFactor(Some(vec![1, 2, 3]))),
        of_account(AccountChange::SecondFactor(None)),
        of_account(AccountChange::Domains(vec![domain()])),
        of_account(AccountChange::SignOut),
        of_account(AccountChange::Unlock),
        of_account(AccountChange::SignIn {
            good: true,
            step: 60_000_000,
            from: "192.0.2.1".to_owned(),
        }),
        of_account(AccountChange::AddToken(AccessToken {
            id: [1; 16],
            secret_hash: [2; 32],
            scopes: Scopes {
                read: true,
                deliver: false,
                mail: false,
                settings: true,
                send: false,
                fetch: false,
                links: false,
            },
            label: "backup".to_owned(),
            expires_at: Some(Timestamp(1_800_000_000_000)),
            cram_key: None,
        })),
        of_account(AccountChange::AddToken(AccessToken {
            id: [1; 16],
            secret_hash: [2; 32],
            scopes: Scopes {
                fetch: true,
                ..Scopes::default()
            },
            label: "fetchmail".to_owned(),
            expires_at: None,
            cram_key: None,
        })),
        of_account(AccountChange::AddToken(AccessToken {
            id: [1; 16],
            secret_hash: [2; 32],
            scopes: Scopes {
                fetch: true,
                ..Scopes::default()
            },
            label: "fetchmail".to_owned(),
            expires_at: None,
            cram_key: Some([3; 16]),
        })),
        of_account(AccountChange::RemoveToken([1; 16])),
    ]
}

fn of_account(change: AccountChange) -> Command {
    Command::OfAccount {
        name: "ann@example.org".to_owned(),
        change,
    }
}
