//! Feature levels: two versions of Holdfast run in one cluster during an upgrade, and the newer one proposes nothing
//! yet that the older one does not understand.
//!
//! Each constant here is the level from which its comment holds. Commands and the cluster have levels too. A command
//! above the cluster's level is refused when it is proposed and when it is applied, so an older version never gets an
//! entry that it cannot decode. `RaiseLevel` names the members that were asked whether they know the new level, and is
//! refused when there is another member by then. The level never goes down.
//!
//! A node whose version knows less than the cluster's level does not start, and none joins. `sandbox_level`
//! lets a node behave as an older version, to try both together.
//!
//! A level says nothing about how an older binary reads what this one writes. `ops/upgrade-from` tests that
//! (`cluster-tests/tests/it/release/upgrade.rs`).

mod commands;
mod declare;
mod values;

use holdfast_mail::{Envelope, Proof};

use crate::{Command, Undecodable, wire};
use declare::NeedsLevel;

/// The level of the first release. Every version knows its commands.
pub const FIRST: u32 = 4;

/// The highest level that this version knows. A new cluster begins here. It goes up by one in each
/// version that adds a command, so that two versions in a row run together.
pub const NEWEST: u32 = 11;

/// It is recorded that an attempt may have delivered a message.
pub const DOUBTS: u32 = 5;

/// An outage, however short, restarts the probation of a primary.
pub(crate) const OUTAGES_COUNT: u32 = 5;

/// A member tells the cluster that its names or addresses have changed.
pub const MEMBERS_CHANGE: u32 = 5;

/// A long change of a domain's list is staged, and takes effect in one entry.
pub const IMPORTS: u32 = 5;

/// Senders are told that their message was relayed.
pub(crate) const RELAYED: u32 = 5;

/// Accounts may send with the null sender.
pub const NULL_SENDERS: u32 = 5;

/// The ledger recognises a message that its sender repeats.
pub const FINGERPRINTS: u32 = 5;

/// Tokens have a key for CRAM-MD5.
pub const CRAM_KEYS: u32 = 5;

/// Two names of one domain can be merged.
pub const MERGES: u32 = 5;

/// Senders are checked, and the result decides whether they are notified.
pub const SENDER_CHECKS: u32 = 5;

/// Sessions are passed through to a primary that is up.
pub const PASSED_SESSIONS: u32 = 5;

/// A domain has filters.
pub const FILTERS: u32 = 5;

/// A primary is told who sent a message, and may ask for a certificate.
pub const CLIENT_INFO: u32 = 5;

/// Usage is counted also where there was never a plan.
pub(crate) const USAGE_WITHOUT_PLANS: u32 = 5;

/// The next key of the ordered certificate is announced.
pub const NEXT_KEYS: u32 = 5;

/// Drills have a time of day, and a schedule says why a drill did not run.
pub const DRILL_TIMES: u32 = 5;

/// A full audit remembers where its entries begin.
pub(crate) const AUDIT_BEGINS: u32 = 5;

/// A message names the account that sent it.
pub const SENDING_ACCOUNTS: u32 = 5;

/// Recipients end with a fate, finished mail is kept, and only forged senders get no notification.
pub const FATES: u32 = 6;

/// A shorter lifetime, and a list that loses most of its names, wait for a person.
pub const GRACE: u32 = 6;

/// A repeated message is known also if the node that accepted it has died.
pub const CONFIRMED_ANSWERS: u32 = 6;

/// Several messages share a row of the fingerprints.
pub(crate) const SHARED_ROWS: u32 = 6;

/// A domain's counts say where its queue begins.
pub(crate) const QUEUE_BEGINS: u32 = 6;

/// The lease and the health of a domain without a record are deleted when it has no mail any more.
pub(crate) const ORPHAN_CLEANUP: u32 = 6;

/// A message whose body no node can read is marked as damaged, and stops no other mail.
pub const DAMAGE: u32 = 6;

/// The cluster remembers the former MX names of its nodes, and a domain may have the nodes as first MX.
pub const MX_NAMES: u32 = 6;

/// Zones are checked, outages are listed, and events are sent to targets.
pub const EVENTS: u32 = 6;

/// A customer can be erased.
pub const ERASURE: u32 = 6;

/// A domain has keys for DKIM.
pub const SIGNING: u32 = 6;

/// There are orders, suspensions, sources of recipients, a brand, and operators' tokens and accounts.
pub const PROVIDERS: u32 = 6;

/// Customers pause delivery, change their server's address, and invite colleagues.
pub const SELF_SERVICE: u32 = 6;

/// A message has a summary and a signature, and people have inboxes.
pub const INBOXES: u32 = 6;

/// A queued message names the nodes that its server has blocked.
pub const BLOCKS: u32 = 7;

