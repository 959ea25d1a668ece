//! How long the client waits for each reply (RFC 5321 section 4.5.3.2).
//!
//! The section sets minimums. With a shorter wait, a slow primary would get the same message twice.

use std::time::Duration;

/// What a client waits for, named as in RFC 5321 section 4.5.3.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Timeout {
    /// Initial 220 message.
    Banner,
    /// The answer to EHLO, HELO or STARTTLS. The RFC names no minimum, so the one for MAIL is used.
    Hello,
    /// The answer to MAIL, and to RSET, which comes before MAIL in a reused session.
    Mail,
    Rcpt,
    DataInitiation,
    /// Data block: one write of content.
    DataBlock,
    /// Data termination: the reply to the final dot, or to BDAT LAST.
    DataTermination,
    /// The answer to QUIT. It has no effect.
    Quit,
}

impl Timeout {
    pub const fn duration(self) -> Duration {
        const MINUTE: u64 = 60;
        Duration::from_secs(match self {
            Self::Banner | Self::Hello | Self::Mail | Self::Rcpt => 5 * MINUTE,
            Self::DataInitiation => 2 * MINUTE,
            Self::DataBlock => 3 * MINUTE,
            Self::DataTermination => 10 * MINUTE,
            Self::Quit => 5,
        })
    }

    /// The name of the missing answer, for an error message.
    pub const fn awaited(self) -> &'static str {
        match self {
            Self::Banner => "greeting",
            Self::Hello => "answer to EHLO",
            Self::Mail => "answer to MAIL",
            Self::Rcpt => "answer to RCPT",
            Self::DataInitiation => "answer to DATA",
            Self::DataBlock => "readiness to take more of the message",
            Self::DataTermination => "answer to the end of the message",
            Self::Quit => "answer to QUIT",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    pub timeout: Timeout,
    /// Changes when the client waits for something else. The caller sets a new deadline only then, and not when
    /// bytes arrive. So a primary cannot extend the wait by sending a byte a minute.
    pub number: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_wait_is_shorter_than_the_rfc_asks() {
        // RFC 5321 section 4.5.3.2: "An SMTP client MUST provide a timeout mechanism. It MUST
        // use per-command timeouts rather than somehow trying to time the entire mail
        // transaction." The minimums follow in its subsections, in minutes.
        for (timeout, minutes) in [
            (Timeout::Banner, 5),
            (Timeout::Mail, 5),
            (Timeout::Rcpt, 5),
            (Timeout::DataInitiation, 2),
            (Timeout::DataBlock, 3),
            (Timeout::DataTermination, 10),
        ] {
            assert_eq!(
                timeout.duration(),
                Duration::from_secs(minutes * 60),
                "{timeout:?}"
            );
        }
    }
}
