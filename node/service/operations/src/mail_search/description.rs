//! A message as a person describes it: by words of its header and envelope, or by its Message-ID.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_mail::MessageId;
use holdfast_mail::typed::{bare, field_value, message_id_line};

use super::words::{Text, Words, requires_display_name};
use super::{MailRow, Rights};
use crate::Error;

/// The default describes every message.
#[derive(Clone, Debug, Default)]
pub struct MailDescription {
    pub(super) words: Words,
    /// The messages with the typed Message-ID. The ledger has no Message-IDs, so these come from the nodes' histories.
    identified: Arc<BTreeSet<MessageId>>,
    is_only_message_id: bool,
    /// Never set for an operator, who searches all domains, and may have no right to see subjects.
    reads_content: bool,
}

impl MailDescription {
    /// What a customer has typed. Without a word, it describes every message.
    pub(super) fn of_customer(typed: &str, rights: &Rights) -> Self {
        Self {
            words: Words::new(typed),
            reads_content: !rights.is_operator(),
            ..Self::default()
        }
    }

    /// What an operator has typed, and the messages that have its [`Self::message_id`].
    ///
    /// # Errors
    /// The text has no word, so an action would change all mail. Or it is a subject, which the operator may not see.
    pub fn of_operator(
        typed: &str,
        sees_subjects: bool,
        mut identified: BTreeSet<MessageId>,
    ) -> Result<Self, Error> {
        let words = Words::all(field_value(typed, "message-id:").unwrap_or(typed));
        if words.is_empty() {
            return Err(Error::wrong(format!("{typed:?} has no word to search for")));
        }
        if words.is_only_subject() && !sees_subjects {
            return Err(Error::conflict(
                "a search for a subject needs the role admin",
            ));
        }
        // A sender can quote the id in our 250 reply.
        identified.extend(typed.trim().parse::<MessageId>());
        Ok(Self {
            words,
            identified: Arc::new(identified),
            is_only_message_id: message_id_line(typed).is_some(),
            reads_content: false,
        })
    }

    /// The Message-ID that the text may be. `<a@b>` can also be an address, so it finds both.
    pub fn message_id(typed: &str) -> Option<&str> {
        let (id, typed) = (bare(typed), typed.trim());
        let inside = typed.strip_prefix('<').and_then(|it| it.strip_suffix('>'));
        message_id_line(typed).or_else(|| inside.filter(|it| *it == id))
    }

    /// Advice for a text such as `Name <address>` that has found nothing.
    pub fn display_name_hint(typed: &str) -> Option<&'static str> {
        requires_display_name(typed).then_some(
            "The words before the address must match too, and the message may have another name. Search for the address alone.",
        )
    }

    /// Whether a subject could match, for an operator who sees subjects.
    pub fn may_be_in_subject(&self) -> bool {
        !self.is_only_message_id && self.words.may_be_in_subject()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    pub(super) fn is_for_whole_header(&self) -> bool {
        self.reads_content && !self.is_empty()
    }

    /// Whether the words may be in a part of the header that the row does not have.
    pub(super) fn may_fit_whole_header(&self, row: &MailRow) -> bool {
        self.is_for_whole_header() && row.may_have_longer_header()
    }

    pub(super) fn fits(&self, id: MessageId, text: impl FnOnce() -> Text) -> bool {
        self.is_empty()
            || self.identified.contains(&id)
            || !self.is_only_message_id && self.words.are_in(&text())
    }
}
