//! Notes for the history how a command of the ledger changed messages. The node that proposed the command compares its
//! local state before and after.

use std::time::Duration;

use holdfast_ledger::query::{self, PendingDsn};
use holdfast_ledger::{KvError, KvRead, Seq};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, Envelope, MessageId, ReversePath};
use holdfast_proto::cluster::Happening;
use prometheus_client::metrics::counter::Counter;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::history;
use crate::mail_search;
use crate::mail_search::{Listed, State};
use crate::observe::activity::GivenBack;

/// How long to wait until the local state has a committed entry. Only the history needs it.
const VIEW_TIME_MAX: Duration = Duration::from_secs(2);
const VIEW_POLL: Duration = Duration::from_millis(10);

/// Notes recorded attempts. The local state must have them already.
pub(super) fn note_tried(cluster: &Cluster, domain: &Domain, tried: Vec<(MessageId, Vec<u32>)>) {
    let view = cluster.view();
    for (message, refused) in tried {
        let told = tried_one(&view, domain, message, &refused);
        match told {
            Ok(told) => {
                // If nothing is left of the message, the refusal ended it.
                let is_given_up =
                    |one: &Happening| one.kind == "given_up" || one.kind == "completed";
                if !refused.is_empty() && told.iter().any(is_given_up) {
                    let activity = cluster.activity();
                    activity.gave_back(domain, 1, GivenBack::Refused);
                }
                told.into_iter()
                    .for_each(|happening| cluster.note(happening));
            }
            Err(error) => {
                tracing::debug!(msg = %message, %error, "an attempt is missing from the history");
            }
        }
    }
}

fn tried_one(
    view: &dyn KvRead,
    domain: &Domain,
    message: MessageId,
    refused: &[u32],
) -> Result<Vec<Happening>, KvError> {
    let Some((seq, envelope)) = query::message(view, message)? else {
        return Ok(vec![history::about("completed", message)]);
    };
    if refused.is_empty() {
        return Ok(Vec::new());
    }
    let pending = query::pending_dsn(view, message, Kind::Failed)?;
    let before = seq.0.checked_sub(1).map(Seq);
    let kept = query::refused_after(view, domain, before, 1)?;
    let kept = kept.into_iter().find(|row| row.seq == seq);
    let mut told = Vec::new();
    for recipient in refused {
        let is_kept = kept
            .as_ref()
            .is_some_and(|row| row.pending.contains(recipient));
        let names_recipient = |pending: &PendingDsn| {
            pending
                .recipients
                .iter()
                .any(|who| who.recipient == *recipient)
        };
        let is_final = kept.as_ref().is_some_and(|row| row.retry_at.is_none());
        let (kind, text) = if is_kept
            && is_final
            && envelope.proof() != holdfast_mail::Proof::Proven
        {
            (
                "kept",
                "the sender may be forged and gets no notification; the message is kept until its hold is over",
            )
        } else if is_kept {
            (
                "kept",
                "the refusal does not count yet: the message is tried again, or an operator decides",
            )
        } else if pending.as_ref().is_some_and(names_recipient) {
            ("given_up", "its sender gets a notification")
        } else {
            ("given_up", "")
        };
        let to = envelope.recipients.get(*recipient as usize);
        told.push(Happening {
            to: to.map(|to| to.address.to_string()).into_iter().collect(),
            domain: domain.to_string(),
            text: text.into(),
            ..history::about(kind, message)
        });
    }
    Ok(told)
}

/// A message's places in a domain, before a review.
pub(super) struct Before {
    domain: Domain,
    message: MessageId,
    places: Vec<Listed>,
}

pub(super) fn before(
    view: &dyn KvRead,
    domain: &Domain,
    seqs: &[Seq],
) -> Result<Vec<Before>, KvError> {
    let mut found = Vec::new();
    for seq in seqs {
        let before = seq.0.checked_sub(1).map(Seq);
        let rows = [
            query::queued(view, domain, before, 1)?,
            query::refused_after(view, domain, before, 1)?,
            query::suspended(view, domain, before, 1)?,
        ];
        let row = rows.iter().flatten().find(|row| row.seq == *seq);
        if let Some(message) = row.map(|row| row.message) {
            found.push(Before {
                domain: domain.clone(),
                message,
                places: places(view, domain, message)?,
            });
        }
    }
    Ok(found)
}

