//! Feature levels: two versions of Holdfast run in one cluster during an upgrade, and the newer one says
//! nothing yet that the older one does not understand.
//!
//! A command exists since a level. The cluster has a level too. A command above the cluster's level is refused
//! when it is proposed and when it is applied, so an older version never finds in its log what it would stop
//! at. `RaiseLevel` names the members that were asked whether they know the new level, and is refused when
//! there is another member by then. The level never goes down.
//!
//! A node whose version knows less than the cluster's level does not start, and none joins. `sandbox_level`
//! lets a node behave as an older version, to try both together.
//!
//! A level says nothing about how an older binary reads what this one writes. `ops/upgrade-from` tests that
//! (`cluster-tests/tests/it/release/upgrade.rs`).

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Authentication, Envelope, Proof};

use crate::customers::account::AccountChange;
use crate::customers::{inbox, notice, plan};
use crate::mail::domain::policy;
use crate::members::acme::AcmeChange;
use crate::members::drill;
use crate::{ClientInfo, Command, PolicyChange, Undecodable, Verdict, wire};

/// The level of the first release. Every version knows its commands.
pub const FIRST: u32 = 4;

/// The highest level that this version knows. A new cluster begins here. It goes up by one in each
/// version that adds a command, so that two versions in a row run together.
pub const NEWEST: u32 = 8;

/// Since which level it is recorded that an attempt may have delivered a message.
pub const DOUBTS: u32 = 5;

/// Since which level an outage, however short, restarts the probation of a primary.
pub(crate) const OUTAGES_COUNT: u32 = 5;

/// Since which level a member tells the cluster that its names or addresses have changed.
pub const MEMBERS_CHANGE: u32 = 5;

/// Since which level a long change of a domain's list is staged, and takes effect in one entry.
pub const IMPORTS: u32 = 5;

/// Since which level senders are told that their message was relayed.
pub(crate) const RELAYED: u32 = 5;

/// Since which level accounts may send with the null sender.
pub const NULL_SENDERS: u32 = 5;

/// Since which level a message that is brought again is known.
pub const FINGERPRINTS: u32 = 5;

/// Since which level tokens have a key for CRAM-MD5.
pub const CRAM_KEYS: u32 = 5;

/// Since which level two names of one domain can be merged.
pub const MERGES: u32 = 5;

/// Since which level senders are checked, and the result decides whether they are notified.
pub const SENDER_CHECKS: u32 = 5;

/// Since which level sessions are passed through to a primary that is up.
pub const PASSED_SESSIONS: u32 = 5;

/// Since which level a domain has filters.
pub const FILTERS: u32 = 5;

/// Since which level a primary is told who sent a message, and may ask for a certificate.
pub const CLIENT_INFO: u32 = 5;

/// Since which level usage is counted also where there was never a plan.
pub(crate) const USAGE_WITHOUT_PLANS: u32 = 5;

/// Since which level the next key of the ordered certificate is announced.
pub const NEXT_KEYS: u32 = 5;

/// Since which level drills have a time of day, and a schedule says why a drill did not run.
pub const DRILL_TIMES: u32 = 5;

/// Since which level a full audit remembers where its entries begin.
pub(crate) const AUDIT_BEGINS: u32 = 5;

/// Since which level a message names the account that sent it.
pub const SENDING_ACCOUNTS: u32 = 5;

/// Since which level recipients end with a fate, finished mail is kept, and only forged senders get no notification.
pub const FATES: u32 = 6;

/// Since which level a shorter lifetime, and a list that loses most of its names, wait for a person.
pub const GRACE: u32 = 6;

/// Since which level a repeated message is known also if the node that accepted it has died.
pub const CONFIRMED_ANSWERS: u32 = 6;

/// Since which level several messages share a row of the fingerprints.
pub(crate) const SHARED_ROWS: u32 = 6;

/// Since which level a domain's counts say where its queue begins.
pub(crate) const QUEUE_BEGINS: u32 = 6;

/// Since which level the lease and the health of a domain without a record go when it has no mail any more.
pub(crate) const LEFTOVERS_GO: u32 = 6;

/// Since which level a message whose body no node can read is marked as damaged, and stops no other mail.
pub const DAMAGE: u32 = 6;

/// Since which level the cluster remembers the former MX names of its nodes, and a domain may have the nodes as first MX.
pub const MX_NAMES: u32 = 6;

/// Since which level zones are checked, outages are listed, and events are sent to targets.
pub const EVENTS: u32 = 6;

/// Since which level a customer can be erased.
pub const ERASURE: u32 = 6;

/// Since which level a domain has keys for DKIM.
pub const SIGNING: u32 = 6;

