//! The replies of the server.

use std::fmt::{self, Write};

use holdfast_mail::Status;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub code: u16,
    /// RFC 2034. `None` for replies without a status: greeting, EHLO, 354.
    pub status: Option<Status>,
    /// The lines of text, without line ends.
    pub lines: Vec<String>,
    /// Whether the connection ends after the reply.
    pub close: bool,
}

/// The reply on one line, for people to read.
impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.code)?;
        if let Some(status) = self.status {
            write!(f, "{status} ")?;
        }
        f.write_str(&self.lines.join(" "))
    }
}

impl Reply {
    /// A reply of one line. The status's class follows from the code.
    pub fn new(code: u16, subject: u16, detail: u16, text: impl Into<String>) -> Self {
        let class = u8::try_from(code / 100).unwrap_or(5);
        let status = Some(Status::new(class, subject, detail));
        Self {
            status,
            ..Self::plain(code, text)
        }
    }

    pub(crate) fn is_too_many_recipients(&self) -> bool {
        self.code == 452 && self.status == Some(Status::new(4, 5, 3))
    }

    /// A reply without enhanced status.
    pub fn plain(code: u16, text: impl Into<String>) -> Self {
        Self {
            code,
            status: None,
            lines: vec![text.into()],
            close: false,
        }
    }

    #[must_use]
    pub fn and_close(mut self) -> Self {
        self.close = true;
        self
    }

    pub fn is_positive(&self) -> bool {
        self.code < 400
    }

    /// The bytes for the connection. Characters that could break a line are replaced, because some of the text
    /// comes from the client.
    pub fn to_bytes(&self) -> Vec<u8> {
        let length = |line: &String| "250 2.0.0 \r\n".len() + line.len();
        let mut text = String::with_capacity(self.lines.iter().map(length).sum());
        for (number, line) in self.lines.iter().enumerate() {
            let mark = if number + 1 < self.lines.len() {
                '-'
            } else {
                ' '
            };
            let _never_fails = match self.status {
                Some(status) => write!(text, "{}{mark}{status} ", self.code),
                None => write!(text, "{}{mark}", self.code),
            };
            text.extend(line.chars().map(|c| if c.is_control() { '?' } else { c }));
            text.push_str("\r\n");
        }
        text.into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_a_reply_carries_code_and_status() {
        let mut reply = Reply::new(550, 1, 1, "no\r\n250 yes");
        reply.lines.push("such user".into());
        assert_eq!(
            reply.to_bytes(),
            b"550-5.1.1 no??250 yes\r\n550 5.1.1 such user\r\n"
        );
    }
}
