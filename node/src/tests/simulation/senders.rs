//! Senders at port 25. Each node has one, which sends a message after the other. A message that is not accepted goes to
//! another node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::simulation::{DOMAIN, MAILBOXES, Shared};
use holdfast_mail::MessageId;
use holdfast_net::simulated::{ip, switch};
use holdfast_net::{TcpConnection, connect};
use holdfast_system::random;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

pub(super) const SENDER_DOMAIN: &str = "sender.example";

/// A message begins with this field. Nodes add theirs before it.
pub(super) const FIRST_FIELD: &str = "Message-ID: <";

pub(super) const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);

/// Longer than a node waits before it answers.
const SESSION_TIME_MAX: Duration = Duration::from_secs(120);

/// What the senders and the primary know beyond the [`History`](holdfast_cluster::simulation::History).
#[derive(Default)]
pub(super) struct MailLog {
    /// Senders send only between the first healthy cluster and the last episode.
    pub(super) is_sending: bool,
    /// Before this time, a node may not have heard that the domain was added.
    pub(super) domain_known_at: u64,
    pub(super) open_sessions: usize,
    /// Hosts that are off for good.
    pub(super) scrapped: BTreeSet<usize>,
    /// When the last pause of each host ends.
    pub(super) frozen_until: BTreeMap<usize, u64>,
    /// Since when each host has kept its sender waiting, or has answered only 451.
    pub(super) failing_since: BTreeMap<usize, u64>,
    pub(super) last_accepted_at: u64,
    /// When a fault last ended, or a node started.
    pub(super) last_repair_at: u64,
    /// Each attempt has its number as ENVID.
    attempts: u64,
    pub(super) rejected_attempts: BTreeSet<u64>,
    pub(super) delivered_attempts: BTreeSet<u64>,
    /// The messages to send again, each with the host that did not accept it.
    retries: Vec<(usize, Message)>,
}

pub(super) type SharedMail = Arc<Mutex<MailLog>>;

struct Message {
    mailbox: u64,
    content: String,
}

impl Message {
    fn new(number: u64, bytes: usize) -> Self {
        let line = format!("{number:x<78}\r\n");
        let content = format!(
            "{FIRST_FIELD}{number}@{SENDER_DOMAIN}>\r\nFrom: ann@{SENDER_DOMAIN}\r\n\r\n{}",
            line.repeat(bytes / line.len())
        );
        let mailbox = number % MAILBOXES;
        Self { mailbox, content }
    }
}

/// Stands for a message's content in the history.
pub(super) fn digest(content: &[u8]) -> [u8; 32] {
    blake3::hash(content).into()
}

pub(super) fn now() -> u64 {
    switch().expect("a simulation").now()
}

pub(super) enum SessionEnd {
    Accepted(MessageId),
    Rejected(String),
}

pub(super) async fn send(host: usize, sizes: &'static [usize], history: Shared, mail: SharedMail) {
    while !mail.lock().scrapped.contains(&host) {
        let [pause, size] = random();
        sleep(Duration::from_millis(200 + u64::from(pause) * 6)).await;
        if !mail.lock().is_sending {
            continue;
        }
        let Ok(stream) = connect::tcp((ip(host), 25).into(), CONNECT_TIME_MAX).await else {
            mail.lock().failing_since.remove(&host);
            continue;
        };
        let bytes = sizes[usize::from(size) % sizes.len()];
        let (attempt, message) = mail.lock().begin_attempt(host, bytes);
        let digest = digest(message.content.as_bytes());
        history.lock().offered_by_smtp(&digest);
        let envelope = [
            format!("MAIL FROM:<ann@{SENDER_DOMAIN}> ENVID={attempt}"),
            format!("RCPT TO:<m{}@{DOMAIN}>", message.mailbox),
        ];
        let end = session(stream, &envelope, &message.content).await;
        if let Some(SessionEnd::Accepted(id)) = end {
            history.lock().acknowledged(id, &digest);
        }
        let is_bounced =
            matches!(&end, Some(SessionEnd::Rejected(reply)) if reply.starts_with('5'));
        let is_bounced = is_bounced && now() >= mail.lock().domain_known_at;
        let why = || format!("host {host} has rejected a good message for good");
        history.lock().holds(!is_bounced, why);
        mail.lock().end_attempt(host, attempt, message, end);
    }
}

impl MailLog {
    fn begin_attempt(&mut self, host: usize, bytes: usize) -> (u64, Message) {
        self.attempts += 1;
        self.open_sessions += 1;
        self.failing_since.entry(host).or_insert_with(now);
        let message = match self.retries.iter().position(|(last, _)| *last != host) {
            Some(at) => self.retries.remove(at).1,
            None => Message::new(self.attempts, bytes),
        };
        (self.attempts, message)
    }

    fn end_attempt(
        &mut self,
        host: usize,
        attempt: u64,
        message: Message,
        end: Option<SessionEnd>,
    ) {
        self.open_sessions -= 1;
        if !matches!(&end, Some(SessionEnd::Rejected(reply)) if reply.starts_with("451")) {
            self.failing_since.remove(&host);
        }
        match end {
            Some(SessionEnd::Accepted(id)) => {
                tracing::debug!(host, attempt, %id, "a sender has its 250");
                return self.last_accepted_at = now();
            }
            Some(SessionEnd::Rejected(reply)) => {
                tracing::debug!(host, attempt, "a sender gets {reply}");
                self.rejected_attempts.insert(attempt);
            }
            None => tracing::debug!(host, attempt, "a sender gets no answer"),
        }
        self.retries.push((host, message));
    }
}

/// Sends one message, with PIPELINING. `envelope` has its MAIL and RCPT commands. `None`: there was no answer.
pub(super) async fn session(
    stream: TcpConnection,
    envelope: &[String],
    content: &str,
) -> Option<SessionEnd> {
    let mut stream = BufReader::new(stream);
    let talk = async {
        let commands = format!("{}\r\nDATA\r\n", envelope.join("\r\n"));
        let steps = [
            (String::new(), 1),
            (format!("EHLO mx.{SENDER_DOMAIN}\r\n"), 1),
            (commands, envelope.len() + 1),
            (format!("{content}.\r\n"), 1),
        ];
        let mut last = String::new();
        for (text, replies) in steps {
            stream.write_all(text.as_bytes()).await?;
            for _ in 0..replies {
                last = reply(&mut stream).await?;
                if last.starts_with(['4', '5']) {
                    return Ok(SessionEnd::Rejected(last));
                }
            }
        }
        let _is_closed = stream.write_all(b"QUIT\r\n").await;
        let id = last.split(' ').find_map(|word| word.parse().ok());
        io::Result::Ok(SessionEnd::Accepted(id.expect(&last)))
    };
    timeout(SESSION_TIME_MAX, talk).await.ok()?.ok()
}

/// The last line of the next reply.
async fn reply(stream: &mut BufReader<TcpConnection>) -> io::Result<String> {
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if line.get(3..4) != Some("-") {
            return Ok(line.trim_end().to_owned());
        }
    }
}
