//! Whether a recipient in a customer's domain is accepted. The rules are chosen so that a domain is never worse off than
//! without a backup MX:
//!
//! 1. While a host before the nodes answers, senders go there. One that keeps trying cannot reach it, and is accepted.
//! 2. Only the primary says that a recipient does not exist. A list can be outdated, so an unlisted name gets 451.
//! 3. A node that accepts mail while the primary answers asks it first, because a later refusal would cause a bounce.
//!
//! This file only decides, by the domain's [`RecipientRule`]. A [`RecipientSurroundings`] reads the state, probes and
//! asks. `callout.rs` says what the primary's replies mean.

pub mod callout;

use std::time::Duration;

use holdfast_ledger::customers::notice::EventKind;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::{CachedAnswer, KvError, KvRead, Policy, RecipientStatus, query};
use holdfast_mail::{Domain, Timestamp, Unreached, mutant};
use holdfast_transport::primary::better_host;
use holdfast_transport::primary::recipient_rule::{CalloutRule, RecipientRule};

use callout::CalloutResult;

/// For a recipient who is in doubt, a cached positive answer is valid only this long, because the mailbox may have been
/// deleted.
const RECENT_YES: Duration = Duration::from_secs(5 * 60);

/// A recipient that a sender has named.
#[derive(Clone, Copy, Debug)]
pub struct NamedRecipient<'a> {
    /// As the ledger stores it.
    pub domain: &'a Domain,
    pub local: &'a str,
    /// The sender has logged in, or writes to the node's own postmaster. It has no other host to go to.
    pub is_direct: bool,
    pub now: Timestamp,
}

pub trait RecipientSurroundings {
    fn read<T>(&self, read: impl FnOnce(&dyn KvRead) -> Result<T, KvError>) -> Result<T, KvError>;

    fn better_host_answers(&mut self) -> impl Future<Output = bool> + Send;

    /// Counts this try. Returns whether the sender has tried long enough.
    fn has_kept_trying(&mut self) -> bool;

    fn ask_primary(&mut self) -> impl Future<Output = CalloutResult> + Send;
}

/// Why a recipient is accepted although a better host answers. The message must then pass more checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeferralBypass {
    KeptTrying,
    /// Every host must accept mail for the postmaster (RFC 5321 section 4.5.1), and operators test a node with it.
    Postmaster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecipientRejection {
    BetterHostAnswers,
    Unlisted {
        for_good: bool,
    },
    NoSuchUser,
    /// The primary has refused the recipient, but may lack mailboxes for a while.
    DoubtedRefusal,
    MailboxFull {
        for_now: bool,
    },
    /// The primary cannot be asked now.
    Unverified,
}

pub type Admission = Result<Option<DeferralBypass>, RecipientRejection>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Listing {
    Listed,
    Unlisted,
    /// The domain has no list, or one that accepts every name.
    NoList,
}

/// What the state says about a recipient.
struct RecipientFacts {
    policy: Policy,
    rule: RecipientRule,
    listing: Listing,
}

impl DeferralBypass {
    /// Whether a message with these results of the sender check must go to the better host after all.
    pub fn excludes(self, fails_enforcing_dmarc: bool, is_forged: bool) -> bool {
        (fails_enforcing_dmarc || is_forged && self == Self::Postmaster)
            && !mutant("retries-pass-dmarc")
    }
}

pub async fn decide(
    to: NamedRecipient<'_>,
    around: &mut impl RecipientSurroundings,
) -> Result<Admission, KvError> {
    if to.domain.as_str() == DRILL_DOMAIN {
        return Ok(Ok(None));
    }
    let facts = around.read(|view| RecipientFacts::read(view, to))?;
    if facts.listing == Listing::Unlisted
        && (facts.rule.list.rejects() || mutant("unlisted-names-are-rejected"))
    {
        return Ok(Err(RecipientRejection::Unlisted { for_good: true }));
    }
    // Verification comes first, so that its cache fills while the primary is up.
    if facts.rule.callouts.verifies()
        && let Some(rejection) = verify(to, &facts.policy, around).await?
    {
        return Ok(Err(rejection));
    }
    let mut bypass = None;
    if !to.is_direct
        && better_host::may_defer(&facts.policy)
        && around.better_host_answers().await
        && !around.read(|view| is_stalled(view, to.domain))?
    {
        bypass = if around.has_kept_trying() {
            Some(DeferralBypass::KeptTrying)
        } else if to.is_postmaster() {
            Some(DeferralBypass::Postmaster)
        } else {
            return Ok(Err(RecipientRejection::BetterHostAnswers));
        };
    }
    let rejection = check_unlisted(to, &facts, bypass.is_some(), around).await?;
    Ok(rejection.map_or(Ok(bypass), Err))
}

impl NamedRecipient<'_> {
    fn is_postmaster(&self) -> bool {
        self.local.eq_ignore_ascii_case("postmaster")
    }
}