/// Since which level there are orders, suspensions, sources of recipients, a brand, and operators' tokens and accounts.
pub const PROVIDERS: u32 = 6;

/// Since which level customers pause delivery, change their server's address, and invite colleagues.
pub const SELF_SERVICE: u32 = 6;

/// Since which level a message has a summary and a signature, and people have inboxes.
pub const INBOXES: u32 = 6;

/// Since which level a queued message names the nodes that its server does not take it from.
pub const BLOCKS: u32 = 7;

/// Since which level the ledger knows what mail a primary usually accepts, and when its probation last began again.
pub const HABITS: u32 = 7;

/// Since which level a redelivery that expires is missed, also if the message was delivered once.
pub(crate) const MISSED_REDELIVERIES: u32 = 7;

/// Since which level an attempt that its own repeat has overtaken is known.
pub(crate) const OVERTAKEN_ATTEMPTS: u32 = 7;

/// Since which level an operator can say that the nodes of a restored cluster are back.
pub const RECOVERY_ENDS: u32 = 7;

/// Since which level a domain has bounds beside its quota (`customers/allowance/mod.rs`), and an erasure knows whose a row is.
pub const ALLOWANCES: u32 = 7;

/// Since which level a delivery withdraws a bounce that is written and not sent.
pub(crate) const WITHDRAWN_BOUNCES: u32 = 7;

/// Since which level a fetch of recipients is recorded before it begins.
pub const FETCHES_BEGIN: u32 = 7;

/// Since which level inboxes have private addresses, marks and names to write as, and sent mail is followed.
pub const PEOPLE: u32 = 7;

/// Since which level domains can be cancelled, bills have a line for each order, and plans, sources and webhooks have
/// more settings.
pub const CUSTOMER_LIFE: u32 = 7;

/// Since which level one command sets a domain's primary and its route.
pub const PRIMARY_WITH_ROUTE: u32 = 8;

/// Since which level the ledger counts links and requests for confirmation by address, and refuses them for a suspended
/// domain (`customers/allowance/mailing.rs`).
pub const MAILING_LIMITS: u32 = 8;

/// Since which level a node can evict finished mail and spare what only the cluster knows of.
pub const EVICTED_COPIES: u32 = 8;

/// Since which level any failure of a node can begin a round, and a refusal counts only from a welcome node (`mail/round/`).
pub const ROUNDS: u32 = 8;

/// Since which level mail on hold expires at the end of a cancellation, and the domain is retired (`customers/cancellation/retirement.rs`).
pub const RETIREMENT: u32 = 8;

/// Since which level a name's new owner gets no notification about the mail of the former one.
pub(crate) const WITHHELD_REPORTS: u32 = 8;

/// Since which level a sender counts as notified only when the bounce has arrived, also if the sender is a customer or
/// the mail was redelivered meanwhile.
pub(crate) const ARRIVED_BOUNCES: u32 = 8;

/// Since which level an operator can declare the answers of a source of recipients whole.
pub(crate) const WHOLE_SOURCES: u32 = 8;

/// Removes from an envelope what a cluster at this level cannot store.
pub fn fit(envelope: &mut Envelope, level: u32) {
    if level < INBOXES {
        (envelope.summary, envelope.signature) = (None, None);
    }
    if level < SENDING_ACCOUNTS {
        envelope.account = None;
    }
    if level < SENDER_CHECKS {
        envelope.authentication = None;
    }
    if let Some(checked) = envelope.authentication.as_mut().filter(|_| level < FATES) {
        checked.proof = implied_proof(checked);
    }
}

fn implied_proof(checked: &Authentication) -> Proof {
    wire::implied_proof(checked.proof == Proof::Proven, &checked.results)
}

