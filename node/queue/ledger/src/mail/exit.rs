//! The one exit: every recipient of an accepted message ends here, and gets its [`Fate`].
//!
//! The entry that ends a recipient also has all that follows: the counts and, where they are due, the pending
//! notification and the row of finished mail. Lists, usage, metrics and events read these, and so agree.
//! `Effect::Ended` announces only undelivered recipients and changed fates.

use std::time::Duration;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, Envelope, MessageId, Proof, Summary, Timestamp, mutant};
use holdfast_proto::ledger as proto;

use super::{fate, finished};
use crate::customers::inbox::{Reading, link_state};
use crate::customers::submission::{sent, sent_list};
use crate::mail::domain::policy::KEEP_FINISHED_DEFAULT;
use crate::mail::finished::redeliver;
use crate::mail::notification::{pending_dsn, report};
use crate::mail::queue::books::{self, Books};
use crate::{
    Cause, Content, Effect, Ended, Fate, FateCounts, Finished, Kv, KvError, Seq, Silence, Tx,
    UNDELETE_TIME, level, query,
};

/// Mail that has waited so long stays listed after its delivery, because a person may have seen it in the queue.
const SEEN_AFTER: Duration = Duration::from_secs(60);

/// For how long such mail stays listed, and how much of it in one domain.
const DELIVERED_LISTED_FOR: Duration = Duration::from_secs(3 * 24 * 3600);
const DELIVERED_LISTED_MAX: u64 = 100_000;

/// While inboxes are on, mail that was delivered at once is listed too. This lower limit leaves room for the mail of an
/// outage.
const QUICK_LISTED_MAX: u64 = 10_000;

/// A recipient that leaves its queue for good.
pub(crate) struct Ending {
    /// The primary's last answer.
    pub(crate) answer: proto::Answer,
    pub(crate) how: EndReason,
}

impl Ending {
    /// Whether the recipient has expired without a reply of the primary.
    fn is_unanswered(&self) -> bool {
        let is_expired = matches!(
            self.how,
            EndReason::Failed {
                cause: Cause::Expired,
                ..
            }
        );
        is_expired && !finished::is_smtp_reply(&self.answer.reply)
    }
}

#[derive(Clone)]
pub(crate) enum EndReason {
    Delivered,
    Failed {
        cause: Cause,
        /// What a notification says.
        reason: proto::DsnReason,
        /// The earliest time for a notification.
        notify_from: Timestamp,
        /// It has expired, and that raises no alert.
        is_routine: bool,
    },
    /// A person ends it now.
    Discarded {
        by: String,
    },
    /// A person deleted it, and the time to undo that is over.
    Deleted {
        by: String,
    },
    /// Its customer is erased. It counts as discarded, and is in no list.
    Erased,
}

impl EndReason {
    fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::Failed {
                is_routine: true,
                ..
            }
        )
    }

    fn is_alarm(&self) -> bool {
        matches!(
            self,
            Self::Failed {
                cause: Cause::Expired,
                is_routine: false,
                ..
            }
        )
    }
}

