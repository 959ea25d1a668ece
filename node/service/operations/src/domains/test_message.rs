//! Sends a test message through the cluster to one mailbox of a domain, and reports the primary's reply.
//!
//! The message is accepted like any other, and the node with the domain's lease delivers it. It has the null sender, so
//! that no notification is sent about it. If the domain is allowed inboxes, a second one follows with the mailbox as
//! its sender, like mail written in an inbox. If the primary does not accept that one, it is removed again.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::acceptor::{self, NotAccepted, Sender};
use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_context::{Cluster, history};
use holdfast_ledger::customers::inbox::Reading;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{Command, Disposal, KvError, KvRead};
use holdfast_mail::{
    Address, Authentication, BodyRef, BodyType, Envelope, MessageId, Notify, Recipient,
    ReversePath, Timestamp,
};
use holdfast_system::spawn;
use tokio::time::{Instant, sleep, timeout};

use crate::audit::{commit, deadline};
use crate::mail_search::{MailRow, Search, State};
use crate::provider::brand::Branding;
use crate::{Error, Person};

const ACCEPT_TIME_MAX: Duration = Duration::from_secs(15);

const ANSWER_TIME_MAX: Duration = Duration::from_secs(40);

/// A primary that is known to be down gets less time.
const DOWN_TIME_MAX: Duration = Duration::from_secs(8);

/// How long a node may take to write the answer into its history.
const HISTORY_TIME_MAX: Duration = Duration::from_secs(5);

const POLL_EVERY: Duration = Duration::from_millis(250);

/// The search for the answer allows for this difference between the nodes' clocks.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Outcome {
    Accepted,
    /// The primary refuses the message (5xx).
    Refused,
    /// The message is queued, and is tried again.
    Queued,
    /// The message has left the cluster, and no node that answers knows what the primary said.
    Unknown,
}

impl Outcome {
    /// The word for programs.
    pub fn word(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tested {
    pub message: MessageId,
    pub outcome: Outcome,
    /// The primary's reply, or why there is none.
    pub reply: String,
    /// The address of the server that answered; empty: none did.
    pub server: String,
    /// The node that delivered it; empty: not known.
    pub node: String,
}

/// Sends a message to a mailbox of the domain, and waits for the answer.
pub fn send<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    record: &'a DomainRecord,
    mailbox: &'a str,
) -> BoxFuture<'a, Result<Tested, Error>> {
    Box::pin(async move {
        let to = recipient(&cluster.view(), record, mailbox)?;
        if !cluster.has_quorum() {
            return Err(Error::unavailable(
                "this backup server accepts no mail now, because it reaches too few of the others",
            ));
        }
        let mut tested = send_one(cluster, record, &to, Writer::External).await?;
        let id = tested.message;
        let may_write = query::policy(&cluster.view(), &record.name)?.inboxes != Reading::Forbidden;
        if tested.outcome == Outcome::Accepted && may_write {
            let own = send_one(cluster, record, &to, Writer::Internal).await?;
            if matches!(own.outcome, Outcome::Refused | Outcome::Queued) {
                remove(cluster, person, record, own.message).await?;
            }
            if own.outcome == Outcome::Refused {
                let reply = format!(
                    "it accepts mail from outside, but not what your own users write here: {}",
                    own.reply
                );
                tested = Tested { reply, ..own };
            }
        }
        person
            .notes(cluster, format!("test message {id} sent to {mailbox}"))
            .await;
        Ok(tested)
    })
}

/// The kind of sender that a test message imitates: an external one, or a person in the domain itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writer {
    External,
    Internal,
}

async fn send_one(
    cluster: &Cluster,
    record: &DomainRecord,
    to: &Address,
    writer: Writer,
) -> Result<Tested, Error> {
    let host = cluster.me().smtp_name.clone();
    let to = to.clone();
    let branding = Branding::read(&cluster.view())?;
    let mut draft = cluster.acceptor().begin();
    let id = draft.id();
    let at = cluster.time();
    let written = draft.write(Bytes::from(text(&branding, &host, &to, writer, id, at)));
    written.map_err(|error| Error::from(NotAccepted::NotStored(error)))?;
    // The commit has its own task, so that it finishes even if the request is cancelled.
    let commit = draft.commit(Sender::default(), move |body| {
        envelope(&host, to, writer, body, at)
    });
    let outcome = timeout(ACCEPT_TIME_MAX, spawn(commit)).await;
    let outcome = outcome.ok().and_then(Result::ok);
    accepted(outcome.unwrap_or_else(|| acceptor::Outcome::Unknown("no answer in time".into())))?;
    Ok(wait(cluster, record, id, writer).await?)
}

