//! The envelope of an exported message, as header fields before its stored bytes.

use holdfast_admin_proto::MailExportEnvelope;
use jiff::Timestamp;

/// The id is always last. So a reader can tell these fields from equal ones that the sender has written.
pub(super) fn fields(envelope: &MailExportEnvelope, line_end: &str) -> String {
    let mut fields = vec![format!("Return-Path: <{}>", envelope.reverse_path)];
    let recipients = envelope.recipients.iter();
    // Not `Delivered-To`: Postfix would take that for a loop if the message is sent to it again.
    fields.extend(recipients.map(|to| format!("X-Envelope-To: <{to}>")));
    fields.push(format!("X-Holdfast-Arrived: {:.3}", arrival(envelope)));
    fields.push(format!("X-Holdfast-Id: {}", envelope.id));
    let line = |field: &String| field.replace(['\r', '\n'], " ") + line_end;
    fields.iter().map(line).collect()
}

/// The line that begins a message in an mbox (RFC 4155). Readers expect the sender as one word of ASCII.
pub(super) fn from_line(envelope: &MailExportEnvelope) -> String {
    let sender = match envelope.reverse_path.as_str() {
        "" => "MAILER-DAEMON".to_owned(),
        address => address.replace(|c: char| !c.is_ascii_graphic(), "_"),
    };
    let time = arrival(envelope).strftime("%a %b %e %H:%M:%S %Y");
    format!("From {sender} {time}\n")
}

fn arrival(envelope: &MailExportEnvelope) -> Timestamp {
    let ms = i64::try_from(envelope.received_at_ms).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
}
