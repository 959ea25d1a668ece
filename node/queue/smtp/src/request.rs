//! Parses the command lines that the SMTP server receives.

mod greeting;
mod path;

use holdfast_mail::address::is_u_char;
use holdfast_mail::{AddressError, BodyType, Domain, Notify, Recipient, Ret, ReversePath};

use crate::reply::Reply;
use path::{address, path_argument};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// The client's name, in a form that is safe in a trace line.
    Helo(String),
    Ehlo(String),
    Mail(Mail),
    Rcpt(Recipient),
    Data,
    /// A chunk of this many bytes follows.
    Bdat {
        len: u64,
        last: bool,
    },
    Rset,
    Noop,
    Help,
    Vrfy,
    Expn,
    Etrn(Etrn),
    /// RFC 4954.
    Auth {
        /// In upper case.
        mechanism: String,
        initial: Option<String>,
    },
    /// RFC 2645: the domains whose mail the client wants. Empty: all domains of the client.
    Atrn(Vec<Domain>),
    StartTls,
    Quit,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    pub reverse_path: ReversePath,
    /// SIZE (RFC 1870), bytes.
    pub size: Option<u64>,
    pub body_type: BodyType,
    pub smtputf8: bool,
    pub ret: Option<Ret>,
    /// xtext, as received.
    pub envid: Option<String>,
}

/// What ETRN asks for (RFC 1985 section 5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Etrn {
    /// The domain only.
    Domain(Domain),
    /// `@`: the domain and its subdomains.
    Below(Domain),
    /// `#`: a queue by name.
    Queue(String),
}

/// The longest xtext parameter, bytes (RFC 3461 sections 4.2 and 4.4).
const ORCPT_BYTES_MAX: usize = 500;
const ENVID_BYTES_MAX: usize = 100;

fn syntax(text: impl Into<String>) -> Reply {
    Reply::new(501, 5, 4, text)
}

/// The rejection of a line with a character that no command may have: 501 if it is in the argument of a known command
/// (RFC 5321 section 4.1.2).
pub(crate) fn invalid_character(line: &[u8], text: &str) -> Reply {
    let letters = line.iter().take_while(|it| it.is_ascii_alphabetic());
    let (verb, rest) = line.split_at(letters.count());
    let is_in_argument = matches!(rest.first(), Some(b' ' | b'\t'))
        && Request::parse(verb, "").err() != Some(unknown_command());
    Reply::new(if is_in_argument { 501 } else { 500 }, 5, 2, text)
}

fn unknown_command() -> Reply {
    Reply::new(500, 5, 1, "the command is not recognised")
}

fn unknown_parameter(keyword: &str) -> Reply {
    // RFC 5321 section 4.1.1.11: 555 for parameters that are not recognised.
    Reply::new(
        555,
        5,
        4,
        format!("the parameter {keyword} is not recognised or implemented"),
    )
}

impl Request {
    /// Parses a line without its end. An `Err` is the rejection. `host` is the name of the server. As in Postfix, a
    /// sender without a domain gets `host` as its domain.
    pub fn parse(line: &[u8], host: &str) -> Result<Self, Reply> {
        if let Some(hello) = hello(line) {
            return hello;
        }
        let text = std::str::from_utf8(line)
            .map_err(|_| invalid_character(line, "a command is not UTF-8"))?
            .replace('\t', " ");
        if text.chars().any(char::is_control) {
            return Err(invalid_character(
                line,
                "the command contains a control character",
            ));
        }
        let text = text.trim();
        let (verb, argument) = text.split_once(' ').unwrap_or((text, ""));
        let (verb, argument) = (verb.to_ascii_uppercase(), argument.trim_start());
        let nothing = |request: Self| {
            if argument.is_empty() {
                Ok(request)
            } else {
                Err(syntax(format!("{verb} takes no argument")))
            }
        };
        match verb.as_str() {
            "MAIL" => mail(argument, host),
            "RCPT" => rcpt(argument),
            "DATA" => nothing(Self::Data),
            "BDAT" => bdat(argument),
            "RSET" => nothing(Self::Rset),
            "NOOP" => Ok(Self::Noop),
            "HELP" => Ok(Self::Help),
            "QUIT" => nothing(Self::Quit),
            "STARTTLS" => nothing(Self::StartTls),
            "VRFY" if argument.is_empty() => Err(syntax("VRFY needs an address")),
            "VRFY" => Ok(Self::Vrfy),
            "EXPN" => Ok(Self::Expn),
            "ETRN" => etrn(argument),
            "AUTH" => auth(argument),
            "ATRN" => atrn(argument),
            _ => Err(unknown_command()),
        }
    }
}

