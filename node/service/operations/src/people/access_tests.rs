//! Every kind of credential, against every way of leaving and resetting.
//!
//! Eva is a user of the domain, and has a colleague's account. `boss` is the account that the provider has made.

use std::time::Duration;

use holdfast_fixtures::ledger::{TestState, domain};
use holdfast_ledger::customers::account::{AccessToken, Account, AccountChange, Scopes};
use holdfast_ledger::customers::colleague;
use holdfast_ledger::customers::inbox::USUAL_END;
use holdfast_ledger::{Command, Reply, level, query};
use holdfast_mail::{Domain, MessageId};
use holdfast_proto::ledger::{AccountRow, InboxRow};
use holdfast_recipient_files::people;

use super::LeaverAccounts;
use super::identity::Directory;
use super::merge::{Import, Origin};
use super::store::Draft;

const EVA: &str = "eva@a.example";
const HOME: &str = "eva@home.example";
const ISSUER: [u8; 16] = [9; 16];
const TOKEN: [u8; 16] = [1; 16];
const RESET_LINK: [u8; 32] = [2; 32];
const LINK_FOR_KIM: [u8; 32] = [3; 32];
const OWN_LINK: [u8; 32] = [4; 32];
const OWN_SIGN_ON: [u8; 32] = [5; 32];

const TITLES: &str = "Email,Object ID,Private,Enabled,accountExpires";
const KIM: &str = "kim@a.example,id-kim,,true,0";
const EVA_AT_WORK: &str = "eva@a.example,id-eva,eva@home.example,true,0";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Credential {
    /// It also stands for a control panel's sign-in link, and a program that has logged in with the password.
    Session,
    Token,
    ResetLink,
    AccountSignOn,
    Invitation,
    LinkThatSheMade,
    ColleagueAccount,
    InboxLink,
    InboxSignOn,
    LinksByMail,
}

/// Names each field of the two rows, so that a new one does not compile until it is listed here: as a credential, which
/// every way of leaving must then end, or as none.
fn credentials() -> Vec<Credential> {
    use Credential as C;
    let AccountRow {
        epoch,
        tokens,
        reset,
        links,
        password_set_ms,
        last_reset,
        domains,
        // These open nothing, or only begin a session.
        password: _,
        second_factor: _,
        created_at_ms: _,
        last_step: _,
        failures: _,
        failing_since_ms: _,
        locked_until_ms: _,
        signed_in_at_ms: _,
        signed_in_from: _,
        send_limits: _,
        places: _,
        ordered: _,
        role: _,
        last_link_ms: _,
        second_factor_set_ms: _,
        code_at_ms: _,
        former_references: _,
        invited_by: _,
        sponsor: _,
        may_not_read: _,
        may_act: _,
        used_sign_ins: _,
        reader_since: _,
        wrong_codes: _,
    } = AccountRow::default();
    let InboxRow {
        keys,
        binding,
        private,
        // These open nothing.
        aliases: _,
        writes_as: _,
        is_revoked: _,
        display_name: _,
        groups: _,
        is_disabled: _,
        is_from_source: _,
        is_listed: _,
        joined_ms: _,
        link_mail: _,
        settled: _,
        used_sign_ins: _,
        directory_id: _,
        mail_since_ms: _,
        former_private: _,
    } = InboxRow::default();
    fn rests_on<T>(_field: T, credential: Credential) -> Credential {
        credential
    }
    vec![
        rests_on(epoch, C::Session),
        rests_on(tokens, C::Token),
        rests_on(reset, C::ResetLink),
        rests_on(links, C::AccountSignOn),
        rests_on(password_set_ms, C::Invitation),
        rests_on(last_reset, C::LinkThatSheMade),
        rests_on(domains, C::ColleagueAccount),
        rests_on(keys, C::InboxLink),
        rests_on(binding, C::InboxSignOn),
        rests_on(private, C::LinksByMail),
    ]
}

