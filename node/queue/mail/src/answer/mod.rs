//! Classifies an SMTP reply of another server by its subject: the mailbox, the message, the server or this cluster.
//!
//! A reply code says whether an answer is temporary or permanent, not what it is about. A server answers `550` for
//! a mailbox that does not exist, and also for a sender whose address is on a blocklist. Only an answer about the
//! mailbox or the message is a reason to stop trying. Other problems end or are fixed, and the mail waits.
//!
//! An enhanced status code (RFC 3463) decides if it has one meaning. Servers use `5.7.1` and some others for
//! everything. Then phrases in the text decide, and last the command that was answered. A refusal that only mentions
//! the forwarding host bounces no mail (`forwarder.rs`). `node/queue/mail/answers.txt` has examples, which were written
//! for these rules.

mod deferral;
mod forwarder;
mod likeness;
mod mailbox;
mod phrases;
mod tables;

use crate::Status;
use Demand::{AnySender, Connector, Login, OwnDomain, Reputation, SenderPolicy};
use Subject::{Mailbox, MailboxRate, Message, Rate, Server, Us};
pub use deferral::DeferralCause;
pub use likeness::likeness;
pub use mailbox::{MailboxState, names_unknown_mailbox};
#[cfg(feature = "mutants")]
pub use phrases::switch::NoPhrases;
use phrases::{has_any, prose, words};
use tables::{
    LISTED_CONTENT, LISTED_SENDING_HOST, NO_MAILBOX, OWN_SENDER, PHRASES, SENDER_OF_ANOTHER_LOGIN,
    SIZE_OR_QUOTA, SPAM, STATUSES, UNKNOWN_DOMAIN,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Subject {
    /// This mailbox: unknown, closed, full.
    Mailbox,
    /// This message: its content, size or sender; or the server greylists it.
    Message,
    /// The number of recipients in one transaction.
    Recipients,
    /// A rate limit of this mailbox.
    MailboxRate,
    /// A rate limit of the server for this cluster.
    Rate,
    /// The server: its storage, its network, or the SMTP it supports.
    Server,
    /// This cluster, as a forwarder of mail.
    Us(Demand),
}

/// What a server requires of a host that forwards mail to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Demand {
    /// SPF or DMARC must allow the cluster's address for the sender's domain.
    SenderPolicy,
    /// The cluster's address must not be on a blocklist.
    Reputation,
    /// The host name in EHLO, or the PTR record of the node's address, must be accepted.
    HostName,
    /// Exchange Online needs an inbound connector that names the cluster's addresses.
    Connector,
    /// The server does not accept the recipient's domain as its own.
    OwnDomain,
    Login,
    /// The server ties senders to logins, and the cluster's login must be allowed to use all of them.
    AnySender,
    /// The server accepts senders of its own domain only after a login. That affects the mail that the domain's users
    /// write through this cluster during an outage.
    OwnSender,
    Tls,
    /// The answer mentions the forwarding host, and gives no known reason.
    Unclear,
}

/// The command that was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Mail,
    Recipient,
    /// DATA, or the end of the content.
    Content,
    /// The command was not recorded, or it came before MAIL.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Context {
    pub stage: Stage,
    pub has_login: bool,
}

impl From<Stage> for Context {
    fn from(stage: Stage) -> Self {
        let has_login = false;
        Self { stage, has_login }
    }
}

impl Subject {
    /// The subject of an answer. `text` is what follows the reply code.
    pub fn classify(context: impl Into<Context>, code: u16, text: &str) -> Self {
        let Context { stage, has_login } = context.into();
        let words = words(text);
        if has_any(&words, UNKNOWN_DOMAIN) {
            return Us(OwnDomain);
        }
        let status = Status::leading(text.trim_start());
        if has_login && is_about_the_login(status, &words) {
            return Us(AnySender);
        }
        let about = status
            .and_then(by_status)
            .or_else(|| by_phrase(stage, code, status, &words))
            .or_else(|| status.and_then(by_status_subject))
            .unwrap_or_else(|| by_code(stage, code));
        if code >= 500 && about.may_end_mail() {
            return forwarder::demand(stage, status, text).map_or(about, Us);
        }
        about
    }