/// A mechanism, and optionally its first response.
fn auth(argument: &str) -> Result<Request, Reply> {
    let mut words = argument.split(' ').filter(|word| !word.is_empty());
    match (words.next(), words.next(), words.next()) {
        (Some(mechanism), initial, None) if argument.is_ascii() => Ok(Request::Auth {
            mechanism: mechanism.to_ascii_uppercase(),
            initial: initial.map(str::to_owned),
        }),
        _ => Err(syntax("the form is AUTH mechanism [response]")),
    }
}

/// RFC 2645 section 5.2.1: `ATRN [SP domain *("," domain)]`.
fn atrn(argument: &str) -> Result<Request, Reply> {
    let names = argument.split(',').map(str::trim);
    let names = names.filter(|_| !argument.is_empty());
    names
        .map(|name| domain(name).ok_or_else(|| syntax("the form is ATRN domain,domain,…")))
        .collect::<Result<_, _>>()
        .map(Request::Atrn)
}

/// Parses HELO and EHLO. Only their argument may have any bytes.
fn hello(line: &[u8]) -> Option<Result<Request, Reply>> {
    let (verb, name) = line.trim_ascii().split_at_checked(4)?;
    let request = match &verb.to_ascii_uppercase()[..] {
        b"HELO" => Request::Helo,
        b"EHLO" => Request::Ehlo,
        _ => return None,
    };
    match name {
        [] => Some(Err(syntax("the client's name is missing"))),
        [b' ' | b'\t', ..] => Some(Ok(request(greeting::name(name.trim_ascii())))),
        _ => None,
    }
}

fn unusable(error: AddressError) -> Reply {
    match error {
        AddressError::NeedsUtf8 => Reply::new(553, 6, 7, "the address needs SMTPUTF8 at MAIL"),
        other => Reply::new(501, 1, 3, other.to_string()),
    }
}

/// Parses the sender. An address that no bounce can reach is deferred, because the first mail exchanger may accept
/// it.
fn sender(path: &str, utf8: bool, host: &str) -> Result<ReversePath, Reply> {
    if path.is_empty() {
        return Ok(ReversePath::Null);
    }
    let address = if path.contains('@') {
        address(path, utf8)
    } else {
        address(&format!("{path}@{host}"), utf8)
    };
    address
        .map(ReversePath::Mailbox)
        .map_err(|error| match error {
            AddressError::NeedsUtf8 => unusable(error),
            other => Reply::new(
                451,
                1,
                7,
                format!("no bounce can be sent to this sender address: {other}"),
            ),
        })
}

/// Whether the parameter only says how the sender wants to be notified (RFC 3461), or who the sender is (RFC 4954
/// section 5, which servers ignore for unknown clients). If such a parameter is invalid, the parameter is dropped,
/// and the mail is accepted.
fn is_dispensable(keyword: &str) -> bool {
    matches!(keyword, "RET" | "ENVID" | "NOTIFY" | "ORCPT" | "AUTH")
}

/// The parameters, with keywords in upper case. A parameter that is given twice is rejected, because servers
/// disagree about which one counts.
fn parameters(text: &str) -> Result<Vec<(String, Option<&str>)>, Reply> {
    let mut found: Vec<(String, Option<&str>)> = Vec::new();
    for word in text.split_ascii_whitespace() {
        let (keyword, value) = match word.split_once('=') {
            Some((keyword, value)) => (keyword.to_ascii_uppercase(), Some(value)),
            None => (word.to_ascii_uppercase(), None),
        };
        if found.iter().any(|(known, _)| *known == keyword) {
            if is_dispensable(&keyword) {
                continue;
            }
            return Err(syntax(format!("the parameter {keyword} is given twice")));
        }
        found.push((keyword, value));
    }
    Ok(found)
}

