//! Asks rspamd about a message (<https://rspamd.com/doc/developers/protocol.html>).
//!
//! rspamd closes the connection after each answer, so each request opens a new one.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use holdfast_net::TcpConnection;
use holdfast_net::connect;
use holdfast_net::dns::Resolver;
use holdfast_smtp::client::HostName;
use holdfast_transport::http_client::exchange;
use holdfast_transport::primary::original_client;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::availability::Availability;
use super::session::Message;

/// Requests at a time. The wait for a free slot counts towards a request's timeout.
const REQUESTS_MAX: usize = 64;

/// The timeout for the client's confirmed host name: two queries in a row, and a retry at another name server.
const HOST_NAME_TIME_MAX: Duration = Duration::from_millis(1500);

/// rspamd's tests for a client without a host name. They are ignored if our look-up failed, which rspamd cannot know.
const HOST_NAME_TESTS: [&str; 4] = [
    "HFILTER_HOSTNAME_UNKNOWN",
    "RDNS_NONE",
    "ONCE_RECEIVED_STRICT",
    "RDNS_DNSFAIL",
];

/// Recipients in one request. rspamd limits the size of the HTTP header.
const RECIPIENTS_MAX: usize = 100;

/// The longest answer. An answer lists all links and addresses of the message.
const ANSWER_BYTES_MAX: usize = 4 << 20;

const ACTIONS: [(&str, Suspicion); 8] = [
    ("no action", Suspicion::None),
    ("greylist", Suspicion::Greylisted),
    // Also if rspamd itself ran out of time.
    ("soft reject", Suspicion::Greylisted),
    ("add header", Suspicion::Marked),
    ("rewrite subject", Suspicion::Marked),
    ("quarantine", Suspicion::Marked),
    ("discard", Suspicion::Spam),
    ("reject", Suspicion::Spam),
];

/// What an action means here, the mildest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Suspicion {
    None,
    /// The sender should try again later. This is no reason to reject the message permanently.
    Greylisted,
    /// The message should be delivered with a spam header.
    Marked,
    Spam,
}

#[derive(Debug, PartialEq)]
pub(super) struct Answer {
    /// The advised action, or `other` for one that only this rspamd has.
    pub(super) action: &'static str,
    pub(super) suspicion: Suspicion,
    pub(super) score: f64,
    /// The symbols with a positive score, the highest first.
    pub(super) tests: Vec<String>,
}

type Failed = Box<dyn Error + Send + Sync>;

pub(super) struct Rspamd {
    /// host:port.
    address: String,
    password_file: Option<PathBuf>,
    answer_time_max: Duration,
    request_slots: Semaphore,
    availability: Availability,
}

impl Rspamd {
    pub(super) fn new(address: &str, settings: &holdfast_config::Filters) -> Self {
        Self {
            address: address.to_owned(),
            password_file: settings.rspamd_password_file.clone(),
            answer_time_max: Duration::from_secs(settings.rspamd_seconds_max.into()),
            request_slots: Semaphore::new(REQUESTS_MAX),
            availability: Availability::default(),
        }
    }

    /// `None`: rspamd does not answer.
    pub(super) async fn judge(
        &self,
        resolver: &Resolver,
        message: &Message<'_>,
        content: Vec<u8>,
    ) -> Option<Answer> {
        if self.availability.is_backing_off() {
            return None;
        }
        let asked = timeout(self.answer_time_max, self.ask(resolver, message, content)).await;
        let answer = asked.unwrap_or_else(|_| Err("no answer in time".into()));
        let answer = answer.map_err(|error| error.to_string());
        self.availability.note("rspamd", answer)
    }

    async fn ask(
        &self,
        resolver: &Resolver,
        message: &Message<'_>,
        content: Vec<u8>,
    ) -> Result<Answer, Failed> {
        let _slot = self.request_slots.acquire().await?;
        let names = original_client::names(resolver, message.client, HOST_NAME_TIME_MAX).await;
        let request = self.request(&names.confirmed, message, content).await?;
        let answer = exchange(self.connect().await?, request, ANSWER_BYTES_MAX).await?;
        if answer.status() != StatusCode::OK {
            return Err(format!("{} answers {}", self.address, answer.status()).into());
        }
        read(answer.body(), &names.confirmed)
    }

