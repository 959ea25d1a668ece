//! `holdfast mail show`: one message's envelope, header and copies, and the state of each recipient.

use holdfast_admin_proto::{MailBody, MailFate, MailName, MailRecipient, MailShown};
use serde_json::{Value, json};

use super::{states, word_of};
use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{self, Now, Output};

pub(super) async fn run(client: &mut Client, id: String, output: Output) -> Result<(), Failure> {
    let failed = "the message cannot be shown";
    let asked = client.mail_show(MailName { id });
    let mail = client::answer(failed, asked).await?;
    output.result("message/v1", &as_json(&mail), &as_lines(&mail).join("\n"))
}

fn as_lines(mail: &MailShown) -> Vec<String> {
    let now = Now(mail.now_ms);
    let mut lines = vec![format!("Message {}", mail.id)];
    let mut say = |name: &str, value: String| {
        if !value.is_empty() {
            lines.push(format!("  {name:<10} {}", output::plain(&value)));
        }
    };
    say("received", received(mail, now));
    say("size", output::bytes(mail.bytes));
    say(
        "from",
        match mail.reverse_path.as_str() {
            "" => "<> (a notification)".to_owned(),
            path => path.to_owned(),
        },
    );
    say("account", mail.account.clone());
    say("sender", sender(mail));
    say("spam", mail.spam_status.clone());
    for header in &mail.headers {
        say(&format!("{}:", header.name), header.value.clone());
    }
    if !mail.unread.is_empty() {
        say("header", format!("not readable now: {}", mail.unread));
    }
    if !mail.only_fates {
        say("options", options(mail));
        say("stored on", bodies(&mail.bodies));
    }
    for dsn in &mail.pending_dsns {
        say(
            "notice",
            format!(
                "to the sender, not written yet: {} {}",
                dsn.kind,
                dsn.recipients.join(", ")
            ),
        );
    }
    for to in &mail.recipients {
        lines.push(String::new());
        lines.push(format!("To {}", output::plain(&to.address)));
        for line in recipient(to, now) {
            lines.push(format!("  {}", output::plain(&line)));
        }
    }
    lines
}

fn received(mail: &MailShown, now: Now) -> String {
    let at = output::rfc3339(mail.received_at_ms).unwrap_or_default();
    let age = now.age(mail.received_at_ms);
    let mut text = format!("{at} ({age} ago)");
    if !mail.client.is_empty() {
        text.push_str(&format!(" from {}", mail.client));
    }
    if !mail.helo.is_empty() {
        text.push_str(&format!(" (HELO {})", mail.helo));
    }
    text
}

/// The result of the sender check, if there was one.
fn sender(mail: &MailShown) -> String {
    let proof = match mail.proof.as_str() {
        _ if mail.authentication.is_empty() => return String::new(),
        "proven" => "authenticated",
        "dns_failed" => "not authenticated, because the DNS failed",
        "forged" => "looks forged",
        _ => "not authenticated",
    };
    format!("{proof} ({})", mail.authentication)
}

fn options(mail: &MailShown) -> String {
    let mut parameters = vec![mail.body_type.clone()];
    if mail.smtputf8 {
        parameters.push("SMTPUTF8".to_owned());
    }
    for (name, value) in [("RET", &mail.ret), ("ENVID", &mail.envid)] {
        if !value.is_empty() {
            parameters.push(format!("{name}={value}"));
        }
    }
    parameters.join(" ")
}

fn bodies(bodies: &[MailBody]) -> String {
    let names = |which: &dyn Fn(&MailBody) -> bool| {
        let names = bodies.iter().filter(|body| which(body));
        names
            .map(|body| body.node.as_str())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let has = names(&|body| body.has);
    let lacks = names(&|body| !body.has && body.error.is_empty());
    let silent = names(&|body| !body.error.is_empty());
    let mut text = if has.is_empty() {
        "no node that answered".to_owned()
    } else {
        has
    };
    if !lacks.is_empty() {
        text.push_str(&format!("; not on {lacks}"));
    }
    if !silent.is_empty() {
        text.push_str(&format!("; no answer from {silent}"));
    }
    text
}

/// The node's sentences about a recipient, and the commands that apply to it.
fn summary(to: &MailRecipient) -> Vec<String> {
    let lines = [to.says.as_str(), to.next.as_str(), commands(to)].into_iter();
    let lines = lines.filter(|line| !line.is_empty());
    lines.map(str::to_owned).collect()
}

/// What an operator can type next.
fn commands(to: &MailRecipient) -> &'static str {
    let has_content = to.kept.as_ref().is_some_and(|it| it.content_until_ms != 0);
    match (&to.fate, to.state.as_str()) {
        (Some(_), _) if !has_content => "",
        (Some(fate), _) if fate.fate == "delivered" => {
            "to send it again: `mail redeliver --delivered`"
        }
        (Some(_), _) => "to queue it again: `mail redeliver`",
        (None, "refused") => "to decide now: `mail requeue`, `bounce` or `discard`",
        (None, "kept back") if to.damaged() => "to see the damaged copies: `holdfast status`",
        (None, "kept back") => "to release it: `mail release`",
        (None, "deleted") => "to restore it: `mail undelete`",
        (None, "done") => "to see how it ended: `mail trace`",
        (None, _) => "",
    }
}