impl RecipientFacts {
    fn read(view: &dyn KvRead, to: NamedRecipient<'_>) -> Result<Self, KvError> {
        let policy = query::policy(view, to.domain)?;
        let rule = RecipientRule::read(view, to.domain, &policy, to.now)?;
        let listing = if !rule.list.is_in_force() {
            Listing::NoList
        } else if query::takes_mail_for(view, to.domain, to.local)? {
            Listing::Listed
        } else {
            Listing::Unlisted
        };
        Ok(Self {
            policy,
            rule,
            listing,
        })
    }
}

/// Whether the primary greets and accepts no queued mail. Then it would defer the senders too.
fn is_stalled(view: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    if query::pending(view, domain)? == 0 {
        return Ok(false);
    }
    let is_outage =
        query::running_outage(view, domain)?.is_some_and(|it| it.how == Unreached::Stalled);
    let announced = query::announced(view, domain)?;
    Ok(is_outage
        || announced
            .raised()
            .any(|kind| kind == EventKind::DeliveryStalled))
}

/// `--recipients verify`: only a recipient that the primary has confirmed is accepted.
async fn verify(
    to: NamedRecipient<'_>,
    policy: &Policy,
    around: &mut impl RecipientSurroundings,
) -> Result<Option<RecipientRejection>, KvError> {
    let status = around.read(|view| query::recipient_status(view, to.domain, to.local, to.now))?;
    let result = match status {
        RecipientStatus::Taken => return Ok(None),
        // Without `--unlisted reject`, a cached refusal rejects no mail. The primary may be down, or have the mailbox
        // by now.
        RecipientStatus::Refused if !policy.defer_unlisted => CalloutResult::Unknown,
        _ => around.ask_primary().await,
    };
    Ok(match result {
        CalloutResult::Known { .. } => None,
        CalloutResult::Unknown => Some(RecipientRejection::NoSuchUser),
        CalloutResult::Full { for_now } => Some(RecipientRejection::MailboxFull { for_now }),
        _ if status == RecipientStatus::TakenUnlessRefused => None,
        CalloutResult::Doubted => Some(RecipientRejection::DoubtedRefusal),
        CalloutResult::NoAnswer | CalloutResult::Limited => Some(RecipientRejection::Unverified),
    })
}

/// Asks a primary that answers about a recipient that no list vouches for.
async fn check_unlisted(
    to: NamedRecipient<'_>,
    facts: &RecipientFacts,
    is_bypass: bool,
    around: &mut impl RecipientSurroundings,
) -> Result<Option<RecipientRejection>, KvError> {
    let policy = &facts.policy;
    let is_unlisted = facts.listing == Listing::Unlisted;
    let without_answer = is_unlisted.then_some(RecipientRejection::Unlisted { for_good: false });
    // The bounce to a sender who has logged in is no backscatter.
    let needs_no_answer = to.is_direct || to.is_postmaster() && !is_bypass;
    // A list may still have a deleted mailbox. Few senders bypass the deferral, so asking for them costs little.
    let is_vouched_for = facts.listing == Listing::Listed && !is_bypass;
    if is_vouched_for || needs_no_answer && !is_unlisted {
        return Ok(None);
    }
    if !around.read(|view| may_ask(view, to.domain, facts.rule))? {
        return Ok(without_answer);
    }
    let cached = |name| around.read(|view| query::cached_answer(view, to.domain, name));
    let is_yes = |answer: &CachedAnswer, age_max| answer.takes && to.now.since(answer.at) < age_max;
    let of_invented = cached("")?;
    if of_invented
        .as_ref()
        .is_some_and(|it| is_yes(it, policy.yes))
    {
        return Ok(without_answer);
    }
    let refuses_invented = of_invented.is_some_and(|it| !it.takes);
    let of_name = cached(to.local)?;
    let age_max = if is_unlisted || is_bypass {
        policy.yes.min(RECENT_YES)
    } else {
        policy.yes
    };
    let result = match &of_name {
        Some(answer) if is_yes(answer, age_max) => CalloutResult::Known { refuses_invented },
        _ => around.ask_primary().await,
    };
    Ok(match result {
        CalloutResult::Known { refuses_invented } => without_answer.filter(|_| !refuses_invented),
        CalloutResult::Unknown => Some(RecipientRejection::NoSuchUser),
        CalloutResult::Doubted => Some(RecipientRejection::DoubtedRefusal),
        // A client that invents more names than the primary may be asked about must not have them accepted unverified.
        CalloutResult::Limited if refuses_invented && of_name.is_none_or(|it| !it.takes) => {
            Some(RecipientRejection::Unverified)
        }
        CalloutResult::Limited | CalloutResult::NoAnswer | CalloutResult::Full { .. } => {
            without_answer
        }
    })
}

/// Whether the rule allows a callout, and the primary is up as far as the cluster knows.
fn may_ask(view: &dyn KvRead, domain: &Domain, rule: RecipientRule) -> Result<bool, KvError> {
    Ok(rule.callouts == CalloutRule::WhileUp
        && query::reach(view, domain)?.is_none_or(|reach| reach.down.is_none())
        && !mutant("primary-is-not-asked"))
}
