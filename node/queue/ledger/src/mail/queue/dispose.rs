//! Dispose: manual changes to mail by an operator or a customer. Each change adds an entry to the audit.

use std::time::Duration;

use holdfast_mail::{Domain, MessageId, mutant};
use holdfast_proto::ledger as proto;

use super::books::Books;
use super::message_rows::{MessageRows, join};
use super::queries::deleted_bytes;
use crate::customers::allowance::Allowance;
use crate::customers::audit;
use crate::mail::exit::EndReason;
use crate::mail::finished::redeliver;
use crate::migration::mail::deleted_on_hold;
use crate::row::unreadable;
use crate::{
    Act, Cause, Effect, Kv, KvError, Refusal, Reply, State, Tx, level, query, refuse, row, tables,
    wire,
};

/// Messages that one Dispose may change, so that it does not delay the commands after it.
pub const DISPOSE_MAX: usize = 256;

/// How long a deleted message can be restored.
pub const UNDELETE_TIME: Duration = Duration::from_secs(24 * 3600);

/// A change to mail that an operator or a customer asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Disposal {
    /// Try refused mail again, as if it had just arrived.
    Requeue,
    /// End the mail now. The sender is not notified. It can be redelivered for [`UNDELETE_TIME`].
    Discard,
    /// Return the mail to its senders.
    Bounce,
    /// Put the mail on hold: it is neither delivered nor returned until it is released.
    Hold,
    /// Deliver mail that was on hold.
    Release,
    /// Keep the mail back from delivery, and drop it after [`UNDELETE_TIME`]. The sender is not notified, and the mail
    /// no longer counts towards the quota.
    Delete,
    /// Undo Delete, also beyond the quota.
    Undelete,
    /// Queue finished mail again.
    Redeliver,
    /// A person has seen that this mail has expired, so it raises no alert any more.
    Dismiss,
    /// Remove finished mail now: its content and its place in the lists.
    Purge,
}

impl Disposal {
    /// The stable keyword, in the audit and in traces.
    pub fn word(self) -> &'static str {
        self.into()
    }

    /// The states of the recipients that this action can change.
    pub fn states(self) -> &'static [State] {
        match self {
            Self::Requeue => &[State::Refused],
            Self::Discard | Self::Bounce => &State::OPEN,
            Self::Hold => &[State::Queued, State::Refused],
            Self::Release => &[State::OnHold],
            Self::Delete => &[State::OnHold, State::Queued, State::Refused],
            Self::Undelete => &[State::Deleted],
            Self::Redeliver | Self::Purge => &State::FINISHED,
            Self::Dismiss => &[State::Bounced, State::Dropped],
        }
    }

    pub fn is_for_finished_mail(self) -> bool {
        self.states().iter().all(|state| state.is_finished())
    }
}

pub(crate) struct Request<'a> {
    pub(crate) how: Disposal,
    pub(crate) messages: &'a [MessageId],
    pub(crate) queued: bool,
    pub(crate) states: &'a [State],
    pub(crate) by: &'a str,
}

impl Request<'_> {
    /// The states of the recipients that this request changes.
    fn scope(&self) -> Vec<State> {
        let asked = match (self.states, self.how) {
            ([], Disposal::Discard | Disposal::Bounce) if !self.queued => &[State::Refused][..],
            ([], Disposal::Redeliver) => &State::UNDELIVERED,
            ([], how) => how.states(),
            (_, how) if mutant("action-takes-all-recipients") => how.states(),
            (states, _) => states,
        };
        let possible = self.how.states().iter().copied();
        possible.filter(|state| asked.contains(state)).collect()
    }
}

pub(crate) fn dispose(
    tx: &mut Tx<'_>,
    domain: &Domain,
    request: &Request<'_>,
) -> Result<Reply, KvError> {
    let is_for_finished = request.how.is_for_finished_mail();
    if !query::has_record_or_mail(tx.kv, domain)? && !is_for_finished {
        return refuse(Refusal::UnknownDomain);
    }
    if request.messages.len() > DISPOSE_MAX
        || request.queued && !matches!(request.how, Disposal::Discard | Disposal::Bounce)
        || is_for_finished && request.messages.is_empty()
    {
        return refuse(Refusal::Malformed);
    }
    if request.how == Disposal::Redeliver
        && redeliver::is_any_retired(tx.kv, domain, request.messages)?
    {
        return refuse(Refusal::Retired);
    }
    let scope = request.scope();
    let (messages, mut more) = if request.messages.is_empty() {
        find_in_scope(tx.kv, domain, &scope)?
    } else {
        (request.messages.to_vec(), false)
    };
    let mut books = Books::open(tx, domain)?;
    let mut done = Vec::new();
    let account: Option<proto::AccountRow> = row::get(tx.kv, &tables::account(request.by))?;
    let is_customer = account.is_some_and(|it| it.role == 0);
    let is_bounded = matches!(request.how, Disposal::Discard | Disposal::Bounce) && is_customer;
    for id in messages {
        // Finished mail is outside the quota. Without this limit, a customer could fill the disks by emptying the queue
        // again and again.
        if is_bounded && Allowance::read(tx.kv, &books.owner)?.is_at_kept_limit(&books.policy) {
            if done.is_empty() {
                return refuse(Refusal::PurgeFirst);
            }
            more = true;
            break;
        }
        let is_changed = if is_for_finished {
            redeliver::change(tx, &mut books, id, request.how, &scope)?
        } else {
            change(tx, &mut books, id, request, &scope, is_customer)?
        };
        done.extend(is_changed.then_some(id));
    }
    books.close(tx)?;
    if !done.is_empty() {
        add_to_audit(tx, domain, request, &done)?;
    }
    Ok(Reply::Disposed {
        messages: done.len() as u64,
        more,
    })
}