fn fate_details(fate: &MailFate) -> Vec<String> {
    let at = output::rfc3339(fate.at_ms).unwrap_or_default();
    let mut lines = vec![format!("at {at}")];
    if !fate.reply.is_empty() {
        lines.push(format!("last reply: {}", fate.reply));
    }
    if fate.missed {
        lines.push("raises an alert until it is redelivered or dismissed (`mail dismiss`)".into());
    }
    lines
}

/// One recipient's state in sentences, and then the technical details.
fn recipient(to: &MailRecipient, now: Now) -> Vec<String> {
    let mut lines = summary(to);
    if let Some(fate) = &to.fate {
        lines.extend(fate_details(fate));
        return lines;
    }
    if let Some(unnotified) = &to.unnotified {
        let why = &unnotified.says;
        lines.push(format!(
            "if it fails, the sender will not be notified: {why}"
        ));
    }
    if to.state == "held" && !to.lease_node.is_empty() {
        lines.push(match to.next_try_ms {
            0 => format!("{} delivers it", to.lease_node),
            at => format!("{} tries again {}", to.lease_node, now.when(at)),
        });
    }
    if !to.primary_down.is_empty() {
        lines.push(format!(
            "the primary cannot be reached: {}",
            to.primary_down
        ));
    }
    if to.tries > 0 {
        let tries = output::count(to.tries.into(), "attempt");
        lines.push(if to.primary_down.is_empty() {
            format!("no connection in {tries}, the last one: {}", to.why)
        } else {
            format!("no connection in {tries}")
        });
    }
    match (to.attempts, to.last_reply.as_str()) {
        (0, _) if to.state == "done" || to.tries > 0 || !to.primary_down.is_empty() => {}
        (0, _) => lines.push("no attempt yet".to_owned()),
        (attempts, reply) => {
            let attempts = output::count(attempts.into(), "attempt");
            lines.push(format!("{attempts}, last reply: {reply}"));
        }
    }
    for (name, value) in [("NOTIFY", &to.notify), ("ORCPT", &to.orcpt)] {
        if !value.is_empty() {
            lines.push(format!("{name}={value}"));
        }
    }
    lines
}

fn as_json(mail: &MailShown) -> Value {
    json!({
        "id": mail.id,
        "now": output::rfc3339(mail.now_ms),
        "from": mail.reverse_path,
        "received_at": output::rfc3339(mail.received_at_ms),
        "client": output::non_empty(&mail.client),
        "helo": output::non_empty(&mail.helo),
        "bytes": mail.bytes,
        "body_digest": mail.body_digest,
        "body_type": mail.body_type,
        "smtputf8": mail.smtputf8,
        "ret": output::non_empty(&mail.ret),
        "envid": output::non_empty(&mail.envid),
        "authentication": output::non_empty(&mail.authentication),
        "proof": output::non_empty(&mail.authentication).and(output::non_empty(&mail.proof)),
        "account": output::non_empty(&mail.account),
        "spam_status": output::non_empty(&mail.spam_status),
        "headers": mail.headers.iter().map(|header| json!({
            "name": header.name,
            "value": header.value,
        })).collect::<Vec<_>>(),
        "headers_unread": output::non_empty(&mail.unread),
        "bodies": mail.bodies.iter().map(|body| json!({
            "node": body.node,
            "has": body.error.is_empty().then_some(body.has),
            "error": output::non_empty(&body.error),
        })).collect::<Vec<_>>(),
        "owed": mail.pending_dsns.iter().map(|dsn| json!({
            "kind": dsn.kind,
            "recipients": dsn.recipients,
        })).collect::<Vec<_>>(),
        "recipients": mail.recipients.iter().map(recipient_as_json).collect::<Vec<_>>(),
    })
}

fn recipient_as_json(to: &MailRecipient) -> Value {
    let fields = json!({
        "address": to.address,
        "status": word_of(&to.state).replace(' ', "_"),
        "attempts": to.attempts,
        "last_reply": output::non_empty(&to.last_reply),
        "next_try_at": output::time(to.next_try_ms),
        "retry_at": output::time(to.retry_at_ms),
        "discard_at": output::time(to.discard_at_ms),
        "expires_at": output::time(to.expires_at_ms),
        "lease_node": output::non_empty(&to.lease_node),
        "primary_down": output::non_empty(&to.primary_down),
        "tries": to.tries,
        "why": output::non_empty(&to.why),
        "notify": output::non_empty(&to.notify),
        "orcpt": output::non_empty(&to.orcpt),
        "not_notified": to.unnotified.as_ref().map(states::unnotified_as_json),
        "fate": to.fate.as_ref().map(states::fate_as_json),
        "reason": output::non_empty(&to.reason),
        "says": output::non_empty(&to.says),
        "next": output::non_empty(&to.next),
    });
    states::with_kept(fields, to.kept.as_ref())
}

