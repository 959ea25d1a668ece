//! `holdfast mail show`: everything about one message.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_cluster::{NodeReport, now};
use holdfast_context::Cluster;
use holdfast_ledger::{Finished, Role, query};
use holdfast_mail::dsn::{HEADER_BYTES_MAX, Kind};
use holdfast_mail::{
    BodyRef, BodyType, Domain, Envelope, MessageId, Notify, Proof, Recipient, Ret,
};
use holdfast_message::{Header, Mailbox};
use holdfast_operations::Error;
use holdfast_operations::mail_search::{MailRow, Rights, Search, State};
use holdfast_operations::whereabouts::{self, Reader, Reason};
use holdfast_reports::trace::message_id;
use holdfast_reports::{hex, status};

use super::listing;
use crate::{Call, mail};

/// How long another node may take to send the message's header.
const HEADER_TIME_MAX: Duration = Duration::from_secs(5);

/// The longest header value that is shown, characters.
const VALUE_CHARS_MAX: usize = 1000;

pub(crate) async fn show(call: &Call, text: &str) -> Result<wire::MailShown, Error> {
    let cluster = call.cluster()?;
    let id = message_id(text)?;
    let view = cluster.view();
    let finished = query::finished_message(&view, id)?;
    let unknown = || mail::unknown_message(id);
    let mut whereabouts =
        whereabouts::locate(&view, &Rights::operator(), id, cluster.time())?.ok_or_else(unknown)?;
    let Some(envelope) = query::envelope(&view, id)? else {
        let mut shown = only_fates(&finished).ok_or_else(unknown)?;
        add_sentences(&cluster, &mut shown.recipients, &whereabouts);
        return Ok(shown);
    };
    let places = Search::open_for_operator().message_rows(&view, id)?;
    let ended = ended(&finished);
    let mut recipients = Vec::new();
    let reports = cluster.reports_on_body(id).await;
    for (index, recipient) in (0..).zip(&envelope.recipients) {
        let open_row = places
            .iter()
            .find(|row| row.recipients.iter().any(|to| to.index == index));
        let mut shown = recipient_to_wire(&cluster, &reports, &envelope, recipient, open_row)?;
        if let Some(ended) = ended.get(&index) {
            shown.fate = ended.fate.clone();
            shown.kept = ended.kept.clone();
        }
        recipients.push(shown);
    }
    whereabouts.add_attempts(&reports);
    add_sentences(&cluster, &mut recipients, &whereabouts);
    let read = tokio::time::timeout(HEADER_TIME_MAX, header(&cluster, &envelope.body)).await;
    let (headers, unread) = match read {
        Ok(Ok(header)) => (headers(&header, call.role), String::new()),
        Ok(Err(why)) => (Vec::new(), why),
        Err(_) => (
            Vec::new(),
            "its content is on its way here from another node".into(),
        ),
    };
    let checked = envelope.authentication.as_ref();
    let spam_status = checked.and_then(|it| it.spam_status.clone());
    Ok(wire::MailShown {
        id: id.to_string(),
        now_ms: now().0,
        reverse_path: envelope.reverse_path.as_str().into(),
        received_at_ms: envelope.received_at.0,
        client: envelope.client.clone(),
        helo: envelope.helo.clone(),
        account: envelope.account.clone().unwrap_or_default(),
        bytes: envelope.body.len,
        body_digest: hex(&envelope.body.digest),
        body_type: match envelope.body_type {
            BodyType::SevenBit => "7BIT",
            BodyType::EightBitMime => "8BITMIME",
        }
        .into(),
        smtputf8: envelope.smtputf8,
        ret: match envelope.ret {
            None => "",
            Some(Ret::Full) => "FULL",
            Some(Ret::Headers) => "HDRS",
        }
        .into(),
        envid: envelope.envid.clone().unwrap_or_default(),
        recipients,
        headers,
        unread,
        bodies: reports.iter().map(copy_at).collect(),
        pending_dsns: pending_dsns(&cluster, &envelope)?,
        sender_proven: envelope.proof() == Proof::Authenticated,
        proof: match envelope.proof() {
            Proof::Authenticated => "proven",
            Proof::Unknown => "unknown",
            Proof::DnsFailed => "dns_failed",
            Proof::Forged => "forged",
        }
        .into(),
        only_fates: false,
        spam_status: spam_status.unwrap_or_default(),
        authentication: checked.map(|it| it.results.clone()).unwrap_or_default(),
    })
}

