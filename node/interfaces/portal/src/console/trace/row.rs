//! The rows of a table of mail, which say where each recipient is.

use std::collections::BTreeMap;

use holdfast_ledger::{Content, KvError, KvRead, query};
use holdfast_mail::address::to_unicode;
use holdfast_mail::typed::AddressPattern;
use holdfast_mail::{MessageId, Timestamp};
use holdfast_operations::mail_search::{self, list_owner};
use holdfast_operations::whereabouts::{Reader, Reason, Recipient, Says, common_cause};
use holdfast_reports::plain;
use holdfast_reports::trace::Case;

use crate::console::page::encoded;

/// Those recipients of a message of which the same is said.
pub(in crate::console) struct Row {
    /// `None`: the node did not accept the mail.
    pub(in crate::console) id: Option<MessageId>,
    pub(in crate::console) at: Timestamp,
    pub(in crate::console) from: String,
    /// With its author. Empty: the reader may not see it, or the ledger does not have it.
    pub(in crate::console) subject: String,
    pub(super) to: Vec<String>,
    pub(in crate::console) colour: &'static str,
    pub(in crate::console) says: Says,
    pub(in crate::console) reply: String,
    /// The customer's domain in whose queue the recipients are. Empty: there is none.
    pub(super) domain: String,
    pub(super) is_on_hold: bool,
    /// Empty: the audit does not say it.
    pub(super) held_by: String,
    /// The command that delivers finished mail again. May be empty.
    pub(super) redelivery: &'static str,
}

/// The first of several rows that have the same cause. It stands above the table, and they do not repeat it.
pub(in crate::console) fn with_common_cause(rows: &[Row]) -> Option<&Row> {
    let cause = common_cause(rows.iter().map(|row| row.says.cause.as_str()))?;
    rows.iter().find(|row| row.says.cause == cause)
}

impl Row {
    /// The rows of the recipients whose address matches `wanted`. A notification about such mail has none of them, and
    /// is shown with its own recipient.
    pub(in crate::console) fn all_of(
        view: &dyn KvRead,
        case: &Case,
        wanted: &str,
        now: Timestamp,
    ) -> Result<Vec<Self>, KvError> {
        let wanted = AddressPattern::new(wanted);
        let is_wanted = |to: &Recipient| wanted.matches(&to.address);
        let shows_all = !case.recipients.values().any(is_wanted);
        let mut groups = BTreeMap::<_, Vec<&Recipient>>::new();
        for to in case
            .recipients
            .values()
            .filter(|to| shows_all || is_wanted(to))
        {
            let is_delivered = to.state == Some(mail_search::State::Delivered);
            let says = to.says(Reader::Operator, now);
            groups
                .entry((is_delivered, says, &to.domain, &to.reply))
                .or_default()
                .push(to);
        }
        let mut rows = Vec::new();
        for ((_, says, domain, reply), group) in groups {
            let domain = match domain {
                Some(it) if !query::is_external(view, it)? => list_owner(view, it)?.to_string(),
                _ => String::new(),
            };
            let address = |to: &&Recipient| match to.address.as_str() {
                "" => "(none named)".to_owned(),
                address => plain(&to_unicode(address)),
            };
            rows.push(Self {
                id: case.id,
                at: case.at,
                from: (case.sender.as_deref()).map_or_else(|| "(not recorded)".to_owned(), sender),
                subject: String::new(),
                to: group.iter().map(address).collect(),
                colour: colour(group[0]),
                says,
                reply: reply.clone(),
                domain,
                is_on_hold: group[0].reason == Reason::OnHold,
                held_by: String::new(),
                redelivery: match (group[0].content, group[0].reason) {
                    (Some(Content::Kept { .. }), Reason::Delivered) => {
                        "holdfast mail redeliver --delivered"
                    }
                    (Some(Content::Kept { .. }), _) => "holdfast mail redeliver",
                    _ => "",
                },
            });
        }
        Ok(rows)
    }

    pub(in crate::console) fn first_recipient(&self) -> String {
        match &self.to[..] {
            [first, _, ..] => format!("{first} and {} more", self.to.len() - 1),
            one => one.concat(),
        }
    }

    pub(in crate::console) fn has_cause_of(&self, common: &Option<&Self>) -> bool {
        common.is_some_and(|it| it.says.cause == self.says.cause)
    }

    pub(super) fn domain_link(&self) -> String {
        format!("/domains/{}", encoded(&self.domain))
    }
}

fn colour(to: &Recipient) -> &'static str {
    match to.reason {
        Reason::Delivered | Reason::Passed => "green",
        Reason::Failed(..)
        | Reason::Undelivered
        | Reason::Damaged
        | Reason::Rejected { is_final: true } => "red",
        Reason::Discarded | Reason::Deleted { .. } | Reason::Unlisted => "grey",
        _ => "yellow",
    }
}

fn sender(reverse_path: &str) -> String {
    match reverse_path {
        "" => "<>".to_owned(),
        address => plain(&to_unicode(address)),
    }
}
