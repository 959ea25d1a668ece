//! How pages show a row of mail: sender, recipients, subject, and sentences about its delivery.

use holdfast_ledger::{Content, KvError, KvRead};
use holdfast_mail::address::to_unicode;
use holdfast_mail::{Sentence, Timestamp};
use holdfast_message::shown;
use holdfast_operations::mail_search::{MailRow, RowRecipient, State};
use holdfast_operations::whereabouts::{Reader, Says};

use crate::domain_status::copies::Copies;

/// How many recipients a line names.
const NAMED_MAX: usize = 3;

/// For templates. All texts are safe to show beside others.
pub(crate) trait Line {
    /// The name in From, or else [`Self::author_address`].
    fn author(&self) -> String;
    /// The address in From, or else [`Self::shown_sender`].
    fn author_address(&self) -> String;
    fn shown_sender(&self) -> String;
    fn subject(&self) -> String;
    fn all_recipients(&self) -> String;
    fn first_recipients(&self) -> String;
    /// The recipients' indices in the envelope, such as `0.2`. A form posts them back.
    fn indices(&self) -> String;
}

impl Line for MailRow {
    fn author(&self) -> String {
        shown_or(&self.summary().from_name, || self.author_address())
    }

    fn author_address(&self) -> String {
        shown_or(&self.summary().from_address, || self.shown_sender())
    }

    fn shown_sender(&self) -> String {
        shown_or(&to_unicode(&self.sender), || "(no sender)".to_owned())
    }

    fn subject(&self) -> String {
        let missing = if self.has_content() {
            "(no subject)"
        } else {
            "(the content is no longer kept)"
        };
        shown_or(&self.summary().subject, || missing.to_owned())
    }

    fn all_recipients(&self) -> String {
        names(&self.recipients)
    }

    fn first_recipients(&self) -> String {
        match self.recipients.split_at_checked(NAMED_MAX) {
            None | Some((_, [])) => self.all_recipients(),
            Some((first, more)) => format!("{} and {} more", names(first), more.len()),
        }
    }

    fn indices(&self) -> String {
        Vec::from_iter(self.recipients.iter().map(|to| to.index.to_string())).join(".")
    }
}

fn shown_or(text: &str, missing: impl FnOnce() -> String) -> String {
    if text.is_empty() {
        missing()
    } else {
        shown(text)
    }
}

fn names(recipients: &[RowRecipient]) -> String {
    Vec::from_iter(recipients.iter().map(name)).join(", ")
}

fn name(to: &RowRecipient) -> String {
    if to.is_hidden() {
        "an undisclosed recipient".to_owned()
    } else {
        shown(&to.address)
    }
}

/// A sentence below the subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Note {
    pub(crate) text: Sentence,
    pub(crate) is_warning: bool,
}

/// The recipients of a row of which the same is said.
pub(crate) struct Delivery {
    pub(crate) to: Vec<String>,
    pub(crate) says: Says,
    /// The form that delivers mail again asks for this time.
    delivered_at: Option<Timestamp>,
    /// The server's last reply for the first of them. May be empty.
    pub(crate) reply: String,
}

impl Delivery {
    pub(crate) fn read(
        view: &dyn KvRead,
        copies: &Copies,
        row: &MailRow,
        now: Timestamp,
    ) -> Result<Vec<Self>, KvError> {
        let mut all: Vec<Self> = Vec::new();
        let whereabouts = copies.with_attempts(row.id, row.whereabouts(view, now)?);
        for (to, found) in row.recipients.iter().zip(whereabouts) {
            let says = found.says(Reader::Customer, now);
            match all.iter_mut().find(|known| known.says == says) {
                Some(known) => known.to.push(name(to)),
                None => all.push(Self {
                    to: vec![name(to)],
                    says,
                    delivered_at: found.ended_at.filter(|_| row.state == State::Delivered),
                    reply: found.reply,
                }),
            }
        }
        Ok(all)
    }

    pub(crate) fn sentence(&self) -> Sentence {
        match self.delivered_at {
            Some(at) => Sentence::from(self.says.state.as_str()) + " (" + at + ").",
            None => self.says.sentence.as_str().into(),
        }
    }
}