fn mail(argument: &str, host: &str) -> Result<Request, Reply> {
    let (path, rest) = path_argument(argument, "FROM:")?;
    let mut mail = Mail {
        reverse_path: ReversePath::Null,
        size: None,
        body_type: BodyType::SevenBit,
        smtputf8: false,
        ret: None,
        envid: None,
    };
    for (keyword, value) in parameters(rest)? {
        match (keyword.as_str(), value) {
            ("SIZE", Some(value)) => {
                let digits = value.len() <= 20 && value.bytes().all(|b| b.is_ascii_digit());
                let size = value.parse().ok().filter(|_| digits);
                mail.size = Some(size.ok_or_else(|| syntax("SIZE needs a number"))?);
            }
            ("BODY", Some(value)) if value.eq_ignore_ascii_case("7BIT") => {}
            ("BODY", Some(value)) if value.eq_ignore_ascii_case("8BITMIME") => {
                mail.body_type = BodyType::EightBitMime;
            }
            ("BODY", Some(_)) => return Err(syntax("BODY is 7BIT or 8BITMIME")),
            ("SMTPUTF8", None) => mail.smtputf8 = true,
            ("RET", Some(value)) if value.eq_ignore_ascii_case("FULL") => {
                mail.ret = Some(Ret::Full);
            }
            ("RET", Some(value)) if value.eq_ignore_ascii_case("HDRS") => {
                mail.ret = Some(Ret::Headers);
            }
            ("ENVID", Some(value)) if value.len() <= ENVID_BYTES_MAX && is_xtext(value) => {
                mail.envid = Some(value.to_owned());
            }
            _ if is_dispensable(&keyword) => {}
            _ => return Err(unknown_parameter(&keyword)),
        }
    }
    mail.reverse_path = sender(path, mail.smtputf8, host)?;
    Ok(Request::Mail(mail))
}

/// Parses RCPT, and allows UTF-8. The session checks whether MAIL had SMTPUTF8.
fn rcpt(argument: &str) -> Result<Request, Reply> {
    let (path, rest) = path_argument(argument, "TO:")?;
    let mut recipient = Recipient {
        address: address(path, true).map_err(unusable)?,
        notify: None,
        orcpt: None,
    };
    for (keyword, value) in parameters(rest)? {
        match (keyword.as_str(), value) {
            ("NOTIFY", Some(value)) => recipient.notify = notify(value),
            ("ORCPT", Some(value)) if is_orcpt(value) => {
                recipient.orcpt = Some(value.to_owned());
            }
            _ if is_dispensable(&keyword) => {}
            _ => return Err(unknown_parameter(&keyword)),
        }
    }
    Ok(Request::Rcpt(recipient))
}

/// `NEVER`, or a list of `SUCCESS`, `FAILURE` and `DELAY`.
fn notify(value: &str) -> Option<Notify> {
    let mut notify = Notify::default();
    if value.eq_ignore_ascii_case("NEVER") {
        return Some(notify);
    }
    for word in value.split(',') {
        match word.to_ascii_uppercase().as_str() {
            "SUCCESS" => notify.success = true,
            "FAILURE" => notify.failure = true,
            "DELAY" => notify.delay = true,
            _ => return None,
        }
    }
    Some(notify)
}

/// `addr-type;xtext` (RFC 3461 section 4.2). The type `utf-8` (RFC 6533 section 3) may contain UTF-8; the session
/// checks whether that is allowed.
fn is_orcpt(value: &str) -> bool {
    value.len() <= ORCPT_BYTES_MAX
        && value.split_once(';').is_some_and(|(kind, text)| {
            !kind.is_empty()
                && kind.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
                && if kind.eq_ignore_ascii_case("utf-8") {
                    text.chars().all(|c| c.is_ascii_graphic() || is_u_char(c))
                } else {
                    is_xtext(text)
                }
        })
}

/// RFC 3461 section 4: printable ASCII except `+` and `=`, or `+` and two upper-case hexadecimal digits.
fn is_xtext(text: &str) -> bool {
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let good = match byte {
            b'+' => {
                let hex = |b: Option<u8>| b.is_some_and(|b| matches!(b, b'0'..=b'9' | b'A'..=b'F'));
                hex(bytes.next()) && hex(bytes.next())
            }
            b'=' => false,
            other => other.is_ascii_graphic(),
        };
        if !good {
            return false;
        }
    }
    true
}

