//! The events of an outage: it has begun, it is over, and the report on its mail.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::customers::notice::{Event, EventKind, UnknownMailbox};
use holdfast_ledger::{KvError, KvRead, Outage, State, level, query};
use holdfast_mail::answer::{MailboxState, likeness};
use holdfast_mail::{Domain, Timestamp, mutant};
use holdfast_transport::primary::real_mail::RealMail;

/// How long the report waits for mail that the server defers. Spam may be deferred until it expires.
const DEFERRED_AWAITED: Duration = Duration::from_secs(3600);

/// The refused messages that a report counts, and the unknown mailboxes that it names.
const COUNTED_MAX: usize = 10_000;
const NAMED_MAX: usize = 20;

/// The events that are due and not yet announced.
pub(super) fn due(
    view: &dyn KvRead,
    domain: &Domain,
    outage: &Outage,
    now: Timestamp,
) -> Result<Vec<Event>, KvError> {
    let kinds = [
        EventKind::ServerDown,
        EventKind::ServerBack,
        EventKind::BacklogDelivered,
    ];
    let kinds = kinds
        .into_iter()
        .skip(usize::from(mutant("only-the-end-is-told")));
    let mut events = Vec::new();
    for kind in kinds.filter(|kind| *kind > outage.announced) {
        let mut event = Event {
            kind: kind.into(),
            since_ms: outage.since.0,
            until_ms: outage.until.map_or(0, |until| until.0),
            outage: outage.id.0,
            queued: outage.waiting,
            delivered: outage.delivered,
            undelivered: outage.bounced + outage.dropped,
            reason: outage.why.clone(),
            ..Event::default()
        };
        match kind {
            EventKind::ServerDown if outage.is_long(now) => {}
            EventKind::ServerBack if outage.is_over(now) => {}
            EventKind::BacklogDelivered
                if outage.messages() > 0 && is_answered(view, domain, outage, now)? =>
            {
                add_refusals(view, domain, outage, &mut event)?;
            }
            _ => break,
        }
        events.push(event);
    }
    Ok(events)
}

/// Whether the server has said what it thinks of each message of the outage.
fn is_answered(
    view: &dyn KvRead,
    domain: &Domain,
    outage: &Outage,
    now: Timestamp,
) -> Result<bool, KvError> {
    let first = query::queued(view, domain, None, 1)?.pop();
    if first.is_none_or(|row| row.seq > outage.last_seq) {
        return Ok(true);
    }
    if now.since(outage.until.unwrap_or(now)) < DEFERRED_AWAITED
        || mutant("deferred-spam-delays-the-report")
    {
        return Ok(false);
    }
    for mail in RealMail::read(view, domain, now)?.queued() {
        let mail = mail?;
        if mail.row.seq <= outage.last_seq && !mail.holdup.is_about_the_message() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Adds how many messages of the outage are still refused, the most frequent reply, and which mailboxes the server has
/// called unknown.
fn add_refusals(
    view: &dyn KvRead,
    domain: &Domain,
    outage: &Outage,
    event: &mut Event,
) -> Result<(), KvError> {
    let mut unknown = BTreeMap::<String, u64>::new();
    // The number of replies that differ only in names and ids, and the first of them.
    let mut replies = BTreeMap::<u32, (u64, String)>::new();
    let refused = query::in_order(None, |after, limit| {
        query::refused_after(view, domain, after, limit)
    });
    let queued = query::in_order(None, |after, limit| {
        query::queued(view, domain, after, limit)
    });
    let refused = refused.take(COUNTED_MAX).map(|row| (State::Refused, row));
    for (state, row) in refused.chain(queued.take(COUNTED_MAX).map(|row| (State::Queued, row))) {
        let row = row?;
        let is_counted = row.is_refused && row.seq <= outage.last_seq;
        let Some(envelope) = is_counted
            .then(|| query::envelope(view, row.message))
            .transpose()?
            .flatten()
        else {
            continue;
        };
        event.refused += 1;
        for (recipient, reply) in query::replies(view, domain, (state, row.seq))? {
            let mailbox = MailboxState::from_reply(&reply);
            if let Some(to) = envelope.recipients.get(recipient as usize)
                && matches!(
                    mailbox,
                    Some(MailboxState::Unknown | MailboxState::Unavailable)
                )
            {
                *unknown
                    .entry(to.address.local().to_lowercase())
                    .or_default() += 1;
            }
            if reply.starts_with('5') {
                replies.entry(likeness(&reply)).or_insert((0, reply)).0 += 1;
            }
        }
    }
    event.refused = event.refused.min(event.queued);
    if query::level(view)? >= level::QUOTED_REPLIES {
        event.reply = replies.into_values().max().unwrap_or_default().1;
    }
    let mut unknown = Vec::from_iter(unknown);
    unknown.sort_by_key(|(_, messages)| Reverse(*messages));
    event.unknown_mailboxes = unknown.len() as u64;
    let named = unknown.into_iter().take(NAMED_MAX);
    event.unknown = named
        .map(|(name, messages)| UnknownMailbox { name, messages })
        .collect();
    Ok(())
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain, envelope};
    use holdfast_ledger::{Command, Disposal};
    use holdfast_mail::{Address, MessageId, Recipient};

    use super::*;

    #[test]
    fn deleted_mail_is_not_queued_in_notices_or_in_the_total_until_it_is_restored() {
        let mut state = TestState::at_level(level::NEWEST);
        let names = ["a.example", "b.example"];
        names.into_iter().for_each(|name| state.add(name));
        let name = domain(names[0]);
        state.observe(names[0], false);
        let flood = Vec::from_iter((100..119).map(|number| MessageId::new(state.now, number)));
        for id in &flood {
            let mut envelope = envelope(*id, "joe@a.example");
            let other = Address::parse("joe@b.example", false).unwrap();
            envelope.recipients.push(Recipient::new(other));
            state.accept_envelope(envelope);
        }
        (0..2).for_each(|_| state.accept(names[0]));
        state.pass(Duration::from_secs(3600));
        // The queued and the undelivered messages of the last event, and the total.
        let after = |state: &mut TestState, how| {
            for name in names {
                state.enter(Command::Dispose {
                    domain: domain(name),
                    how,
                    messages: flood.clone(),
                    queued: false,
                    by: "operator".to_owned(),
                    states: Vec::new(),
                });
            }
            let outage = query::outages(&state.kv, &name).unwrap().pop().unwrap();
            let event = due(&state.kv, &name, &outage, state.now)
                .unwrap()
                .pop()
                .unwrap();
            let total = query::total_not_deleted(&state.kv).unwrap();
            (event.queued, event.undelivered, total.messages)
        };
        assert_eq!(after(&mut state, Disposal::Delete), (2, 19, 2));
        assert_eq!(after(&mut state, Disposal::Undelete), (21, 0, 21));
        state.observe(names[0], true);
        state.pass(Duration::from_secs(1800));
        assert_eq!(after(&mut state, Disposal::Delete), (2, 19, 2));
        assert_eq!(after(&mut state, Disposal::Undelete), (21, 0, 21));
    }
}