fn own() -> Domain {
    domain("a.example")
}

struct Company {
    state: TestState,
    /// Of Eva's session.
    epoch: u64,
}

impl Company {
    fn new() -> Self {
        let mut state = TestState::at_level(level::NEWEST);
        state.add("a.example");
        let mut company = Self { state, epoch: 0 };
        company.add_account("boss");
        company.must(Command::SwitchInboxes {
            domain: own(),
            on: true,
        });
        company.import("boss", &[EVA_AT_WORK, KIM]);
        company.choose_issuer();
        company.add_colleague("boss", "eva");
        company.give_credentials();
        company
    }

    #[track_caller]
    fn must(&mut self, command: Command) {
        self.state.pass(Duration::from_secs(1));
        let shown = format!("{command:?}");
        let reply = self.state.enter(command);
        assert!(!matches!(reply, Reply::Refused(_)), "{shown}: {reply:?}");
    }

    fn change(&mut self, name: &str, change: AccountChange) {
        let name = name.to_owned();
        self.must(Command::OfAccount { name, change });
    }

    fn account(&self, name: &str) -> Option<Account> {
        query::account(&self.state.kv, name).unwrap()
    }

    fn epoch_of(&self, name: &str) -> u64 {
        self.account(name).unwrap().epoch
    }

    fn add_account(&mut self, name: &str) {
        let (password, domains) = ("hash".to_owned(), vec![own()]);
        self.change(name, AccountChange::Add { password, domains });
    }

    fn invite(&mut self, by: &str, mailbox: &str) {
        self.must(Command::InviteColleague {
            domain: own(),
            by: by.to_owned(),
            mailbox: mailbox.to_owned(),
            secret_hash: [6; 32],
            may_read: true,
        });
    }

    fn add_colleague(&mut self, by: &str, mailbox: &str) {
        self.invite(by, mailbox);
        self.must(Command::JoinDomain {
            domain: own(),
            name: format!("{mailbox}@a.example"),
            secret_hash: [6; 32],
            password: "hash".to_owned(),
        });
    }

    fn choose_issuer(&mut self) {
        let (epoch, id) = (self.epoch_of("boss"), ISSUER);
        let boss = || "boss".to_owned();
        self.must(Command::ProposeIssuer {
            domain: own(),
            account: boss(),
            epoch,
            id,
            url: "https://id.example".to_owned(),
            client_id: "client".to_owned(),
            secret: "secret".to_owned(),
        });
        self.must(Command::RecordIssuerTest {
            domain: own(),
            account: boss(),
            epoch,
            id,
        });
        self.must(Command::ChooseIssuer {
            domain: own(),
            account: boss(),
            epoch,
            id,
        });
    }

    fn give_credentials(&mut self) {
        let eva = || EVA.to_owned();
        self.must(Command::LinkAccount {
            name: eva(),
            epoch: self.epoch_of(EVA),
            domain: Some(own()),
            issuer: ISSUER,
            subject: [7; 32],
            begun_at: self.state.now,
        });
        self.epoch = self.epoch_of(EVA);
        let token = AccessToken {
            id: TOKEN,
            secret_hash: [0; 32],
            scopes: Scopes::ALL,
            label: "smart host".to_owned(),
            expires_at: None,
            cram_key: None,
        };
        self.change(EVA, AccountChange::AddToken(token));
        let (address, hash) = (HOME.to_owned(), [8; 32]);
        self.must(Command::ProposeResetAddress {
            name: eva(),
            epoch: self.epoch,
            address: address.clone(),
            hash,
        });
        self.must(Command::ConfirmResetAddress { name: eva(), hash });
        self.must(Command::RequestReset {
            name: eva(),
            address,
            hash: RESET_LINK,
        });
        self.invite(EVA, "zoe");
        for (account, name, hash) in [(EVA, "kim", LINK_FOR_KIM), ("boss", "eva", OWN_LINK)] {
            self.must(Command::AddInboxKeys {
                domain: own(),
                account: account.to_owned(),
                names: vec![name.to_owned()],
                hashes: vec![hash],
                expires_at: USUAL_END,
            });
        }
        self.must(Command::OpenInbox {
            domain: own(),
            name: "eva".to_owned(),
            issuer: ISSUER,
            subject: [7; 32],
            begun_at: self.state.now,
            hash: OWN_SIGN_ON,
            browser: [0; 16],
        });
    }

