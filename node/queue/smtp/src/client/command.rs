//! The commands of a mail transaction, with the parameters that the primary supports.

use std::borrow::Cow;

use holdfast_mail::{Address, BodyType, Envelope, Notify, Recipient, Ret, ReversePath};

use super::extensions::Extensions;
use crate::smtputf8;

/// `MAIL FROM:<…>` with the envelope's parameters that the primary supports.
pub(super) fn mail(envelope: &Envelope, offered: &Extensions, out: &mut Vec<u8>) {
    let from = match &envelope.reverse_path {
        ReversePath::Null => "".into(),
        ReversePath::Mailbox(address) => written(address, offered),
    };
    write(out, &["MAIL FROM:<", &from, ">"]);
    // The length of a converted message is only known at its end.
    if offered.size && !is_converted(envelope, offered) {
        write(out, &[" SIZE=", &envelope.body.len.to_string()]);
    }
    if envelope.body_type == BodyType::EightBitMime && offered.eight_bit_mime {
        write(out, &[" BODY=8BITMIME"]);
    }
    if offered.smtputf8 && (needs_smtputf8(envelope) || offered.dsn && has_utf8_orcpt(envelope)) {
        write(out, &[" SMTPUTF8"]);
    }
    if offered.dsn {
        match envelope.ret {
            Some(Ret::Full) => write(out, &[" RET=FULL"]),
            Some(Ret::Headers) => write(out, &[" RET=HDRS"]),
            None => {}
        }
        if let Some(envid) = envelope.envid.as_deref().filter(|text| is_word(text)) {
            write(out, &[" ENVID=", envid]);
        }
    }
    write(out, &["\r\n"]);
}

/// `RCPT TO:<…>`.
pub(super) fn rcpt(recipient: &Recipient, offered: &Extensions, out: &mut Vec<u8>) {
    let to = written(&recipient.address, offered);
    write(out, &["RCPT TO:<", &to, ">"]);
    if offered.dsn {
        if let Some(notify) = recipient.notify {
            write(out, &[" NOTIFY="]);
            write_notify(notify, out);
        }
        // RFC 6533 section 3: an ORCPT in UTF-8 may go only to a server with SMTPUTF8. Without ORCPT a notification
        // still names the recipient. With an ORCPT that the server refuses, the mail would not arrive.
        let fits = |text: &&str| is_word(text) && (offered.smtputf8 || text.is_ascii());
        if let Some(orcpt) = recipient.orcpt.as_deref().filter(fits) {
            write(out, &[" ORCPT=", orcpt]);
        }
    }
    write(out, &["\r\n"]);
}

/// Whether the content must be converted to 7 bits (RFC 6152 section 3).
pub(super) fn is_converted(envelope: &Envelope, offered: &Extensions) -> bool {
    envelope.body_type == BodyType::EightBitMime && !offered.eight_bit_mime
}

/// The address as received if the primary supports SMTPUTF8, otherwise in ASCII.
fn written<'a>(address: &'a Address, offered: &Extensions) -> Cow<'a, str> {
    let ascii = (!offered.smtputf8).then(|| smtputf8::ascii(address));
    ascii.flatten().unwrap_or(address.as_str().into())
}

/// Whether MAIL must have the parameter SMTPUTF8, because the message needs it.
fn needs_smtputf8(envelope: &Envelope) -> bool {
    envelope.smtputf8
        || !envelope.reverse_path.as_str().is_ascii()
        || envelope
            .recipients
            .iter()
            .any(|recipient| !recipient.address.as_str().is_ascii())
}

/// Whether a parameter of RCPT is in UTF-8, so that MAIL must have SMTPUTF8.
fn has_utf8_orcpt(envelope: &Envelope) -> bool {
    let mut orcpts = envelope
        .recipients
        .iter()
        .filter_map(|to| to.orcpt.as_ref());
    orcpts.any(|orcpt| !orcpt.is_ascii())
}

fn write_notify(notify: Notify, out: &mut Vec<u8>) {
    let mut separator = "";
    for (asked, keyword) in [
        (notify.success, "SUCCESS"),
        (notify.failure, "FAILURE"),
        (notify.delay, "DELAY"),
    ] {
        if asked {
            write(out, &[separator, keyword]);
            separator = ",";
        }
    }
    if separator.is_empty() {
        write(out, &["NEVER"]);
    }
}

/// ENVID and ORCPT are passed on unchanged. A value that could end the command or add a parameter is left out. The
/// server side refuses such values already; this is a second check.
fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| !c.is_control() && !c.is_whitespace())
}

fn write(out: &mut Vec<u8>, parts: &[&str]) {
    for part in parts {
        out.extend_from_slice(part.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notify_without_any_wish_is_never() {
        for (notify, text) in [
            (Notify::default(), "NEVER"),
            (
                Notify {
                    success: true,
                    failure: false,
                    delay: true,
                },
                "SUCCESS,DELAY",
            ),
        ] {
            let mut out = Vec::new();
            write_notify(notify, &mut out);
            assert_eq!(out, text.as_bytes());
        }
    }

    #[test]
    fn a_parameter_that_would_break_the_line_is_no_word() {
        for text in ["", "a b", "a\r\nRCPT TO:<x@y.z>", "a\u{85}b", "a\u{2028}b"] {
            assert!(!is_word(text), "{text:?}");
        }
        assert!(is_word("rfc822;joe+40x.y"));
    }
}