/// RFC 3030 section 2.
fn bdat(argument: &str) -> Result<Request, Reply> {
    let wrong = || syntax("the form is BDAT length [LAST]").and_close();
    let mut words = argument.split_ascii_whitespace();
    let len = words
        .next()
        .filter(|w| w.bytes().all(|b| b.is_ascii_digit()))
        .ok_or_else(wrong)?;
    let len = len
        .parse()
        .ok()
        .filter(|len| *len <= crate::limits::CHUNK_BYTES_MAX)
        .ok_or_else(wrong)?;
    let last = match (words.next(), words.next()) {
        (None, _) => false,
        (Some(word), None) if word.eq_ignore_ascii_case("LAST") => true,
        _ => return Err(wrong()),
    };
    Ok(Request::Bdat { len, last })
}

/// A domain that a client asks for by name, in U-labels or in A-labels.
fn domain(text: &str) -> Option<Domain> {
    let domain = Domain::parse(text).ok()?;
    // A name that is invalid in IDNA stays in UTF-8, but the reply that repeats the name must be ASCII.
    (!domain.is_literal() && domain.as_str().is_ascii()).then_some(domain)
}

fn etrn(argument: &str) -> Result<Request, Reply> {
    let domain = |text: &str| domain(text).ok_or_else(|| syntax("ETRN needs a domain name"));
    Ok(Request::Etrn(match argument.chars().next() {
        Some('@') => Etrn::Below(domain(&argument[1..])?),
        // The name comes back in the answer, which is ASCII.
        Some('#') if !argument.is_ascii() => Etrn::Queue(domain(&argument[1..])?.to_string()),
        Some('#') => Etrn::Queue(argument[1..].to_owned()),
        _ => Etrn::Domain(domain(argument)?),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "mx.example";

    fn code(line: &str) -> u16 {
        Request::parse(line.as_bytes(), HOST)
            .err()
            .map_or(0, |reply| reply.code)
    }

    #[test]
    fn well_formed_commands_are_understood() {
        for line in [
            "EHLO client.example",
            "ehlo [192.0.2.1]",
            "EHLO J\u{f6}rg's PC",
            "HELO\tclient.example",
            "MAIL FROM:<>",
            "mail from:<joe@example.org> SIZE=1000 BODY=8BITMIME RET=HDRS ENVID=a+2Bb",
            "MAIL FROM:joe@example.org SIZE=1000",
            "MAIL FROM:<joe@example.org>\tSIZE=1000",
            "RCPT TO:<postmaster>",
            "RCPT TO:joe@example.org",
            "RCPT TO:<@a.example,@b.example:joe@example.org> NOTIFY=SUCCESS,DELAY ORCPT=rfc822;joe@example.org",
            "RCPT TO:<joe%other.example@example.org>",
            "RCPT TO:<j\u{fc}@example.org> ORCPT=utf-8;j\u{fc}@example.org",
            "BDAT 0 LAST",
            " NOOP whatever",
            "ETRN @example.org",
            "VRFY joe",
            "VRFY j\u{f6}rg",
        ] {
            assert_eq!(code(line), 0, "{line}");
        }
    }

    #[test]
    fn a_domain_is_the_same_one_in_u_labels_and_in_a_labels() {
        let names = ["xn--grn-ioa.test", "gr\u{fc}n.test", "GR\u{dc}N.test"];
        for form in [
            "ETRN {}",
            "ETRN @{}",
            "ETRN #{}",
            "ATRN {}",
            "ATRN a.test,{}",
        ] {
            let parse = |name: &str| {
                let line = form.replace("{}", name);
                Request::parse(line.as_bytes(), HOST).unwrap_or_else(|no| panic!("{line}: {no:?}"))
            };
            let requests = names.map(parse);
            assert!(requests.iter().all(|it| *it == requests[0]), "{requests:?}");
        }
    }

    #[test]
    fn malformed_commands_are_refused_with_their_code() {
        for (line, expected) in [
            ("", 500),
            ("WHAT", 500),
            ("EHLO", 501),
            ("HELO  ", 501),
            ("MAIL", 501),
            ("MAIL FROM:", 501),
            ("MAIL FROM:<joe@example.org", 501),
            ("MAIL FROM:<joe@example.org>SIZE=1", 501),
            ("MAIL FROM:<joe@example.org> SIZE=x", 501),
            ("MAIL FROM:<joe@example.org> FOO=1", 555),
            ("MAIL FROM:<joe@example.org> BODY=BINARYMIME", 501),
            ("MAIL FROM:<joe@example.org> SIZE=1 size=2", 501),
            ("MAIL FROM:<joe@example.org> SIZE=99999999999999999999", 501),
            ("MAIL FROM:<joe@example..org>", 451),
            ("MAIL FROM:<j\u{fc}@example.org>", 553),
            ("RCPT TO:<>", 501),
            ("RCPT TO:<joe>", 501),
            ("RCPT TO:<../joe@example.org>", 501),
            ("DATA now", 501),
            ("BDAT", 501),
            ("BDAT -1", 501),
            ("BDAT 5 FIRST", 501),
            ("ETRN", 501),
            ("ETRN gr\u{fc}n test", 501),
            ("ETRN #gr\u{fc}n test", 501),
            ("ATRN gr\u{fc}n.test,", 501),
            ("AUTH PLAIN gr\u{fc}n x", 501),
            ("AUTH PLAIN a\u{2028}b", 501),
            ("DATA gr\u{fc}n", 501),
            ("NOOP \u{7}", 501),
            ("NO\u{7}OP now", 500),
            ("WHAT \u{7}", 500),
        ] {
            assert_eq!(code(line), expected, "{line}");
        }
    }

    #[test]
    fn what_only_decorates_a_notification_is_left_out_where_it_cannot_be_read() {
        let long = format!("ENVID={}", "a".repeat(ENVID_BYTES_MAX + 1));
        for parameter in [
            "ENVID",
            "ENVID=",
            "ENVID=a=b",
            "ENVID=a+2bb",
            &long,
            "RET=SOME",
            "AUTH",
            "AUTH=a=b",
            "ORCPT=rfc822;joe",
        ] {
            let line = format!("MAIL FROM:<joe@example.org> {parameter} SIZE=7");
            let Ok(Request::Mail(mail)) = Request::parse(line.as_bytes(), HOST) else {
                panic!("{line}");
            };
            assert_eq!((mail.size, mail.ret), (Some(7), None), "{line}");
            assert!(mail.envid.unwrap_or_default().is_empty(), "{line}");
        }
        for parameter in [
            "ORCPT=rfc822;a=b",
            "ORCPT=rfc822;a+2bb",
            "ORCPT=rfc822;j\u{fc}",
            "ORCPT=utf-8;a\u{2028}b",
            "ORCPT=joe",
            "NOTIFY=",
            "NOTIFY=NEVER,DELAY",
            "RET=FULL",
        ] {
            let line = format!("RCPT TO:<joe@example.org> {parameter}");
            let Ok(Request::Rcpt(to)) = Request::parse(line.as_bytes(), HOST) else {
                panic!("{line}");
            };
            assert_eq!((to.notify, to.orcpt), (None, None), "{line}");
        }
        let twice = "RCPT TO:<joe@example.org> NOTIFY=NEVER NOTIFY=DELAY";
        let Ok(Request::Rcpt(to)) = Request::parse(twice.as_bytes(), HOST) else {
            panic!("{twice}");
        };
        assert_eq!(to.notify, Some(Notify::default()), "the first counts");
    }

    #[test]
    fn a_sender_without_a_domain_is_one_of_the_servers_own() {
        for name in ["joe", "MAILER-DAEMON", "postmaster"] {
            for line in [format!("MAIL FROM:<{name}>"), format!("MAIL FROM:{name}")] {
                let Ok(Request::Mail(mail)) = Request::parse(line.as_bytes(), HOST) else {
                    panic!("{line}");
                };
                assert_eq!(mail.reverse_path.as_str(), format!("{name}@{HOST}"));
            }
        }
    }

    #[test]
    fn a_sender_that_is_too_long_is_deferred_and_a_route_has_no_length() {
        let long = "a".repeat(300);
        let route = "@relay.example,".repeat(20);
        for (line, expected) in [
            (format!("MAIL FROM:<{long}@example.org>"), 451),
            (format!("RCPT TO:<{long}@example.org>"), 501),
            (format!("RCPT TO:<{route}@b.example:joe@example.org>"), 0),
        ] {
            assert_eq!(code(&line), expected, "{line}");
        }
    }
}
