//! The commands about accounts, plans, orders and notices.
//!
//! `define.rs` explains the syntax. The list is expanded in `mod.rs`, which has its imports.

macro_rules! with_customer_commands { ($($earlier:tt)*) => { with_inbox_commands! { $($earlier)*
    /// Like Accept, for mail that `account` sends, also to external domains.
    Submit = "submit" {
        account: String,
        envelope: Envelope,
    }
    body: Some(&envelope.body); repeat: Repeat::SafeIfAccepted;
    apply: |tx| accept::accept(tx, envelope, accept::By::Account(account), accept::Quota::Applies);

    /// Begin to remove all that the state has of a customer, apart from the usage. The domain may be removed already. A
    /// repeated proposal that commits late would erase the domain's next customer.
    EraseDomain = "erase_domain" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "domain erased".to_owned();
    apply: |tx| erasure::begin(tx, domain);

    /// The next step of an erasure that has begun.
    ContinueErasure = "continue_erasure" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| erasure::next_step(tx, domain);

    /// The node has wiped its disk of all data whose erasure had ended by the log entry `index`.
    RecordWipe = "record_wipe" {
        node: NodeId,
        index: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| erasure::record_wipe(tx, *node, *index);

    /// A billing system orders a domain. Refused if the name has another reference.
    PlaceOrder = "place_order" {
        domain: Domain,
        reference: String,
        /// The code that the customer publishes in the DNS, to prove ownership of the domain.
        code: String,
        terms: Terms,
        source: Option<Source>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("ordered as {reference:?}: {}", terms_of_order(terms));
    apply: |tx| order::apply::place(tx.kv, &Order {
        name: domain.clone(),
        reference: reference.clone(),
        code: code.clone(),
        ordered_at: tx.now,
        terms: terms.clone(),
        source: source.clone(),
        suspended: None,
        accounts: Vec::new(),
    });

    ChangeOrder = "change_order" {
        domain: Domain,
        code: String,
        terms: Terms,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("order changed: {}", terms_of_order(terms));
    apply: |tx| order::apply::change(tx.kv, domain, code, terms);

    /// The DNS has the order's code, or an operator vouches for the customer. The order becomes a domain.
    ProveOrder = "prove_order" {
        domain: Domain,
        code: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "order proven".to_owned();
    apply: |tx| order::apply::prove(tx, domain, code);

    /// Removes the order with this code: its time is over, or the name's owner has ordered it.
    EndOrder = "end_order" {
        domain: Domain,
        code: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "unproven order ended".to_owned();
    apply: |tx| order::apply::end(tx.kv, domain, code);

    /// Change the billing system's id for the domain. Refused unless the present one is `old` or `new`.
    SetReference = "set_reference" {
        domain: Domain,
        old: String,
        new: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("reference set to {new:?}");
    apply: |tx| order::apply::set_reference(tx, domain, old, new);

    /// Suspend the domain and stop billing it. A late duplicate proposal would cancel the name's next customer.
    CancelDomain = "cancel_domain" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "cancelled".to_owned();
    apply: |tx| cancellation::apply::begin(tx, domain);

    /// Removes a cancelled domain whose time is over, and which has no open mail. It is retired if it
    /// has undelivered finished mail.
    EndCancellation = "end_cancellation" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "domain removed after its cancellation".to_owned();
    apply: |tx| cancellation::apply::end(tx, domain);

    /// The time of a cancelled domain is over, so these messages expire although they are on hold. Damaged ones stay.
    ExpireHeldMail = "expire_held_mail" {
        /// The cancelled domain, or a host below it.
        domain: Domain,
        messages: Vec<MessageId>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| cancellation::apply::expire_held_mail(tx, domain, messages);

    /// One step in deleting a retired domain. Refused while it has undelivered mail, so any node may propose it.
    EndRetirement = "end_retirement" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| retirement::end(tx, domain);

    /// Like EndRetirement, but also deletes undelivered mail. A repeated proposal that commits late would delete the
    /// mail of the name's next customer.
    PurgeRetired = "purge_retired" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "retired domain purged, with its finished mail".to_owned();
    apply: |tx| retirement::purge_part(tx, domain);

    /// A retired domain is a domain again, and no longer cancelled. Refused while the name has an order.
    ReviveDomain = "revive_domain" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "brought back after its cancellation".to_owned();
    apply: |tx| retirement::revive(tx, domain);

    /// A webhook has answered with Retry-After, or with 410.
    HeedTarget = "heed_target" {
        domain: Option<Domain>,
        target: u32,
        not_before: Timestamp,
        is_gone: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| target::back_off(tx, (domain.as_ref(), *target), *not_before, *is_gone);

    /// Suspend a domain, or resume it. Resuming also undoes a cancellation.
    Suspend = "suspend" {
        domain: Domain,
        suspended: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: if *suspended { "suspended" } else { "resumed" }.to_owned();
    apply: |tx| suspension::set(tx, domain, *suspended);

    /// A customer wants another primary. The change is announced, and waits.
    RequestServerChange = "request_server_change" {
        domain: Domain,
        account: String,
        host: String,
        port: u32,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("change of the server to {host}, port {port}, requested");
    apply: |tx| server_change::apply::request(tx, domain, account, host, *port);

    CancelServerChange = "cancel_server_change" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "change of the server cancelled".to_owned();
    apply: |tx| server_change::apply::cancel(tx, domain, "a person has cancelled it");

    /// The change takes effect if its time has come, and is cancelled if its conditions are no longer met.
    ReviewServerChange = "review_server_change" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| server_change::apply::review(tx, domain);

    /// Invite a person to get an account for the domain. A late duplicate proposal would undo a withdrawal.
    InviteColleague = "invite_colleague" {
        domain: Domain,
        by: String,
        /// The local part of the new account's name.
        mailbox: String,
        secret_hash: [u8; 32],
        may_read: bool,
    }
    body: None; repeat: Repeat::Never;
    audit of domain:
        format!("{mailbox}@{domain} invited{}", if *may_read { ", with the right to read mail" } else { "" });
    apply: |tx| colleague::apply::invite(tx, domain, by, mailbox, secret_hash, *may_read);

    /// A colleague redeems an invitation, and gets an account.
    JoinDomain = "join_domain" {
        domain: Domain,
        name: String,
        secret_hash: [u8; 32],
        /// The hash of the password.
        password: String,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("account {name}: added for [{domain}]");
    apply: |tx| colleague::apply::join(tx, domain, name, secret_hash, password);

    /// Remove a colleague's account, or an open invitation.
    RemoveColleague = "remove_colleague" {
        domain: Domain,
        by: String,
        name: String,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("colleague {name} removed");
    apply: |tx| colleague::apply::remove(tx, domain, by, name);

    /// Where the domain's list of recipients comes from. `None`: the list is edited by hand.
    SetSource = "set_source" {
        domain: Domain,
        source: Option<Source>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("recipients: source {}", if source.is_some() { "set" } else { "removed" });
    apply: |tx| source::apply::set(tx, domain, source.as_ref());

    /// A node is about to fetch this version of the source. If the fetch crashes the node, the next node backs off.
    BeginFetch = "begin_fetch" {
        domain: Domain,
        version: u64,
    }
    body: None; repeat: Repeat::Never;
    apply: |tx| source::apply::begin(tx, domain, *version);

    /// The result of fetching this version of the source. An empty error: the list is up to date.
    RecordFetch = "record_fetch" {
        domain: Domain,
        version: u64,
        error: String,
        /// The source cannot list all kinds of recipients.
        is_partial: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| source::apply::record(tx, domain, *version, error, *is_partial);

    /// The account lets this version of the source change the domain's people. An empty account ends that.
    SetPeopleFeed = "set_people_feed" {
        domain: Domain,
        version: u64,
        account: String,
        may_remove: u64,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: source::feed_sentence(account, *may_remove);
    apply: |tx| source::apply::set_feed(tx, domain, *version, account, *may_remove);

    /// The result of fetching people from this version of the source. An empty error: they are up to date.
    RecordPeopleFeed = "record_people_feed" {
        domain: Domain,
        version: u64,
        error: String,
        missing: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| source::apply::record_feed(tx, domain, *version, error, *missing);

    /// Add a DKIM key, which signs nothing yet. A late duplicate proposal would restore a deleted key.
    AddSigningKey = "add_signing_key" {
        domain: Domain,
        selector: String,
        public_key: String,
        private_key: Vec<u8>,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("signing: key {selector} made");
    apply: |tx| signing::apply::add(tx, domain, selector, public_key, private_key);

    /// Record whether the new DKIM key is published in the DNS.
    SeeSigningKey = "see_signing_key" {
        domain: Domain,
        selector: String,
        published: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| signing::apply::note_dns(tx, domain, selector, *published);

    /// The waiting key signs from now on. Refused unless the DNS has had it for long enough.
    UseSigningKey = "use_signing_key" {
        domain: Domain,
        selector: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("signing: key {selector} is in the DNS, and signs from now on");
    apply: |tx| signing::apply::activate(tx, domain, selector);

    /// Delete the domain's private keys. A repeated proposal that commits late would delete the next key.
    StopSigning = "stop_signing" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "signing: stopped".to_owned();
    apply: |tx| signing::apply::stop(tx, domain);

    /// Change a plan, for all domains that have it.
    SetPlan = "set_plan" {
        name: String,
        change: PlanChange,
        must_be_new: bool,
        must_exist: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("plan {name}");
    apply: |tx| plan::apply::set(tx, name, change, *must_be_new, *must_exist);

    /// Refused while a domain has the plan.
    RemovePlan = "remove_plan" {
        name: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("plan {name} removed");
    apply: |tx| plan::apply::remove(tx, name);

    /// Put a domain on a plan, or take it off.
    Subscribe = "subscribe" {
        domain: Domain,
        /// Empty: no plan. `None`: no change.
        plan: Option<String>,
        /// `None`: no change, but 0 for a new plan.
        extra_steps: Option<u32>,
        /// Remove the domain's own settings that the plan also has.
        follow: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: subscribed(plan.as_deref(), *extra_steps, *follow);
    apply: |tx| {
        let asked = plan::apply::Subscription {
            plan: plan.as_deref(),
            extra_steps: *extra_steps,
            follow: *follow,
        };
        plan::apply::subscribe(tx, domain, &asked)
    };

    /// What the DNS of these domains says about the nodes.
    RecordZones = "record_zones" {
        checks: Vec<ZoneCheck>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| zone::apply::record(tx, checks);

    /// A feed has not added a domain whose zone lists a node. The operators get one notice for each `key`.
    NoteSkippedDomain = "note_skipped_domain" {
        domain: Domain,
        key: u64,
        reason: String,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| zone::skipped::note(tx, domain, *key, reason);

    /// The feed of `server` has brought these recipient lists in sync.
    RecordFedLists = "record_fed_lists" {
        server: String,
        domains: Vec<Domain>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| feed::record_lists(tx, server, domains);

    /// The feed of `server` has run to its end.
    RecordFeedRun = "record_feed_run" {
        server: String,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| feed::record_run(tx, server);

    /// The operators get one notice that the feed of `server` has stopped. It names `domain` as an example.
    AnnounceSilentFeed = "announce_silent_feed" {
        server: String,
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| feed::announce_silence(tx, server, domain);

    /// No further run of this feed is expected.
    EndFeed = "end_feed" {
        server: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("the feed of {server} has ended");
    apply: |tx| feed::end(tx, server);

    /// No feed is expected to update the domain's recipient list any more.
    ForgetFedList = "forget_fed_list" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "no feed updates the recipients any more".to_owned();
    apply: |tx| feed::forget_list(tx, domain);

    /// Queue a notice about each event for each target. Skips a domain that has changed since the node looked at it.
    Announce = "announce" {
        announcements: Vec<Announcement>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| announce::announce(tx, announcements);

    /// The results of attempts to deliver notices to one target, only from the node with the lease of the outbox.
    SettleNotices = "settle_notices" {
        node: NodeId,
        epoch: u64,
        domain: Option<Domain>,
        target: u32,
        outcomes: Vec<ReportOutcome>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| notice::apply::settle(tx, *node, *epoch, (domain.as_ref(), *target), outcomes);

    /// Tell a mailbox or a webhook of the events of a domain, or of all domains.
    AddTarget = "add_target" {
        domain: Option<Domain>,
        target: Target,
        /// The id for the request for confirmation.
        event: MessageId,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("notices: target {:08x} added, {}", target.id, shown_address(target));
    apply: |tx| target::add(tx, domain.as_ref(), target, *event);

    ConfirmTarget = "confirm_target" {
        domain: Option<Domain>,
        target: u32,
        code: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("notices: target {target:08x} confirmed");
    apply: |tx| target::confirm(tx.kv, (domain.as_ref(), *target), code);

    /// Idempotent by the id of the event.
    TestTarget = "test_target" {
        domain: Option<Domain>,
        target: u32,
        event: MessageId,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("notices: target {target:08x} tested");
    apply: |tx| target::test(tx, (domain.as_ref(), *target), *event);

    RemoveTarget = "remove_target" {
        domain: Option<Domain>,
        target: u32,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("notices: target {target:08x} removed");
    apply: |tx| target::remove(tx, (domain.as_ref(), *target));

    OfAccount = "of_account" {
        name: String,
        change: AccountChange,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("account {name}: {}", change.sentence());
    apply: |tx| account::apply::change(tx, name, change);

    /// Changes nothing. The command exists so that every sign-in link is in the audit.
    MakeSignInLink = "make_sign_in_link" {
        account: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("account {account}: sign-in link made");
    apply: |_| Ok(Reply::Done);

    /// A customer signs in with the link that was made at this time.
    UseSignInLink = "use_sign_in_link" {
        account: String,
        made_at: Timestamp,
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {account}: {SIGNED_IN}");
    apply: |tx| account::apply::use_link(tx, account, *made_at);

    SetBrand = "set_brand" {
        brand: Brand,
        logo: Vec<u8>,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("brand set to {:?}", brand.name);
    apply: |tx| brand::apply::set(tx.kv, brand, logo);

    /// Apply a person's command, and record it in the audit. The command cannot contain another Audited.
    Audited = "audited" {
        who: String,
        /// The address that the person is connected from.
        from: String,
        /// What the command does, in words.
        says: String,
        command: Box<Command>,
    }
    body: command.body(); repeat: command.repeat();
    apply: |tx| audit::apply::audited(tx, &audit::apply::Person { who, from, says }, command);

    /// Changes nothing. In an Audited, the audit says what a person did without a command.
    Note = "note"
    body: None; repeat: Repeat::Safe;
    audit: "note".to_owned();
    apply: |_| Ok(Reply::Done);

    /// Like Note, for an entry that the domain's customer sees too.
    NoteAboutDomain = "note_about_domain" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "note".to_owned();
    apply: |_| Ok(Reply::Done);
}}}

pub(super) use with_customer_commands;