/// Both lists are from one view, and in the order of the envelope.
fn add_sentences(
    cluster: &Cluster,
    recipients: &mut [wire::MailRecipient],
    message: &whereabouts::Message,
) {
    for (shown, to) in recipients.iter_mut().zip(&message.recipients) {
        let says = to.says(Reader::Operator, cluster.time());
        shown.reason = to.reason.word().to_owned();
        shown.says = says.sentence;
        shown.next = says.next;
        // The row has only the last reply for any of its recipients.
        if shown.attempts > 0 && matches!(to.reason, Reason::Deferred(_) | Reason::Refused(_)) {
            shown.last_reply.clone_from(&to.reply);
        }
    }
}

/// The finished recipients, by their index in the envelope.
fn ended(finished: &[(Domain, Finished)]) -> BTreeMap<u32, wire::MailRecipient> {
    let mut all = BTreeMap::new();
    for (_, mail) in finished {
        for to in &mail.recipients {
            let shown = wire::MailRecipient {
                address: to.address.clone(),
                state: "done".into(),
                fate: Some(listing::fate(to)),
                kept: Some(listing::kept(mail.content, mail.listed_until)),
                ..wire::MailRecipient::default()
            };
            all.insert(to.recipient, shown);
        }
    }
    all
}

/// What the lists still know of a message whose envelope and content are gone.
fn only_fates(finished: &[(Domain, Finished)]) -> Option<wire::MailShown> {
    let (_, mail) = finished.first()?;
    Some(wire::MailShown {
        id: mail.message.to_string(),
        now_ms: now().0,
        reverse_path: mail.reverse_path.clone(),
        received_at_ms: mail.received_at.0,
        bytes: mail.len,
        recipients: ended(finished).into_values().collect(),
        only_fates: true,
        ..wire::MailShown::default()
    })
}

fn copy_at(report: &NodeReport) -> wire::MailBody {
    wire::MailBody {
        node: report.member.name.clone(),
        has: report.status.as_ref().is_ok_and(|status| status.has_body),
        error: report.status.as_ref().err().cloned().unwrap_or_default(),
    }
}

fn recipient_to_wire(
    cluster: &Cluster,
    reports: &[NodeReport],
    envelope: &Envelope,
    recipient: &Recipient,
    open_row: Option<&MailRow>,
) -> Result<wire::MailRecipient, Error> {
    let view = cluster.view();
    let mut shown = wire::MailRecipient {
        address: recipient.address.to_string(),
        notify: recipient.notify.map_or_else(String::new, notify),
        orcpt: recipient.orcpt.clone().unwrap_or_default(),
        state: "done".into(),
        ..wire::MailRecipient::default()
    };
    let Some((mail, row)) = open_row.and_then(|row| Some((row, row.queue_entry()?))) else {
        if let Some(report) = notification(cluster, envelope.id)? {
            shown.state = "notification".into();
            shown.attempts = report.attempts;
            shown.last_reply = report.last_reply;
            shown.next_try_ms = report.next_at.0;
            shown.expires_at_ms = report.expires_at.0;
        }
        return Ok(shown);
    };
    let domain = &mail.domain;
    shown.state = mail::state_to_wire(mail.state);
    shown.attempts = row.attempts;
    shown.last_reply = row.last_reply.clone();
    shown.damaged = Some(mail.state == State::OnHold && query::is_damaged(&view, envelope.id)?);
    shown.retry_at_ms = row.retry_at.map_or(0, |at| at.0);
    shown.discard_at_ms = row.discard_at.map_or(0, |at| at.0);
    let policy = query::policy(&view, domain)?;
    shown.expires_at_ms = mail.expires_at(&policy).map_or(0, |at| at.0);
    let unnotified = mail.unnotified().find(|(to, _)| *to == shown.address);
    shown.unnotified = unnotified.map(listing::unnotified);
    if let Some(lease) = query::lease(&view, domain)? {
        let holder = reports.iter().find(|report| report.member.id == lease.node);
        shown.lease_node = holder
            .map(|report| report.member.name.clone())
            .unwrap_or_default();
    }
    if mail.state == State::Queued {
        let tried = status::FailedTries::at_domain(reports, domain);
        shown.tries = tried.failed;
        shown.why = tried.why;
        shown.next_try_ms = tried.next_ms;
    }
    let reach = query::reach(&view, domain)?;
    shown.primary_down = reach.and_then(|reach| reach.down).unwrap_or_default();
    Ok(shown)
}

fn notification(cluster: &Cluster, id: MessageId) -> Result<Option<query::QueuedDsn>, Error> {
    let view = cluster.view();
    let Some((seq, _)) = query::message(&view, id)? else {
        return Ok(None);
    };
    let before = seq.0.checked_sub(1).map(holdfast_ledger::Seq);
    let found = query::reports(&view, before, 1)?.pop();
    Ok(found.filter(|report| report.message == id))
}

