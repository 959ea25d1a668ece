//! Refuses mail before MAIL is sent if it exceeds the primary's SIZE, or needs SMTPUTF8 and the primary lacks that.

use std::sync::Arc;

use holdfast_mail::{Recipient, ReversePath};

use super::extensions::Extensions;
use super::transaction::{RcptStatus, Transaction};
use crate::smtputf8;

/// Refuses the recipients that the message cannot be sent to.
pub(super) fn settle(transaction: &mut Transaction, offered: &Extensions) {
    let envelope = Arc::clone(&transaction.mail.envelope);
    let len = envelope.body.len;
    if let Some(max) = offered.size_max.filter(|max| len > *max) {
        let why = format!("5.3.4 the message has {len} bytes, the primary takes {max}; not sent");
        return transaction.settle(RcptStatus::Refused, &why);
    }
    if offered.smtputf8 {
        return;
    }
    let sender_has_ascii_form = match &envelope.reverse_path {
        ReversePath::Null => true,
        ReversePath::Mailbox(address) => smtputf8::ascii(address).is_some(),
    };
    refuse(transaction, "5.6.7", |recipient| {
        !sender_has_ascii_form || smtputf8::ascii(&recipient.address).is_none()
    });
}

/// Whether the header section decides if the message can be sent. The envelope does not prove it: its SMTPUTF8 may
/// only mean that the sender saw the extension offered.
pub(super) fn needs_header_check(transaction: &Transaction, offered: &Extensions) -> bool {
    let mail = &transaction.mail;
    mail.envelope.smtputf8 && !offered.smtputf8 && !mail.only_ask
}

/// Refuses a message whose header section is not ASCII, because it cannot be converted.
pub(super) fn refuse_header(transaction: &mut Transaction) {
    refuse(transaction, "5.6.9", |_| true);
}

/// Refuses each recipient for which `needs_it` is true, because the server lacks SMTPUTF8.
fn refuse(transaction: &mut Transaction, status: &str, needs_it: impl Fn(&Recipient) -> bool) {
    let mail = &transaction.mail;
    let envelope = Arc::clone(&mail.envelope);
    let recipients = mail.recipients.clone();
    for (at, index) in recipients.iter().enumerate() {
        let Some(recipient) = envelope.recipients.get(*index as usize) else {
            continue;
        };
        if let Some(domain) = recipient.address.domain().filter(|_| needs_it(recipient)) {
            let why = format!(
                "{status} the server of {domain} does not support internationalized addresses or \
                 headers (SMTPUTF8); not sent"
            );
            transaction.settle_unasked(at, RcptStatus::Refused, &why);
        }
    }
}