/// Changes the open recipients of one message that are in `scope`. Returns whether there are any.
fn change(
    tx: &mut Tx<'_>,
    books: &mut Books<'_>,
    id: MessageId,
    request: &Request<'_>,
    scope: &[State],
    is_customer: bool,
) -> Result<bool, KvError> {
    let Some(mut rows) = MessageRows::find(tx.kv, books.domain, id)? else {
        return Ok(false);
    };
    let states: Vec<State> = scope.iter().copied().filter(|it| rows.has(*it)).collect();
    // Only a good copy releases a damaged message.
    if states.is_empty() || (rows.is_damaged && request.how == Disposal::Release) {
        return Ok(false);
    }
    for state in states {
        change_state(books, &mut rows, state, request, tx.effects);
    }
    if request.how == Disposal::Delete {
        rows.deleted.is_outside_quota = may_free_quota(tx.kv, books, is_customer)?;
    }
    rows.put(tx, books)?;
    Ok(true)
}

/// Whether a message that is deleted now leaves the quota. A customer frees at most the size of the quota, until that
/// mail is dropped. Without this limit, a customer could fill the disks by deleting the queue again and again.
fn may_free_quota(kv: &dyn Kv, books: &Books<'_>, is_customer: bool) -> Result<bool, KvError> {
    if books.level < level::DELETION_FREES_QUOTA {
        return Ok(false);
    }
    let Some(quota) = books.policy.quota_bytes.filter(|_| is_customer) else {
        return Ok(true);
    };
    let before = deleted_bytes(kv, books.domain)?;
    Ok(before.saturating_add_signed(books.in_domain.deleted_bytes) < quota)
}

fn change_state(
    books: &Books<'_>,
    rows: &mut MessageRows<'_>,
    state: State,
    request: &Request<'_>,
    effects: &mut Vec<Effect>,
) {
    let now = books.now;
    match request.how {
        Disposal::Hold => {
            let row = rows.take(state);
            join(&mut rows.on_hold, row);
            rows.on_hold.on_hold = true;
        }
        Disposal::Delete => {
            let row = rows.take(state);
            rows.deleted.on_hold |= row.on_hold;
            join(&mut rows.deleted, row);
            rows.deleted.discard_at_ms = now.plus(UNDELETE_TIME).0;
            request.by.clone_into(&mut rows.deleted.deleted_by);
        }
        // The message was on hold before it was deleted.
        Disposal::Undelete if rows.deleted.on_hold => {
            let row = rows.take(state);
            join(&mut rows.on_hold, row);
            rows.on_hold.on_hold = true;
        }
        Disposal::Release | Disposal::Undelete => {
            let row = rows.take(state);
            rows.release(books, row, effects);
        }
        Disposal::Requeue => {
            let mut row = rows.take(state);
            // Earlier refusals no longer count.
            for answer in &mut row.answers {
                (answer.refusals, answer.first_refused_ms) = (0, 0);
            }
            rows.queue(row, effects);
        }
        Disposal::Discard => {
            let by = request.by.to_owned();
            rows.end_all(state, &EndReason::Discarded { by });
        }
        Disposal::Bounce => {
            let how = EndReason::Failed {
                cause: Cause::ByHand,
                reason: match state {
                    State::Refused => proto::DsnReason::Refused,
                    _ => proto::DsnReason::BouncedByHand,
                },
                notify_from: now,
                is_routine: false,
            };
            rows.end_all(state, &how);
        }
        Disposal::Redeliver | Disposal::Dismiss | Disposal::Purge => {}
    }
}

/// The first messages of the domain with recipients in `scope`, and whether there may be more.
fn find_in_scope(
    kv: &dyn Kv,
    domain: &Domain,
    scope: &[State],
) -> Result<(Vec<MessageId>, bool), KvError> {
    let mut found = Vec::new();
    for (table, states) in [
        (tables::REFUSED, &[State::Refused][..]),
        (tables::QUEUED, &[State::Queued]),
        (tables::ON_HOLD, deleted_on_hold::STATES),
        (tables::DELETED, &[State::Deleted]),
    ] {
        let mut after = Vec::new();
        // Messages with another state are skipped, so there may be more after them.
        while found.len() < DISPOSE_MAX && states.iter().any(|state| scope.contains(state)) {
            let page = kv.scan(&tables::of_domain(table, domain), &after, DISPOSE_MAX)?;
            for (key, value) in &page {
                let queued: proto::QueueRow = row::decode(key, value)?;
                let state = deleted_on_hold::state(states[0], query::time(queued.discard_at_ms));
                let id = wire::message_id(&queued.message).map_err(|e| unreadable(key, e))?;
                if scope.contains(&state) && !found.contains(&id) {
                    found.push(id);
                }
            }
            match page.into_iter().nth(DISPOSE_MAX - 1) {
                Some((last, _)) => after = tables::after(last),
                None => break,
            }
        }
    }
    let more = found.len() >= DISPOSE_MAX;
    found.truncate(DISPOSE_MAX);
    Ok((found, more))
}

fn add_to_audit(
    tx: &mut Tx<'_>,
    domain: &Domain,
    request: &Request<'_>,
    done: &[MessageId],
) -> Result<(), KvError> {
    let act = Act::Disposed(request.how);
    let entry = proto::AuditRow {
        by: request.by.to_owned(),
        what: request.how.word().to_owned(),
        domain: domain.to_string(),
        messages: done.len() as u64,
        ids: done
            .iter()
            .map(|id| id.to_bytes().to_vec().into())
            .collect(),
        ..proto::AuditRow::default()
    };
    let part = audit::apply::part_of_mail_actions(tx.kv)?;
    audit::apply::note(tx, part, &act, entry)
}
