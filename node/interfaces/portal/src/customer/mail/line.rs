//! Formats a message for a list: sender, recipients, subject, and sentences about its delivery.

use holdfast_ledger::{Cause, Content, Ended, Fate, Finished};
use holdfast_mail::{MessageId, Summary, Timestamp};
use holdfast_message::shown;
use holdfast_operations::mail_search::{Listed, State};

use crate::page::{bytes, day, for_customers, span_in_words};
use crate::search::rows::Row;

/// How many recipients a collapsed row shows.
const NAMED_MAX: usize = 3;

#[derive(Clone)]
pub(crate) struct Line {
    pub(crate) id: MessageId,
    pub(crate) state: State,
    /// The name in From, or else its address, or else the envelope's.
    pub(crate) from: String,
    pub(crate) address: String,
    /// The envelope's sender.
    pub(crate) sender: String,
    pub(crate) to: String,
    /// The other recipients of a row with many.
    pub(crate) more: Vec<String>,
    /// Empty: there is none, or it cannot be read.
    pub(crate) subject: String,
    pub(crate) has_attachments: bool,
    pub(crate) at: Timestamp,
    pub(crate) time: String,
    pub(crate) notes: Vec<Note>,
    /// The recipients' indices in the envelope, such as `0.2`. The form posts them back.
    pub(super) positions: String,
    pub(crate) size: String,
    /// A sentence that says when the message is tried again or removed.
    pub(crate) next: String,
    pub(crate) has_content: bool,
    pub(super) is_missed: bool,
}

/// A sentence below the subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Note {
    pub(crate) text: String,
    pub(crate) is_warning: bool,
}

impl Line {
    /// The line as an account sees it. `next_try` says when queued mail is tried again.
    pub(crate) fn of(row: &Row, summary: &Summary, next_try: &str, now: Timestamp) -> Self {
        let mut to: Vec<String> = row.recipients().iter().map(|to| shown(to)).collect();
        let more = to.split_off(to.len().min(NAMED_MAX));
        let (next, notes) = match row {
            Row::Open(mail) => (next_step(mail, next_try, now), open_notes(mail)),
            Row::Finished(it) => (kept(&it.mail, now), finished_notes(&it.mail)),
        };
        let positions: Vec<String> = row.positions().iter().map(u32::to_string).collect();
        Self {
            to: to.join(", "),
            more,
            notes,
            positions: positions.join("."),
            next,
            ..Self::personal(row, summary, now)
        }
    }

    /// The line in an inbox. It omits the other recipients, and the primary's replies, which may name them.
    pub(crate) fn personal(row: &Row, summary: &Summary, now: Timestamp) -> Self {
        let or = |text: &str, other: &str| {
            if text.is_empty() {
                other.to_owned()
            } else {
                shown(text)
            }
        };
        let sender = or(
            &holdfast_mail::address::to_unicode(row.sender()),
            "(no sender)",
        );
        let address = or(&summary.from_address, &sender);
        let at = row.received_at();
        Self {
            id: row.id(),
            state: row.state(),
            from: or(&summary.from_name, &address),
            address,
            sender,
            to: String::new(),
            more: Vec::new(),
            subject: shown(&summary.subject),
            has_attachments: summary.has_attachments,
            at,
            time: match at.minute().strip_prefix(&day(now)) {
                Some(time) => time.trim().to_owned(),
                None => day(at),
            },
            notes: Vec::new(),
            positions: String::new(),
            size: bytes(row.bytes()),
            next: String::new(),
            has_content: row.has_content(),
            is_missed: matches!(row, Row::Finished(it) if it.is_missed()),
        }
    }

    /// The label of the line's state, in a list with several states. An inbox, where `to` is empty, has its own words.
    pub(crate) fn mark(&self) -> &'static str {
        match self.state {
            State::Queued => "",
            State::Delivered if self.to.is_empty() => "In your mailbox",
            state => state.title(),
        }
    }
}

fn next_step(mail: &Listed, next_try: &str, now: Timestamp) -> String {
    match (mail.state, mail.row.discard_at, mail.row.retry_at) {
        (State::Queued, ..) => format!("Next try: {next_try}."),
        (_, Some(at), _) => format!(
            "It is removed for good in {}.",
            span_in_words(at.since(now))
        ),
        (_, _, Some(at)) => format!("Next try: in {}.", span_in_words(at.since(now))),
        (_, None, None) => "It waits until you decide.".to_owned(),
    }
}

fn kept(mail: &Finished, now: Timestamp) -> String {
    match mail.content {
        Content::Kept { until } => {
            format!(
                "It can be delivered again for {}.",
                span_in_words(until.since(now))
            )
        }
        Content::Removed | Content::Evicted => "No copy is kept.".to_owned(),
    }
}

fn open_notes(mail: &Listed) -> Vec<Note> {
    let unnotified = mail.unnotified.iter().map(|(to, why)| {
        let text = format!("If it is not delivered, the sender will not be told: {why}.");
        (to.as_str(), text, why.is_unexpected())
    });
    let mut notes: Vec<Note> = answer(&mail.row.last_reply).into_iter().collect();
    notes.extend(by_recipient(unnotified, mail.row.pending.len()));
    notes
}