fn places(view: &dyn KvRead, domain: &Domain, message: MessageId) -> Result<Vec<Listed>, KvError> {
    let all = mail_search::places(view, message)?.into_iter();
    Ok(all
        .filter(|(of, _)| of == domain)
        .map(|(_, mail)| mail)
        .collect())
}

/// Notes for the history what a committed review has changed. Counts in `dropped` the messages that were dropped because
/// their senders may be forged.
pub(super) async fn note_reviewed(cluster: &Cluster, before: Vec<Before>, dropped: &Counter) {
    let until = Instant::now() + VIEW_TIME_MAX;
    for before in before {
        loop {
            let told = reviewed(&cluster.view(), &before);
            match told {
                Ok(Some((happening, is_forged))) => {
                    if is_forged {
                        dropped.inc();
                        tracing::info!(
                            msg = %before.message,
                            domain = %before.domain,
                            "dropped without a notification: its hold is over, and its sender may be forged"
                        );
                    } else if happening.kind == "expired" {
                        let activity = cluster.activity();
                        activity.gave_back(&before.domain, 1, GivenBack::Expired);
                    }
                    cluster.note(happening);
                }
                Ok(None) if Instant::now() < until => {
                    sleep(VIEW_POLL).await;
                    continue;
                }
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(msg = %before.message, %error, "a review is missing from the history")
                }
            }
            break;
        }
    }
}

/// What happened, and whether the message was dropped because its sender may be forged. `None`: the local state has no
/// change yet.
fn reviewed(view: &dyn KvRead, before: &Before) -> Result<Option<(Happening, bool)>, KvError> {
    let after = places(view, &before.domain, before.message)?;
    let count = |places: &[Listed], state: State| -> usize {
        let of = places.iter().filter(|mail| mail.state == state);
        of.map(|mail| mail.row.pending.len()).sum()
    };
    let was = |state| count(&before.places, state);
    let is = |state| count(&after, state);
    let delay_told = |places: &[Listed]| {
        places
            .iter()
            .any(|mail| mail.state == State::Queued && mail.row.delay_told)
    };
    let mail = before.places.first();
    let may_be_forged =
        mail.is_some_and(|mail| mail.envelope.proof() != holdfast_mail::Proof::Proven);
    let mut is_forged = false;
    let (kind, text) = if was(State::Deleted) > is(State::Deleted) {
        ("dropped", "it was deleted a day ago")
    } else if is(State::Queued) > was(State::Queued) {
        ("requeued", "the refused message is tried again")
    } else if was(State::Queued) + was(State::Refused) > is(State::Queued) + is(State::Refused) {
        is_forged = may_be_forged;
        match may_be_forged {
            true => ("dropped", "its hold is over, and its sender may be forged"),
            false => ("expired", "its time is over"),
        }
    } else if delay_told(&after) && !delay_told(&before.places) {
        match may_be_forged {
            true => (
                "delayed",
                "its sender may be forged and gets no notification",
            ),
            false => ("delayed", "its sender gets a notice that it is late"),
        }
    } else {
        return Ok(None);
    };
    let happening = Happening {
        from: mail.map(|mail| mail.envelope.reverse_path.as_str().to_owned()),
        to: mail
            .map(|mail| mail.recipients().collect())
            .unwrap_or_default(),
        domain: before.domain.to_string(),
        text: text.into(),
        ..history::about(kind, before.message)
    };
    Ok(Some((happening, is_forged)))
}

/// A notification was written.
pub(super) fn written(pending: &PendingDsn, notification: &Envelope) -> Happening {
    let to = notification.recipients.iter();
    Happening {
        from: Some(ReversePath::Null.as_str().to_owned()),
        to: to.map(|to| to.address.to_string()).collect(),
        text: match pending.kind {
            Kind::Failed => "it was not delivered",
            Kind::Delayed => "it is late",
            Kind::Relayed => "it was relayed",
        }
        .into(),
        other: pending.about.to_bytes().to_vec().into(),
        bytes: notification.body.len,
        ..history::about("notified", notification.id)
    }
}