/// Deletes a test message that the primary did not accept. A customer who never uses the inboxes must not have a domain
/// that is red for days.
async fn remove(
    cluster: &Cluster,
    person: &Person,
    record: &DomainRecord,
    id: MessageId,
) -> Result<(), Error> {
    for how in [Disposal::Discard, Disposal::Purge] {
        let dispose = Command::Dispose {
            domain: record.name.clone(),
            how,
            messages: vec![id],
            queued: how == Disposal::Discard,
            by: person.who.clone(),
            states: Vec::new(),
        };
        commit(cluster, dispose, deadline()).await?;
    }
    Ok(())
}

fn accepted(outcome: acceptor::Outcome) -> Result<(), Error> {
    match outcome {
        acceptor::Outcome::Accepted(_) => Ok(()),
        acceptor::Outcome::Refused(why) => {
            let error = Error::conflict(format!("the cluster did not accept the message: {why}"));
            let why = Error::from(why);
            let brief = Some(format!(
                "the message was not accepted: {}",
                why.for_customers()
            ));
            Err(Error { brief, ..error })
        }
        acceptor::Outcome::Unknown(why) => Err(Error::in_doubt(format!(
            "it is not known whether the message was accepted: {why}"
        ))),
    }
}

/// The mailbox's address, if the cluster takes mail for it.
fn recipient(view: &dyn KvRead, record: &DomainRecord, text: &str) -> Result<Address, Error> {
    let domain = record.name.to_unicode();
    let to = Address::parse(text.trim(), true).map_err(|_| {
        Error::conflict(format!(
            "{text:?} is not an address, such as postmaster@{domain}"
        ))
    })?;
    let its_domain = to.domain().map(|name| names::stored(view, name));
    let its_domain = its_domain.transpose()?;
    if its_domain.as_ref() != Some(&record.name) {
        return Err(Error::conflict(format!(
            "{} is not in {domain}",
            to.to_unicode()
        )));
    }
    if !query::takes_mail_for(view, &record.name, to.local())? {
        return Err(Error::conflict(format!(
            "{} is not a recipient of the domain: mail for it is refused. Name another mailbox, or add this one to the \
             recipients",
            to.to_unicode()
        )));
    }
    Ok(to)
}

fn text(
    branding: &Branding,
    host: &str,
    to: &Address,
    writer: Writer,
    id: MessageId,
    at: Timestamp,
) -> Vec<u8> {
    let (subject, from) = match writer {
        Writer::External => (
            "Test of your backup mail servers",
            format!("postmaster@{host}"),
        ),
        Writer::Internal => (
            "Test of mail that your users write in an outage",
            to.to_string(),
        ),
    };
    let header = format!(
        "Date: {}\r\nFrom: {} <{from}>\r\nTo: <{to}>\r\nMessage-ID: <{id}@{host}>\r\n\
         Subject: {subject}\r\nAuto-Submitted: auto-generated\r\n",
        at.rfc5322(),
        branding.sender("Backup mail server")
    );
    let paragraphs = [
        "This message came to you through your backup mail servers.",
        "If it is in your inbox, your mail server knows them.",
    ];
    [
        header.into_bytes(),
        branding.body(subject, &paragraphs.map(|text| text.to_owned().into())),
    ]
    .concat()
}

fn envelope(host: &str, to: Address, writer: Writer, body: BodyRef, at: Timestamp) -> Envelope {
    let is_own = writer == Writer::Internal;
    let recipient = Recipient {
        notify: is_own.then(Notify::default),
        ..Recipient::new(to.clone())
    };
    Envelope {
        reverse_path: if is_own {
            ReversePath::Mailbox(to.clone())
        } else {
            ReversePath::Null
        },
        authentication: is_own.then(Authentication::by_login),
        smtputf8: !to.as_str().is_ascii(),
        body_type: if to.as_str().is_ascii() {
            BodyType::SevenBit
        } else {
            BodyType::EightBitMime
        },
        received_at: at,
        helo: host.to_owned(),
        ..Envelope::new(body, vec![recipient])
    }
}

