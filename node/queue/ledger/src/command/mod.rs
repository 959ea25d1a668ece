//! The commands. Every fact enters the cluster as one of them.
//!
//! The list has all that belongs to a command: its name, the feature level that brought it, its fields, the body that
//! it needs, whether it may be repeated, what the audit says of it, and what it does (`define.rs` has the syntax).
//! `ledger.proto` has a message of the same name with the same fields.
//!
//! It is one list, so that `Command` is a plain enum for the code that makes and matches it. A rule of more than a few
//! lines goes into the file of its noun. Scenarios and fuzzing need no code for fields that are plain values (`values.rs`).

pub(crate) mod define;
pub(crate) mod values;

use std::fmt;
use std::net::SocketAddr;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{BodyRef, Domain, Envelope, MessageId, NodeId, Proof, Timestamp};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::command::Verb;

use crate::apply::{Logged, refuse, sweep};
use crate::customers::account::{AccountChange, SIGNED_IN};
use crate::customers::cancellation::retirement;
use crate::customers::notice::{self, Announcement, Target, announce, shown_address, target};
use crate::customers::plan::PlanChange;
use crate::customers::{
    account, audit, brand, cancellation, colleague, erasure, inbox, order, plan, server_change,
    signing, source, suspension, zone,
};
use crate::mail::accept::origin::Origin;
use crate::mail::accept::{self, cancel, repeated_message};
use crate::mail::domain::policy::PolicyChange;
use crate::mail::domain::route::{Primary, Route};
use crate::mail::domain::{self, merge};
use crate::mail::finished::Rank;
use crate::mail::lease::{self, bounce_sender};
use crate::mail::message::damage;
use crate::mail::notification::{recheck, report};
use crate::mail::outage::observe;
use crate::mail::outage::observe::Observation;
use crate::mail::outcome::{Outcome, ReportOutcome};
use crate::mail::pickup::acl::PickupAcl;
use crate::mail::pickup::{flush, receive_session};
use crate::mail::probation::health;
use crate::mail::queue::dispose::Disposal;
use crate::mail::queue::{dispose, review};
use crate::mail::recipients::{self, import, lost_names};
use crate::mail::{finished, grace, outcome, pause, verify_cache};
use crate::members::access::Role;
use crate::members::acme::AcmeChange;
use crate::members::drill::{DrillEvent, DrillPlan, DrillReport, DrillSchedule, kind_name};
use crate::members::{self, Member, access, acme, authority, drill, duty};
use crate::wire::custom;
use crate::wire::field::Field;
use crate::{
    Brand, Effect, Kv, KvError, OperatorToken, Order, Refusal, Reply, Seq, Source, State, Terms,
    Undecodable, ZoneCheck, level, query, tables,
};
use define::commands;
use values::{FromValues, Values};

/// Whether a command may be proposed again while it is unknown whether an earlier proposal is committed.
///
/// The later cases are the stricter ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Repeat {
    /// A second `apply` does no harm.
    Safe,
    /// The same, but a refusal proves nothing: the earlier proposal may come later, and accept the message.
    SafeIfAccepted,
    /// A second `apply` has another effect.
    Never,
}

