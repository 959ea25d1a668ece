//! A customer's mail server that mishandles mail in the ways that public reports describe. Each mailbox has the name of
//! one way.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::harness::{free_port, listen};

/// Mailboxes that it mistreats.
pub const MISTREATED: [&str; 11] = [
    "full",
    "greylisted",
    "hangs",
    "filtered",
    "rationed",
    "distrusts",
    "hangs-up",
    "wants-tls",
    "no-room",
    "sent-away",
    "left-at-data",
];

const GREYLISTED_FOR: Duration = Duration::from_secs(5);
const RATIONED_FOR: Duration = Duration::from_secs(5);
const FILTERED_FOR: Duration = Duration::from_secs(10);

/// How a message came.
#[derive(Clone, Debug)]
pub struct Arrival {
    pub at: Instant,
    /// The client heard the answer to it.
    pub is_answered: bool,
}

#[derive(Default)]
struct Inside {
    /// It treats all mail well.
    is_tame: AtomicBool,
    /// When a mailbox was first asked for, and when it last took a message.
    asked: Mutex<BTreeMap<String, Instant>>,
    took: Mutex<BTreeMap<String, Instant>>,
    /// By their subjects.
    arrivals: Mutex<BTreeMap<String, Vec<Arrival>>>,
}

/// It begins away.
pub struct MisbehavingPrimary {
    address: SocketAddr,
    inside: Arc<Inside>,
}

impl MisbehavingPrimary {
    #[must_use]
    #[expect(clippy::new_without_default, reason = "it takes a port")]
    pub fn new() -> Self {
        Self {
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())),
            inside: Arc::default(),
        }
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Until the test is over.
    ///
    /// # Panics
    /// If its port was taken meanwhile.
    pub fn come_up(&self) {
        let listener = listen(self.address);
        let inside = self.inside.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let inside = inside.clone();
                // A client may go at any time.
                thread::spawn(move || drop(serve(&stream, &inside)));
            }
        });
    }

    /// It takes all mail from now on.
    pub fn calm_down(&self) {
        self.inside.is_tame.store(true, Ordering::Relaxed);
    }

    /// What came so far, by subject.
    #[must_use]
    pub fn arrivals(&self) -> BTreeMap<String, Vec<Arrival>> {
        self.inside.arrivals.lock().clone()
    }
}

impl Inside {
    fn manner<'a>(&self, mailbox: &'a str) -> &'a str {
        if self.is_tame.load(Ordering::Relaxed) {
            ""
        } else {
            mailbox
        }
    }

    /// The answer to RCPT; none: there is none.
    fn asked(&self, mailbox: &str) -> Option<&'static str> {
        let asked = *self
            .asked
            .lock()
            .entry(mailbox.to_owned())
            .or_insert_with(Instant::now);
        let took = self.took.lock().get(mailbox).copied();
        Some(match self.manner(mailbox) {
            "full" => "452 4.2.2 mailbox full",
            "greylisted" if asked.elapsed() < GREYLISTED_FOR => "451 4.7.1 Greylisted",
            "hangs" => return None,
            "rationed" if took.is_some_and(|at| at.elapsed() < RATIONED_FOR) => {
                "550 5.2.1 The user is receiving mail at a rate that prevents additional messages"
            }
            "distrusts" => "550 5.7.23 SPF validation failed",
            "wants-tls" => "530 5.7.0 Must issue a STARTTLS command first",
            "sent-away" => "421 4.7.0 Try again later, closing connection",
            _ => "250 2.1.5 ok",
        })
    }

    /// The answer to a message, once it has come in full; none: it hangs up.
    fn takes(&self, mailbox: &str, text: &str) -> Option<&'static str> {
        let manner = self.manner(mailbox);
        match manner {
            "no-room" => return Some("452 4.2.2 no room in the mailbox"),
            "filtered" => thread::sleep(FILTERED_FOR),
            _ => {}
        }
        let subject = text.lines().find_map(|line| line.strip_prefix("Subject: "));
        let is_answered = manner != "hangs-up";
        let at = Instant::now();
        self.took.lock().insert(mailbox.to_owned(), at);
        self.arrivals
            .lock()
            .entry(subject.unwrap_or_default().to_owned())
            .or_default()
            .push(Arrival { at, is_answered });
        is_answered.then_some("250 2.0.0 taken")
    }
}

fn serve(stream: &TcpStream, inside: &Inside) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream);
    let mut out = stream;
    let mut say = |text: &str| out.write_all(format!("{text}\r\n").as_bytes());
    say("220 zoo.test ESMTP")?;
    let (mut mailbox, mut is_taken) = (String::new(), false);
    loop {
        let mut line = String::new();
        if lines.read_line(&mut line)? == 0 {
            return Ok(());
        }
        let verb = line.get(..4).unwrap_or_default().to_ascii_uppercase();
        match verb.as_str() {
            "EHLO" => say("250-zoo.test\r\n250 8BITMIME")?,
            "RCPT" => {
                let path = line.split(['<', '@']).nth(1).unwrap_or_default();
                path.clone_into(&mut mailbox);
                let Some(answer) = inside.asked(&mailbox) else {
                    while !inside.is_tame.load(Ordering::Relaxed) {
                        thread::sleep(Duration::from_millis(50));
                    }
                    return Ok(());
                };
                is_taken = answer.starts_with("250");
                say(answer)?;
                if answer.starts_with("421") {
                    return Ok(());
                }
            }
            "DATA" if !is_taken => say("554 5.5.1 no valid recipients")?,
            "DATA" if inside.manner(&mailbox) == "left-at-data" => return Ok(()),
            "DATA" => {
                say("354 go on")?;
                let mut text = String::new();
                while !text.ends_with("\r\n.\r\n") {
                    if lines.read_line(&mut text)? == 0 {
                        return Ok(());
                    }
                }
                match inside.takes(&mailbox, &text) {
                    Some(answer) => say(answer)?,
                    None => return Ok(()),
                }
            }
            "QUIT" => return say("221 2.0.0 bye"),
            _ => say("250 2.0.0 ok")?,
        }
    }
}