    /// The subject of a recorded answer, which begins with its code. The command that it answered is not known any
    /// more.
    pub fn of_recorded(reply: &str, has_login: bool) -> Option<Self> {
        let (code, text) = split(reply)?;
        let stage = Stage::Unknown;
        Some(Self::classify(Context { stage, has_login }, code, text))
    }

    /// Whether a `5xx` with this subject can be a reason to bounce. With any other subject, the mail stays queued.
    pub fn may_end_mail(self) -> bool {
        matches!(self, Self::Mailbox | Self::Message)
    }

    /// Whether the server now gives this answer to all mail, from any sender to any recipient.
    pub fn concerns_all_mail(self) -> bool {
        match self {
            Self::Mailbox | Self::Message | Self::Recipients | Self::MailboxRate => false,
            // These depend on the sender's domain.
            Self::Us(SenderPolicy | Connector | AnySender | Demand::OwnSender) => false,
            // A guess must not delay other mail.
            Self::Us(Demand::Unclear) => false,
            Self::Rate | Self::Server | Self::Us(_) => true,
        }
    }

    /// Whether a server that ends the session with this answer counts as down. A server that limits the rate is up.
    pub fn is_outage(self) -> bool {
        self != Self::Rate && self.concerns_all_mail()
    }
}

impl Demand {
    /// The end of a sentence that begins with "the server".
    pub fn meaning(self) -> &'static str {
        match self {
            Self::SenderPolicy => "checks SPF or DMARC for mail that this service forwards",
            Self::Reputation => "uses a blocklist that has an address of this service",
            Self::HostName => "does not accept the host name of a backup server",
            Self::Connector => "takes mail from this service only through a connector",
            Self::OwnDomain => "does not know the domain as its own",
            Self::Login => "asks for a login",
            Self::AnySender => "lets our servers' login send only in its own name",
            Self::OwnSender => {
                "wants a login for mail from its own domain, which people have written here"
            }
            Self::Tls => "takes mail only under TLS, which fails",
            Self::Unclear => "seems to refuse mail because this service forwards it",
        }
    }

    /// What the server's owner does about it.
    pub fn fix(self) -> &'static str {
        match self {
            Self::SenderPolicy => "exempt our servers' addresses from SPF and DMARC there",
            Self::Reputation => "exempt our servers' addresses from blocklists there",
            Self::HostName => {
                "exempt our servers' addresses there, and see that the DNS has a name for each"
            }
            Self::Connector => "add an inbound connector there that names our servers' addresses",
            Self::OwnDomain => "add the domain there, or set its right primary here",
            Self::Login => "exempt our servers' addresses there, or set a login",
            Self::AnySender => "let the login send in every name there, or remove the login",
            Self::OwnSender => "let our servers' addresses send in the domain's name there",
            Self::Tls => "check the certificate and the TLS settings there",
            Self::Unclear => "trust our servers' addresses there",
        }
    }
}

/// Whether a refusal says that the message is spam or malware. `reply` begins with its code.
///
/// An unauthenticated sender gets no bounce for such a refusal. So the result is false if the answer is ambiguous.
pub fn is_spam(reply: &str) -> bool {
    let Some(text) = reply.get(3..).filter(|_| reply.starts_with('5')) else {
        return false;
    };
    let status = Status::leading(text.trim_start());
    // Only the codes for content and for policy leave the reason open.
    let has_other_reason = status.is_some_and(|it| it.subject < 6 && !is_vague(it));
    let prose = prose(text);
    Subject::of_recorded(reply, false).is_some_and(Subject::may_end_mail)
        && !has_other_reason
        && has_any(&prose, SPAM)
        && !has_any(&prose, NO_MAILBOX)
        && !has_any(&prose, SIZE_OR_QUOTA)
}

/// Whether a reply after the content is a filter's refusal: any `5.7.x`, unless it is about size or quota. `reply` begins
/// with its code. An unauthenticated sender gets no bounce for it.
pub fn is_by_filter(reply: &str) -> bool {
    split(reply).is_some_and(|(code, text)| {
        let status = Status::leading(text.trim_start());
        code >= 500
            && status.is_some_and(|it| it.subject == 7)
            && !has_any(&prose(text), SIZE_OR_QUOTA)
            && !crate::mutant("filtered-spam-bounces")
    })
}

