//! The fields of the form, and the messages that they find.

use std::collections::BTreeSet;

use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::MessageId;
use holdfast_mail::typed::{self, AddressPattern};
use holdfast_operations::Error;
use holdfast_operations::mail_search::{MailDescription, MailFilter, Rights, Search, all_states};
use holdfast_reports::trace::{self, Case};
use holdfast_reports::{MailTraceReply, MailTraceRequest, plain};

/// How far back a search goes: the value in the form, its name, and hours. 0: as far as the history goes.
pub(super) const PERIODS: [(&str, &str, u64); 4] = [
    ("1d", "Last day", 24),
    ("1h", "Last hour", 1),
    ("7d", "Last 7 days", 7 * 24),
    ("all", "All that is kept", 0),
];

#[derive(Clone, Default, serde::Deserialize)]
#[serde(default)]
pub(in crate::console) struct TraceQuery {
    pub(super) id: String,
    pub(super) from: String,
    pub(super) to: String,
    pub(super) words: String,
    pub(super) period: String,
}

/// The messages that match, and the trace that they are from.
///
/// A Message-ID looks like an address. So a text moves to the field in which it finds mail. An id and words are not
/// combined, because words cannot find all mail that an id finds. `notes` says which of the two was used.
pub(super) async fn find(
    cluster: &Cluster,
    query: &mut TraceQuery,
    finds_subjects: bool,
    notes: &mut Vec<String>,
) -> Result<(Vec<Case>, MailTraceReply), Error> {
    let has_words = !query.words.is_empty();
    if !has_words || !query.id.is_empty() {
        let reply = trace::trace(cluster.clone(), &query.request()).await?;
        let is_found = !reply.story.is_empty() || query.names_listed_mail(&cluster.view())?;
        if !has_words && !is_found {
            let others = query.with_id_as_address();
            let moved = first_with_mail(cluster, query, others).await?;
            return Ok(with_cases(moved.unwrap_or(reply)));
        }
        if is_found {
            notes.extend(
                has_words.then(|| "The ID has found mail, so the words were not used.".to_owned()),
            );
            return Ok(with_cases(reply));
        }
        let id = plain(&std::mem::take(&mut query.id));
        notes.push(format!(
            "The ID {id} has found no mail, so only the other fields were used."
        ));
    }
    let others = Vec::from_iter(query.with_words_as_id());
    match first_with_mail(cluster, query, others).await? {
        Some(reply) => Ok(with_cases(reply)),
        None => find_words(cluster, query, finds_subjects).await,
    }
}

/// Replaces the query by the first of `others` that finds mail, and returns its trace.
async fn first_with_mail(
    cluster: &Cluster,
    query: &mut TraceQuery,
    others: Vec<TraceQuery>,
) -> Result<Option<MailTraceReply>, Error> {
    for other in others {
        let reply = trace::trace(cluster.clone(), &other.request()).await?;
        if !reply.story.is_empty() {
            *query = other;
            return Ok(Some(reply));
        }
    }
    Ok(None)
}

fn with_cases(reply: MailTraceReply) -> (Vec<Case>, MailTraceReply) {
    (trace::cases(&reply.story), reply)
}

/// The history has no header, so words find only queued and finished mail.
async fn find_words(
    cluster: &Cluster,
    query: &TraceQuery,
    with_subject: bool,
) -> Result<(Vec<Case>, MailTraceReply), Error> {
    let filter = MailFilter {
        from: AddressPattern::new(&query.from),
        to: AddressPattern::new(&query.to),
        description: MailDescription::of_operator(&query.words, with_subject, BTreeSet::new())?,
        with_subject,
        ..MailFilter::in_states(all_states())
    };
    let listed = trace::listed_mail(cluster, filter, "", &BTreeSet::new()).await?;
    let reply = MailTraceReply {
        is_queue_cut: listed.is_cut,
        ..MailTraceReply::default()
    };
    Ok((listed.ids.into_iter().map(case_of).collect(), reply))
}

pub(super) fn case_of(id: MessageId) -> Case {
    Case {
        id: Some(id),
        at: id.at(),
        ..Case::default()
    }
}

impl TraceQuery {
    pub(super) fn cleaned(mut self) -> Self {
        for field in [&mut self.id, &mut self.from, &mut self.to, &mut self.words] {
            *field = field.trim().to_owned();
        }
        if self.id.is_empty() && typed::message_id_line(&self.words).is_some() {
            self.id = std::mem::take(&mut self.words);
        }
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        [&self.id, &self.from, &self.to, &self.words]
            .iter()
            .all(|it| it.is_empty())
    }

    pub(super) fn words_hint(&self) -> Option<&'static str> {
        MailDescription::display_name_hint(&self.words)
    }

    /// The id that a node has given to the message.
    pub(super) fn own_id(&self) -> Option<MessageId> {
        typed::bare(&self.id)
            .parse()
            .ok()
            .filter(|_| !self.has_message_id())
    }

    /// Whether the id is that of queued or finished mail. Its history may be gone.
    fn names_listed_mail(&self, view: &dyn KvRead) -> Result<bool, KvError> {
        let Some(id) = self.own_id() else {
            return Ok(false);
        };
        Ok(!Search::all(Rights::operator())
            .message_rows(view, id)?
            .is_empty())
    }

    /// The search that is meant if the words are a Message-ID, as `<id@host>` may be.
    fn with_words_as_id(&self) -> Option<Self> {
        MailDescription::message_id(&self.words).filter(|id| id.contains('@'))?;
        Some(Self {
            id: self.words.clone(),
            words: String::new(),
            ..self.clone()
        })
    }

    fn has_message_id(&self) -> bool {
        self.id.contains('@') || typed::message_id_line(&self.id).is_some()
    }

    /// The searches that are meant if the first field has a recipient or a sender.
    fn with_id_as_address(&self) -> Vec<Self> {
        if !self.id.contains('@') || typed::message_id_line(&self.id).is_some() {
            return Vec::new();
        }
        let empty = Self {
            period: self.period.clone(),
            ..Self::default()
        };
        let (to, from) = (self.id.clone(), self.id.clone());
        vec![
            Self {
                to,
                ..empty.clone()
            },
            Self { from, ..empty },
        ]
    }

    /// With a node's id, the other fields are ignored. A Message-ID is searched in all that is kept.
    fn request(&self) -> MailTraceRequest {
        if !self.id.is_empty() && !self.has_message_id() {
            return MailTraceRequest {
                ids: vec![self.id.clone()],
                ..MailTraceRequest::default()
            };
        }
        let period = PERIODS.into_iter().find(|(word, ..)| *word == self.period);
        let (_, _, hours) = period.unwrap_or(PERIODS[0]);
        MailTraceRequest {
            header_id: self.id.clone(),
            from: self.from.clone(),
            to: self.to.clone(),
            since_ms: if self.id.is_empty() {
                hours * 3_600_000
            } else {
                0
            },
            ..MailTraceRequest::default()
        }
    }
}
