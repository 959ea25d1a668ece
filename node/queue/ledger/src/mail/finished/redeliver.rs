//! The command Dispose, for finished mail: it is delivered again, its alert is dismissed, or it is removed.

use std::collections::BTreeMap;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, MessageId};
use holdfast_proto::ledger as proto;

use super::apply;
use crate::mail::domain::host;
use crate::mail::message;
use crate::mail::notification::pending_dsn;
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{MessageRows, domains, keys};
use crate::{
    Disposal, Ended, Fate, Finished, GRACE_TIME, Kv, KvError, KvRead, Silence, State, Tx, query,
    row,
};

/// Whether a message belongs to a retired domain, and so cannot be redelivered. Such a domain has no primary. Its mail
/// would follow the MX records, to the name's present owner.
pub(crate) fn is_any_retired(
    kv: &dyn KvRead,
    domain: &Domain,
    messages: &[MessageId],
) -> Result<bool, KvError> {
    let Some(retired) = query::retired(kv, domain)? else {
        return Ok(false);
    };
    for id in messages {
        if query::message(kv, *id)?.is_some_and(|(seq, _)| retired.owns(seq)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Changes the finished recipients of one message that are in `scope`. Returns whether anything has changed.
pub(crate) fn change(
    tx: &mut Tx<'_>,
    books: &mut Books<'_>,
    id: MessageId,
    how: Disposal,
    scope: &[State],
) -> Result<bool, KvError> {
    let mut places = query::finished_message(tx.kv, id)?.into_iter();
    let Some((owner, old)) = places.find(|(owner, _)| owner == books.domain) else {
        return Ok(false);
    };
    let in_scope = |to: &Ended| scope.contains(&to.fate.state());
    let mut new = old.clone();
    match how {
        Disposal::Redeliver => {
            let queued = queue(tx, books, &old, in_scope)?;
            new.recipients.retain(|to| !queued.contains(&to.recipient));
        }
        Disposal::Dismiss => {
            for to in new.recipients.iter_mut().filter(|to| in_scope(to)) {
                to.is_dismissed |= to.is_unseen();
            }
        }
        _ => new.recipients.retain(|to| !in_scope(to)),
    }
    if new == old {
        return Ok(false);
    }
    apply::replace(tx.kv, &owner, &old, &new)?;
    message::release(tx, id)?;
    Ok(true)
}

/// Queues recipients again, with a new lifetime and regardless of the quota. Returns them.
fn queue(
    tx: &mut Tx<'_>,
    books: &mut Books<'_>,
    mail: &Finished,
    in_scope: impl Fn(&Ended) -> bool,
) -> Result<Vec<u32>, KvError> {
    let envelope = query::envelope(tx.kv, mail.message)?;
    let Some(envelope) = envelope.filter(|_| mail.has_content()) else {
        return Ok(Vec::new());
    };
    let mut by_domain: BTreeMap<&Domain, Vec<&Ended>> = BTreeMap::new();
    for to in mail.recipients.iter().filter(|to| in_scope(to)) {
        let recipient = envelope.recipients.get(to.recipient as usize);
        let Some(domain) = recipient.and_then(|it| it.address.domain()) else {
            continue;
        };
        // Mail for a host that is no longer accepted would go to a stranger.
        if domain == books.domain || host::accepting_domain(tx.kv, domain)?.is_some() {
            by_domain.entry(domain).or_default().push(to);
        }
    }
    let all = by_domain.values().flatten();
    let all: Vec<u32> = all.map(|to| to.recipient).collect();
    let unnotified = pending_dsn::withdraw(tx.kv, &envelope, Kind::Failed, &all)?;
    books.fates.reopened += all.len() as u64;
    for (domain, recipients) in by_domain {
        let Some(mut rows) = MessageRows::find(tx.kv, domain, mail.message)? else {
            continue;
        };
        let mut domain_books = Books::open(tx, domain)?;
        let lifetime = domain_books.policy.lifetime.unwrap_or(GRACE_TIME);
        let answer = |to: &&Ended| proto::Answer {
            recipient: to.recipient,
            before: known_to_sender(to, &unnotified).into(),
            bounce_waits: to.fate.awaits_bounce() && !unnotified.contains(&to.recipient),
            ..proto::Answer::default()
        };
        let row = proto::QueueRow {
            recipients: recipients.iter().map(|to| to.recipient).collect(),
            answers: recipients.iter().map(answer).collect(),
            delay_notified: true,
            kept_until_ms: books.now.plus(lifetime).0,
            ..proto::QueueRow::default()
        };
        rows.queue(row, tx.effects);
        rows.put(tx, &mut domain_books)?;
        domain_books.close(tx)?;
    }
    Ok(all)
}

/// Records whether the bounce was delivered, for recipients that a redelivery has queued again. If they fail again, the
/// sender gets a new bounce only if the first one was lost.
pub(crate) fn settle_bounce(
    kv: &mut dyn Kv,
    message: MessageId,
    recipients: &[u32],
    has_arrived: bool,
) -> Result<(), KvError> {
    let Some((seq, envelope)) = query::message(kv, message)? else {
        return Ok(());
    };
    for key in domains(&envelope)
        .into_iter()
        .flat_map(|domain| keys(domain, seq))
    {
        let mut open: proto::QueueRow = row::get(kv, &key)?.unwrap_or_default();
        let mut is_changed = false;
        for answer in &mut open.answers {
            if answer.bounce_waits && recipients.contains(&answer.recipient) {
                answer.bounce_waits = false;
                if !has_arrived {
                    answer.set_before(proto::State::Unspecified);
                }
                is_changed = true;
            }
        }
        if is_changed {
            row::put(kv, &key, &open);
        }
    }
    Ok(())
}

/// What the sender believes about the recipient, once the written bounces have arrived. This prevents a second
/// notification.
fn known_to_sender(to: &Ended, unnotified: &[u32]) -> proto::State {
    match to.fate {
        Fate::Delivered
        | Fate::Dropped {
            why: Silence::DeliveredBefore,
            ..
        } => proto::State::Delivered,
        Fate::Bounced { .. } if !unnotified.contains(&to.recipient) => proto::State::Bounced,
        Fate::Bounced { .. } | Fate::Dropped { .. } | Fate::Discarded { .. } => {
            proto::State::Unspecified
        }
    }
}
