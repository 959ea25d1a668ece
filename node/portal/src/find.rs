//! Searches a domain's mail, open or finished, also by subject.

use std::time::Duration;

use holdfast_ledger::{KvError, KvRead, Seq, query};
use holdfast_mail::address::has_part;
use holdfast_mail::{BodyRef, Domain, MessageId, Timestamp, header_fields};
use holdfast_node::mail_search::{self, Listed, State, Wanted, finished};
use mail_parser::MessageParser;
use tokio::time::{Instant, timeout_at};

use super::Portal;

/// The time for reading subjects. A body that is still on its way to this node is shown without a subject. A search that
/// takes longer ends early, and the customer can continue it.
const SUBJECTS_TIME_MAX: Duration = Duration::from_secs(2);

/// Messages that a search reads at a time.
const SEARCHED_AT_ONCE: usize = 100;

const SUBJECT_CHARACTERS_MAX: usize = 200;

pub(super) struct Search {
    /// Its states are all open, or all finished.
    pub(super) wanted: Wanted,
    /// A part of a sender, a recipient or a subject. Upper and lower case are the same. Empty: all mail.
    pub(super) text: String,
    pub(super) after: Option<Seq>,
    pub(super) limit: usize,
}

#[derive(Default)]
pub(super) struct Found {
    /// Each row with its subject. An empty subject is missing, or could not be read.
    pub(super) mail: Vec<(Row, String)>,
    /// The `after` of the next search. `None`: there is no more mail.
    pub(super) next: Option<Seq>,
}

/// A message, with the recipients of one domain that are in one state.
pub(super) enum Row {
    Open(Box<Listed>),
    Finished(finished::Listed),
}

impl Row {
    pub(super) fn id(&self) -> MessageId {
        match self {
            Self::Open(it) => it.row.message,
            Self::Finished(it) => it.mail.message,
        }
    }

    fn seq(&self) -> Seq {
        match self {
            Self::Open(it) => it.row.seq,
            Self::Finished(it) => it.mail.seq,
        }
    }

    pub(super) fn state(&self) -> State {
        match self {
            Self::Open(it) => it.state,
            Self::Finished(it) => it.state,
        }
    }

    /// Empty: `<>`.
    pub(super) fn sender(&self) -> &str {
        match self {
            Self::Open(it) => it.envelope.reverse_path.as_str(),
            Self::Finished(it) => &it.mail.reverse_path,
        }
    }

    pub(super) fn recipients(&self) -> Vec<String> {
        match self {
            Self::Open(it) => it.recipients().collect(),
            Self::Finished(it) => {
                (it.mail.recipients.iter().map(|to| to.address.clone())).collect()
            }
        }
    }

    /// The recipients, as indices in the envelope.
    pub(super) fn positions(&self) -> Vec<u32> {
        match self {
            Self::Open(it) => it.row.pending.clone(),
            Self::Finished(it) => it.mail.recipients.iter().map(|to| to.recipient).collect(),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Open(it) => it.envelope.body.len,
            Self::Finished(it) => it.mail.len,
        }
    }

    pub(super) fn received_at(&self) -> Timestamp {
        match self {
            Self::Open(it) => it.envelope.received_at,
            Self::Finished(it) => it.mail.received_at,
        }
    }

    /// `None`: this domain does not keep the content, whatever another domain does.
    fn body(&self, view: &dyn KvRead) -> Result<Option<BodyRef>, KvError> {
        match self {
            Self::Open(it) => Ok(Some(it.envelope.body)),
            Self::Finished(it) if it.mail.has_content() => {
                Ok(query::envelope(view, it.mail.message)?.map(|envelope| envelope.body))
            }
            Self::Finished(_) => Ok(None),
        }
    }

    fn matches(&self, subject: &str, text: &str) -> bool {
        let has = |of: &str| has_part(of, text);
        text.is_empty()
            || has(self.sender())
            || has(subject)
            || self.recipients().iter().any(|recipient| has(recipient))
    }
}