fn finished_notes(mail: &Finished) -> Vec<Note> {
    let fates = mail.recipients.iter();
    let fates = fates.map(|to| (to.address.as_str(), fate_text(to), to.is_missed()));
    let mut notes = by_recipient(fates, mail.recipients.len());
    let undelivered = mail.recipients.iter().find(|to| to.fate != Fate::Delivered);
    notes.extend(undelivered.and_then(|to| answer(&to.reply)));
    if mail.content == Content::Evicted {
        notes.push(Note {
            text: "Its content was removed early, to make room for new mail.".to_owned(),
            is_warning: false,
        });
    }
    notes
}

fn answer(reply: &str) -> Option<Note> {
    (!reply.is_empty()).then(|| Note {
        text: format!("Last answer: {}", for_customers(&shown(reply))),
        is_warning: false,
    })
}

/// Merges equal notes. A note names its recipients, unless it applies to `all` recipients of the row.
fn by_recipient<'a>(
    notes_by_recipient: impl Iterator<Item = (&'a str, String, bool)>,
    all: usize,
) -> Vec<Note> {
    let mut groups: Vec<(Note, Vec<&str>)> = Vec::new();
    for (to, text, is_warning) in notes_by_recipient {
        let note = Note { text, is_warning };
        match groups.iter_mut().find(|(known, _)| *known == note) {
            Some((_, theirs)) => theirs.push(to),
            None => groups.push((note, vec![to])),
        }
    }
    let named = |(mut note, theirs): (Note, Vec<&str>)| {
        if theirs.len() < all {
            note.text = format!("{}: {}", shown(&theirs.join(", ")), note.text);
        }
        note
    };
    groups.into_iter().map(named).collect()
}

/// What became of a recipient's mail, and when.
pub(crate) fn fate_text(to: &Ended) -> String {
    let at = to.at.minute();
    let failed = |cause: &Cause| match cause {
        Cause::Refused => format!("Refused by your server, for good on {at}."),
        Cause::Expired => format!("Expired on {at}."),
        Cause::ByHand => format!("Bounced by hand on {at}."),
    };
    match &to.fate {
        Fate::Delivered => format!("Delivered on {at}."),
        Fate::Bounced { cause, is_notified } => {
            let is = if *is_notified { "was" } else { "is being" };
            format!("{} The sender {is} told.", failed(cause))
        }
        Fate::Dropped { cause, why } => {
            format!("{} The sender was not told: {why}.", failed(cause))
        }
        Fate::Discarded { by } if by.is_empty() => format!("Deleted, for good on {at}."),
        Fate::Discarded { by } => format!("Deleted by {}, for good on {at}.", shown(by)),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::{Seq, Silence};
    use holdfast_operations::mail_search::finished;

    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn dropped(recipients: &[(&str, Cause, Silence)], content: Content) -> Line {
        let ended = |(recipient, (address, cause, why)): (u32, &(&str, Cause, Silence))| Ended {
            recipient,
            address: (*address).to_owned(),
            fate: Fate::Dropped {
                cause: *cause,
                why: *why,
            },
            at: NOW,
            reply: String::new(),
            is_spam: false,
            is_dismissed: false,
        };
        let mail = Finished {
            seq: Seq(1),
            message: MessageId(1),
            reverse_path: "moc.knab\u{202e}@sender.example".to_owned(),
            received_at: NOW,
            len: 10,
            summary: None,
            recipients: (0..).zip(recipients).map(ended).collect(),
            content,
            listed_until: NOW,
        };
        let state = State::Dropped;
        let row = Row::Finished(finished::Listed { state, mail });
        Line::of(&row, &Summary::default(), "", NOW)
    }

    #[test]
    fn a_row_names_every_recipient_with_its_fate() {
        let forged = |to| (to, Cause::Expired, Silence::Forged);
        let unwanted = ("d@x", Cause::Expired, Silence::NotWanted);
        let until = Timestamp(NOW.0 + 7_200_000);
        let recipients = [forged("a@x"), forged("b@x"), forged("c@x"), unwanted];
        let line = dropped(&recipients, Content::Kept { until });
        assert_eq!(line.from, "moc.knab@sender.example");
        assert_eq!(
            (&*line.to, &line.more[..]),
            ("a@x, b@x, c@x", &["d@x".to_owned()][..])
        );
        assert_eq!(
            (&*line.positions, &*line.next),
            ("0.1.2.3", "It can be delivered again for 2 hours.")
        );
        let notes: Vec<_> = line
            .notes
            .iter()
            .map(|it| (&*it.text, it.is_warning))
            .collect();
        assert_eq!(
            notes,
            [
                (
                    "a@x, b@x, c@x: Expired on 2027-01-15 08:00 UTC. The sender was not told: the sender address \
                     looks forged.",
                    true
                ),
                (
                    "d@x: Expired on 2027-01-15 08:00 UTC. The sender was not told: the sender asked for no \
                     notification.",
                    false
                ),
            ]
        );
        assert!(line.is_missed && line.has_content);
    }

    #[test]
    fn a_row_says_that_its_content_was_evicted() {
        let line = dropped(&[("a@x", Cause::Refused, Silence::Spam)], Content::Evicted);
        assert_eq!(line.next, "No copy is kept.");
        assert!(line.notes[0].text.starts_with("Refused by your server"));
        assert!(line.notes[1].text.contains("to make room for new mail"));
        assert!(!line.is_missed && !line.has_content);
    }
}
