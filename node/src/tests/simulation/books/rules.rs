//! The books balance, and mail arrives in order.

use std::collections::BTreeSet;

use holdfast_cluster::Replica;
use holdfast_cluster::simulation::Story;
use holdfast_ledger::{
    Cause, Content, Ended, Fate, Finished, GRACE_TIME, KvRead, Month, Silence, State, USAGE_MONTHS,
    query,
};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{MessageId, Proof};
use holdfast_operations::mail_search::{self, MailFilter, Rights, Search};

use super::{Answer, Books, SUBJECT, Who, domain};

const ALL: usize = usize::MAX;

impl Story for Books {
    fn broken_rules(&mut self, cluster: Option<&Replica>) -> Vec<String> {
        if let Some(cluster) = cluster {
            self.look_at(cluster);
            self.balance(&cluster.view());
            self.order();
        }
        self.broken.iter().take(5).cloned().collect()
    }
}

impl Books {
    /// A message without a `250` is known by its subject.
    pub(super) fn number_of(&self, view: &dyn KvRead, id: MessageId) -> usize {
        let known = self
            .messages
            .iter()
            .position(|message| message.id == Some(id));
        known.unwrap_or_else(|| {
            let finished = query::finished(view, &domain(), None, ALL).unwrap();
            let summary = match finished.into_iter().find(|it| it.message == id) {
                Some(finished) => finished.summary,
                None => query::envelope(view, id).unwrap().unwrap().summary,
            };
            let subject = summary.expect("a summary").subject;
            subject.strip_prefix(SUBJECT).unwrap().parse().unwrap()
        })
    }

    fn expect(&mut self, expect: bool, what: impl FnOnce() -> String) {
        if !expect {
            self.broken.insert(what());
        }
    }

    /// What must be true in every state: each fate has its reason, and the views agree.
    pub(super) fn look_at(&mut self, cluster: &Replica) {
        let view = cluster.view();
        for mail in query::finished(&view, &domain(), None, ALL).unwrap() {
            for to in mail
                .recipients
                .iter()
                .filter(|it| it.fate != Fate::Delivered)
            {
                let who = (self.number_of(&view, mail.message), to.address.clone());
                let is_right = self.is_right(&view, &who, to, &mail);
                self.expect(is_right, || format!("{who:?} has a wrong end: {mail:?}"));
                self.finished.insert(who);
            }
        }
        let tally = mail_search::tally(&view, &domain()).unwrap();
        for state in State::OPEN.into_iter().chain(State::FINISHED) {
            let counted = tally.in_state(state);
            let listed = listed(&view, state).0;
            self.expect(counted == listed, || {
                format!("{counted} messages count as {state:?}, and the list has {listed}")
            });
        }
    }

    fn is_right(&self, view: &dyn KvRead, who: &Who, to: &Ended, mail: &Finished) -> bool {
        let message = &self.messages[who.0];
        let is_early = message.is_protected && to.at < mail.received_at.plus(GRACE_TIME);
        let (cause, may_be_evicted) = match to.fate {
            Fate::Delivered => return true,
            Fate::Discarded { .. } => {
                // The recipients share a row, and the copy of an earlier one may have been evicted.
                let is_of_another = self.deleted.contains(who)
                    && mail
                        .recipients
                        .iter()
                        .any(|it| it.at < to.at && it.fate.state() != State::Discarded);
                return self.ended_by_hand.contains(who)
                    && (mail.content != Content::Evicted || is_of_another);
            }
            Fate::Bounced { cause, is_notified } => {
                let has_notice = self
                    .notices
                    .get(&who.0)
                    .is_some_and(|it| it.contains(&who.1));
                let is_dsn_pending = query::pending_dsn(view, mail.message, Kind::Failed)
                    .unwrap()
                    .is_some()
                    || !query::reports(view, None, 1).unwrap().is_empty();
                if message.proof == Proof::Forged
                    || !if is_notified {
                        has_notice
                    } else {
                        is_dsn_pending
                    }
                {
                    return false;
                }
                (cause, is_notified)
            }
            Fate::Dropped { cause, why } => {
                let has_reason = match why {
                    Silence::Forged => message.proof == Proof::Forged,
                    Silence::Spam => message.proof == Proof::Unknown && message.is_spam,
                    Silence::Unreachable => message.from.starts_with("unreachable@"),
                    Silence::NullSender | Silence::NotWanted | Silence::DeliveredBefore => false,
                };
                if !has_reason {
                    return false;
                }
                (cause, false)
            }
        };
        let is_restorable = match mail.content {
            Content::Kept { .. } => true,
            Content::Evicted => self.has_evicted && (may_be_evicted || cause == Cause::Refused),
            Content::Removed => false,
        };
        is_restorable && !(cause == Cause::Expired && is_early)
    }

