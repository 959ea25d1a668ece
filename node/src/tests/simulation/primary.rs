//! The one server outside. It accepts all mail of the main domain, slowly, and asks `books/` about other mail.

use std::io;
use std::time::Duration;

use holdfast_cluster::simulation::{DOMAIN, Shared};
use holdfast_mail::MessageId;
use holdfast_net::TcpConnection;
use holdfast_net::listen::Listener;
use holdfast_net::simulated::host_at;
use holdfast_system::{random, spawn};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::sleep;

use super::books;
use super::senders::{FIRST_FIELD, SharedMail, digest, now};

pub(super) const PRIMARY_NAME: &str = "mail.customer.example";

pub(super) async fn run(history: Shared, mail: SharedMail) {
    let listener = Listener::bind(([0, 0, 0, 0], 25).into()).unwrap();
    loop {
        let (stream, client) = listener.accept().await;
        let session = PrimarySession {
            stream: BufReader::new(stream),
            client: host_at(client.ip()).expect("a host"),
            opened_at: now(),
            history: history.clone(),
            mail: mail.clone(),
            envid: None,
            to: Vec::new(),
        };
        spawn(session.serve());
    }
}

struct PrimarySession {
    stream: BufReader<TcpConnection>,
    client: usize,
    opened_at: u64,
    history: Shared,
    mail: SharedMail,
    envid: Option<String>,
    to: Vec<String>,
}

impl PrimarySession {
    async fn serve(mut self) -> io::Result<()> {
        let mut reply = "220 primary.example";
        loop {
            self.say(reply).await?;
            let mut line = String::new();
            self.stream.read_line(&mut line).await?;
            reply = match line.get(..4) {
                None => return Ok(()),
                Some("QUIT") => return self.say("221 2.0.0 bye").await,
                Some("DATA") if self.to.is_empty() => "554 5.5.1 no valid recipients",
                Some("DATA") => self.receive().await?,
                Some(verb) => self.answer(verb, line.trim_end()),
            };
        }
    }

    async fn say(&mut self, reply: &str) -> io::Result<()> {
        (self.stream.write_all(format!("{reply}\r\n").as_bytes())).await
    }

    fn answer(&mut self, verb: &str, line: &str) -> &'static str {
        match verb {
            "EHLO" => "250-primary.example\r\n250-DSN\r\n250 PIPELINING",
            "MAIL" => {
                let envid = line.split(' ').find_map(|it| it.strip_prefix("ENVID="));
                self.envid = envid.map(str::to_owned);
                self.to.clear();
                "250 2.1.0 ok"
            }
            "RCPT" => {
                let to = line.split(['<', '>']).nth(1).expect("an address");
                let refusal = books::refusal(&self.history, to);
                self.to.extend(refusal.is_none().then(|| to.to_owned()));
                refusal.unwrap_or("250 2.1.5 ok")
            }
            _ => "250 2.0.0 ok",
        }
    }

    /// A node that fails during the last pause does not know that the message was accepted.
    async fn receive(&mut self) -> io::Result<&'static str> {
        // Time for another connection to overtake this one.
        pause().await;
        self.say("354 go on").await?;
        let mut content = Vec::new();
        // No line of these senders begins with a dot, and a node sends its next command only after the reply.
        while !content.ends_with(b"\r\n.\r\n") {
            if self.stream.read_buf(&mut content).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let content = String::from_utf8_lossy(&content[..content.len() - 3]);
        let refusal = if self.to[0].ends_with(DOMAIN) {
            self.record(&content);
            None
        } else {
            books::arrives(&self.history, &self.to, &content)
        };
        pause().await;
        Ok(refusal.unwrap_or("250 2.0.0 taken"))
    }

    fn record(&self, content: &str) {
        let (added, sent) =
            content.split_at(content.find(FIRST_FIELD).expect("a sender's message"));
        let (mut history, mut mail) = (self.history.lock(), self.mail.lock());
        let envid = self.envid.as_deref().expect("the sender's ENVID");
        // Late requests do not come through port 25, and have their id as ENVID.
        if added.is_empty() {
            return history.took(envid.parse().unwrap(), sent.as_bytes());
        }
        mail.delivered_attempts.insert(envid.parse().unwrap());
        let after_id = added.split(" id ").nth(1).expect("a Received field");
        let id: MessageId = after_id
            .split(['\r', ';', ' '])
            .next()
            .unwrap()
            .parse()
            .unwrap();
        tracing::debug!(from = self.client, %id, envid, "the primary accepts a message");
        // A node that wakes may end one message on each of its connections.
        let was_frozen = mail.frozen_until.get(&self.client) >= Some(&self.opened_at);
        if !(was_frozen && history.is_recorded_as_delivered(id)) {
            history.took(id, &digest(sent.as_bytes()));
        }
    }
}

async fn pause() {
    let [ms] = random();
    sleep(Duration::from_millis(u64::from(ms) / 2)).await;
}