/// Whether a refusal is about the sender. If one of the domain's own people wrote the message here, the server has
/// [`Demand::OwnSender`]. For any other author, the refusal is valid. `reply` begins with its code.
pub fn is_about_the_sender(reply: &str) -> bool {
    let Some((_, text)) = split(reply) else {
        return false;
    };
    let has_its_status = Status::leading(text.trim_start())
        .is_some_and(|it| matches!((it.subject, it.detail), (1, 7..=8) | (7, 60)));
    let words = words(text);
    has_its_status || has_any(&words, OWN_SENDER) || has_any(&words, SENDER_OF_ANOTHER_LOGIN)
}

/// Whether an answer to MAIL says that the session has reached its limit of messages. Then a new session helps.
pub fn is_about_the_session(text: &str) -> bool {
    let phrases = [
        " per connection ",
        " per session ",
        " this connection ",
        " this session ",
    ];
    has_any(&words(text), &phrases)
}

/// The code and the text of a recorded `4xx` or `5xx` answer.
fn split(reply: &str) -> Option<(u16, &str)> {
    let (code, text) = reply.split_at_checked(3)?;
    let code = code.parse().ok().filter(|code| (400..600).contains(code))?;
    Some((code, text))
}

fn is_about_the_login(status: Option<Status>, words: &str) -> bool {
    // Exchange: "Client does not have permissions to send as this sender".
    let has_its_status = status.is_some_and(|it| (it.subject, it.detail) == (7, 60));
    has_its_status || has_any(words, SENDER_OF_ANOTHER_LOGIN) && !words.contains(" spf ")
}

/// Servers use these status codes for more than one thing.
fn is_vague(status: Status) -> bool {
    match (status.subject, status.detail) {
        (5, 3) => false,
        (_, 0) | (2 | 7, 1) | (1, 2) | (5, _) | (7, 3) => true,
        _ => false,
    }
}

fn by_status(status: Status) -> Option<Subject> {
    if is_vague(status) {
        return None;
    }
    // In class 4 these details have another meaning than in class 5. 4.7.5xx is Exchange Online's throttling.
    match (status.class, status.subject, status.detail) {
        (4, 4, _) => return Some(Server),
        // The DNS of this sender's domain has failed (RFC 7372 section 3.2).
        (4, 7, 24) => return Some(Message),
        (4, 7, 500..700) => return Some(Rate),
        _ => {}
    }
    let fits = |(subject, first, last, _): &&(u16, u16, u16, Subject)| {
        *subject == status.subject && (*first..=*last).contains(&status.detail)
    };
    STATUSES.iter().find(fits).map(|(.., about)| *about)
}

fn by_phrase(stage: Stage, code: u16, status: Option<Status>, words: &str) -> Option<Subject> {
    let (about, _) = PHRASES
        .iter()
        .find(|(_, phrases)| has_any(words, phrases))?;
    let of_a_mailbox = status.is_some_and(|status| status.subject == 2)
        || stage == Stage::Recipient && has_any(words, &[" recipient", " user ", " mailbox "]);
    let of_content = matches!(stage, Stage::Content | Stage::Unknown)
        && has_any(words, LISTED_CONTENT)
        && !has_any(words, LISTED_SENDING_HOST);
    Some(match about {
        Rate if of_a_mailbox => MailboxRate,
        // After the content, and without a 421, the limit may apply to this message only. Later messages will show it.
        Rate if stage == Stage::Content && code != 421 => Server,
        Us(Reputation) if of_content => Message,
        about => *about,
    })
}

fn by_status_subject(status: Status) -> Option<Subject> {
    match status.subject {
        1 | 2 => Some(Mailbox),
        3..=5 => Some(Server),
        _ => None,
    }
}

fn by_code(stage: Stage, code: u16) -> Subject {
    match (code, stage) {
        (500..=504 | 521, _) => Server,
        (530 | 534 | 535 | 538, _) => Us(Login),
        (500.., Stage::Recipient) => Mailbox,
        (500.., Stage::Mail | Stage::Content | Stage::Unknown) => Message,
        (450, Stage::Recipient) => Mailbox,
        // Many servers greylist with this code.
        (451, Stage::Recipient) => Message,
        _ => Server,
    }
}