/// Ends recipients of the message at `seq`. Returns their fates.
pub(crate) fn end(
    tx: &mut Tx<'_>,
    books: &mut Books<'_>,
    seq: Seq,
    envelope: &Envelope,
    endings: &[Ending],
) -> Result<Vec<Fate>, KvError> {
    let fates: Vec<Fate> = endings.iter().map(|it| fate_of(envelope, it)).collect();
    notify(tx, books, envelope, endings, &fates)?;
    if let [only] = endings {
        report::settle_if_bounce(tx, envelope, &only.how)?;
        link_state::record_if_link(tx.kv, envelope, only)?;
    }
    sent::record_fates(
        tx.kv,
        envelope,
        endings.iter().map(|it| it.answer.recipient).zip(&fates),
    )?;
    if envelope.account.is_some() {
        let all = endings.iter().zip(&fates);
        let all = all.map(|(ending, fate)| ended(books, envelope, ending, fate));
        sent_list::record(tx.kv, seq, envelope.id, all)?;
    }
    let has = |wanted| {
        let mut all = endings.iter();
        all.any(|it| matches!(it.how, EndReason::Failed { cause, .. } if cause == wanted))
    };
    if has(Cause::Expired) || has(Cause::Refused) {
        let is_spam = envelope.proof() != Proof::Authenticated
            && !endings.iter().any(|it| it.how.is_alarm())
            && !mutant("spam-makes-a-digest");
        books.undelivered.messages += 1;
        books.undelivered.expired += u64::from(has(Cause::Expired));
        books.undelivered.spam += u64::from(is_spam);
    }
    let is_shortened = (books.policy.grace).is_some_and(|it| envelope.received_at <= it.since);
    let stays_listed = stays_listed(tx.kv, books, envelope)?;
    let keep_delivered = books.policy.keep_delivered_at(books.now);
    let has_primary = has(Cause::Expired) && waits_for_primary(tx.kv, books)?;
    let mut listed = Vec::new();
    let mut content_kept = Duration::ZERO;
    for (ending, fate) in endings.iter().zip(&fates) {
        let raises_alert = !ending.how.is_routine();
        fate::count(&mut books.fates, fate, raises_alert);
        let kept = match ending.how {
            EndReason::Delivered if keep_delivered.is_zero() && !stays_listed => continue,
            EndReason::Delivered if stays_listed => keep_delivered.max(books.policy.readable_for),
            EndReason::Delivered => keep_delivered,
            // A mistaken change that shortened the lifetime may have shortened `keep_finished` too.
            EndReason::Failed {
                cause: Cause::Expired,
                ..
            } if is_shortened => books.policy.keep_finished.max(KEEP_FINISHED_DEFAULT),
            EndReason::Failed { .. } => books.policy.keep_finished,
            EndReason::Discarded { .. } => UNDELETE_TIME,
            EndReason::Deleted { .. } => Duration::ZERO,
            EndReason::Erased => continue,
        };
        let to = Ended {
            is_unanswered: has_primary && ending.is_unanswered(),
            ..ended(books, envelope, ending, fate)
        };
        content_kept = content_kept.max(kept);
        if to.is_unanswered && to.awaits_primary() {
            content_kept = content_kept.max(books.policy.keep_unanswered);
        }
        listed.push(to);
    }
    if listed.is_empty() {
        return Ok(fates);
    }
    let is_undelivered = |to: &&Ended| to.fate != Fate::Delivered;
    let undelivered: Vec<Ended> = listed.iter().filter(is_undelivered).cloned().collect();
    // A fate is listed also where the domain keeps no content.
    let listed_for = if undelivered.is_empty() && content_kept.is_zero() {
        DELIVERED_LISTED_FOR
    } else if undelivered.is_empty() {
        content_kept
    } else {
        (content_kept.max(books.policy.keep_finished)).max(KEEP_FINISHED_DEFAULT)
    };
    let now = books.now;
    let is_kept = !mutant("finished-mail-is-not-kept");
    let new = Finished {
        seq,
        message: envelope.id,
        reverse_path: envelope.reverse_path.as_str().to_owned(),
        received_at: envelope.received_at,
        len: envelope.body.len,
        summary: envelope.summary.as_ref().map(|summary| {
            Box::new(Summary {
                to: String::new(),
                ..(**summary).clone()
            })
        }),
        recipients: listed,
        content: if is_kept && !content_kept.is_zero() {
            Content::Kept {
                until: now.plus(content_kept),
            }
        } else {
            Content::Removed
        },
        listed_until: now.plus(listed_for),
    };
    emit_ended(&books.owner, &new, undelivered, tx.effects);
    finished::apply::add(tx.kv, &books.owner, new)?;
    Ok(fates)
}

fn ended(books: &Books<'_>, envelope: &Envelope, ending: &Ending, fate: &Fate) -> Ended {
    let to = envelope.recipients.get(ending.answer.recipient as usize);
    Ended {
        recipient: ending.answer.recipient,
        address: to.map_or(String::new(), |to| to.address.to_string()),
        fate: fate.clone(),
        at: books.now,
        reply: ending.answer.reply.clone(),
        is_spam: ending.answer.spam,
        is_dismissed: false,
        is_routine: ending.how.is_routine(),
        is_unanswered: false,
    }
}

/// Whether the mail of this queue is for a customer's primary, which may return.
fn waits_for_primary(kv: &dyn Kv, books: &Books<'_>) -> Result<bool, KvError> {
    Ok(books.level >= level::UNANSWERED_MAIL
        && books.policy.cancelled.is_none()
        && query::domain(kv, books.domain)?.is_some()
        && !mutant("unanswered-mail-is-kept-for-a-week"))
}

/// Whether the message stays listed after its delivery, because a customer might look for it.
fn stays_listed(kv: &dyn Kv, books: &Books<'_>, envelope: &Envelope) -> Result<bool, KvError> {
    let limit = match books.policy.inboxes {
        _ if books.now.since(envelope.received_at) >= SEEN_AFTER => DELIVERED_LISTED_MAX,
        Reading::On => QUICK_LISTED_MAX,
        Reading::Off | Reading::Forbidden => return Ok(false),
    };
    // The cluster's own notifications have no summary, but users of inboxes look for them too.
    let is_listable = envelope.summary.is_some() || !books.policy.readable_for.is_zero();
    Ok(is_listable
        && !query::is_external(kv, &books.owner)?
        && query::finished_counts(kv, &books.owner)?.delivered < limit)
}

fn fate_of(envelope: &Envelope, ending: &Ending) -> Fate {
    let answer = &ending.answer;
    let cause = match &ending.how {
        EndReason::Delivered => return Fate::Delivered,
        EndReason::Discarded { by } | EndReason::Deleted { by } => {
            return Fate::Discarded { by: by.clone() };
        }
        EndReason::Erased => return Fate::Discarded { by: String::new() },
        EndReason::Failed { cause, .. } => *cause,
    };
    match Silence::after(envelope, answer, cause) {
        Some(why) => Fate::Dropped { cause, why },
        None => Fate::Bounced {
            cause,
            is_notified: answer.before() == proto::State::Bounced && !answer.bounce_waits,
        },
    }
}