commands! { apply(kv, when, seq, effects) with fields {
    /// Take responsibility for a message. Idempotent by the envelope's id.
    Accept = "accept" {
        envelope: Envelope,
    }
    body: Some(&envelope.body); repeat: Repeat::SafeIfAccepted;
    apply: accept::accept(kv, when, seq, envelope, (accept::By::AnyClient, accept::Quota::Applies), effects);

    /// Like Accept, for mail that `account` sends, also to external domains.
    Submit = "submit" {
        account: String,
        envelope: Envelope,
    }
    body: Some(&envelope.body); repeat: Repeat::SafeIfAccepted;
    apply: accept::accept(kv, when, seq, envelope, (accept::By::Account(account), accept::Quota::Applies), effects);

    /// Whether the sender of a message got the answer that it was accepted. `message` is the id that the message had
    /// when the sender sent it last.
    Answered = "answered" since FINGERPRINTS {
        fingerprint: [u8; 16],
        message: MessageId,
        heard: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: repeated_message::answered(kv, fingerprint, *message, *heard);

    /// Never accept this id. The first of Accept and Cancel in the log wins.
    Cancel = "cancel" {
        message: MessageId,
    }
    body: None; repeat: Repeat::Safe;
    apply: cancel::cancel(kv, when, *message, effects);

    SetDomain = "set_domain" {
        domain: Domain,
        primary: Primary,
        must_be_new: bool,
        must_exist: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("primary set to {}, port {}", primary.host, primary.port);
    apply: if query::is_erasing(kv, domain)? { refuse(Refusal::Erasing) } else { domain::apply::set(kv, when, domain, primary, *must_be_new, *must_exist, effects) };

    /// SetDomain and SetRoute: both, or neither. So no server gets the login that is meant for another one.
    SetPrimary = "set_primary" since PRIMARY_WITH_ROUTE {
        domain: Domain,
        primary: Primary,
        route: Route,
        must_be_new: bool,
        must_exist: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("primary set to {}, port {}; route: {route:?}", primary.host, primary.port);
    apply: domain::apply::set_with_route(kv, when, domain, (primary, route), *must_be_new, *must_exist, effects);

    /// Refused while the domain has mail.
    RemoveDomain = "remove_domain" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "domain removed".to_owned();
    apply: domain::apply::remove(kv, when, domain, effects);

    /// Begin to remove all that the state has of a customer, apart from the usage. The domain may be removed already.
    /// A repetition that came late would erase the domain's next customer.
    EraseDomain = "erase_domain" since ERASURE {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: erasure::SENTENCE.to_owned();
    apply: erasure::begin(kv, when, domain, effects);

    /// The next step of an erasure that has begun.
    ContinueErasure = "continue_erasure" since ERASURE {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: erasure::go_on(kv, when, seq, domain, effects);

    /// The node's disk has nothing of the erasures that ended up to this entry.
    RecordWipe = "record_wipe" since ERASURE {
        node: NodeId,
        index: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: erasure::record_wipe(kv, when, *node, *index);

    /// A billing system orders a domain. Refused if the name has another reference.
    PlaceOrder = "place_order" since PROVIDERS {
        domain: Domain,
        reference: String,
        /// What the domain's DNS must have.
        code: String,
        terms: Terms,
        source: Option<Source>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("ordered as {reference:?}: {}", terms_of_order(terms));
    apply: order::apply::place(kv, &Order {
        name: domain.clone(),
        reference: reference.clone(),
        code: code.clone(),
        ordered_at: when.at,
        terms: terms.clone(),
        source: source.clone(),
        suspended: None,
        accounts: Vec::new(),
    });

    ChangeOrder = "change_order" since PROVIDERS {
        domain: Domain,
        code: String,
        terms: Terms,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("order changed: {}", terms_of_order(terms));
    apply: order::apply::change(kv, domain, code, terms);

    /// The DNS has the order's code, or an operator answers for the customer. The order becomes a domain.
    ProveOrder = "prove_order" since PROVIDERS {
        domain: Domain,
        code: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "order proven".to_owned();
    apply: order::apply::prove(kv, when, seq, (domain, code), effects);

    /// Removes the order with this code: its time is over, or the name's owner has ordered it.
    EndOrder = "end_order" since CUSTOMER_LIFE {
        domain: Domain,
        code: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "unproven order ended".to_owned();
    apply: order::apply::end(kv, domain, code);

    /// Refused unless the domain has one of the two references.
    SetReference = "set_reference" since CUSTOMER_LIFE {
        domain: Domain,
        old: String,
        new: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("reference set to {new:?}");
    apply: order::apply::set_reference(kv, domain, old, new);

    /// A repetition that came late would cancel the name's next customer.
    CancelDomain = "cancel_domain" since CUSTOMER_LIFE {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "cancelled".to_owned();
    apply: cancellation::apply::begin(kv, when, domain, effects);

    /// Removes a cancelled domain whose time is over, and which has no open mail. From level 8 on, it is retired if it
    /// has undelivered finished mail.
    EndCancellation = "end_cancellation" since CUSTOMER_LIFE {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "domain removed after its cancellation".to_owned();
    apply: cancellation::apply::end(kv, when, seq, domain, effects);

    /// The time of a cancelled domain is over, so these messages expire although they are on hold. Damaged ones stay.
    ExpireHeldMail = "expire_held_mail" since RETIREMENT {
        /// The cancelled domain, or a host below it.
        domain: Domain,
        messages: Vec<MessageId>,
    }
    body: None; repeat: Repeat::Safe;
    apply: cancellation::apply::expire_held_mail(kv, when, seq, domain, messages, effects);

    /// One step in deleting a retired domain. Refused while it has undelivered mail, so any node may propose it.
    EndRetirement = "end_retirement" since RETIREMENT {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: retirement::end(kv, when, domain, effects);

    /// The same with its undelivered mail. A repetition that came late would hit the name's next customer.
    PurgeRetired = "purge_retired" since RETIREMENT {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "retired domain purged, with its finished mail".to_owned();
    apply: retirement::purge_part(kv, when, domain, effects);

    /// A retired domain is a domain again, and no longer cancelled. Refused while the name has an order.
    ReviveDomain = "revive_domain" since RETIREMENT {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "brought back after its cancellation".to_owned();
    apply: retirement::revive(kv, when, domain, effects);

    /// A webhook has answered with Retry-After, or with 410.
    HeedTarget = "heed_target" since CUSTOMER_LIFE {
        domain: Option<Domain>,
        target: u32,
        not_before: Timestamp,
        is_gone: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: target::heed(kv, when, (domain.as_ref(), *target), *not_before, *is_gone);

    /// Its end also takes a cancellation back.
    Suspend = "suspend" since PROVIDERS {
        domain: Domain,
        suspended: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: if *suspended { "suspended" } else { "resumed" }.to_owned();
    apply: suspension::set(kv, when, domain, *suspended, effects);

    /// Queue the domain's mail, and deliver none until this time. A pause that runs gets this end.
    PauseDelivery = "pause_delivery" since SELF_SERVICE {
        domain: Domain,
        until: Timestamp,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("delivery paused until {}", until.minute());
    apply: pause::apply::set(kv, when, domain, *until, effects);

    EndPause = "end_pause" since SELF_SERVICE {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "pause of delivery ended".to_owned();
    apply: pause::apply::end(kv, when, seq, domain, effects);

    /// Remind of the pause, or end it, if that is due. The rows decide, so any node may propose it.
    ReviewPause = "review_pause" since SELF_SERVICE {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: pause::apply::review(kv, when, seq, domain, effects);

    /// A customer wants another primary. The change is announced, and waits.
    RequestServerChange = "request_server_change" since SELF_SERVICE {
        domain: Domain,
        account: String,
        host: String,
        port: u32,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("change of the server to {host}, port {port}, requested");
    apply: server_change::apply::request(kv, when, seq, (domain, account), (host, *port), effects);

    CancelServerChange = "cancel_server_change" since SELF_SERVICE {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "change of the server cancelled".to_owned();
    apply: server_change::apply::cancel(kv, when, seq, domain, "a person has cancelled it", effects);

    /// The change takes effect if its time has come, and is cancelled if its conditions no longer hold.
    ReviewServerChange = "review_server_change" since SELF_SERVICE {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: server_change::apply::review(kv, when, seq, domain, effects);

    /// A repetition that came late would bring back an invitation that was withdrawn.
    InviteColleague = "invite_colleague" since SELF_SERVICE {
        domain: Domain,
        by: String,
        /// The local part of the new account's name.
        mailbox: String,
        secret_hash: [u8; 32],
        may_read: bool,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("{mailbox}@{domain} invited{}", if *may_read { ", with the right to read mail" } else { "" });
    apply: colleague::apply::invite(kv, when, (domain, by), mailbox, secret_hash, *may_read);

    /// Use up an invitation. An erasure finds the account by the sentence of the audit.
    JoinDomain = "join_domain" since SELF_SERVICE {
        domain: Domain,
        name: String,
        secret_hash: [u8; 32],
        /// Its hash.
        password: String,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("account {name}: added for [{domain}]");
    apply: colleague::apply::join(kv, when, seq, (domain, name), (secret_hash, password), effects);

    /// Remove a colleague's account, or an open invitation.
    RemoveColleague = "remove_colleague" since SELF_SERVICE {
        domain: Domain,
        by: String,
        name: String,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("colleague {name} removed");
    apply: colleague::apply::remove(kv, when, (domain, by), name);

    /// Where the domain's list of recipients comes from. `None`: people keep it.
    SetSource = "set_source" since PROVIDERS {
        domain: Domain,
        source: Option<Source>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("recipients: source {}", if source.is_some() { "set" } else { "removed" });
    apply: source::apply::set(kv, when, seq, domain, source.as_ref());

    /// A node is about to fetch this version of the source. If the node dies of that, the next one waits.
    BeginFetch = "begin_fetch" since FETCHES_BEGIN {
        domain: Domain,
        version: u64,
    }
    body: None; repeat: Repeat::Never;
    apply: source::apply::begin(kv, when, domain, *version);

    /// The result of fetching this version of the source. An empty error: the list is up to date.
    RecordFetch = "record_fetch" since PROVIDERS {
        domain: Domain,
        version: u64,
        error: String,
    }
    body: None; repeat: Repeat::Safe;
    apply: source::apply::record(kv, when, domain, *version, error);

    /// Whether the domain's people may read its mail. Turning it off ends all keys.
    SetReading = "set_reading" since INBOXES {
        domain: Domain,
        on: bool,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("reading turned {}", if *on { "on" } else { "off" });
    apply: inbox::apply::set_reading(kv, domain, *on, effects);

    /// A key for each of these inboxes. A repetition that came late would bring back a revoked key.
    AddInboxKeys = "add_inbox_keys" since INBOXES {
        domain: Domain,
        account: String,
        names: Vec<String>,
        hashes: Vec<[u8; 32]>,
        expires_at: Timestamp,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("links made for the inboxes of {}", names.join(", "));
    apply: inbox::apply::add_keys(kv, when, inbox::apply::NewKeys { domain, account, names, hashes, expires_at: *expires_at });

    /// The same, for keys that go to the inboxes' private addresses. Without an account, the person has asked for it.
    AddMailedKeys = "add_mailed_keys" since PEOPLE {
        domain: Domain,
        account: String,
        names: Vec<String>,
        hashes: Vec<[u8; 32]>,
        expires_at: Timestamp,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("links mailed for the inboxes of {}", names.join(", "));
    apply: inbox::apply::add_mailed_keys(kv, when, inbox::apply::NewKeys { domain, account, names, hashes, expires_at: *expires_at });

    ProlongInboxKeys = "prolong_inbox_keys" since PEOPLE {
        domain: Domain,
        until: Timestamp,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("links to inboxes prolonged until {}", until.minute());
    apply: inbox::apply::prolong_keys(kv, when, domain, *until);

    /// For each of these inboxes: its aliases, and those under which it writes. Blanks stand between them.
    SetInboxNames = "set_inbox_names" since PEOPLE {
        domain: Domain,
        names: Vec<String>,
        aliases: Vec<String>,
        writes_as: Vec<String>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("aliases and groups changed for the inboxes of {}", names.join(", "));
    apply: inbox::apply::set_names(kv, domain, names, (aliases, writes_as));

    /// An empty address is none. A repetition that came late would bring back an address that was removed.
    SetPrivateAddresses = "set_private_addresses" since PEOPLE {
        domain: Domain,
        account: String,
        names: Vec<String>,
        addresses: Vec<String>,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("private addresses changed for the inboxes of {}", names.join(", "));
    apply: inbox::apply::set_private_addresses(kv, when, (domain, account), (names, addresses));

    /// These inboxes have read the message at this position, or have answered it.
    MarkMail = "mark_mail" since PEOPLE {
        domain: Domain,
        names: Vec<String>,
        position: Seq,
        is_answered: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: inbox::apply::mark(kv, domain, names, *position, *is_answered);

    UseInboxKey = "use_inbox_key" since INBOXES {
        domain: Domain,
        name: String,
        hash: [u8; 32],
        browser: [u8; 16],
    }
    body: None; repeat: Repeat::Safe;
    apply: inbox::apply::use_key(kv, when, (domain, name), hash, browser);

    /// Without hashes: all keys of the inbox.
    RevokeInboxKeys = "revoke_inbox_keys" since INBOXES {
        domain: Domain,
        name: String,
        hashes: Vec<[u8; 32]>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("links revoked for the inbox of {name}");
    apply: inbox::apply::revoke_keys(kv, domain, name, hashes);

    /// The other names whose mail an inbox has.
    SetAliases = "set_aliases" since INBOXES {
        domain: Domain,
        name: String,
        aliases: Vec<String>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("aliases of the inbox of {name} set to [{}]", aliases.join(", "));
    apply: inbox::apply::set_aliases(kv, domain, name, aliases);

    /// A new key for DKIM. It signs nothing yet. A repetition that came late would bring back a key that was stopped.
    AddSigningKey = "add_signing_key" since SIGNING {
        domain: Domain,
        selector: String,
        public_key: String,
        private_key: Vec<u8>,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: format!("signing: key {selector} made");
    apply: signing::apply::add(kv, when, domain, selector, (public_key, private_key));

    /// Whether the DNS has the waiting key.
    SeeSigningKey = "see_signing_key" since SIGNING {
        domain: Domain,
        selector: String,
        published: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: signing::apply::see(kv, when, domain, selector, *published);

    /// The waiting key signs from now on. Refused unless the DNS has had it for long enough.
    UseSigningKey = "use_signing_key" since SIGNING {
        domain: Domain,
        selector: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("signing: key {selector} is in the DNS, and signs from now on");
    apply: signing::apply::activate(kv, when, domain, selector);

    /// Delete the domain's private keys. A repetition that came late would delete the next key.
    StopSigning = "stop_signing" since SIGNING {
        domain: Domain,
    }
    body: None; repeat: Repeat::Never;
    audit of domain: "signing: stopped".to_owned();
    apply: signing::apply::stop(kv, when, domain);

    /// Both names are one domain. The data under `from` moves to `into`, the normalised name.
    MergeDomain = "merge_domain" since MERGES {
        from: Domain,
        into: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: merge::merge(kv, when, seq, from, into, effects);

    Invite = "invite" {
        token_id: [u8; 16],
        secret_hash: [u8; 32],
        expires_at: Timestamp,
    }
    body: None; repeat: Repeat::Never;
    audit: "a node invited to join".to_owned();
    apply: members::apply::invite(kv, token_id, secret_hash, *expires_at);

    /// Use up an invitation. The log index becomes the new member's id, whatever `member.id` says, so the command must
    /// be the first of its entry.
    Redeem = "redeem" {
        token_id: [u8; 16],
        secret_hash: [u8; 32],
        member: Member,
    }
    body: None; repeat: Repeat::Never;
    apply: members::apply::redeem(kv, when, token_id, secret_hash, member, effects);

    RemoveMember = "remove_member" {
        node: NodeId,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("node {node} removed from the cluster");
    apply: members::apply::remove(kv, when, *node, effects);

    /// The member with this id has other names, addresses or another region now.
    ChangeMember = "change_member" since MEMBERS_CHANGE {
        member: Member,
    }
    body: None; repeat: Repeat::Safe;
    apply: members::apply::change(kv, member, effects);

    AcquireLease = "acquire_lease" {
        domain: Domain,
        node: NodeId,
        ttl_ms: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: lease::apply::acquire(kv, when, seq, domain, *node, *ttl_ms, effects);

    RenewLeases = "renew_leases" {
        node: NodeId,
        /// Each with its epoch.
        leases: Vec<(Domain, u64)>,
        ttl_ms: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: lease::apply::renew(kv, when, *node, leases, *ttl_ms);

    ReleaseLease = "release_lease" {
        domain: Domain,
        node: NodeId,
        epoch: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: lease::apply::release(kv, domain, *node, *epoch, effects);

    /// A client reports that the primary is back. `via` names the client: `etrn`, `operator`, …
    Flush = "flush" {
        domain: Domain,
        via: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("delivery asked for by {via}");
    apply: flush::flush(kv, domain, effects);

    /// The results of delivery attempts, only from the node with the lease. A refused message is kept while the
    /// primary is on probation, and returned to its sender afterwards.
    Settle = "settle" {
        domain: Domain,
        node: NodeId,
        epoch: u64,
        outcomes: Vec<Outcome>,
    }
    body: None; repeat: Repeat::Safe;
    apply: outcome::apply::record(kv, when, seq, (domain, *node, *epoch), outcomes, effects);

    /// Take or renew the lease of the outbox: its node sends the notifications to senders, and the notices.
    LeaseBounceSender = "lease_bounce_sender" {
        node: NodeId,
        ttl_ms: u64,
        /// The epoch of the lease to renew; 0 for a new lease.
        epoch: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: bounce_sender::take(kv, when, seq, *node, *ttl_ms, *epoch);

    /// Accept a notification that was pending. Idempotent by the envelope's id; only from the node with the lease.
    Report = "report" {
        node: NodeId,
        epoch: u64,
        about: MessageId,
        kind: Kind,
        /// The version of the pending notification. If it has changed since, the node must write it again.
        version: u64,
        envelope: Envelope,
        /// More messages of the same sender that the notification is about, each with its version.
        merged: Vec<(MessageId, u64)>,
    }
    body: Some(&envelope.body); repeat: Repeat::Safe;
    apply: {
        let messages = [&[(*about, *version)], &merged[..]].concat();
        let about = report::About { kind: *kind, messages };
        report::report(kv, when, seq, (*node, *epoch), &about, envelope, effects)
    };

    /// Drops the pending notifications about those of these messages whose sender's domain has a new owner. The rows
    /// decide, so any node may propose it.
    WithholdReports = "withhold_reports" since WITHHELD_REPORTS {
        messages: Vec<MessageId>,
    }
    body: None; repeat: Repeat::Safe;
    apply: report::withhold(kv, when, messages, effects);

    /// The results of attempts to deliver notifications, only from the node with the lease.
    SettleReports = "settle_reports" {
        node: NodeId,
        epoch: u64,
        outcomes: Vec<ReportOutcome>,
    }
    body: None; repeat: Repeat::Safe;
    apply: report::settle(kv, when, (*node, *epoch), outcomes, effects);

    /// The sender's DNS failed when the message came. This is the result of another check.
    Recheck = "recheck" since FATES {
        message: MessageId,
        proof: Proof,
    }
    body: None; repeat: Repeat::Safe;
    apply: recheck::recheck(kv, when, *message, *proof, effects);

    /// Most disks are nearly full. Finished mail that can be spared loses its content, until this much is left.
    GiveWay = "give_way" since FATES {
        content_bytes: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: finished::apply::give_way(kv, when, &Rank::GIVING_WAY, *content_bytes, effects);

    /// The same for a minority of the disks. Undelivered mail whose sender was not notified keeps its content.
    EvictCopies = "evict_copies" since EVICTED_COPIES {
        content_bytes: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: finished::apply::give_way(kv, when, &Rank::COPIES, *content_bytes, effects);

    /// No node that answers can read these bodies. Entries may enter a log without them, and the messages are on hold.
    MarkDamaged = "mark_damaged" since DAMAGE {
        messages: Vec<MessageId>,
    }
    body: None; repeat: Repeat::Safe;
    apply: damage::mark(kv, when, seq, messages, true, effects);

    /// A node has good copies of these bodies again. The other nodes fetch them as they fetch any missing body.
    MarkRepaired = "mark_repaired" since DAMAGE {
        messages: Vec<MessageId>,
    }
    body: None; repeat: Repeat::Safe;
    apply: damage::mark(kv, when, seq, messages, false, effects);

    /// A manual change to mail.
    Dispose = "dispose" {
        domain: Domain,
        how: Disposal,
        /// Empty: all open messages of the domain. Finished ones must be named.
        messages: Vec<MessageId>,
        /// Also queued mail, not only refused mail.
        queued: bool,
        by: String,
        /// Only the recipients in these states; then `queued` is ignored. Empty: all that `how` can change, but no
        /// delivered ones for a redelivery.
        states: Vec<State>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: how.word().to_owned();
    apply: {
        let order = dispose::Request { how: *how, messages, queued: *queued, states, by };
        dispose::dispose(kv, when, seq, domain, &order, effects)
    };

    /// Do what is due for these messages: return them, notify their senders of a delay, or try refused ones again. The
    /// rows decide, so any node may propose it.
    Review = "review" {
        domain: Domain,
        seqs: Vec<Seq>,
    }
    body: None; repeat: Repeat::Safe;
    apply: review::review(kv, when, seq, domain, seqs, effects);

    /// Change a domain's policy, also for mail that is queued already.
    SetPolicy = "set_policy" {
        domain: Domain,
        change: PolicyChange,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "policy".to_owned();
    apply: domain::apply::set_policy(kv, when, seq, domain, *change, effects);

    /// The domain's shorter queue lifetime applies to all queued mail now.
    EndGrace = "end_grace" since GRACE {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "the shorter queue lifetime applies to queued mail now".to_owned();
    apply: grace::apply::end(kv, when, domain, effects);

    /// The plan's shorter queue lifetime applies to all queued mail now.
    EndPlanGrace = "end_plan_grace" since GRACE {
        name: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("plan {name}: the shorter queue lifetime applies to queued mail now");
    apply: grace::apply::end_of_plan(kv, name);

    /// The names that the domain's list has lost are no recipients any more. Refused if the list has lost more since.
    ConfirmRecipients = "confirm_recipients" since GRACE {
        domain: Domain,
        lost_at: Timestamp,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "recipients: the removal of the lost names confirmed".to_owned();
    apply: lost_names::confirm(kv, domain, *lost_at);

    /// Change the list of a domain's recipients.
    SetRecipients = "set_recipients" {
        domain: Domain,
        /// Local parts; `*` is every one.
        add: Vec<String>,
        remove: Vec<String>,
        /// Empty the list first.
        clear: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: recipients_changed(*clear, add.len() as u64, remove.len() as u64);
    apply: recipients::apply::set(kv, when, domain, add, remove, *clear);

    /// Store a part of a change that is too long for one entry.
    StageRecipients = "stage_recipients" since IMPORTS {
        domain: Domain,
        import: MessageId,
        piece: u32,
        add: Vec<String>,
        remove: Vec<String>,
    }
    body: None; repeat: Repeat::Safe;
    apply: {
        let names = proto::StagedRow {
            add: add.clone(),
            remove: remove.clone(),
            domain: domain.to_string(),
        };
        import::stage(kv, when, domain, (*import, *piece), names)
    };

    /// Change the list by all stored parts at once.
    ImportRecipients = "import_recipients" since IMPORTS {
        domain: Domain,
        import: MessageId,
        /// Empty the list first.
        clear: bool,
        /// Names to be added, in all parts. If a part is missing, nothing changes.
        added: u64,
        /// Names to be removed, in all parts.
        removed: u64,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: recipients_changed(*clear, *added, *removed);
    apply: {
        let staged = import::Staged { import: *import, added: *added, removed: *removed };
        import::import(kv, when, domain, &staged, *clear)
    };

    /// The primary's answer to the question whether it accepts mail for `name`. The empty name stands for one that
    /// does not exist.
    CacheAnswer = "cache_answer" {
        domain: Domain,
        name: String,
        node: NodeId,
        takes: bool,
        reply: String,
    }
    body: None; repeat: Repeat::Safe;
    apply: {
        let answer = proto::CachedAnswerRow {
            takes: *takes,
            at_ms: when.at.0,
            reply: reply.clone(),
            node: node.0,
        };
        verify_cache::apply::store(kv, when, domain, name, answer)
    };

    /// Forget the primary's answers about these names, or all answers if there are no names.
    ForgetAnswers = "forget_answers" {
        domain: Domain,
        names: Vec<String>,
    }
    body: None; repeat: Repeat::Safe;
    apply: verify_cache::apply::forget_answers(kv, domain, names);

    /// Change a plan, for all domains that have it.
    SetPlan = "set_plan" {
        name: String,
        change: PlanChange,
        must_be_new: bool,
        must_exist: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("plan {name}");
    apply: plan::apply::set(kv, when, name, change, *must_be_new, *must_exist);

    /// Refused while a domain has the plan.
    RemovePlan = "remove_plan" {
        name: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("plan {name} removed");
    apply: plan::apply::remove(kv, when, name);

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
    apply: {
        let asked = plan::apply::Subscription {
            plan: plan.as_deref(),
            extra_steps: *extra_steps,
            follow: *follow,
        };
        plan::apply::subscribe(kv, when, domain, &asked, effects)
    };

    /// Which primaries are up. The node has asked the others before it says that one is down.
    Observe = "observe" {
        node: NodeId,
        seen: Vec<Observation>,
    }
    body: None; repeat: Repeat::Safe;
    apply: observe::observe(kv, when, seq, *node, seen);

    /// The domain's primary has accepted a message that the node has passed through, so the node is welcome there.
    NotePassed = "note_passed" since ROUNDS {
        domain: Domain,
        node: NodeId,
    }
    body: None; repeat: Repeat::Safe;
    apply: crate::mail::round::apply::note_passed(kv, when, domain, *node);

    /// What the DNS of these domains says about the nodes.
    RecordZones = "record_zones" since EVENTS {
        checks: Vec<ZoneCheck>,
    }
    body: None; repeat: Repeat::Safe;
    apply: zone::apply::record(kv, when, checks);

    /// Queue a notice about each event for each target. Skips a domain that has changed since the node looked at it.
    Announce = "announce" since EVENTS {
        announcements: Vec<Announcement>,
    }
    body: None; repeat: Repeat::Safe;
    apply: announce::announce(kv, when, announcements, effects);

    /// The results of attempts to deliver notices to one target, only from the node with the lease of the outbox.
    SettleNotices = "settle_notices" since EVENTS {
        node: NodeId,
        epoch: u64,
        domain: Option<Domain>,
        target: u32,
        outcomes: Vec<ReportOutcome>,
    }
    body: None; repeat: Repeat::Safe;
    apply: notice::apply::settle(kv, when, (*node, *epoch), (domain.as_ref(), *target), outcomes);

    /// Tell a mailbox or a webhook of the events of a domain, or of all domains.
    AddTarget = "add_target" since EVENTS {
        domain: Option<Domain>,
        target: Target,
        /// The id for the request for confirmation.
        event: MessageId,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("notices: target {:08x} added, {}", target.id, shown_address(target));
    apply: target::add(kv, when, domain.as_ref(), target, *event, effects);

    ConfirmTarget = "confirm_target" since EVENTS {
        domain: Option<Domain>,
        target: u32,
        code: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("notices: target {target:08x} confirmed");
    apply: target::confirm(kv, (domain.as_ref(), *target), code);

    /// Idempotent by the id of the event.
    TestTarget = "test_target" since EVENTS {
        domain: Option<Domain>,
        target: u32,
        event: MessageId,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("notices: target {target:08x} tested");
    apply: target::test(kv, when, (domain.as_ref(), *target), *event, effects);

    RemoveTarget = "remove_target" since EVENTS {
        domain: Option<Domain>,
        target: u32,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("notices: target {target:08x} removed");
    apply: target::remove(kv, when, (domain.as_ref(), *target));

    /// Forget the mail that the primary has accepted so far, as after an outage.
    RestartProbation = "restart_probation" since 5 {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "probation restarted".to_owned();
    apply: {
        if query::domain(kv, domain)?.is_none() {
            return refuse(Refusal::UnknownDomain);
        }
        health::restart(kv, when, domain)?;
        Ok(Reply::Done)
    };

    /// The clients that may request the delivery of the domain's queued mail.
    SetPickupAcl = "set_pickup_acl" {
        domain: Domain,
        pickup_acl: PickupAcl,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: pickup_acl.sentence();
    apply: flush::set_pickup_acl(kv, domain, pickup_acl);

    OfAccount = "of_account" {
        name: String,
        change: AccountChange,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("account {name}: {}", change.sentence());
    apply: account::apply::change(kv, when, name, change);

    /// The receive session has ended.
    EndReceiveSession = "end_receive_session" {
        domain: Domain,
        session: [u8; 16],
    }
    body: None; repeat: Repeat::Safe;
    apply: receive_session::end(kv, domain, session, effects);

    /// Refused while another drill is running.
    BeginDrill = "begin_drill" {
        id: MessageId,
        plan: DrillPlan,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("drill {} begun, for {} s", kind_name(plan.kind()), plan.duration_ms / 1000);
    apply: drill::apply::begin(kv, when, *id, plan, effects);

    NoteDrill = "tell_drill" {
        id: MessageId,
        event: DrillEvent,
    }
    body: None; repeat: Repeat::Safe;
    apply: drill::apply::note(kv, *id, event, effects);

    EndDrill = "end_drill" {
        id: MessageId,
        report: DrillReport,
    }
    body: None; repeat: Repeat::Safe;
    apply: drill::apply::end(kv, *id, report, effects);

    /// `None` removes the schedule.
    ScheduleDrill = "schedule_drill" {
        name: String,
        schedule: Option<DrillSchedule>,
    }
    body: None; repeat: Repeat::Safe;
    audit: match schedule {
        Some(schedule) => format!("drill {} scheduled as {name}", kind_name(schedule.kind())),
        None => format!("drill schedule {name} removed"),
    };
    apply: drill::apply::schedule(kv, name, schedule.as_ref(), effects);

    /// Add a new certificate authority. The old one stays valid until RetireAuthority.
    OfferAuthority = "offer_authority" {
        /// The fingerprint of its key.
        authority: [u8; 32],
        certificate: Vec<u8>,
        key: Vec<u8>,
        /// A certificate for its key, signed by the previous authority.
        cross: Vec<u8>,
    }
    body: None; repeat: Repeat::Safe;
    audit: "rotation of the certificate authority begun".to_owned();
    apply: authority::offer(kv, when, proto::OfferAuthority {
        authority: authority.to_wire(),
        certificate: certificate.to_wire(),
        key: key.to_wire(),
        cross: cross.to_wire(),
    });

    /// Only the new authority is valid from now on. Refused while a member does not use it.
    RetireAuthority = "retire_authority" {
        /// The new one.
        authority: [u8; 32],
    }
    body: None; repeat: Repeat::Safe;
    audit: "rotation of the certificate authority finished: the old one is retired".to_owned();
    apply: authority::retire(kv, authority);

    /// The node trusts the new authority.
    TrustAuthority = "trust_authority" {
        node: NodeId,
        authority: [u8; 32],
        /// The node also presents a certificate of it.
        used: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: authority::trust(kv, *node, authority, *used);

    /// Give an operator remote access to the admin API, with this certificate only.
    Grant = "grant" {
        name: String,
        role: Role,
        /// SHA-256.
        certificate: [u8; 32],
        /// The authority that signed it.
        authority: [u8; 32],
        expires_at: Timestamp,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("access granted to {name} as {role}, until {}", expires_at.rfc3339());
    apply: access::apply::grant(kv, name, &proto::GrantRow {
        role: role.to_wire(),
        certificate: certificate.to_wire(),
        authority: authority.to_wire(),
        granted_at_ms: when.at.0,
        expires_at_ms: expires_at.0,
    });

    Revoke = "revoke" {
        name: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("access of {name} revoked");
    apply: access::apply::revoke(kv, name);

    AddOperatorToken = "add_operator_token" since PROVIDERS {
        token: OperatorToken,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("operator's token {} added for [{}]", token.name, token.scopes.join(", "));
    apply: access::apply::add_token(kv, token);

    RemoveOperatorToken = "remove_operator_token" since PROVIDERS {
        name: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("operator's token {name} removed");
    apply: access::apply::remove_token(kv, name);

    /// An account for the console.
    AddOperator = "add_operator" since PROVIDERS {
        name: String,
        role: Role,
        /// Its hash.
        password: String,
        second_factor: Vec<u8>,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("account {name}: added for the console as {role}");
    apply: account::apply::add_operator(kv, when, (name, *role), password, second_factor);

    /// Changes nothing. No link exists that the audit does not know.
    MakeSignInLink = "make_sign_in_link" since PROVIDERS {
        account: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("account {account}: sign-in link made");
    apply: Ok(Reply::Done);

    /// A customer signs in with the link that was made at this time.
    UseSignInLink = "use_sign_in_link" since PROVIDERS {
        account: String,
        made_at: Timestamp,
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {account}: {SIGNED_IN}");
    apply: account::apply::use_link(kv, when, account, *made_at);

    SetBrand = "set_brand" since PROVIDERS {
        brand: Brand,
        logo: Vec<u8>,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("brand set to {:?}", brand.name);
    apply: brand::apply::set(kv, brand, logo);

    /// A change to the certificate that is ordered for all nodes.
    Acme = "acme" {
        change: AcmeChange,
    }
    body: None; repeat: Repeat::Safe;
    audit: change.sentence();
    apply: acme::apply::change(kv, when, change);

    /// Free a node of its duties, so that it can be stopped, or give them back.
    SetDrained = "set_drained" {
        node: NodeId,
        drained: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("{} node {node}", if *drained { "drained" } else { "undrained" });
    apply: duty::set_drained(kv, when, *node, *drained, effects);

    /// Use the commands up to this feature level. Refused unless all members are among `members`, which were asked
    /// whether they know the level.
    RaiseLevel = "raise_level" {
        level: u32,
        members: Vec<NodeId>,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("finalized the upgrade to feature level {level}");
    apply: duty::raise_level(kv, when, *level, members);

    /// A person gave the command, and the audit says so. It cannot contain another Audited.
    Audited = "audited" {
        who: String,
        /// The person's address.
        from: String,
        /// What the command does, in words.
        says: String,
        command: Box<Command>,
    }
    body: command.body(); repeat: command.repeat();
    apply: audit::apply::by(kv, when, seq, &audit::apply::Person { who, from, says }, command, effects);
} without fields {
    /// Delete what is no longer needed.
    Sweep = "sweep";
    body: None; repeat: Repeat::Safe;
    apply: sweep::sweep(kv, when, effects);

    /// Changes nothing. In an Audited, the audit says what a person did without a command.
    Note = "note";
    body: None; repeat: Repeat::Safe;
    audit: "note".to_owned();
    apply: Ok(Reply::Done);

    /// The nodes of a restored cluster are back. A rehearsal never ends.
    EndRecovery = "end_recovery" since RECOVERY_ENDS;
    body: None; repeat: Repeat::Safe;
    audit: "the nodes are back after the restore".to_owned();
    apply: {
        if !query::is_rehearsal(kv)? {
            kv.delete(tables::RESTORED);
        }
        Ok(Reply::Done)
    };
} with a wire form of their own {
    /// An Accept or Submit of a message that the sender may have sent before.
    Receive = "receive" since FINGERPRINTS from Receive by receive {
        origin: Origin,
        command: Box<Command>,
    }
    body: command.body(); repeat: command.repeat();
    apply: repeated_message::receive(kv, when, seq, origin, command, effects);

    /// The first entry of a cluster.
    Bootstrap = "bootstrap" from Bootstrap by bootstrap {
        cluster_id: [u8; 16],
        ca_certificate: Vec<u8>,
        ca_key: Vec<u8>,
        first: Member,
        /// The first feature level of the cluster.
        level: u32,
    }
    body: None; repeat: Repeat::Never;
    apply: {
        let authority = (&ca_certificate[..], &ca_key[..]);
        members::apply::bootstrap(kv, when, cluster_id, authority, first, *level, effects)
    };

    /// How mail goes to the domain's primary.
    SetRoute = "set_route" from SetRoute | SetRouteDirect by set_route {
        domain: Domain,
        route: Route,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("route: {route:?}");
    apply: domain::apply::set_route(kv, domain, route, effects);

    /// A customer is signed in at the machine that receives the domain's mail. Begins or extends a receive session.
    RenewReceiveSession = "renew_receive_session" from RenewReceiveSession by receive_session {
        domain: Domain,
        /// Random, from the node that has the connection.
        session: [u8; 16],
        account: String,
        /// Where mail goes during the session.
        to: SocketAddr,
        /// Mail goes over the connection that this node has with the customer (ATRN).
        over: Option<NodeId>,
        ttl_ms: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: {
        let who = (session, account.as_str());
        receive_session::renew(kv, when, domain, who, (*to, *over), *ttl_ms, effects)
    };
}}

impl Command {
    /// What the audit says of the command. The domain stands beside it. The node that proposes the command may add to
    /// this.
    #[must_use]
    pub fn sentence(&self) -> String {
        self.says().unwrap_or_else(|| self.verb().to_owned())
    }
}

/// The verb only: the rest is people's addresses and, in Bootstrap, the cluster's private key,
/// neither of which belongs in a log file.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{}>", self.verb())
    }
}

fn recipients_changed(clear: bool, added: u64, removed: u64) -> String {
    let cleared = if clear { "list emptied, " } else { "" };
    format!("recipients: {cleared}{added} added, {removed} removed")
}

fn terms_of_order(terms: &Terms) -> String {
    let Primary { host, port } = &terms.primary;
    match terms.plan.as_str() {
        "" => format!("primary {host}, port {port}"),
        plan => format!("primary {host}, port {port}, on the plan {plan}"),
    }
}

fn subscribed(plan: Option<&str>, extra_steps: Option<u32>, follow: bool) -> String {
    let plan = plan.map(|plan| match plan {
        "" => "on no plan any more".to_owned(),
        plan => format!("on the plan {plan}"),
    });
    let steps = extra_steps.map(|steps| format!("extra steps {steps}"));
    let follows = follow.then(|| "follows its plan".to_owned());
    let parts: Vec<_> = [plan, steps, follows].into_iter().flatten().collect();
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain() -> Domain {
        Domain::parse("example.org").unwrap()
    }

    #[test]
    fn the_audit_says_what_was_asked_for() {
        let recipients = Command::SetRecipients {
            domain: domain(),
            add: vec!["joe".to_owned()],
            remove: Vec::new(),
            clear: true,
        };
        let subscription = Command::Subscribe {
            domain: domain(),
            plan: Some("basic".to_owned()),
            extra_steps: Some(2),
            follow: false,
        };
        let schedule = Command::ScheduleDrill {
            name: "weekly".to_owned(),
            schedule: None,
        };
        for (command, sentence) in [
            (recipients, "recipients: list emptied, 1 added, 0 removed"),
            (subscription, "on the plan basic, extra steps 2"),
            (schedule, "drill schedule weekly removed"),
            (Command::Sweep, "sweep"),
        ] {
            assert_eq!(command.sentence(), sentence);
        }
    }

    #[test]
    fn people_give_only_commands_that_the_audit_has_a_sentence_for() {
        let removed = Command::RemoveDomain { domain: domain() };
        assert_eq!(removed.about(), Some(Some(&domain())));
        assert_eq!(Command::Note.about(), Some(None));
        assert_eq!(Command::Sweep.about(), None);
    }
}
