//! What has become of the mail that an inbox has received.

use std::collections::BTreeSet;

use holdfast_ledger::{KvError, KvRead, Seq};
use holdfast_mail::{Domain, Timestamp};

use super::{Meaning, Reason, Recipient};
use crate::mail_search::{Rights, Search};

/// The recipients at this position of the domain that are the inbox's own. They have their reasons, but not the
/// server's replies, which can name any recipient.
pub fn locate_in_inbox(
    view: &dyn KvRead,
    inbox: &Rights,
    (domain, seq): (&Domain, Seq),
    now: Timestamp,
) -> Result<Vec<Recipient>, KvError> {
    let mut found = Vec::new();
    // The inbox's own rows have lost the replies, from which the reasons come.
    for mut row in Search::all(Rights::operator()).rows_at(view, domain, seq)? {
        if let Some(visible) = inbox.apply(view, row.clone())? {
            let own = BTreeSet::from_iter(visible.recipients.iter().map(|to| to.index));
            row.recipients.retain(|to| own.contains(&to.index));
            found.extend(row.whereabouts(view, now)?);
        }
    }
    found.iter_mut().for_each(|to| to.reply.clear());
    Ok(found)
}

impl Recipient {
    /// Whether the recipient is queued although its server can be reached.
    pub fn is_deferred(&self) -> bool {
        matches!(self.reason, Reason::Deferred(why) if !matches!(why, Meaning::Unreached(_)))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain, envelope};
    use holdfast_ledger::customers::inbox::Inbox;
    use holdfast_ledger::{AttemptResult, AttemptStatus, Command, Reply, level, query};
    use holdfast_mail::{Address, MessageId, NodeId};

    use super::super::Reader;
    use super::*;

    #[test]
    fn an_inbox_learns_the_reason_for_each_of_its_addresses_and_nothing_of_others() {
        let mut state = TestState::at_level(level::NEWEST);
        state.add("a.test");
        let (id, name, node) = (MessageId::new(state.now, 1), domain("a.test"), NodeId(1));
        let mut message = envelope(id, "joe@a.test");
        let others = ["sales@a.test", "kim@a.test"].map(|it| Address::parse(it, false).unwrap());
        (message.recipients).extend(others.map(holdfast_mail::Recipient::new));
        state.accept_envelope(message);
        let acquire = Command::AcquireLease {
            domain: name.clone(),
            node,
            ttl_ms: 6_000,
        };
        let Reply::Lease { epoch, .. } = state.enter(acquire) else {
            panic!("no other node has the lease");
        };
        let answers = [
            (0, AttemptStatus::Deferred, "452 4.2.2 mailbox full"),
            (1, AttemptStatus::RefusedForAll, "550 5.1.1 no such user"),
            (2, AttemptStatus::Deferred, "450 4.2.0 kim is greylisted"),
        ];
        let outcomes = answers.map(|(recipient, verdict, reply)| AttemptResult {
            message: id,
            recipient,
            verdict,
            reply: reply.into(),
            is_by_filter: false,
            is_client_named: false,
        });
        state.enter(Command::Settle {
            domain: name.clone(),
            node,
            epoch,
            outcomes: outcomes.into(),
        });
        let (seq, _) = query::message(&state.kv, id).unwrap().unwrap();
        let joe = Rights::inbox(&name, &Inbox::new("joe", vec!["sales".to_owned()]));
        let found = locate_in_inbox(&state.kv, &joe, (&name, seq), state.now).unwrap();
        assert!(found.iter().all(|to| to.reply.is_empty()));
        let line = |to: &Recipient| {
            let says = to.says(Reader::Employee, state.now);
            format!("{} {}", to.address, says.cause)
        };
        assert_eq!(
            BTreeSet::from_iter(found.iter().map(line)),
            [
                "joe@a.test is queued, because your company’s server reports a full mailbox",
                "sales@a.test is refused and kept, because your company’s server does not know the mailbox",
            ]
            .map(str::to_owned)
            .into()
        );
    }
}