/// The ledger knows when a primary's probation last began again. Up to level 9, it knows what mail it usually accepts.
pub const ACCEPTANCE_HISTORY: u32 = 7;

/// A redelivery that expires is missed, also if the message was delivered once.
pub(crate) const MISSED_REDELIVERIES: u32 = 7;

/// A duplicate is also recognised if the first attempt is committed after the second.
pub(crate) const OVERTAKEN_ATTEMPTS: u32 = 7;

/// An operator can say that the nodes of a restored cluster are back.
pub const RECOVERY_ENDS: u32 = 7;

/// A domain has limits beside its quota (`customers/allowance/mod.rs`), and an erasure knows whose a row is.
pub const ALLOWANCES: u32 = 7;

/// A delivery withdraws a bounce that is written and not sent.
pub(crate) const WITHDRAWN_BOUNCES: u32 = 7;

/// A fetch of recipients is recorded before it begins.
pub const FETCHES_BEGIN: u32 = 7;

/// Inboxes have private addresses, marks and aliases to send as, and sent mail is tracked.
pub const PEOPLE: u32 = 7;

/// Domains can be cancelled, bills have a line for each order, and plans, sources and webhooks have more settings.
pub const CUSTOMER_LIFE: u32 = 7;

/// One command sets a domain's primary and its route.
pub const PRIMARY_WITH_ROUTE: u32 = 8;

/// The ledger counts links and requests for confirmation by address, and refuses them for a suspended domain
/// (`customers/allowance/mailing.rs`).
pub const MAILING_LIMITS: u32 = 8;

/// A node can evict finished mail and keep that whose sender was not notified.
pub const EVICTED_COPIES: u32 = 8;

/// Any failure of a node can begin a round (`mail/round/`).
pub const ROUNDS: u32 = 8;

/// Mail on hold expires at the end of a cancellation, and the domain is retired
/// (`customers/cancellation/retirement.rs`).
pub const RETIREMENT: u32 = 8;

/// A name's new owner gets no notification about the mail of the former one.
pub(crate) const WITHHELD_REPORTS: u32 = 8;

/// The cluster knows which receivers refuse its bounces (`mail/notification/receivers.rs`).
pub const BOUNCE_ANSWERS: u32 = 8;

/// A sender counts as notified only when the bounce has arrived, also if the sender is a customer or the mail was
/// redelivered meanwhile.
pub(crate) const ARRIVED_BOUNCES: u32 = 8;

/// An operator can declare that a source of recipients returns the complete list.
pub(crate) const WHOLE_SOURCES: u32 = 8;

/// The doubt about a primary outlasts accepted mail of another kind, and the ledger knows the newest accepted message
/// (`mail/level9/acceptance_history.rs`).
pub(crate) const LASTING_DOUBT: u32 = 8;

/// Each entry of the audit stores its [`Act`](crate::Act) beside its sentence.
pub(crate) const TYPED_AUDIT: u32 = 8;

/// The ordered certificate has the portal's name. An older leader would order another one without it.
pub const PORTAL_NAMES: u32 = 8;

/// A plan keeps each day's price, and a bill that has ended stays as it is (`customers/usage/bill.rs`).
pub(crate) const FINAL_BILLS: u32 = 8;

/// The ledger has the faults of the last readiness check, and the time of the last backup.
pub const READINESS: u32 = 8;

/// No command changes thousands of rows: a row has many recipients (`mail/recipients/name_set.rs`), and large deletions
/// take several commands.
pub(crate) const SMALL_COMMANDS: u32 = 8;

/// A domain's people are one list, and a change for all of them is written in steps (`customers/inbox/rows.rs`).
pub const PEOPLE_LIST: u32 = 8;

/// A message names the inbox in which it was written.
pub const WRITERS: u32 = 8;

/// Links to inboxes are mailed automatically in an outage (`customers/outage_mail/`).
pub const OUTAGE_MAILS: u32 = 8;

/// A domain has a list of its sent mail (`customers/submission/sent_list.rs`).
pub const SENT_LISTS: u32 = 8;

/// An outage has its queue over time, and the times of its notice and its last delivery (`mail/outage/curve.rs`).
pub(crate) const OUTAGE_CURVES: u32 = 8;

/// An account of the console can have the right to change more than drills.
pub const CONSOLE_ACTIONS: u32 = 8;

/// OpenID Connect, password resets by mail, and a source's token by client credentials.
pub const SINGLE_SIGN_ON: u32 = 8;

/// The result of a check of a primary says when the check began.
pub const CHECK_TIMES: u32 = 8;

/// Operators get notices of the cluster's own faults (`members/alarm.rs`).
pub const ALARMS: u32 = 9;

/// Refused mail ends by its age, and not by what else the primary accepts (`mail/probation/rule.rs`). Below this level,
/// `mail/level8/` judges refusals.
pub const TIMED_REFUSALS: u32 = 9;