/// As in NOTIFY= (RFC 3461 section 4.1).
fn notify(notify: Notify) -> String {
    let flags = [
        (notify.success, "SUCCESS"),
        (notify.failure, "FAILURE"),
        (notify.delay, "DELAY"),
    ];
    let set = flags.into_iter().filter(|(is_set, _)| *is_set);
    let flags = Vec::from_iter(set.map(|(_, word)| word));
    if flags.is_empty() {
        "NEVER".to_owned()
    } else {
        flags.join(",")
    }
}

/// Notifications about the message that are not written yet.
fn pending_dsns(
    cluster: &Cluster,
    envelope: &Envelope,
) -> Result<Vec<wire::MailPendingDsn>, Error> {
    let mut notifications = Vec::new();
    for (kind, word) in [
        (Kind::Failed, "failed"),
        (Kind::Delayed, "delayed"),
        (Kind::Relayed, "relayed"),
    ] {
        let Some(pending) = query::pending_dsn(&cluster.view(), envelope.id, kind)? else {
            continue;
        };
        let address = |index: u32| envelope.recipients.get(index as usize);
        notifications.push(wire::MailPendingDsn {
            kind: word.into(),
            recipients: pending
                .recipients
                .iter()
                .filter_map(|who| address(who.recipient))
                .map(|to| to.address.to_string())
                .collect(),
        });
    }
    Ok(notifications)
}

/// The beginning of the message, with its header section.
async fn header(cluster: &Cluster, body: &BodyRef) -> Result<Vec<u8>, String> {
    let reader = cluster.bodies().read(body).await;
    let mut reader = reader.map_err(|error| error.to_string())?;
    let mut header = Vec::new();
    while header.len() < HEADER_BYTES_MAX && header_end(&header).is_none() {
        match reader.next().await.map_err(|error| error.to_string())? {
            Some(chunk) => header.extend_from_slice(&chunk),
            None => break,
        }
    }
    header.truncate(header_end(&header).unwrap_or(HEADER_BYTES_MAX));
    Ok(header)
}

/// Where the header ends, with the empty line behind it (RFC 5322 section 2.1).
fn header_end(text: &[u8]) -> Option<usize> {
    let end = text.windows(4).position(|four| four == b"\r\n\r\n");
    end.map(|at| at + 4)
}

/// The header fields that a mail program shows.
fn headers(header: &[u8], role: Role) -> Vec<wire::MailHeader> {
    let mut header = Header::read(header);
    if !Rights::shows_subjects_to(role) {
        header.subject.clear();
    }
    let line = |all: &[Mailbox]| Vec::from_iter(all.iter().map(Mailbox::to_string)).join(", ");
    let date = header.date.map(|at| at.rfc3339());
    let id = header.message_id.map(|id| format!("<{id}>"));
    let all = [
        ("From", line(&header.from)),
        ("To", line(&header.to)),
        ("Cc", line(&header.cc)),
        ("Reply-To", line(&header.reply_to)),
        ("Date", date.unwrap_or_default()),
        ("Subject", header.subject.clone()),
        ("Message-ID", id.unwrap_or_default()),
    ];
    let shown = |(name, value): (&str, String)| wire::MailHeader {
        name: name.into(),
        value: value.chars().take(VALUE_CHARS_MAX).collect(),
    };
    all.into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(shown)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_shown_decoded_on_one_line_and_cannot_steer_a_screen() {
        let raw = b"Received: from a\r\n\tby b\r\nFrom: =?UTF-8?Q?J=C3=BCrgen?= <j@example.com>, k@example.com\r\n\
            Subject: =?UTF-8?Q?a=1B[2Jb=C2=9B1m?=\r\n folded\r\nMessage-ID: <1@example.com>\r\n\r\nTo: nobody\r\n";
        let header = &raw[..header_end(raw).unwrap()];
        let for_operator = headers(header, Role::Operator);
        assert!(for_operator.iter().all(|it| it.name != "Subject"));
        let headers = headers(header, Role::Admin);
        let headers: Vec<(&str, &str)> = headers
            .iter()
            .map(|header| (header.name.as_str(), header.value.as_str()))
            .collect();
        assert_eq!(
            headers,
            [
                ("From", "Jürgen <j@example.com>, k@example.com"),
                ("Subject", "a [2Jb 1m folded"),
                ("Message-ID", "<1@example.com>"),
            ]
        );
    }

    #[test]
    fn notify_is_shown_as_it_was_said() {
        let some = Notify {
            failure: true,
            delay: true,
            success: false,
        };
        assert_eq!(notify(some), "FAILURE,DELAY");
        assert_eq!(notify(Notify::default()), "NEVER");
    }
}