impl Command {
    /// Since which level it exists, with what it has in its fields. A new command gets the level that the next
    /// release brings, never one that was released: versions of that level do not know it, and would stop.
    #[must_use]
    pub fn level(&self) -> u32 {
        let fields = match self {
            Self::Settle { outcomes, .. } if outcomes.iter().any(|o| o.verdict.needs_rounds()) => {
                ROUNDS
            }
            Self::Settle { outcomes, .. }
                if outcomes.iter().any(|o| o.verdict == Verdict::Blocked) =>
            {
                BLOCKS
            }
            Self::BeginDrill { plan, .. } if plan.kind() == drill::DrillKind::NodeBlocked => BLOCKS,
            Self::ScheduleDrill {
                schedule: Some(schedule),
                ..
            } if schedule.kind() == drill::DrillKind::NodeBlocked => BLOCKS,
            Self::Announce { announcements }
                if (announcements.iter().flat_map(|it| &it.events)).any(|it| it.refused > 0) =>
            {
                HABITS
            }
            Self::Report { merged, .. } if !merged.is_empty() => FATES,
            Self::Dispose { how, states, .. }
                if how.is_for_finished_mail() || !states.is_empty() =>
            {
                FATES
            }
            Self::Settle { outcomes, .. }
                if outcomes.iter().any(|o| o.verdict == Verdict::RefusedAsSpam) =>
            {
                FATES
            }
            Self::Accept { envelope }
            | Self::Submit { envelope, .. }
            | Self::Report { envelope, .. }
                if (envelope.authentication.as_ref())
                    .is_some_and(|it| it.proof != implied_proof(it)) =>
            {
                FATES
            }
            Self::Accept { envelope }
            | Self::Submit { envelope, .. }
            | Self::Report { envelope, .. }
                if envelope.summary.is_some() || envelope.signature.is_some() =>
            {
                INBOXES
            }
            Self::Receive { origin, command } if origin.wants_confirmation => {
                CONFIRMED_ANSWERS.max(command.level())
            }
            Self::Receive { origin, command } if origin.is_beyond_quota => {
                FATES.max(command.level())
            }
            Self::OfAccount {
                change: AccountChange::MayRead(_),
                ..
            } => INBOXES,
            Self::OfAccount {
                change: AccountChange::AddToken(token),
                ..
            } if token.scopes.links => PEOPLE,
            Self::AddInboxKeys { expires_at, .. } if *expires_at == inbox::USUAL_END => PEOPLE,
            Self::SetPlan { change, .. } if plan::further(change) != PolicyChange::default() => {
                CUSTOMER_LIFE
            }
            Self::SetSource {
                source: Some(it), ..
            }
            | Self::PlaceOrder {
                source: Some(it), ..
            } if it.whole => WHOLE_SOURCES,
            Self::SetSource {
                source: Some(it), ..
            }
            | Self::PlaceOrder {
                source: Some(it), ..
            } if !(it.authority.is_empty()
                && it.client_certificate.is_empty()
                && it.next_servers.is_empty()) =>
            {
                CUSTOMER_LIFE
            }
            Self::AddTarget { target, .. } if target.kind() == notice::TargetKind::Teams => {
                CUSTOMER_LIFE
            }
            Self::SetPlan { change, .. } if change.send_recipients.is_some() => ALLOWANCES,
            Self::PlaceOrder { terms, .. } | Self::ChangeOrder { terms, .. } => {
                policy::level_of(&terms.policy)
            }
            Self::SetPlan { change, .. } if change.reading.is_some() => INBOXES,
            Self::SetPlan { change, .. } if change.keep_finished_ms.is_some() => FATES,
            Self::Report {
                kind: Kind::Relayed,
                ..
            } => RELAYED,
            Self::Settle { outcomes, .. }
                if outcomes.iter().any(|o| o.verdict == Verdict::InDoubt) =>
            {
                DOUBTS
            }
            Self::Accept { envelope } | Self::Submit { envelope, .. }
                if envelope.account.is_some() =>
            {
                SENDING_ACCOUNTS
            }
            Self::Accept { envelope } | Self::Submit { envelope, .. }
                if envelope.authentication.is_some() =>
            {
                SENDER_CHECKS
            }
            Self::SetPolicy { change, .. } => policy::level_of(change),
            Self::SetRoute { route, .. }
                if route.certificate || route.client_info != ClientInfo::None =>
            {
                CLIENT_INFO
            }
            Self::Acme {
                change: AcmeChange::NextKey(_),
            } => NEXT_KEYS,
            // A version that does not know a field does not keep it.
            Self::OfAccount {
                change: AccountChange::AddToken(token),
                ..
            } if token.cram_key.is_some() => CRAM_KEYS,
            Self::ScheduleDrill {
                schedule: Some(schedule),
                ..
            } if drill::has_times(schedule) => DRILL_TIMES,
            // Whichever version knows the level knows how to get there.
            Self::RaiseLevel { level, .. } => *level,
            Self::Audited { command, .. } | Self::Receive { command, .. } => command.level(),
            _ => FIRST,
        };
        self.verb_level().max(fields)
    }
}

/// A level that a log or a state names, if this version knows it. Nothing is safe to guess.
pub(crate) fn known(level: u32) -> Result<u32, Undecodable> {
    if level > NEWEST {
        return Err(Undecodable::unknown("feature level"));
    }
    Ok(level)
}

/// Since which level the doubt about a primary outlasts accepted mail of another kind, and the ledger knows the newest
/// accepted message (`mail/probation/acceptance_history.rs`).
pub(crate) const LASTING_DOUBT: u32 = 8;