/// A primary that greets and accepts no mail has an outage (`mail/outage/stall.rs`), and each outage has the type of
/// its cause.
pub const STALLS: u32 = 9;

/// What a company has prepared outlasts its administrators and its secrets, and ended links stay ended
/// (`customers/inbox/readers.rs`).
pub const LASTING_PREPARATION: u32 = 9;

/// A person is known by a directory's id, and can be renamed.
pub const DIRECTORY_IDS: u32 = 9;

/// The ledger knows when an issuer was used and checked (`customers/issuer/health.rs`).
pub const ISSUER_CHECKS: u32 = 9;

/// A list of recipients can be in order, and still lack groups.
pub const PARTIAL_LISTS: u32 = 9;

/// Wrong codes have counts of their own, and a new password unlocks an account.
pub const CODE_COUNTS: u32 = 9;

/// The ledger logs a primary's answers to authenticated senders, and the nodes decide what they mean
/// (`mail/probation/answer_log.rs`). Below this level, `mail/level9/` decides.
pub const ANSWER_LOG: u32 = 10;

/// A domain's setting chooses 451 or 550 for recipients who are not listed.
pub const DEFER_UNLISTED: u32 = 10;

/// A short list of recipients has lost names too, if a replacement keeps none of them.
pub const SHORT_LISTS: u32 = 10;

/// The check of a zone records whether the primary is the first MX, and a change of that is an event.
pub const MOVED_SERVERS: u32 = 10;

/// Mail that is delivered within a day after a change of the primary keeps its content.
pub const WRONG_PRIMARIES: u32 = 10;

/// The addresses of a removed person are remembered, and a successor's row bars the former private address.
pub const LEAVERS: u32 = 10;

/// The cluster stores the postmaster and the portal's URL for all nodes.
pub const SHARED_SETTINGS: u32 = 10;

/// A route can say that it wants no TLS policy or no XCLIENT, and a domain that its primary is not asked about
/// recipients. An answer says whether the primary knew the original client.
pub const EXPLICIT_CHOICES: u32 = 11;

/// The record of a zone has its first MX hosts, its MTA-STS policy and a denial of relaying. A domain that has moved
/// keeps its mail (`customers/zone/moved.rs`), and a feed reports a domain that it skips.
pub const ZONE_FACTS: u32 = 11;

/// A domain's first primary counts as a change of the primary.
pub const FIRST_PRIMARIES: u32 = 11;

/// Mail that expires before the primary has answered it is kept for longer, and missed mail stays listed.
pub const UNANSWERED_MAIL: u32 = 11;

/// A password reset ends tokens and links (`customers/account/access.rs`), an unlisted person gets no link, and a
/// leaver's sent mail causes no notification.
pub const ENDED_ACCESS: u32 = 11;

/// A private address gets links by itself only if its user has confirmed it (`customers/inbox/confirmation.rs`).
pub const CONFIRMED_ADDRESSES: u32 = 11;

/// A short probation keeps the day after an outage.
pub const SHORT_PROBATIONS: u32 = 11;

/// An envelope says whether its message passes DMARC by SPF alone.
pub const SPF_ONLY_MAIL: u32 = 11;

/// The report on an outage quotes the most frequent refusal.
pub const QUOTED_REPLIES: u32 = 11;

/// The cluster records the runs of feeds (`customers/feed.rs`).
pub const FEED_RECORDS: u32 = 11;

/// Removes from an envelope what a cluster at this level cannot store.
pub fn fit(envelope: &mut Envelope, level: u32) {
    if level < WRITERS {
        envelope.writer = None;
    }
    if level < INBOXES {
        (envelope.summary, envelope.signature) = (None, None);
    }
    if level < SENDING_ACCOUNTS {
        envelope.account = None;
    }
    if level < SENDER_CHECKS {
        envelope.authentication = None;
    }
    if let Some(checked) = &mut envelope.authentication {
        checked.relies_on_spf &= level >= SPF_ONLY_MAIL;
    }
    if let Some(checked) = envelope.authentication.as_mut().filter(|_| level < FATES) {
        checked.proof =
            wire::implied_proof(checked.proof == Proof::Authenticated, &checked.results);
    }
}

impl Command {
    /// The level that the command needs with these values. A new command or field gets the level that the next
    /// release brings, never one that was released: versions of that level do not know it, and would stop.
    pub fn level(&self) -> u32 {
        self.needs()
    }
}

/// A level that a log or a state names, if this version knows it. An unknown level stops the node.
pub(crate) fn known(level: u32) -> Result<u32, Undecodable> {
    if level > NEWEST {
        return Err(Undecodable::unknown("feature level"));
    }
    Ok(level)
}