    /// Each acknowledged recipient is open, delivered, or listed with its fate, and the counts say the same.
    fn balance(&mut self, view: &dyn KvRead) {
        let in_states = |states: &[State]| -> BTreeSet<Who> {
            let all = states.iter().flat_map(|state| listed(view, *state).1);
            all.map(|(id, to)| (self.number_of(view, id), to)).collect()
        };
        let open = in_states(&State::OPEN);
        let undelivered = in_states(&State::UNDELIVERED);
        let mut acknowledged = 0;
        let mut unanswered = 0;
        let mut broken = Vec::new();
        for (number, message) in self.messages.iter().enumerate() {
            for who in message.to.iter().map(|to| (number, to.clone())) {
                let has_arrived = self.arrived.contains(&who);
                let is_known = has_arrived || open.contains(&who) || undelivered.contains(&who);
                match message.answer {
                    Answer::None => unanswered += 1,
                    Answer::Accepted => acknowledged += 1,
                    Answer::Refused if is_known => {
                        broken.push(format!("{who:?} was refused, and kept"))
                    }
                    Answer::Refused => {}
                }
                if message.answer == Answer::Accepted && !is_known {
                    broken.push(format!("{who:?} has ended unseen"));
                }
                if self.redelivered.contains(&who) && !has_arrived {
                    broken.push(format!("{who:?} was redelivered, and has not arrived"));
                }
            }
        }
        self.broken.extend(broken);
        let this = Month::containing(query::now(view).unwrap());
        let months = (0..USAGE_MONTHS)
            .flat_map(|back| query::usage(view, &domain(), this.back(back)).unwrap());
        let (ended, reopened) = months.fold((0, 0), |(ended, reopened), usage| {
            let it = usage.fates;
            (
                ended + it.delivered + it.bounced + it.dropped + it.discarded,
                reopened + it.reopened,
            )
        });
        let counted = open.len() as u64 + ended - reopened;
        self.expect((acknowledged..=acknowledged + unanswered).contains(&counted), || {
            format!("the usage accounts for {counted} recipients, and {acknowledged} were acknowledged")
        });
    }

    /// The primary defers no message of a series. So only one that had left the queue may be overtaken, or one that was
    /// in transit when the primary died.
    fn order(&mut self) {
        let arrival = |number: usize| {
            let who = (number, self.messages[number].to[0].clone());
            let has_left = self.finished.contains(&who) || self.ended_by_hand.contains(&who);
            self.arrived
                .iter()
                .position(|it| *it == who)
                .filter(|_| !has_left)
        };
        let overtakes = |number: &usize| {
            let earlier = self.messages[*number].follows.and_then(arrival);
            earlier
                .zip(arrival(*number))
                .is_some_and(|(earlier, later)| later < earlier)
        };
        let overtaking: Vec<usize> = (0..self.messages.len()).filter(overtakes).collect();
        self.expect(overtaking.len() <= self.in_doubt_max, || {
            format!("these letters arrived before an older one of their sender: {overtaking:?}")
        });
    }
}

/// The number of rows in the list of a state, and their recipients.
fn listed(view: &dyn KvRead, state: State) -> (u64, Vec<(MessageId, String)>) {
    let search = Search::new(Rights::operator(), MailFilter::in_states([state]));
    let rows = search.oldest(view, &domain(), None, ALL).unwrap().rows;
    let recipients = rows
        .iter()
        .flat_map(|row| row.addresses().map(|to| (row.id, to.to_owned())));
    (rows.len() as u64, recipients.collect())
}
