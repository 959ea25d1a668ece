//! The extensions that a primary announced in its answer to EHLO.

use super::reply::Reply;

/// The largest number of recipients in one transaction. RFC 5321 section 4.5.3.1.8: "The minimum total number of
/// recipients that MUST be buffered is 100 recipients."
pub const RECIPIENTS_MAX: usize = 100;

/// The extensions that this client uses. After HELO there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Extensions {
    /// RFC 2920.
    pub(super) pipelining: bool,
    /// RFC 6152.
    pub(super) eight_bit_mime: bool,
    /// RFC 6531.
    pub(super) smtputf8: bool,
    /// RFC 3030.
    pub(super) chunking: bool,
    /// RFC 3461.
    pub(super) dsn: bool,
    /// RFC 3207.
    pub(super) starttls: bool,
    /// RFC 4954. AUTH LOGIN is Microsoft's, and has no RFC.
    pub(super) auth_plain: bool,
    pub(super) auth_login: bool,
    /// Postfix's XCLIENT: the attributes that it accepts, in upper case. Empty if it is not offered.
    pub(super) xclient: Vec<String>,
    /// RFC 1870: MAIL may carry SIZE.
    pub(super) size: bool,
    /// RFC 1870: the largest message that the primary accepts, bytes. `None` if it names no limit.
    pub(super) size_max: Option<u64>,
    /// MAILMAX of RFC 9422: transactions in one session.
    pub(super) mails_max: Option<u64>,
    /// RCPTMAX of RFC 9422: RCPT commands in one transaction.
    pub(super) recipients_max: Option<u64>,
}

impl Extensions {
    /// Reads the answer to EHLO: a greeting, then a keyword with parameters on each line.
    pub(super) fn read(reply: &Reply) -> Self {
        let mut offered = Self::default();
        for line in reply.lines.iter().skip(1) {
            let mut words = line.split_ascii_whitespace();
            let keyword = words.next().unwrap_or_default().to_ascii_uppercase();
            match keyword.as_str() {
                "PIPELINING" => offered.pipelining = true,
                "8BITMIME" => offered.eight_bit_mime = true,
                "SMTPUTF8" => offered.smtputf8 = true,
                "CHUNKING" => offered.chunking = true,
                "DSN" => offered.dsn = true,
                "STARTTLS" => offered.starttls = true,
                "SIZE" => {
                    offered.size = true;
                    // RFC 1870 section 4: "A value of 0 (zero) indicates that no fixed maximum
                    // message size is in force."
                    offered.size_max = words
                        .next()
                        .and_then(|limit| limit.parse().ok())
                        .filter(|limit| *limit > 0);
                }
                "AUTH" => words.for_each(|word| match word.to_ascii_uppercase().as_str() {
                    "PLAIN" => offered.auth_plain = true,
                    "LOGIN" => offered.auth_login = true,
                    _ => {}
                }),
                "XCLIENT" => offered.xclient = words.map(str::to_ascii_uppercase).collect(),
                "LIMITS" => words.for_each(|limit| offered.limit(limit)),
                _ => {}
            }
        }
        offered
    }

    /// How many recipients one transaction may have.
    pub(super) fn recipients_in_one_mail(&self) -> usize {
        let offered = self
            .recipients_max
            .and_then(|limit| usize::try_from(limit).ok())
            .unwrap_or(RECIPIENTS_MAX);
        // A limit of zero would stop all mail, so it is taken as a configuration mistake.
        offered.clamp(1, RECIPIENTS_MAX)
    }

    fn limit(&mut self, limit: &str) {
        let Some((name, value)) = limit.split_once('=') else {
            return;
        };
        // RFC 9422 section 4: unknown or invalid limits are ignored.
        let Ok(value) = value.parse() else { return };
        match name.to_ascii_uppercase().as_str() {
            "MAILMAX" => self.mails_max = Some(value),
            "RCPTMAX" => self.recipients_max = Some(value),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keywords_are_read_whatever_their_case_and_company() {
        let offered = Extensions::read(&Reply {
            code: 250,
            lines: [
                "PIPELINING is the name of this host",
                "size 0",
                "Chunking",
                "LIMITS rcptmax=20 MAILMAX=x NEWMAX=1 MAILMAX=7",
                "xclient Name ADDR",
                "X-8BITMIME",
                "",
            ]
            .map(str::to_owned)
            .to_vec(),
        });
        assert_eq!(
            offered,
            Extensions {
                size: true,
                chunking: true,
                recipients_max: Some(20),
                mails_max: Some(7),
                xclient: vec!["NAME".to_owned(), "ADDR".to_owned()],
                ..Extensions::default()
            }
        );
        assert_eq!(offered.recipients_in_one_mail(), 20);
    }
}
