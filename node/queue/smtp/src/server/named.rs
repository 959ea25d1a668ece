//! The address in a rejected MAIL or RCPT command. The history records it, so that `mail trace` finds the rejection.

use super::commands::starts_with;
use crate::request::Request;

/// The longest path of RFC 5321 section 4.5.3.1.3.
const PATH_BYTES_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Named {
    Sender(String),
    Recipient(String),
}

impl Named {
    pub(super) fn in_request(request: &Request) -> Option<Self> {
        match request {
            Request::Mail(mail) => Some(Self::Sender(mail.reverse_path.as_str().to_owned())),
            Request::Rcpt(recipient) => Some(Self::Recipient(recipient.address.to_string())),
            _ => None,
        }
    }

    /// What stands in the place of the address, in a command with a syntax error.
    pub(super) fn in_invalid_line(line: &[u8]) -> Option<Self> {
        let argument = line.splitn(2, |byte| *byte == b':').nth(1)?.trim_ascii();
        let argument = String::from_utf8_lossy(&argument[..argument.len().min(PATH_BYTES_MAX)]);
        let path = match argument.strip_prefix('<') {
            Some(rest) => rest.split('>').next()?,
            None => argument.split(' ').next()?,
        };
        let path = path.replace(|c: char| !c.is_ascii_graphic() && !c.is_alphanumeric(), "?");
        if starts_with(line, b"MAIL") {
            Some(Self::Sender(path))
        } else {
            starts_with(line, b"RCPT").then_some(Self::Recipient(path))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Named::{Recipient, Sender};
    use crate::reply::Reply;
    use crate::server::{Options, Session, Step};

    #[test]
    fn a_rejection_by_the_session_itself_names_the_address_of_its_own_command() {
        let mut session = Session::new(Options::new("mx.example", 1_000, false));
        let commands = [
            "EHLO a.example",
            "MAIL FROM:<big@a.example> SIZE=1001",
            "MAIL FROM:<odd@a.example> COLOUR=red",
            "MAIL FROM:<ann@a.example>",
            "RCPT TO:<jörg@b.example>",
            "RCPT TO:<two words@b.example> COLOUR=red",
            "RCPT TO:<joe@b.example>",
            "WHAT is:<this>\r\n",
        ];
        session.receive(commands.join("\r\n").as_bytes());
        let mut named = Vec::new();
        loop {
            match session.next() {
                Step::Ask(_) => session.answer(Reply::new(250, 0, 0, "Ok")),
                Step::Rejected(_) => named.push(session.take_named()),
                Step::NeedInput | Step::Close => break,
                _ => {}
            }
        }
        let expected = [
            Some(Sender("big@a.example".into())),
            Some(Sender("odd@a.example".into())),
            Some(Recipient("jörg@b.example".into())),
            Some(Recipient("two?words@b.example".into())),
            None,
        ];
        assert_eq!(named, expected);
    }
}
