//! The commands for single sign-on and for forgotten passwords. An `epoch` is that of the session that acts.
//!
//! `define.rs` explains the syntax. The list is expanded in `mod.rs`, which has its imports.

macro_rules! with_sign_on_commands { ($($earlier:tt)*) => { define_commands! { $($earlier)*
    /// Store an issuer for a test sign-in. It opens nothing yet.
    ProposeIssuer = "propose_issuer" {
        domain: Domain,
        account: String,
        epoch: u64,
        id: IssuerId,
        url: String,
        client_id: String,
        secret: String,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("single sign-on: {url} entered for a test");
    apply: |tx| {
        let chooser = Chooser { account, epoch: *epoch };
        issuer::apply::propose(tx, domain, chooser, id, [url, client_id, secret])
    };

    RecordIssuerTest = "record_issuer_test" {
        domain: Domain,
        account: String,
        epoch: u64,
        id: IssuerId,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "single sign-on: the test sign-in has worked".to_owned();
    apply: |tx| {
        let chooser = Chooser { account, epoch: *epoch };
        issuer::apply::record_test(tx, domain, chooser, id)
    };

    /// Put the tested proposal in force. All links, bindings and sessions of the former issuer end.
    ChooseIssuer = "choose_issuer" {
        domain: Domain,
        account: String,
        epoch: u64,
        id: IssuerId,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "single sign-on turned on".to_owned();
    apply: |tx| {
        let chooser = Chooser { account, epoch: *epoch };
        issuer::apply::choose(tx, domain, chooser, id)
    };

    RenewIssuerSecret = "renew_issuer_secret" {
        domain: Domain,
        account: String,
        epoch: u64,
        id: IssuerId,
        secret: String,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "single sign-on: client secret renewed".to_owned();
    apply: |tx| {
        let chooser = Chooser { account, epoch: *epoch };
        issuer::apply::renew_secret(tx, domain, chooser, id, secret)
    };

    /// A node has tried the client at the issuer in force. An empty error: that has worked.
    RecordIssuerCheck = "record_issuer_check" {
        domain: Domain,
        id: IssuerId,
        version: u64,
        error: String,
        is_refused: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| issuer::health::record_check(tx, domain, id, *version, error, *is_refused);

    /// Remove the issuer or the proposal with this id. An empty `account` means an operator.
    RemoveIssuer = "remove_issuer" {
        domain: Domain,
        account: String,
        id: IssuerId,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "single sign-on: a service or a test entry removed".to_owned();
    apply: |tx| issuer::apply::remove(tx, domain, account, id);

    /// Let the subject sign in to the account. Without a domain, the issuer is the console's.
    LinkAccount = "link_account" {
        name: String,
        epoch: u64,
        domain: Option<Domain>,
        issuer: IssuerId,
        subject: Subject,
        begun_at: Timestamp,
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {name}: linked to a company sign-in");
    apply: |tx| {
        let sign_in = SignIn { issuer, subject, begun_at: *begun_at };
        account::links::link(tx, name, *epoch, domain.as_ref(), sign_in)
    };

    /// Ends all sessions of the account.
    UnlinkAccount = "unlink_account" {
        name: String,
        issuer: IssuerId,
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {name}: unlinked from a company sign-in");
    apply: |tx| account::links::unlink(tx, name, issuer);

    /// Use up a sign-in at an issuer. The proposer still checks the lock and the second factor.
    UseAccountSignIn = "use_account_sign_in" {
        name: String,
        domain: Option<Domain>,
        issuer: IssuerId,
        subject: Subject,
        begun_at: Timestamp,
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {name}: identified by a company sign-in");
    apply: |tx| {
        let sign_in = SignIn { issuer, subject, begun_at: *begun_at };
        account::links::use_sign_in(tx, name, domain.as_ref(), sign_in)
    };

    /// Use up a sign-in at the issuer, and make a key that this browser has used. The first one binds the subject.
    OpenInbox = "open_inbox" {
        domain: Domain,
        name: String,
        issuer: IssuerId,
        subject: Subject,
        begun_at: Timestamp,
        hash: [u8; 32],
        browser: [u8; 16],
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| {
        let sign_in = SignIn { issuer, subject, begun_at: *begun_at };
        inbox::binding::open(tx, domain, name, sign_in, hash, browser)
    };

    UnbindPerson = "unbind_person" {
        domain: Domain,
        account: String,
        name: String,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("company sign-in of the inbox of {name} forgotten");
    apply: |tx| inbox::binding::unbind(tx.kv, domain, account, name);

    /// `hash` is that of the secret which is mailed to the address.
    ProposeResetAddress = "propose_reset_address" {
        name: String,
        epoch: u64,
        address: String,
        hash: [u8; 32],
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {name}: address for password resets entered");
    apply: |tx| reset::apply::propose_address(tx, name, *epoch, address, hash);

    ConfirmResetAddress = "confirm_reset_address" {
        name: String,
        hash: [u8; 32],
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {name}: address for password resets confirmed");
    apply: |tx| reset::apply::confirm_address(tx, name, hash);

    RemoveResetAddress = "remove_reset_address" {
        name: String,
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {name}: address for password resets removed");
    apply: |tx| reset::apply::remove_address(tx.kv, name);

    /// Any visitor can cause this, so it has no entry in the audit.
    RequestReset = "request_reset" {
        name: String,
        address: String,
        hash: [u8; 32],
    }
    body: None; repeat: Repeat::Never;
    apply: |tx| reset::apply::request(tx, name, address, hash);

    /// `customers/account/access.rs` says what it ends. `password` is a hash.
    ResetPassword = "reset_password" {
        name: String,
        hash: [u8; 32],
        password: String,
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {name}: password reset with a mailed link");
    apply: |tx| reset::apply::reset_password(tx, name, hash, password);

    /// Unlike a reset, this keeps the tokens, and the links to inboxes.
    ChangeOwnPassword = "change_own_password" {
        name: String,
        epoch: u64,
        password: String,
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {name}: {}", AccountChange::Password(String::new()).sentence());
    apply: |tx| account::apply::change_own_password(tx, name, *epoch, password);
}}}

pub(super) use with_sign_on_commands;
