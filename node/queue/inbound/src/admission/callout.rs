//! What the primary's replies to a callout mean, and which of them the cluster records.
//!
//! Senders choose how a name is written. An answer in the cluster's state counts for all spellings of a name, and
//! U+212A KELVIN SIGN is a spelling of `k`. But a refusal of `\u{212A}arl` is not about `karl`. So a refusal is
//! recorded only if the name has the spelling that the state has.

use std::time::Duration;

use holdfast_ledger::{Command, KvError, KvRead, Policy, query, verification_counts};
use holdfast_mail::address::LOCAL_PART_BYTES_MAX;
use holdfast_mail::answer::{MailboxState, Subject, names_unknown_mailbox};
use holdfast_mail::{Domain, NodeId, Timestamp, mutant};
use holdfast_smtp::client::{RcptStatus, RecipientResult};
use holdfast_transport::primary::recipient_rule::RefusalWait;

/// How long a primary has to get its mailboxes after an outage, a pause or a change of the primary.
const RESTORE_TIME: Duration = Duration::from_secs(24 * 3600);

/// How many cached answers are searched for a recipient that the primary has accepted.
const SEARCHED_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CalloutResult {
    /// The primary accepts the name. That shows a mailbox only if it refuses invented names.
    Known { refuses_invented: bool },
    /// There is no such mailbox.
    Unknown,
    /// The primary refuses the name, but that must not bounce mail.
    Doubted,
    /// The mailbox is full. `for_now`: the primary asks to try again.
    Full { for_now: bool },
    /// The primary did not answer, or its reply is not about the mailbox.
    NoAnswer,
    /// The primary was not asked, because it has got too many callouts.
    Limited,
}

/// The primary's replies about the recipient, and about an invented address.
pub struct CalloutReplies {
    pub name: RecipientResult,
    pub invented: Option<RecipientResult>,
}

/// One callout of the node `node`.
pub struct CalloutCase<'a> {
    pub view: &'a dyn KvRead,
    pub domain: &'a Domain,
    pub local: &'a str,
    pub node: NodeId,
    pub now: Timestamp,
}

impl CalloutCase<'_> {
    /// Whether the primary is also asked about an invented address, to find out whether it is a catch-all.
    pub fn needs_invented_name(&self) -> Result<bool, KvError> {
        let policy = query::policy(self.view, self.domain)?;
        Ok(query::cached_answer(self.view, self.domain, "")?
            .is_none_or(|known| known.at.plus(policy.yes) <= self.now))
    }

    /// The result for the recipient, and the commands that record the answers.
    pub fn judge(
        &self,
        replies: &CalloutReplies,
    ) -> Result<(CalloutResult, Vec<Command>), KvError> {
        let mut commands = Vec::new();
        let mut takes_anyone = self.cached("")?;
        if let Some(invented) =
            (replies.invented.as_ref()).filter(|it| it.fate != RcptStatus::Deferred)
        {
            let takes = invented.fate == RcptStatus::Known;
            commands.extend(self.record("", takes, &invented.reply));
            // The primary accepts every address, so its answer about one means nothing.
            if takes {
                let refuses_invented = false;
                return Ok((CalloutResult::Known { refuses_invented }, commands));
            }
            takes_anyone = Some(false);
        }
        let RecipientResult {
            fate, about, reply, ..
        } = &replies.name;
        let is_full = *about == Some(Subject::Mailbox)
            && MailboxState::from_reply(reply) == Some(MailboxState::Full);
        let result = match fate {
            RcptStatus::Known => {
                commands.extend(self.record(self.local, true, reply));
                let refuses_invented = takes_anyone == Some(false);
                CalloutResult::Known { refuses_invented }
            }
            RcptStatus::Refused => {
                let policy = query::policy(self.view, self.domain)?;
                let was_known = self.cached(self.local)? == Some(true);
                let result =
                    self.judge_refusal(&policy, reply, was_known || takes_anyone == Some(true))?;
                // Without `--recipients verify`, a refusal is cached only to replace an earlier positive answer.
                if result == CalloutResult::Unknown
                    && (policy.verify || was_known)
                    && is_lower_case(self.local)
                {
                    commands.extend(self.record(self.local, false, reply));
                }
                result
            }
            // The mailbox may have room again in a moment, so this is not recorded.
            RcptStatus::Deferred if is_full => CalloutResult::Full {
                for_now: reply.starts_with('4'),
            },
            RcptStatus::Delivered | RcptStatus::Deferred => CalloutResult::NoAnswer,
        };
        Ok((result, commands))
    }

    fn judge_refusal(
        &self,
        policy: &Policy,
        reply: &str,
        was_known: bool,
    ) -> Result<CalloutResult, KvError> {
        let (view, domain) = (self.view, self.domain);
        if !policy.verify && !names_unknown_mailbox(reply) {
            // A vague refusal is about the mailbox only if the primary accepts other callouts.
            let answers = query::cached_answers(view, domain, None, SEARCHED_MAX)?;
            return Ok(if answers.iter().any(|(_, answer)| answer.takes) {
                CalloutResult::Doubted
            } else {
                CalloutResult::NoAnswer
            });
        }
        let is_past_probation = verification_counts(
            policy.probation,
            &query::health(view, domain)?,
            query::reach(view, domain)?.as_ref(),
            was_known,
            self.now,
        );
        let counts = is_past_probation
            && (RefusalWait::from_policy(policy) != RefusalWait::Day
                || self.now.since(self.returned_at(policy)?) >= RESTORE_TIME);
        Ok(if counts || mutant("first-no-counts") {
            CalloutResult::Unknown
        } else {
            CalloutResult::Doubted
        })
    }

    /// The end of the last outage or pause, or the last change of the primary. The first primary counts too.
    fn returned_at(&self, policy: &Policy) -> Result<Timestamp, KvError> {
        let added_at = query::domain(self.view, self.domain)?.map(|it| it.created_at);
        let outage = query::outages(self.view, self.domain)?.pop();
        let outage_end = outage.map(|it| it.until.unwrap_or(self.now));
        let times = [added_at, outage_end, policy.primary_changed_at];
        Ok(times
            .into_iter()
            .flatten()
            .fold(policy.resumed_at, Timestamp::max))
    }

    fn cached(&self, name: &str) -> Result<Option<bool>, KvError> {
        Ok(query::cached_answer(self.view, self.domain, name)?.map(|it| it.takes))
    }

    fn record(&self, name: &str, takes: bool, reply: &str) -> Option<Command> {
        // The ledger does not store longer names.
        let is_kept = name.len() <= LOCAL_PART_BYTES_MAX && !(takes && mutant("yes-is-not-kept"));
        is_kept.then(|| Command::CacheAnswer {
            domain: self.domain.clone(),
            name: name.to_owned(),
            node: self.node,
            takes,
            reply: reply.to_owned(),
        })
    }
}

/// Whether the name is in lower case, as the ledger stores it.
fn is_lower_case(name: &str) -> bool {
    name.to_lowercase() == name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_no_is_learnt_of_the_spelling_that_it_was_said_of() {
        for name in ["karl", "j\u{fc}rgen", "\"a b\"", "joe+x"] {
            assert!(is_lower_case(name), "{name}");
        }
        // The last two have the KELVIN SIGN, and a letter whose lower case is longer.
        for name in ["Karl", "J\u{dc}RGEN", "\u{212a}arl", "\u{130}"] {
            assert!(!is_lower_case(name), "{name}");
        }
    }
}
