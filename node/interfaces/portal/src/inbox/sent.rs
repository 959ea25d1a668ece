//! The delivery status of a message that was sent from one of an inbox's addresses.

use holdfast_ledger::query::{self, Progress, SENT_LATE_AFTER};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::{Address, Envelope, Notify, ReversePath, Timestamp};
use holdfast_message::shown;

use super::Visitor;
use crate::page::for_customers;
use crate::search::rows::Row;

/// How many of a domain's oldest outgoing messages [`late`] examines.
const WAITING_MAX: usize = 500;

pub(crate) struct Sent {
    pub(crate) recipients: Vec<Recipient>,
    /// The message was also addressed to this inbox, apart from the sender's copy.
    pub(crate) is_received: bool,
}

pub(crate) struct Recipient {
    pub(crate) address: String,
    pub(crate) state: State,
    pub(crate) says: String,
    /// The last reply of the recipient's server. May be empty.
    pub(crate) answer: String,
}

/// Ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Delivered,
    Waiting,
    Late,
    Failed,
}

impl State {
    /// The label on the page, which is also the class in `mail.css`.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Delivered => "Delivered",
            Self::Waiting => "Queued",
            Self::Late => "Late",
            Self::Failed => "Failed",
        }
    }
}

/// The envelope's sender, if it was authenticated and is an address of the inbox. A From field proves nothing.
fn own_sender<'e>(visitor: &Visitor, envelope: &'e Envelope) -> Option<&'e Address> {
    let ReversePath::Mailbox(sender) = &envelope.reverse_path else {
        return None;
    };
    let has_copy = envelope
        .recipients
        .iter()
        .any(|to| to.address.as_str().eq_ignore_ascii_case(sender.as_str()));
    (envelope.account.is_some() && has_copy && visitor.is_named(sender)).then_some(sender)
}

impl Sent {
    /// `None`: the inbox has only received the message.
    pub(crate) fn of(
        view: &dyn KvRead,
        visitor: &Visitor,
        row: &Row,
        now: Timestamp,
    ) -> Result<Option<Self>, KvError> {
        if !Address::from_stored(row.sender()).is_ok_and(|it| visitor.is_named(&it)) {
            return Ok(None);
        }
        let envelope = query::envelope(view, row.id())?;
        let Some((envelope, sender)) = envelope
            .as_ref()
            .and_then(|it| Some((it, own_sender(visitor, it)?)))
        else {
            return Ok(None);
        };
        let mut sent = Self {
            recipients: Vec::new(),
            is_received: false,
        };
        for (to, progress) in envelope
            .recipients
            .iter()
            .zip(query::progress(view, envelope.id)?)
        {
            if to.address != *sender || to.notify != Some(Notify::default()) {
                let is_colleague = visitor
                    .domains()
                    .any(|(domain, _)| to.address.domain() == Some(domain));
                sent.is_received |= visitor.gets(view, &to.address)?;
                sent.recipients.push(Recipient::of(
                    &to.address,
                    progress,
                    is_colleague,
                    envelope.received_at,
                    now,
                ));
            }
        }
        Ok(Some(sent))
    }

    pub(crate) fn state(&self) -> State {
        self.recipients
            .iter()
            .map(|it| it.state)
            .max()
            .unwrap_or(State::Delivered)
    }

    pub(crate) fn to(&self) -> String {
        Vec::from_iter(self.recipients.iter().map(|it| it.address.as_str())).join(", ")
    }
}

impl Recipient {
    fn of(
        address: &Address,
        progress: Progress,
        is_colleague: bool,
        sent_at: Timestamp,
        now: Timestamp,
    ) -> Self {
        let since = format!("Queued since {}", sent_at.minute());
        let (state, says, answer) = match progress {
            Progress::Delivered => (State::Delivered, "Delivered".to_owned(), String::new()),
            Progress::Waiting(_) if is_colleague => (
                State::Waiting,
                format!("{since} for your company\u{2019}s server. It can be read here meanwhile"),
                String::new(),
            ),
            Progress::Waiting(answer) if now.since(sent_at) >= SENT_LATE_AFTER => (
                State::Late,
                format!("{since}. It is tried again and again; if it is urgent, call"),
                answer,
            ),
            Progress::Waiting(answer) => (State::Waiting, since, answer),
            Progress::Failed(answer) => (
                State::Failed,
                "Failed. It is not tried again".to_owned(),
                answer,
            ),
        };
        Self {
            address: shown(&address.to_unicode()),
            state,
            says,
            answer: for_customers(&shown(&answer)),
        }
    }
}

/// Counts the inbox's messages to external domains that are queued for longer than [`SENT_LATE_AFTER`].
pub(super) fn late(view: &dyn KvRead, visitor: &Visitor, now: Timestamp) -> Result<u64, KvError> {
    let mut ids = Vec::new();
    for (domain, _) in visitor.domains() {
        let waiting = query::waiting_outside(view, domain, WAITING_MAX)?
            .into_iter()
            .map(|it| it.envelope);
        let late = waiting.take_while(|it| now.since(it.received_at) >= SENT_LATE_AFTER);
        ids.extend(
            late.filter(|it| own_sender(visitor, it).is_some())
                .map(|it| it.id),
        );
    }
    ids.dedup();
    Ok(ids.len() as u64)
}