    /// Uploads a list of all people in the account's name.
    fn import(&mut self, by: &str, rows: &[&str]) -> LeaverAccounts {
        let (kv, now) = (&self.state.kv, self.state.now);
        let file = format!("{TITLES}\n{}", rows.join("\n"));
        let mut list = people::read(file.as_bytes(), &own(), &[]).unwrap();
        list.disable_expired(now);
        let mut draft = Draft::read(kv, &own(), &self.account(by).unwrap(), now).unwrap();
        let import = Import::checked(list, Directory::FILES, &draft.domains);
        let origin = Origin::Upload {
            removes_missing: true,
        };
        draft.after = import.merged(&import.identified(&draft.before), origin, &draft.domains);
        let mut change = draft.finish(kv).unwrap();
        let version = query::people_version(kv, &own()).unwrap();
        let (import, people) = (MessageId::new(now, 1), change.entries.len() as u64);
        self.must(Command::StagePeople {
            domain: own(),
            import,
            version,
            entries: change.entries,
        });
        self.must(Command::ImportPeople {
            domain: own(),
            import,
            account: by.to_owned(),
            version,
            source: 0,
            people,
            clear: false,
            added: 0,
            removed: 0,
        });
        for command in std::mem::take(&mut change.accounts.commands) {
            self.must(command);
        }
        self.must(Command::SettlePeople {
            domain: own(),
            discard: false,
        });
        change.accounts
    }

    fn works(&self, credential: Credential) -> bool {
        let (kv, now) = (&self.state.kv, self.state.now);
        let account = self.account(EVA);
        let inbox = |name| query::inbox(kv, &own(), name).unwrap();
        let opens = |name, hash| {
            let key = inbox(name).and_then(|it| it.key(&hash).cloned());
            key.is_some_and(|key| query::key_maker(kv, &own(), &key, now).unwrap().is_some())
        };
        match credential {
            Credential::Session => account.is_some_and(|it| it.epoch == self.epoch),
            Credential::Token => query::access_token(kv, &TOKEN).unwrap().is_some(),
            Credential::ResetLink => query::is_reset_link(kv, EVA, &RESET_LINK, now).unwrap(),
            Credential::AccountSignOn => {
                account.is_some_and(|it| query::is_linked(kv, &it, Some(&own()), &ISSUER).unwrap())
            }
            Credential::Invitation => !colleague::invitations(kv, &own(), now).unwrap().is_empty(),
            Credential::LinkThatSheMade => opens("kim", LINK_FOR_KIM),
            Credential::ColleagueAccount => account.is_some_and(|it| it.domains.contains(&own())),
            Credential::InboxLink => opens("eva", OWN_LINK),
            Credential::InboxSignOn => opens("eva", OWN_SIGN_ON),
            Credential::LinksByMail => inbox("eva")
                .is_some_and(|it| query::link_sender(kv, &own(), &it).unwrap().is_some()),
        }
    }
}

