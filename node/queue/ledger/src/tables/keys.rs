//! Builds the keys of rows. `mod.rs` has their layout.

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, MessageId, NodeId, Timestamp};

use super::*;
use crate::mail::finished::Rank;
use crate::{Month, Seq};

/// Defines `fn name(value) -> Vec<u8>` for tables whose keys have the same form.
macro_rules! keys {
    (|$table:ident, $value:ident: $type:ty| $key:expr; $($(#[$doc:meta])* $name:ident: $prefix:ident,)*) => {$(
        $(#[$doc])*
        pub(crate) fn $name($value: $type) -> Vec<u8> {
            let $table = $prefix;
            $key
        }
    )*};
}

keys! {
    |table, domain: &Domain| of_domain(table, domain);
    erasing: ERASING,
    erased: ERASED,
    domain: DOMAINS,
    counts: COUNTS,
    /// The counts of the hosts below a domain.
    subdomain_counts: SUBDOMAIN_COUNTS,
    allowance: ALLOWANCES,
    people: PEOPLE,
    issuers: ISSUERS,
    unsettled_people: UNSETTLED_PEOPLE,
    lease: LEASES,
    policy: POLICIES,
    rounds: ROUNDS,
    health: HEALTH,
    pickup_acl: PICKUP_ACL,
    reach: REACH,
    zone: ZONES,
    order: ORDERS,
    cancelled: CANCELLED,
    retired: RETIRED,
    former_owner: FORMER_OWNERS,
    source: SOURCES,
    fed_list: FED_LISTS,
    signing_keys: SIGNING_KEYS,
    waiting_key: WAITING_KEYS,
    server_change: SERVER_CHANGES,
    colleagues: COLLEAGUES,
    /// What the colleagues without a sponsor have sent. The final zero byte keeps the key apart from those of accounts.
    sent_by_colleagues: SENT,
    outages: OUTAGES,
    outage_mails: OUTAGE_MAILS,
    announced: ANNOUNCED,
    route: ROUTES,
    receive_session: RECEIVE_SESSIONS,
    listed_count: LISTED_COUNTS,
    finished_counts: FINISHED_COUNTS,
}

keys! {
    |table, node: NodeId| [table, &node.0.to_be_bytes()].concat();
    member: MEMBERS,
    removed: REMOVED,
    trusting: TRUSTING,
    drained: DRAINED,
    wiped: WIPED,
}

keys! {
    |table, name: &str| [table, name.as_bytes()].concat();
    grant: GRANTS,
    acme_answer: ACME_ANSWERS,
    plan: PLANS,
    operator_token: OPERATOR_TOKENS,
    schedule: SCHEDULES,
    sent: SENT,
    account: ACCOUNTS,
}

keys! {
    |table, id: MessageId| [table, &id.to_bytes()].concat();
    drill: DRILLS,
    /// The key that records an import as done. It is also the prefix of the import's pieces.
    import: STAGED,
    message: MESSAGES,
    damaged: DAMAGED,
    tombstone: TOMBSTONES,
    /// The prefix of the pending notifications about a message.
    pending_dsns_of: PENDING_DSNS,
    finished_of: FINISHED_OF,
}

/// Fingerprints with the same first bytes share one row.
pub(crate) fn fingerprint(fingerprint: &[u8; 16]) -> Vec<u8> {
    [FINGERPRINTS, &fingerprint[..2]].concat()
}

pub(crate) fn former_name(name: &str) -> Vec<u8> {
    [FORMER_NAMES, name.to_ascii_lowercase().as_bytes()].concat()
}

pub(crate) fn token(id: &[u8; 16]) -> Vec<u8> {
    [TOKENS, id].concat()
}

pub(crate) fn mailed(domain: &Domain, day: u64, digest: u64) -> Vec<u8> {
    [
        &of_domain(MAILED, domain)[..],
        &day.to_be_bytes(),
        &digest.to_be_bytes(),
    ]
    .concat()
}

/// The prefix of a month's usage.
pub(crate) fn usage_in(month: Month) -> Vec<u8> {
    [USAGE, &month.0.to_be_bytes()].concat()
}

pub(crate) fn usage(month: Month, domain: &Domain) -> Vec<u8> {
    of_domain(&usage_in(month), domain)
}

/// Where a retired domain keeps the row that had this key. Without a key: the prefix of all these rows.
pub(crate) fn set_aside(domain: &Domain, key: &[u8]) -> Vec<u8> {
    [&of_domain(SET_ASIDE, domain)[..], key].concat()
}

pub(crate) fn targets(owner: Option<&Domain>) -> Vec<u8> {
    of_owner(TARGETS, owner)
}

pub(crate) fn sent_notices(owner: Option<&Domain>) -> Vec<u8> {
    of_owner(SENT_NOTICES, owner)
}

/// The prefix of a target's queued notices.
pub(crate) fn notices(owner: Option<&Domain>, target: u32) -> Vec<u8> {
    [&of_owner(NOTICES, owner)[..], &target.to_be_bytes()].concat()
}

pub(crate) fn notice(owner: Option<&Domain>, target: u32, number: Seq) -> Vec<u8> {
    [&notices(owner, target)[..], &number.0.to_be_bytes()].concat()
}

/// Without a sender: the key of the scope's own row, which is also the prefix of its entries.
pub(crate) fn sender_entry(owner: Option<&Domain>, sender: &str) -> Vec<u8> {
    [&of_owner(SENDER_LIST, owner)[..], sender.as_bytes()].concat()
}

fn of_owner(table: &[u8], owner: Option<&Domain>) -> Vec<u8> {
    let name = owner.map_or("", Domain::as_str);
    [table, name.as_bytes(), &[DOMAIN_END]].concat()
}

pub(crate) fn listed(domain: &Domain, name: &str) -> Vec<u8> {
    [&of_domain(LISTED, domain)[..], name.as_bytes()].concat()
}

/// Without a name: the prefix of the domain's inboxes.
pub(crate) fn inbox(domain: &Domain, name: &str) -> Vec<u8> {
    [&of_domain(INBOXES, domain)[..], name.as_bytes()].concat()
}

/// Without a name: the prefix of the entries of the domain's upload.
pub(crate) fn staged_person(domain: &Domain, name: &str) -> Vec<u8> {
    [&of_domain(STAGED_PEOPLE, domain)[..], name.as_bytes()].concat()
}

pub(crate) fn linked_account(issuer: &[u8], subject: &[u8]) -> Vec<u8> {
    [LINKED_ACCOUNTS, issuer, subject].concat()
}

/// Without a name: the prefix of the people whose stored rows have this subject.
pub(crate) fn bound_person(domain: &Domain, issuer: &[u8], subject: &[u8], name: &str) -> Vec<u8> {
    [
        &of_domain(BOUND_PEOPLE, domain)[..],
        issuer,
        subject,
        name.as_bytes(),
    ]
    .concat()
}

/// Without a name: the prefix of the people whose stored rows have a key that was made for the mailbox `former`.
pub(crate) fn former_mailbox(domain: &Domain, former: &str, name: &str) -> Vec<u8> {
    let prefix = of_domain(FORMER_MAILBOXES, domain);
    [&prefix[..], former.as_bytes(), b" ", name.as_bytes()].concat()
}

/// Without a name: the key of the domain's count, which is also the prefix of its rows.
pub(crate) fn leaver(domain: &Domain, name: &str) -> Vec<u8> {
    [&of_domain(LEAVERS, domain)[..], name.as_bytes()].concat()
}

pub(crate) fn link_mail(message_or_key: &[u8]) -> Vec<u8> {
    [LINK_MAILS, message_or_key].concat()
}

/// Without a name: the prefix of the marks of the domain's inboxes.
pub(crate) fn marks(domain: &Domain, name: &str) -> Vec<u8> {
    [&of_domain(MARKS, domain)[..], name.as_bytes()].concat()
}

/// The message at `seq`, which `sender` has sent, is open in the external domain `to`.
pub(crate) fn waiting_outside(sender: &Domain, seq: Seq, to: &Domain) -> Vec<u8> {
    of_domain(&in_queue(WAITING_OUTSIDE, sender, seq), to)
}

/// Without a name: the domain's own row, and the prefix of the others.
pub(crate) fn lost(domain: &Domain, name: &str) -> Vec<u8> {
    [&of_domain(LOST, domain)[..], name.as_bytes()].concat()
}

pub(crate) fn staged(import: MessageId, piece: u32) -> Vec<u8> {
    [STAGED, &import.to_bytes(), &piece.to_be_bytes()].concat()
}

pub(crate) fn token_id(id: &[u8; 16]) -> Vec<u8> {
    [TOKEN_IDS, id].concat()
}

pub(crate) fn cached_answer(domain: &Domain, name: &str) -> Vec<u8> {
    [&of_domain(VERIFY_CACHE, domain)[..], name.as_bytes()].concat()
}

pub(crate) fn pending_dsn(about: MessageId, kind: Kind) -> Vec<u8> {
    let kind = match kind {
        Kind::Failed => FAILED,
        Kind::Delayed => DELAYED,
        Kind::Relayed => RELAYED,
    };
    [&pending_dsns_of(about)[..], &[kind]].concat()
}

/// The keys of a message's pending notifications, for all kinds.
pub(crate) fn pending_dsn_keys(about: MessageId) -> [Vec<u8>; 3] {
    [Kind::Failed, Kind::Delayed, Kind::Relayed].map(|kind| pending_dsn(about, kind))
}

pub(crate) fn report(seq: Seq) -> Vec<u8> {
    [REPORTS, &seq.0.to_be_bytes()].concat()
}

/// The key of an audit entry, in one of the audit's tables.
pub(crate) fn audited(table: &[u8], seq: Seq) -> Vec<u8> {
    [table, &seq.0.to_be_bytes()].concat()
}

/// The prefix of an account's entries in one of the audit's tables.
pub(crate) fn audit_of(table: &[u8], account: &str) -> Vec<u8> {
    [AUDIT_OF, table, account.as_bytes(), &[NAME_END]].concat()
}

pub(crate) fn queued(domain: &Domain, seq: Seq) -> Vec<u8> {
    in_queue(QUEUED, domain, seq)
}

pub(crate) fn outage_curve(domain: &Domain, outage: Seq) -> Vec<u8> {
    in_queue(OUTAGE_CURVES, domain, outage)
}

pub(crate) fn finished(domain: &Domain, seq: Seq) -> Vec<u8> {
    in_queue(FINISHED, domain, seq)
}

/// The prefix of the finished mail of one rank.
pub(crate) fn finished_ranked(rank: Rank) -> Vec<u8> {
    [FINISHED_BY_TIME, &[rank as u8]].concat()
}

/// The first key of the finished mail of one rank that is due at this time.
pub(crate) fn finished_from(rank: Rank, at: Timestamp) -> Vec<u8> {
    [&finished_ranked(rank)[..], &at.0.to_be_bytes()].concat()
}

pub(crate) fn finished_due(rank: Rank, at: Timestamp, seq: Seq, domain: &Domain) -> Vec<u8> {
    let before = [&finished_from(rank, at)[..], &seq.0.to_be_bytes()].concat();
    of_domain(&before, domain)
}

pub(crate) fn notified(hour: u64, address: &str) -> Vec<u8> {
    let address = address.to_ascii_lowercase();
    [NOTIFIED, &hour.to_be_bytes(), address.as_bytes()].concat()
}

pub(crate) fn in_queue(table: &[u8], domain: &Domain, seq: Seq) -> Vec<u8> {
    let mut key = of_domain(table, domain);
    key.extend_from_slice(&seq.0.to_be_bytes());
    key
}

/// The key of a domain's own row in `table`, or the prefix of its rows.
pub(crate) fn of_domain(table: &[u8], domain: &Domain) -> Vec<u8> {
    [table, domain.as_str().as_bytes(), &[DOMAIN_END]].concat()
}

/// The smallest key after all that begin with `prefix`. That must not end with the byte 255.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut key = prefix.to_vec();
    if let Some(last) = key.last_mut() {
        *last = last.saturating_add(1);
    }
    key
}

/// The smallest key after `key`, where the next page of a scan begins.
pub(crate) fn after(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

pub(crate) fn sent_mail(seq: Seq) -> Vec<u8> {
    [SENT_MAIL, &seq.0.to_be_bytes()[..]].concat()
}

pub(crate) fn in_sent_list(domain: &Domain, seq: Seq) -> Vec<u8> {
    in_queue(SENT_LISTS, domain, seq)
}

pub(crate) fn feed(server: &str) -> Vec<u8> {
    [FEEDS, server.as_bytes()].concat()
}