    async fn connect(&self) -> io::Result<TcpConnection> {
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        for address in connect::found(&self.address, self.answer_time_max).await? {
            match connect::tcp(address, self.answer_time_max).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn request(
        &self,
        name: &HostName,
        message: &Message<'_>,
        content: Vec<u8>,
    ) -> Result<Request<Body>, Failed> {
        // A value that may have UTF-8 is given as bytes, because `http` accepts only ASCII in a string.
        let mut request = Request::post("/checkv2")
            .header("Host", self.address.clone())
            .header("Queue-Id", message.id.to_string())
            .header("IP", message.client.to_string())
            .header("Helo", message.helo.as_bytes())
            .header("From", message.reverse_path.to_string().into_bytes());
        for to in message.recipients.iter().take(RECIPIENTS_MAX) {
            request = request.header("Rcpt", format!("<{}>", to.address).into_bytes());
        }
        if let HostName::Known(name) = name {
            request = request.header("Hostname", name.as_bytes());
        }
        if let Some(file) = &self.password_file {
            let password = tokio::fs::read_to_string(file).await;
            let password =
                password.map_err(|error| format!("{} cannot be read: {error}", file.display()))?;
            request = request.header("Password", password.trim().as_bytes());
        }
        Ok(request.body(Body::from(content))?)
    }
}

/// The fields of an answer that are needed here.
#[derive(Deserialize)]
struct Fields {
    action: String,
    #[serde(default)]
    score: f64,
    #[serde(default)]
    symbols: BTreeMap<String, Symbol>,
    /// The score from which each action is advised.
    #[serde(default)]
    thresholds: BTreeMap<String, Option<f64>>,
}

impl Fields {
    /// Subtracts [`HOST_NAME_TESTS`] from the score, and lowers the action to match.
    fn ignore_name_tests(&mut self) {
        let tests = HOST_NAME_TESTS
            .iter()
            .filter_map(|it| self.symbols.remove(*it));
        let ignored: f64 = tests.map(|test| test.score.max(0.0)).sum();
        if ignored == 0.0 {
            return;
        }
        self.score -= ignored;
        let thresholds = self.thresholds.iter();
        let reached = thresholds
            .filter_map(|(action, from)| Some((action, from.filter(|it| *it <= self.score)?)));
        let action = match reached.max_by(|(_, one), (_, other)| one.total_cmp(other)) {
            Some((action, _)) => action,
            None if self.thresholds.is_empty() => "add header",
            None => "no action",
        };
        if meaning(action).1 < meaning(&self.action).1 {
            self.action = action.to_owned();
        }
    }
}

fn meaning(action: &str) -> (&'static str, Suspicion) {
    let known = ACTIONS.iter().find(|(name, _)| *name == action);
    known.copied().unwrap_or(("other", Suspicion::None))
}

#[derive(Deserialize)]
struct Symbol {
    #[serde(default)]
    score: f64,
}

fn read(answer: &[u8], name: &HostName) -> Result<Answer, Failed> {
    let mut fields: Fields = serde_json::from_slice(answer)?;
    if *name == HostName::Unknown {
        fields.ignore_name_tests();
    }
    let (action, suspicion) = meaning(&fields.action);
    let symbols = fields.symbols.into_iter();
    let mut against: Vec<(String, f64)> = symbols
        .map(|(name, symbol)| (name, symbol.score))
        .filter(|(_, score)| *score > 0.0)
        .collect();
    against.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    Ok(Answer {
        action,
        suspicion,
        score: fields.score,
        tests: against.into_iter().map(|(name, _)| name).collect(),
    })
}

#[cfg(test)]
mod tests {
    use holdfast_fuzz::{Random, seed, times};
    use holdfast_mail::content::spam_status::SpamStatus;
    use holdfast_mail::{Address, MessageId, Recipient, ReversePath, Timestamp};

    use super::*;

    fn read(answer: &[u8]) -> Result<Answer, Failed> {
        super::read(answer, &HostName::Missing)
    }

    /// As rspamd writes it.
    const ANSWER: &str = r#"{"is_skipped":false,"score":7.2,"required_score":15.0,"action":"add header",
        "thresholds":{"reject":15.0,"add header":6.0,"greylist":4.0},
        "symbols":{
            "DATE_IN_PAST":{"name":"DATE_IN_PAST","score":0.2,"metric_score":1.0,"description":"old"},
            "R_SPF_ALLOW":{"name":"R_SPF_ALLOW","score":-0.2,"options":["+ip4:192.0.2.7"]},
            "FORGED_SENDER":{"name":"FORGED_SENDER","score":5.2},
            "ARC_NA":{"name":"ARC_NA","score":0.0}},
        "messages":{},"message-id":"1@a.example","time_real":0.1,
        "milter":{"remove_headers":{"X-Spam":0}}}"#;

    #[tokio::test]
    async fn rspamd_is_asked_about_international_addresses_too() {
        let address = Address::parse("jörg@example.org", true).unwrap();
        let message = Message {
            id: MessageId::new(Timestamp(1), 1),
            client: [192, 0, 2, 7].into(),
            helo: "büro.example",
            reverse_path: &ReversePath::Mailbox(address.clone()),
            recipients: &[Recipient::new(address)],
            header: b"",
            sender_proof: holdfast_mail::Proof::Unknown,
        };
        let rspamd = Rspamd::new("rspamd.test:11333", &holdfast_config::Filters::default());
        let request = rspamd.request(&HostName::Missing, &message, Vec::new());
        let request = request.await.unwrap();
        assert_eq!(request.headers()["From"], "<jörg@example.org>");
        assert_eq!(request.headers()["Rcpt"], "<jörg@example.org>");
    }

    #[test]
    fn the_gravest_tests_come_first() {
        let answer = read(ANSWER.as_bytes()).unwrap();
        let expected = Answer {
            action: "add header",
            suspicion: Suspicion::Marked,
            score: 7.2,
            tests: vec!["FORGED_SENDER".to_owned(), "DATE_IN_PAST".to_owned()],
        };
        assert_eq!(answer, expected);
    }

    #[test]
    fn a_name_that_could_not_be_looked_up_counts_for_nothing() {
        let answer = ANSWER.replace("FORGED_SENDER", "HFILTER_HOSTNAME_UNKNOWN");
        assert_eq!(read(answer.as_bytes()).unwrap().action, "add header");
        let ignored = super::read(answer.as_bytes(), &HostName::Unknown).unwrap();
        assert_eq!((ignored.action, ignored.score), ("no action", 2.0));
        assert_eq!(ignored.tests, ["DATE_IN_PAST"]);
    }

    #[test]
    fn an_unknown_action_is_no_suspicion() {
        for (action, word, suspicion) in [
            ("no action", "no action", Suspicion::None),
            ("soft reject", "soft reject", Suspicion::Greylisted),
            ("reject", "reject", Suspicion::Spam),
            ("send to ann", "other", Suspicion::None),
        ] {
            let answer = read(format!(r#"{{"action":"{action}"}}"#).as_bytes()).unwrap();
            assert_eq!((answer.action, answer.suspicion), (word, suspicion));
        }
        for broken in ["", "{}", "[]", r#"{"action":1}"#, r#"{"error":"no"}"#] {
            assert!(read(broken.as_bytes()).is_err(), "{broken}");
        }
    }

    /// Whatever an answer says, the field that is made of it stays one field.
    #[test]
    fn no_answer_breaks_the_header_of_a_message() {
        let words: [&[u8]; 8] = [
            br#"\r\nTo: x"#,
            br#""reject""#,
            br#""symbols":{"A":{"score":9}}"#,
            b"1e999",
            b"-0.0",
            b"null",
            b"{",
            "\u{fc}".as_bytes(),
        ];
        let answers = [ANSWER.as_bytes().to_vec()];
        let mut random = Random::new(seed());
        let mut understood = 0;
        for _ in 0..20_000 * times() {
            let answer = random.mutated(&answers[0], &answers, &words);
            let Ok(answer) = read(&answer) else { continue };
            understood += 1;
            let status = SpamStatus {
                is_spam: answer.suspicion == Suspicion::Spam,
                score: Some(answer.score),
                tests: answer.tests,
            };
            let status = status.to_string();
            assert!(status.len() < 900, "{status}");
            assert!(!status.contains(|c: char| c.is_control()), "{status}");
            assert!(status.is_ascii(), "{status}");
        }
        assert!(understood > 0);
    }
}