#[test]
fn each_way_of_leaving_or_resetting_leaves_only_what_its_reason_does_not_touch() {
    use Credential as C;
    let of_user = vec![C::InboxLink, C::InboxSignOn, C::LinksByMail];
    let after_reset = [&[C::ColleagueAccount], &of_user[..]].concat();
    let after_change = [&[C::Token, C::LinkThatSheMade], &after_reset[..]].concat();
    type Way = fn(&mut Company);
    let ways: [(&str, Way, Vec<Credential>); 11] = [
        ("nothing", |_| {}, credentials()),
        (
            "a change with the old password",
            |it| {
                it.must(Command::ChangeOwnPassword {
                    name: EVA.to_owned(),
                    epoch: it.epoch,
                    password: "new".to_owned(),
                })
            },
            after_change,
        ),
        (
            "an operator's reset",
            |it| it.change(EVA, AccountChange::Password("new".to_owned())),
            after_reset.clone(),
        ),
        (
            "a reset by mail",
            |it| {
                it.must(Command::ResetPassword {
                    name: EVA.to_owned(),
                    hash: RESET_LINK,
                    password: "new".to_owned(),
                })
            },
            after_reset,
        ),
        (
            "the removal of the account",
            |it| it.change(EVA, AccountChange::Remove),
            of_user.clone(),
        ),
        (
            "the removal of the colleague",
            |it| {
                it.must(Command::RemoveColleague {
                    domain: own(),
                    by: "boss".to_owned(),
                    name: EVA.to_owned(),
                })
            },
            of_user,
        ),
        (
            "the removal of the person",
            |it| drop(it.import("boss", &[KIM])),
            vec![],
        ),
        (
            "a disabled person",
            |it| {
                drop(it.import(
                    "boss",
                    &[KIM, "eva@a.example,id-eva,eva@home.example,false,0"],
                ))
            },
            vec![],
        ),
        (
            "an expired person",
            |it| {
                drop(it.import(
                    "boss",
                    &[
                        KIM,
                        "eva@a.example,id-eva,eva@home.example,true,116444736010000000",
                    ],
                ))
            },
            vec![],
        ),
        (
            "a successor",
            |it| drop(it.import("boss", &[KIM, "eva@a.example,id-other,,true,0"])),
            vec![],
        ),
        (
            "a list with a new person",
            |it| {
                drop(it.import(
                    "boss",
                    &[
                        KIM,
                        "eva@a.example,id-eva,eva@home.example,true,0",
                        "new@a.example,id-new,,true,0",
                    ],
                ))
            },
            credentials(),
        ),
    ];
    for (name, way, left) in ways {
        let mut company = Company::new();
        way(&mut company);
        let working = Vec::from_iter(credentials().into_iter().filter(|it| company.works(*it)));
        assert_eq!(working, left, "after {name}");
    }
}

#[test]
fn a_renamed_person_keeps_the_account_and_a_leaver_loses_the_invitation() {
    let mut company = Company::new();
    company.invite("boss", "kim");
    let accounts = company.import(
        "boss",
        &["eva.berg@a.example,id-eva,eva@home.example,true,0"],
    );
    assert_eq!(
        (accounts.ended, accounts.kept),
        (vec!["kim@a.example".to_owned()], vec![])
    );
    assert!(company.works(Credential::Session));
}

#[test]
fn the_account_that_must_go_on_managing_the_domain_is_named_instead() {
    const KIMS: &str = "kim@a.example";
    let mut company = Company::new();
    company.add_account(KIMS);
    // A colleague does not take the domain from an account of the provider, or from itself.
    let accounts = company.import(EVA, &["lou@a.example,id-lou,,true,0"]);
    assert_eq!(
        (accounts.ended.len(), accounts.kept),
        (0, vec![EVA.to_owned(), KIMS.to_owned()])
    );

    company.import("boss", &[EVA_AT_WORK, KIM]);
    company.change("boss", AccountChange::Remove);
    let leavers = ["eva".to_owned(), "kim".to_owned()].into();
    let (kv, now) = (&company.state.kv, company.state.now);
    let accounts = LeaverAccounts::read(kv, &own(), &leavers, KIMS, false, now).unwrap();
    assert_eq!(
        (accounts.ended, accounts.kept),
        (vec![EVA.to_owned()], vec![KIMS.to_owned()])
    );
}
