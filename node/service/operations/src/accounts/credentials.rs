//! The credentials of a program's session. A session can last for hours, and the password or token can become invalid
//! in the meantime. So a node checks them again.

use holdfast_ledger::customers::account::{Account, Scopes};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Timestamp;

#[derive(Clone)]
pub struct Credentials {
    name: String,
    shown: Method,
}

#[derive(Clone)]
enum Method {
    /// The client logged in with the password. A new password changes the account's epoch.
    Password { epoch: u64 },
    /// The client logged in with a token, which must keep the `wanted` scopes.
    Token { id: [u8; 16], wanted: Scopes },
}

impl Credentials {
    pub(super) fn password(account: &Account) -> Self {
        Self {
            name: account.name.clone(),
            shown: Method::Password {
                epoch: account.epoch,
            },
        }
    }

    pub(super) fn token(account: &Account, id: [u8; 16], wanted: Scopes) -> Self {
        Self {
            name: account.name.clone(),
            shown: Method::Token { id, wanted },
        }
    }

    /// The account. `None`: the credentials are no longer valid.
    pub fn account(&self, view: &dyn KvRead, now: Timestamp) -> Result<Option<Account>, KvError> {
        let account = query::account(view, &self.name)?;
        Ok(account.filter(|account| match &self.shown {
            Method::Password { epoch } => account.epoch == *epoch,
            Method::Token { id, wanted } => account.tokens.iter().any(|token| {
                let is_expired = token.expires_at.is_some_and(|at| now >= at);
                token.id == *id && token.scopes.include(*wanted) && !is_expired
            }),
        }))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::customers::account::{AccessToken, AccountChange};
    use holdfast_ledger::{Batch, Command, MemoryKv, Reply, apply_batch};

    use super::*;

    const SEND: Scopes = Scopes {
        read: false,
        deliver: false,
        mail: false,
        settings: false,
        send: true,
        fetch: false,
        links: false,
    };

    struct Fixture {
        kv: MemoryKv,
        index: u64,
    }

    impl Fixture {
        fn of_ann() -> Self {
            let mut fixture = Self {
                kv: MemoryKv::new(),
                index: 0,
            };
            fixture.change(AccountChange::Add {
                password: "hash".to_owned(),
                domains: vec![],
            });
            fixture
        }

        fn change(&mut self, change: AccountChange) {
            self.index += 1;
            let batch = Batch {
                at: Timestamp(1_000),
                commands: vec![Command::OfAccount {
                    name: "ann".to_owned(),
                    change,
                }],
            };
            let replies = apply_batch(&mut self.kv, self.index, &batch, &mut vec![]);
            assert_eq!(replies.unwrap(), [Reply::Done]);
        }

        fn ann(&self) -> Account {
            query::account(&self.kv, "ann").unwrap().unwrap()
        }

        fn is_good(&self, shown: &Credentials, now: u64) -> bool {
            shown.account(&self.kv, Timestamp(now)).unwrap().is_some()
        }
    }

    #[test]
    fn a_password_is_valid_until_it_changes_or_the_account_signs_out() {
        let mut fixture = Fixture::of_ann();
        for ends in [
            AccountChange::Password("other".to_owned()),
            AccountChange::SecondFactor(Some(vec![1])),
            AccountChange::SignOut,
            AccountChange::Remove,
        ] {
            let shown = Credentials::password(&fixture.ann());
            assert!(fixture.is_good(&shown, 1_000));
            fixture.change(ends);
            assert!(!fixture.is_good(&shown, 1_000));
        }
    }

    #[test]
    fn a_token_is_valid_until_it_is_removed_or_expires() {
        let mut fixture = Fixture::of_ann();
        let add = || {
            AccountChange::AddToken(AccessToken {
                id: [7; 16],
                secret_hash: [0; 32],
                scopes: SEND,
                label: String::new(),
                expires_at: Some(Timestamp(2_000)),
                cram_key: None,
            })
        };
        fixture.change(add());
        let shown = Credentials::token(&fixture.ann(), [7; 16], SEND);
        assert!(fixture.is_good(&shown, 1_999) && !fixture.is_good(&shown, 2_000));
        let more = Credentials::token(&fixture.ann(), [7; 16], Scopes::ALL);
        assert!(!fixture.is_good(&more, 1_000));
        fixture.change(AccountChange::SignOut);
        assert!(fixture.is_good(&shown, 1_000), "tokens have no session");
        fixture.change(AccountChange::RemoveToken([7; 16]));
        assert!(!fixture.is_good(&shown, 1_000));
    }
}