/// Waits until the message has been delivered or refused, or until waiting longer is of no use.
async fn wait(
    cluster: &Cluster,
    record: &DomainRecord,
    id: MessageId,
    writer: Writer,
) -> Result<Tested, KvError> {
    let began = Instant::now();
    loop {
        let view = cluster.view();
        let is_done = query::marked_at(&view, id)?.is_some();
        let place = Search::open_for_operator()
            .message_rows(&view, id)?
            .into_iter()
            .next();
        let entry = place.as_ref().and_then(MailRow::queue_entry);
        let is_done = is_done || place.is_none() && !query::finished_message(&view, id)?.is_empty();
        // Mail that was written in the domain's own name stays queued after a 5xx reply.
        let is_kept =
            writer == Writer::Internal && entry.is_some_and(|it| it.last_reply.starts_with('5'));
        let is_refused = is_kept
            || place
                .as_ref()
                .is_some_and(|row| row.state == State::Refused);
        let down = query::reach(&view, &record.name)?.and_then(|reach| reach.down);
        let wait_max = match down {
            Some(_) => DOWN_TIME_MAX,
            None => ANSWER_TIME_MAX,
        };
        if !is_done && !is_refused && began.elapsed() < wait_max {
            sleep(POLL_EVERY).await;
            continue;
        }
        let answered = is_done || entry.is_some_and(|it| it.attempts > 0);
        let answer = if answered {
            last_answer(cluster, id).await
        } else {
            None
        };
        let mut tested = Tested {
            message: id,
            outcome: if is_done {
                Outcome::Unknown
            } else {
                Outcome::Queued
            },
            reply: down.unwrap_or_default(),
            server: String::new(),
            node: String::new(),
        };
        if let Some((node, answer)) = answer {
            tested.outcome = match answer.kind.as_str() {
                "delivered" => Outcome::Accepted,
                "rejected" => Outcome::Refused,
                _ if is_refused => Outcome::Refused,
                _ => tested.outcome,
            };
            (tested.reply, tested.server, tested.node) = (answer.text, answer.primary, node);
        }
        return Ok(tested);
    }
}

/// What a primary said last about a message, and the node that heard it.
async fn last_answer(cluster: &Cluster, id: MessageId) -> Option<(String, TraceEvent)> {
    let asked = TraceRequest {
        messages: vec![id.to_bytes().to_vec().into()],
        since_ms: id.at().0.saturating_sub(CLOCK_SKEW_MAX_MS),
        ..TraceRequest::default()
    };
    let until = Instant::now() + HISTORY_TIME_MAX;
    loop {
        let mut answers = Vec::new();
        for seen in cluster.trace_everywhere(&asked, &[]).await {
            let found = seen.reply.map(|reply| reply.found).unwrap_or_default();
            let found = found.into_iter().filter(history::is_answer);
            answers.extend(found.map(|answer| (seen.node.clone(), answer)));
        }
        let last = answers.into_iter().max_by_key(|(_, answer)| answer.at_ms);
        if last.is_some() || Instant::now() >= until {
            return last;
        }
        sleep(POLL_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_is_plain_and_no_notification_is_sent_about_it() {
        let to = Address::parse("joe@a.example", false).unwrap();
        let id = MessageId::new(Timestamp(1), 2);
        let text = text(
            &Branding::default(),
            "mx1.ours.example",
            &to,
            Writer::External,
            id,
            Timestamp(1_709_210_096_789),
        );
        let text = String::from_utf8(text).unwrap();
        assert!(text.is_ascii() && text.contains("\r\n\r\n"));
        assert!(text.lines().all(|line| line.len() <= 78), "{text}");
        for line in [
            "Date: Thu, 29 Feb 2024 12:34:56 +0000",
            "To: <joe@a.example>",
            "Auto-Submitted: auto-generated",
        ] {
            assert!(text.lines().any(|it| it == line), "{line}: {text}");
        }
        let body = BodyRef {
            id,
            len: text.len() as u64,
            digest: [0; 32],
        };
        let envelope = envelope("mx1.ours.example", to, Writer::External, body, Timestamp(1));
        assert_eq!(envelope.reverse_path, ReversePath::Null);
        assert_eq!(envelope.id, id);
        assert!(!envelope.smtputf8);
    }

    #[test]
    fn a_message_that_had_no_effect_is_not_called_unknown() {
        let why = || "no leader".to_owned();
        let refused = acceptor::Outcome::Refused(NotAccepted::NotProposed(why()));
        let refused = accepted(refused).unwrap_err();
        assert_eq!(
            refused.why,
            "the cluster did not accept the message: no leader"
        );
        let unknown = accepted(acceptor::Outcome::Unknown(why())).unwrap_err();
        assert!(unknown.why.contains("not known"));
    }
}