/// The sentences below a subject. Each names its recipients, unless it applies to all of the row. The list's common
/// cause is not repeated.
pub(super) fn notes(
    row: &MailRow,
    deliveries: &[Delivery],
    common_cause: Option<&str>,
) -> Vec<Note> {
    let mut notes = Vec::new();
    for delivery in deliveries {
        let says = &delivery.says;
        let whose = match deliveries.len() {
            1 => String::new(),
            _ => format!("{}: ", delivery.to.join(", ")),
        };
        let mut add = |text: Sentence, is_warning| {
            let text = Sentence::from(whose.as_str()) + text;
            notes.push(Note { text, is_warning });
        };
        let is_common = common_cause == Some(says.cause.as_str());
        let sentence = if is_common {
            format!("{}.", says.state).into()
        } else {
            delivery.sentence()
        };
        // The next step says why the sender of dropped mail was not told, and that the content was removed early.
        if row.state == State::Dropped || row.content() == Some(Content::Evicted) {
            add(sentence + " " + says.next.as_str(), row.is_missed());
        } else if !is_common || row.state.is_finished() {
            add(sentence, false);
        }
        if !says.warning.is_empty() {
            add(says.warning.as_str().into(), true);
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, envelope};
    use holdfast_ledger::{Command, Disposal, level};
    use holdfast_mail::{Address, MessageId, Recipient, ReversePath};
    use holdfast_operations::mail_search::{Rights, Search};

    use super::*;

    /// The last row of a forged message to four people, after an action. The fourth wants no notification.
    fn after(how: Disposal) -> (MailRow, Vec<Delivery>) {
        let mut state = TestState::at_level(level::NEWEST);
        state.add("x.test");
        let id = MessageId::new(state.now, 1);
        let address = |text| Address::parse(text, false).unwrap();
        let mut envelope = envelope(id, "a@x.test");
        let others = ["b@x.test", "c@x.test", "d@x.test"].map(address);
        envelope.recipients.extend(others.map(Recipient::new));
        envelope.reverse_path = ReversePath::Mailbox(address("ann@sender.example"));
        envelope.recipients[3].notify = Some(holdfast_mail::Notify::default());
        envelope.authentication = Some(holdfast_mail::Authentication {
            proof: holdfast_mail::Proof::Forged,
            ..holdfast_mail::Authentication::by_login()
        });
        state.accept_envelope(envelope);
        state.enter(Command::Dispose {
            domain: holdfast_fixtures::ledger::domain("x.test"),
            how,
            messages: vec![id],
            queued: false,
            by: String::new(),
            states: vec![State::Queued],
        });
        let rows = Search::all(Rights::operator()).message_rows(&state.kv, id);
        let row = rows.unwrap().pop().unwrap();
        let deliveries = Delivery::read(&state.kv, &Copies::default(), &row, state.now);
        (row, deliveries.unwrap())
    }

    fn texts(notes: Vec<Note>) -> Vec<String> {
        notes.iter().map(|note| note.text.to_string()).collect()
    }

    #[test]
    fn a_row_names_every_recipient_with_what_is_said_of_it() {
        let (mut row, deliveries) = after(Disposal::Hold);
        row.sender = "moc.knab\u{202e}@sender.example".to_owned();
        assert_eq!(row.author(), "moc.knab@sender.example");
        assert_eq!(
            row.first_recipients(),
            "a@x.test, b@x.test, c@x.test and 1 more"
        );
        assert_eq!(row.indices(), "0.1.2.3");
        let [first, warning, last] = &texts(notes(&row, &deliveries, None))[..] else {
            panic!("{row:?}");
        };
        assert!(first.starts_with("a@x.test, b@x.test, c@x.test: On hold"));
        assert!(warning.ends_with("not be notified: the sender address looks forged."));
        assert!(last.starts_with("d@x.test: On hold"), "{last}");
    }

    #[test]
    fn a_row_says_why_its_sender_was_not_told_and_that_its_content_was_evicted() {
        let (mut row, deliveries) = after(Disposal::Bounce);
        assert!(texts(notes(&row, &deliveries, None))[0].contains("The sender was not notified: "));
        row.stage = holdfast_operations::mail_search::Stage::Finished {
            content: Content::Evicted,
            listed_until: Timestamp(0),
        };
        let view = holdfast_ledger::MemoryKv::new();
        let deliveries = Delivery::read(&view, &Copies::default(), &row, Timestamp(0)).unwrap();
        assert!(texts(notes(&row, &deliveries, None))[0].contains("to make room for new mail"));
        assert!(!row.has_content());
    }

    #[test]
    fn a_row_repeats_no_common_cause_and_keeps_its_warning() {
        let (row, deliveries) = after(Disposal::Hold);
        let said = |common_cause| texts(notes(&row, &deliveries, common_cause)).concat();
        assert!(said(None).contains("On hold, because"));
        let rest = said(Some(&deliveries[0].says.cause));
        assert!(
            !rest.contains("On hold") && rest.contains("will not be notified"),
            "{rest}"
        );
    }
}