/// One page of the domain's mail, in the order of acceptance.
pub(super) async fn find(
    portal: &Portal,
    domain: &Domain,
    search: &Search,
) -> Result<Found, KvError> {
    let until = Instant::now() + SUBJECTS_TIME_MAX;
    let text = search.text.trim();
    let at_once = if text.is_empty() {
        search.limit
    } else {
        SEARCHED_AT_ONCE
    };
    let mut found = Found {
        mail: Vec::new(),
        next: search.after,
    };
    loop {
        let (rows, next) = page(
            &portal.cluster.view(),
            domain,
            &search.wanted,
            found.next,
            at_once,
        )?;
        for row in rows {
            let is_full = found.mail.len() >= search.limit;
            let is_late = !text.is_empty() && Instant::now() >= until;
            // A message can be in two states, and both rows belong on the same page.
            if (is_full || is_late) && found.next != Some(row.seq()) {
                return Ok(found);
            }
            found.next = Some(row.seq());
            let subject = subject(portal, &row, until).await?;
            if row.matches(&subject, text) {
                found.mail.push((row, subject));
            }
        }
        found.next = next;
        let is_full = found.mail.len() >= search.limit;
        if next.is_none() || is_full || Instant::now() >= until {
            return Ok(found);
        }
    }
}

fn page(
    view: &dyn KvRead,
    domain: &Domain,
    wanted: &Wanted,
    after: Option<Seq>,
    limit: usize,
) -> Result<(Vec<Row>, Option<Seq>), KvError> {
    if wanted.states.iter().any(|state| state.is_finished()) {
        let page = finished::page(view, domain, wanted, after, limit)?;
        return Ok((
            page.mail.into_iter().map(Row::Finished).collect(),
            page.next,
        ));
    }
    let page = mail_search::page(view, domain, wanted, after, limit)?;
    let rows = page.mail.into_iter().map(Box::new).map(Row::Open);
    Ok((rows.collect(), page.next))
}

/// The domain's rows of these messages, in all states.
pub(super) fn rows(
    view: &dyn KvRead,
    domain: &Domain,
    ids: &[MessageId],
) -> Result<Vec<Row>, KvError> {
    let mut rows = Vec::new();
    for id in ids {
        let open = mail_search::places(view, *id)?.into_iter();
        let ended = finished::places(view, *id)?.into_iter();
        let all = (open.map(|(of, mail)| (of, Row::Open(Box::new(mail)))))
            .chain(ended.map(|(of, mail)| (of, Row::Finished(mail))));
        rows.extend(all.filter(|(of, _)| of == domain).map(|(_, row)| row));
    }
    Ok(rows)
}

pub(super) async fn with_subjects(
    portal: &Portal,
    rows: Vec<Row>,
) -> Result<Vec<(Row, String)>, KvError> {
    let until = Instant::now() + SUBJECTS_TIME_MAX;
    let mut found = Vec::new();
    for row in rows {
        let subject = subject(portal, &row, until).await?;
        found.push((row, subject));
    }
    Ok(found)
}

async fn subject(portal: &Portal, row: &Row, until: Instant) -> Result<String, KvError> {
    let Some(body) = row.body(&portal.cluster.view())? else {
        return Ok(String::new());
    };
    let read = timeout_at(until, read_subject(portal, &body)).await;
    Ok(read.ok().flatten().unwrap_or_default())
}

/// Reads the subject from the first piece of the message. It has the whole header, unless the header is absurdly long.
async fn read_subject(portal: &Portal, body: &BodyRef) -> Option<String> {
    let mut reader = portal.cluster.bodies().read(body).await.ok()?;
    let piece = reader.next().await.ok()??;
    let header = header_fields::excerpt(&piece, &["Subject"]);
    let message = MessageParser::new().parse_headers(&header)?;
    let subject = shown(message.subject()?);
    Some(subject.chars().take(SUBJECT_CHARACTERS_MAX).collect())
}

/// A stranger's text, without control characters and changes of direction. They could make it look like another one.
pub(super) fn shown(text: &str) -> String {
    let turns = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.replace(|c: char| c.is_control() || turns(c), "")
}