/// Adds the pending notification about the bounced recipients.
fn notify(
    tx: &mut Tx<'_>,
    books: &Books<'_>,
    envelope: &Envelope,
    endings: &[Ending],
    fates: &[Fate],
) -> Result<(), KvError> {
    let mut not_late = Vec::new();
    let mut bounced = Vec::new();
    let mut not_before = books.now;
    for (Ending { answer, how }, fate) in endings.iter().zip(fates) {
        match how {
            // Settle has withdrawn its delay notice.
            EndReason::Delivered => {}
            EndReason::Discarded { .. } | EndReason::Deleted { .. } | EndReason::Erased => {
                not_late.push(answer.recipient);
            }
            EndReason::Failed {
                reason,
                notify_from,
                ..
            } => {
                not_late.push(answer.recipient);
                not_before = not_before.max(*notify_from);
                if fate.awaits_bounce() && !answer.bounce_waits {
                    bounced.push(pending_dsn::recipient(answer, *reason, &books.remote));
                }
            }
        }
    }
    pending_dsn::withdraw(tx.kv, envelope, Kind::Delayed, &not_late)?;
    pending_dsn::add(tx, books, envelope, Kind::Failed, bounced, not_before)
}

/// Gives finished recipients of a message another fate, because more is known now. `revised` returns the new fate, if
/// any. Returns the changed recipients.
pub(crate) fn revise(
    tx: &mut Tx<'_>,
    message: MessageId,
    revised: impl Fn(&Ended) -> Option<Fate>,
) -> Result<Vec<u32>, KvError> {
    let mut all = Vec::new();
    for (owner, old) in query::finished_message(tx.kv, message)? {
        let mut new = old.clone();
        let mut fates = FateCounts::default();
        let mut changed = Vec::new();
        for to in &mut new.recipients {
            let Some(fate) = revised(to).filter(|fate| *fate != to.fate) else {
                continue;
            };
            let is_same_state = fate.state() == to.fate.state();
            to.fate = fate;
            all.push(to.recipient);
            if !is_same_state {
                fates.reopened += 1;
                fate::count(&mut fates, &to.fate, !to.is_routine);
                (to.at, to.is_dismissed) = (tx.now, false);
                changed.push(to.clone());
            }
        }
        if new == old {
            continue;
        }
        if changed.iter().any(Ended::is_missed) {
            // The notification may have been tried for days. The customer gets the full time to see the loss.
            let keep = match query::retired(tx.kv, &owner)? {
                Some(retired) if retired.owns(new.seq) => retired.keep_finished,
                _ if changed.iter().any(|to| to.is_unanswered) => {
                    query::policy(tx.kv, &owner)?.keep_unanswered
                }
                _ => query::policy(tx.kv, &owner)?.keep_finished,
            };
            if let Content::Kept { until } = &mut new.content {
                *until = tx.now.plus(keep).max(*until);
            }
            let listed_until = tx.now.plus(keep.max(KEEP_FINISHED_DEFAULT));
            new.listed_until = new.listed_until.max(listed_until);
        }
        sent::revise_fates(
            tx.kv,
            message,
            changed.iter().map(|to| (to.recipient, &to.fate)),
        )?;
        sent_list::record(tx.kv, new.seq, message, changed.iter().cloned())?;
        emit_ended(&owner, &new, changed, tx.effects);
        if query::policy(tx.kv, &owner)?.delivered_kept_for().is_zero() {
            let is_late = |to: &Ended| to.fate == Fate::Delivered && all.contains(&to.recipient);
            new.recipients.retain(|to| !is_late(to));
        }
        finished::apply::replace(tx.kv, &owner, &old, &new)?;
        books::count_fates(tx, &owner, fates)?;
    }
    Ok(all)
}

/// Records that the bounce about these recipients was delivered, or never will be.
pub(crate) fn settle_dsn(
    tx: &mut Tx<'_>,
    message: MessageId,
    recipients: &[u32],
    has_arrived: bool,
) -> Result<(), KvError> {
    let revised = |to: &Ended| match to.fate {
        Fate::Bounced { cause, .. } if recipients.contains(&to.recipient) => Some(if has_arrived {
            Fate::Bounced {
                cause,
                is_notified: true,
            }
        } else {
            let why = Silence::Unreachable;
            Fate::Dropped { cause, why }
        }),
        _ => None,
    };
    redeliver::settle_bounce(tx.kv, message, recipients, has_arrived)?;
    revise(tx, message, revised).map(drop)
}

fn emit_ended(owner: &Domain, mail: &Finished, recipients: Vec<Ended>, effects: &mut Vec<Effect>) {
    if !recipients.is_empty() {
        effects.push(Effect::Ended {
            domain: owner.clone(),
            mail: Box::new(Finished {
                recipients,
                reverse_path: mail.reverse_path.clone(),
                summary: None,
                ..*mail
            }),
        });
    }
}