#[cfg(test)]
mod tests {
    use super::Demand::{HostName, Tls};
    use super::Subject::Recipients;
    use super::*;

    fn named(name: &str) -> Subject {
        match name {
            "mailbox" => Mailbox,
            "message" => Message,
            "recipients" => Recipients,
            "mailbox-rate" => MailboxRate,
            "rate" => Rate,
            "server" => Server,
            "sender-policy" => Us(SenderPolicy),
            "reputation" => Us(Reputation),
            "host-name" => Us(HostName),
            "connector" => Us(Connector),
            "own-domain" => Us(OwnDomain),
            "login" => Us(Login),
            "any-sender" => Us(AnySender),
            "tls" => Us(Tls),
            "unclear" => Us(Demand::Unclear),
            _ => panic!("no subject: {name}"),
        }
    }

    #[test]
    fn each_example_is_about_what_it_is_labelled_with() {
        let mut wrong = Vec::new();
        let lines = include_str!("../../answers.txt").lines();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (about, rest) = line.split_once(' ').expect(line);
            let (command, reply) = rest.trim_start().split_once(' ').expect(line);
            let (stage, login) = command.split_once('+').unzip();
            let stage = match stage.unwrap_or(command) {
                "MAIL" => Stage::Mail,
                "RCPT" => Stage::Recipient,
                "DATA" => Stage::Content,
                _ => panic!("{line}"),
            };
            let (code, text) = reply.split_once(' ').unwrap_or((reply, ""));
            let has_login = login.is_some();
            let found =
                Subject::classify(Context { stage, has_login }, code.parse().unwrap(), text);
            let spam = about.strip_suffix(",spam");
            if (found, is_spam(reply)) != (named(spam.unwrap_or(about)), spam.is_some()) {
                wrong.push(format!("{found:?}, spam {}: {line}", is_spam(reply)));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }

    #[test]
    fn a_filters_refusal_is_known_by_its_status_whatever_its_words() {
        for (reply, expected) in [
            ("550 5.7.1 message content rejected", true),
            ("554 5.7.1 Nachricht abgelehnt", true),
            ("550 5.7.1 rejected by DMARC policy for bank.example", true),
            ("550 5.7.1 the domain of this link does not exist", true),
            ("552 5.7.0 This message was blocked", true),
            ("552 5.7.0 Message too large", false),
            ("550 5.7.1 Quota exceeded", false),
            ("552 5.3.4 Error: message file too big", false),
            ("552 5.2.2 Mailbox is full", false),
            ("451 4.7.1 Try again later", false),
            ("550 rejected", false),
        ] {
            assert_eq!(is_by_filter(reply), expected, "{reply}");
        }
    }

    #[test]
    fn an_address_in_the_answer_has_no_say() {
        let text = "<spf-rate-limit@blocklist.example>: User unknown in local recipient table";
        assert_eq!(Subject::classify(Stage::Recipient, 550, text), Mailbox);
    }

    #[test]
    fn a_limit_of_the_session_is_told_from_other_limits() {
        for (text, is_about_it) in [
            ("Exceed Max Senders per connection from 192.0.2.1", true),
            ("4.7.1 Too many messages for this session", true),
            ("4.7.1 Too many connections from 192.0.2.1", false),
            ("", false),
        ] {
            assert_eq!(is_about_the_session(text), is_about_it, "{text}");
        }
    }

    /// RFC 2034 section 4: the status code is in each line of an answer.
    #[test]
    fn a_phrase_may_go_over_the_end_of_a_line() {
        let text = "5.7.1 Our system has detected an unusual 5.7.1 rate of unsolicited mail";
        assert_eq!(Subject::classify(Stage::Content, 421, text), Rate);
    }

    #[test]
    fn what_was_recorded_is_read_again() {
        let about = Subject::of_recorded("550 5.7.23 SPF validation failed", false);
        assert_eq!(about, Some(Us(SenderPolicy)));
        for other in ["", "250 ok", "the connection was lost", "4.6.3 not sent"] {
            assert_eq!(Subject::of_recorded(other, false), None, "{other}");
        }
    }
}