#[cfg(test)]
mod tests {
    use holdfast_admin_proto::{MailHeader, MailKept, MailUnnotified};

    use super::*;

    #[test]
    fn a_message_is_shown_in_words_and_its_text_cannot_control_the_terminal() {
        let to = |address: &str, state: &str| MailRecipient {
            address: address.to_owned(),
            state: state.to_owned(),
            ..MailRecipient::default()
        };
        let mail = MailShown {
            id: "01ABC".to_owned(),
            now_ms: 10_000_000,
            reverse_path: "a@sender.example".to_owned(),
            received_at_ms: 2_800_000,
            client: "192.0.2.1".to_owned(),
            helo: "x\u{1b}[2J".to_owned(),
            bytes: 41_200,
            body_type: "7BIT".to_owned(),
            ret: "HDRS".to_owned(),
            authentication: "mx1.example; spf=fail smtp.mailfrom=sender.example".to_owned(),
            proof: "forged".to_owned(),
            spam_status: "Yes, score=7.20 tests=zen.example".to_owned(),
            headers: vec![MailHeader {
                name: "Subject".to_owned(),
                value: "Invoice\u{9b}2J 7".to_owned(),
            }],
            bodies: vec![
                MailBody {
                    node: "n1".to_owned(),
                    has: true,
                    ..MailBody::default()
                },
                MailBody {
                    node: "n2".to_owned(),
                    ..MailBody::default()
                },
                MailBody {
                    node: "n3".to_owned(),
                    error: "no answer within 2 s".to_owned(),
                    ..MailBody::default()
                },
            ],
            recipients: vec![
                MailRecipient {
                    says: "Queued for 2 hours.".to_owned(),
                    next: "It expires in 25 hours.".to_owned(),
                    lease_node: "n2".to_owned(),
                    next_try_ms: 10_002_000,
                    expires_at_ms: 100_000_000,
                    primary_down: "connection refused".to_owned(),
                    attempts: 2,
                    last_reply: "451 later".to_owned(),
                    notify: "NEVER".to_owned(),
                    unnotified: Some(MailUnnotified {
                        says: "the sender asked for no notification".to_owned(),
                        ..MailUnnotified::default()
                    }),
                    ..to("b@example.org", "held")
                },
                MailRecipient {
                    says: "Finished.".to_owned(),
                    ..to("c@example.org", "done")
                },
                MailRecipient {
                    says: "Deleted by \u{1b}[2Jann.".to_owned(),
                    fate: Some(MailFate {
                        at_ms: 6_400_000,
                        ..MailFate::default()
                    }),
                    kept: Some(MailKept {
                        content: "gave_way".to_owned(),
                        ..MailKept::default()
                    }),
                    ..to("e@example.org", "done")
                },
                // The mail of a customer, to a domain that the cluster does not watch.
                MailRecipient {
                    says: "Queued.".to_owned(),
                    next: "The next try is in 4 minutes.".to_owned(),
                    tries: 12,
                    why: "connection refused".to_owned(),
                    next_try_ms: 10_240_000,
                    ..to("d@other.example", "held")
                },
            ],
            ..MailShown::default()
        };
        assert_eq!(
            as_lines(&mail).join("\n"),
            "\
Message 01ABC
  received   1970-01-01T00:46:40Z (2h ago) from 192.0.2.1 (HELO x [2J)
  size       41 kB
  from       a@sender.example
  sender     looks forged (mx1.example; spf=fail smtp.mailfrom=sender.example)
  spam       Yes, score=7.20 tests=zen.example
  Subject:   Invoice 2J 7
  options    7BIT RET=HDRS
  stored on  n1; not on n2; no answer from n3

To b@example.org
  Queued for 2 hours.
  It expires in 25 hours.
  if it fails, the sender will not be notified: the sender asked for no notification
  n2 tries again in 2s
  the primary cannot be reached: connection refused
  2 attempts, last reply: 451 later
  NOTIFY=NEVER

To c@example.org
  Finished.
  to see how it ended: `mail trace`

To e@example.org
  Deleted by  [2Jann.
  at 1970-01-01T01:46:40Z

To d@other.example
  Queued.
  The next try is in 4 minutes.
  no connection in 12 attempts, the last one: connection refused"
        );
    }
}
