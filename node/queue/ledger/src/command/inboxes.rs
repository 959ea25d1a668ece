//! The commands about a domain's people and their inboxes.
//!
//! `define.rs` explains the syntax. The list is expanded in `mod.rs`, which has its imports.

macro_rules! with_inbox_commands { ($($earlier:tt)*) => { with_sign_on_commands! { $($earlier)*
    /// Store a part of an upload, which changes nothing yet. If a name has two entries, the first one counts.
    StagePeople = "stage_people" {
        domain: Domain,
        import: MessageId,
        /// The `query::people_version` that the upload was made for.
        version: u64,
        entries: Vec<Entry>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| inbox::upload::stage(tx, domain, *import, *version, entries);

    /// The people and the recipients that are staged under this id take effect together.
    ImportPeople = "import_people" {
        domain: Domain,
        import: MessageId,
        /// Links go to new and confirmed private addresses only while this account may read the mail.
        account: String,
        version: u64,
        /// The version of the source that has given the people. 0: a person has.
        source: u64,
        /// The number of staged people. The last three fields are those of ImportRecipients.
        people: u64,
        clear: bool,
        added: u64,
        removed: u64,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("people: {people} changed");
    apply: |tx| inbox::upload::import(tx, domain, &inbox::upload::Import {
        account, version: *version, source: *source, people: *people, clear: *clear,
        recipients: import::Staged { import: *import, added: *added, removed: *removed },
    });

    /// One step in writing what is in effect for all people. `discard` also ends an upload that is not imported.
    SettlePeople = "settle_people" {
        domain: Domain,
        discard: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| inbox::settle::step(tx, domain, *discard).map(|more| Reply::Swept { more });

    /// End all keys of the domain. A late duplicate proposal would end the keys that were made in between.
    EndInboxKeys = "end_inbox_keys" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "all links to inboxes ended".to_owned();
    apply: |tx| inbox::keys::end_all(tx, domain);

    /// Turn the domain's inboxes on or off. Turning them off revokes all inbox keys.
    SwitchInboxes = "set_reading" {
        domain: Domain,
        on: bool,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("reading turned {}", if *on { "on" } else { "off" });
    apply: |tx| inbox::apply::switch_inboxes(tx, domain, *on);

    /// Add a sign-in key to each of these inboxes. A late duplicate proposal would restore a revoked key.
    AddInboxKeys = "add_inbox_keys" {
        domain: Domain,
        account: String,
        names: Vec<String>,
        hashes: Vec<[u8; 32]>,
        expires_at: Timestamp,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("links made for the inboxes of {}", names.join(", "));
    apply: |tx| inbox::keys::add_keys(tx, inbox::keys::NewKeys {
        domain, account, names, hashes, expires_at: *expires_at,
    });

    /// Like AddInboxKeys, for links that are mailed to the users' private addresses. `account` is empty if a user has
    /// requested the link at the inbox sign-in.
    AddMailedKeys = "add_mailed_keys" {
        domain: Domain,
        account: String,
        names: Vec<String>,
        hashes: Vec<[u8; 32]>,
        expires_at: Timestamp,
        /// The id of each link's mail, and the address that it goes to.
        messages: Vec<MessageId>,
        addresses: Vec<String>,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("links mailed for the inboxes of {}", names.join(", "));
    apply: |tx| inbox::keys::add_mailed_keys(tx, inbox::keys::NewKeys {
        domain, account, names, hashes, expires_at: *expires_at,
    }, messages, addresses);

    ProlongInboxKeys = "prolong_inbox_keys" {
        domain: Domain,
        until: Timestamp,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("links to inboxes prolonged until {}", until.minute());
    apply: |tx| inbox::keys::prolong_keys(tx, domain, *until);

    /// Ask these people to confirm their private addresses. The proposer then mails the code of each hash to the work
    /// mailbox.
    RequestAddressConfirmations = "request_address_confirmations" {
        domain: Domain,
        account: String,
        names: Vec<String>,
        addresses: Vec<String>,
        hashes: Vec<[u8; 32]>,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("confirmation of the private address requested from {}", names.join(", "));
    apply: |tx| inbox::confirmation::request(tx, domain, account, names, addresses, hashes);

    /// `hash` is that of a request's code, or of a key that has opened the inbox.
    ConfirmPrivateAddress = "confirm_private_address" {
        domain: Domain,
        name: String,
        address: String,
        hash: [u8; 32],
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| inbox::confirmation::confirm(tx, domain, name, address, hash);

    /// Allow one more guess of the work address with this key. It comes before the guess is checked, so that guesses at
    /// several nodes count too.
    CountInboxGuess = "count_inbox_guess" {
        hash: [u8; 32],
    }
    body: None; repeat: Repeat::Never;
    apply: |tx| inbox::guesses::count(tx.kv, hash);

    /// These inboxes have read the message at this position, or have answered it.
    MarkMail = "mark_mail" {
        domain: Domain,
        names: Vec<String>,
        position: Seq,
        is_answered: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| inbox::apply::mark(tx.kv, domain, names, *position, *is_answered);

    UseInboxKey = "use_inbox_key" {
        domain: Domain,
        name: String,
        hash: [u8; 32],
        browser: [u8; 16],
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| inbox::keys::use_key(tx, domain, name, hash, browser);

    /// Without hashes: all keys of the inbox.
    RevokeInboxKeys = "revoke_inbox_keys" {
        domain: Domain,
        name: String,
        hashes: Vec<[u8; 32]>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("links revoked for the inbox of {name}");
    apply: |tx| inbox::keys::revoke_keys(tx.kv, domain, name, hashes);

    /// Mail links in the name of `account` when the primary has been down for `after_ms`. Zero: never. A late duplicate
    /// proposal would undo a later choice.
    SetAutomaticLinks = "set_automatic_links" {
        domain: Domain,
        account: String,
        after_ms: u64,
        tells_return: bool,
        portal_url: String,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: match *after_ms / 60_000 {
        0 => "automatic links turned off".to_owned(),
        minutes if *tells_return => format!("automatic links after {minutes} minutes, and a message at the return"),
        minutes => format!("automatic links after {minutes} minutes"),
    };
    apply: |tx| outage_mail::apply::choose(tx, domain, account, *after_ms, *tells_return, portal_url);

    /// The first run no longer asks the customer to prepare inboxes.
    DeclineInboxes = "decline_inboxes" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "preparation of inboxes declined".to_owned();
    apply: |tx| outage_mail::apply::decline(tx.kv, domain);

    /// Take the next step of the domain's automatic mail. The proposer then submits `messages`. Only the first step of
    /// a run is audited.
    StepOutageMails = "step_outage_mails" {
        domain: Domain,
        names: Vec<String>,
        addresses: Vec<String>,
        messages: Vec<MessageId>,
        hashes: Vec<[u8; 32]>,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "links to inboxes are being mailed, because the server is down".to_owned();
    apply: |tx| outage_mail::apply::step(tx, domain, names, addresses, messages, hashes);

    /// The other names whose mail an inbox has.
    SetAliases = "set_aliases" {
        domain: Domain,
        name: String,
        aliases: Vec<String>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("aliases of the inbox of {name} set to [{}]", aliases.join(", "));
    apply: |tx| inbox::apply::set_aliases(tx.kv, domain, name, aliases);
}}}

pub(super) use with_inbox_commands;
