//! Delivery to a primary that misbehaves in the ways that public reports describe. Several mailboxes are affected at a
//! time, and the ways change while mail flows.
//!
//! The rule: every message that could be delivered is delivered once, and no other message waits for it. A seed chooses
//! how the primary treats a mailbox in each span of time. It always treats two mailboxes well, and in the end all.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_cluster::simulation::{MAILBOXES, Shared, undisturbed};
use holdfast_fixtures::primary::{Heard, Session};
use holdfast_mail::{MessageId, Timestamp};
use holdfast_net::simulated;
use holdfast_system::simulated::mix;
use tokio::io::DuplexStream;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::seeds;
use super::start_delivery;

/// How long a run takes, and how long a fault lasts. For the last two minutes all mailboxes are treated well. That is
/// enough for all their mail at 50 messages a minute, the rate for a mailbox that was limited once.
const RUN_MS: u64 = 245_000;
const BEHAVIOR_MS: u64 = 40_000;

/// Mailboxes that are always treated well.
const GOOD: u64 = 2;

/// Their mail arrives within that time, although other mailboxes have faults.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// Messages that it accepts in one session, whatever mailbox they are for.
const SESSION_MESSAGES_MAX: u32 = 5;

/// Connections that it accepts at a time, in every second span. Hanging sessions leave some of them to other mail.
const CONNECTIONS_MAX: usize = 8;

/// How the primary treats the mail of one mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behavior {
    Accepts,
    /// The mailbox is full.
    Full,
    /// Accepts mail only from the fifth second after the first try.
    Greylists,
    /// Does not answer RCPT, and closes the connection after a while.
    Hangs,
    /// A filter checks the content for a long time.
    Filters,
    /// Accepts one message in five seconds, and refuses the others with 5xx.
    Rations,
    /// Refuses forwarded mail because of SPF.
    Distrusts,
    /// Accepts the message and closes the connection without an answer.
    HangsUp,
    /// Asks for TLS that it does not offer.
    WantsTls,
    /// Answers the end of each message that the mailbox is full.
    HasNoRoom,
    /// Answers RCPT with 421, and closes the connection.
    SendsAway,
    /// Closes the connection without an answer to DATA.
    LeavesAtData,
    /// Answers the end of each message as if the node were on a blocklist.
    BlamesUs,
    /// Answers the end of each message with words about a rate.
    Throttles,
}

use Behavior::{
    Accepts, BlamesUs, Distrusts, Filters, Full, Greylists, Hangs, HangsUp, HasNoRoom,
    LeavesAtData, Rations, SendsAway, Throttles, WantsTls,
};

const BAD: [Behavior; 13] = [
    Full,
    Greylists,
    Hangs,
    Filters,
    Rations,
    Distrusts,
    HangsUp,
    WantsTls,
    HasNoRoom,
    SendsAway,
    LeavesAtData,
    BlamesUs,
    Throttles,
];

/// The primary that all nodes deliver to.
#[derive(Default)]
struct MisbehavingPrimary {
    seed: u64,
    begun: Option<Timestamp>,
    /// All mailboxes are treated well from now on.
    is_over: bool,
    connections: usize,
    /// When RCPT first named a mailbox in a span, and when the mailbox last accepted a message.
    asked: BTreeMap<(u64, u64), Timestamp>,
    taken: BTreeMap<u64, Timestamp>,
    came: BTreeMap<MessageId, Vec<Arrival>>,
}

struct Arrival {
    mailbox: u64,
    at: Timestamp,
    /// The primary answered the end of the message.
    is_answered: bool,
}

thread_local! {
    static PRIMARY: RefCell<MisbehavingPrimary> = RefCell::default();
}

impl MisbehavingPrimary {
    fn span(&mut self, at: Timestamp) -> u64 {
        let begun = *self.begun.get_or_insert(at);
        at.since(begun).as_millis() as u64 / BEHAVIOR_MS
    }

    fn behavior(&mut self, mailbox: u64, at: Timestamp) -> Behavior {
        let span = self.span(at);
        if mailbox < GOOD || self.is_over {
            return Accepts;
        }
        let drawn = mix(self.seed ^ mix(mailbox << 32 | span));
        BAD[drawn as usize % BAD.len()]
    }

    /// Whether the newest connection is one too many.
    fn refuses_connection(&mut self, at: Timestamp) -> bool {
        let has_limit = (self.span(at) + self.seed).is_multiple_of(2);
        has_limit && self.connections > CONNECTIONS_MAX
    }

    /// The answer to RCPT. `None`: the primary does not answer.
    fn asked(&mut self, mailbox: u64, at: Timestamp) -> Option<&'static str> {
        let span = self.span(at);
        let first = *self.asked.entry((mailbox, span)).or_insert(at);
        Some(match self.behavior(mailbox, at) {
            Accepts | Filters | HangsUp | HasNoRoom | LeavesAtData | BlamesUs | Throttles => {
                "250 2.1.5 ok"
            }
            Full => "452 4.2.2 mailbox full",
            Greylists if at.since(first) < Duration::from_secs(5) => "451 4.7.1 Greylisted",
            Greylists => "250 2.1.5 ok",
            Hangs => return None,
            Rations => {
                let last = self.taken.get(&mailbox);
                if last.is_some_and(|last| at.since(*last) < Duration::from_secs(5)) {
                    "550 5.2.1 The user is receiving mail at a rate that prevents additional messages"
                } else {
                    "250 2.1.5 ok"
                }
            }
            Distrusts => "550 5.7.23 SPF validation failed",
            WantsTls => "530 5.7.0 Must issue a STARTTLS command first",
            SendsAway => "421 4.7.0 Try again later, closing connection",
        })
    }
}

/// Prints the replies if `HOLDFAST_PRINT_REPLIES` is set, to find the reason of a failure.
fn trace_reply(mailbox: u64, reply: &str) {
    if std::env::var_os("HOLDFAST_PRINT_REPLIES").is_some() {
        let begun = PRIMARY.with_borrow(|primary| primary.begun.unwrap_or_default());
        eprintln!("{:9.3} {mailbox} {reply}", now().since(begun).as_secs_f64());
    }
}

async fn serve(stream: DuplexStream) -> std::io::Result<()> {
    let mut session = Session::new(stream);
    let mut to = 0;
    let mut is_taken = false;
    let mut messages = 0;
    let mut id: Option<MessageId> = None;
    if PRIMARY.with_borrow_mut(|primary| primary.refuses_connection(now())) {
        let reply = "421 4.7.0 too many connections";
        trace_reply(to, reply);
        return session.say(reply).await;
    }
    session.say("220 primary.example").await?;
    loop {
        let line = match session.hear().await {
            Ok(Heard::Command(line)) => line,
            Ok(Heard::Content(_)) => ".".to_owned(),
            Err(_) => return Ok(()),
        };
        let at = now();
        let behavior = PRIMARY.with_borrow_mut(|primary| primary.behavior(to, at));
        let reply = match line.as_str() {
            "." => {
                let id = id.expect("an id");
                match behavior {
                    HasNoRoom => "452 4.2.2 no room in the mailbox",
                    BlamesUs => "550 Blacklisted",
                    Throttles => "451 Message throttled",
                    _ => {
                        if behavior == Filters {
                            sleep(Duration::from_secs(15)).await;
                        }
                        let is_answered = behavior != HangsUp;
                        let arrival = Arrival {
                            mailbox: to,
                            at: now(),
                            is_answered,
                        };
                        PRIMARY.with_borrow_mut(|primary| {
                            primary.taken.insert(to, at);
                            primary.came.entry(id).or_default().push(arrival);
                        });
                        if !is_answered {
                            return Ok(());
                        }
                        "250 2.0.0 taken"
                    }
                }
            }
            _ if line.starts_with("EHLO") => "250-primary.example\r\n250-DSN\r\n250 PIPELINING",
            _ if line.starts_with("MAIL") => {
                let envid = line
                    .split_whitespace()
                    .find_map(|word| word.strip_prefix("ENVID="));
                id = envid.and_then(|id| id.parse().ok());
                messages += 1;
                if messages > SESSION_MESSAGES_MAX {
                    "421 4.7.0 too many messages in this session"
                } else {
                    "250 2.1.0 ok"
                }
            }
            _ if line.starts_with("RCPT TO:<m") => {
                to = line[10..11].parse().expect("a mailbox");
                match PRIMARY.with_borrow_mut(|primary| primary.asked(to, at)) {
                    Some(reply) => {
                        is_taken = reply.starts_with("250");
                        reply
                    }
                    None => {
                        trace_reply(to, "…");
                        sleep(Duration::from_secs(40)).await;
                        return Ok(());
                    }
                }
            }
            _ if line.starts_with("DATA") && !is_taken => "554 5.5.1 no valid recipients",
            _ if line.starts_with("DATA") && behavior == LeavesAtData => return Ok(()),
            _ if line.starts_with("DATA") => "354 go on",
            _ if line.starts_with("QUIT") => {
                return session.say("221 2.0.0 bye").await;
            }
            _ => "250 2.0.0 ok",
        };
        trace_reply(to, reply);
        session.say(reply).await?;
        if reply.starts_with("421") {
            return Ok(());
        }
    }
}

fn start_node(replica: holdfast_cluster::Replica, _: Shared) {
    let switch = simulated::switch().expect("a simulation");
    switch.set_primary(Arc::new(|stream| {
        // The client may close the connection at any time.
        tokio::spawn(async move {
            PRIMARY.with_borrow_mut(|primary| primary.connections += 1);
            drop(serve(stream).await);
            PRIMARY.with_borrow_mut(|primary| primary.connections -= 1);
        });
    }));
    start_delivery(replica, None, CancellationToken::new());
}

/// How the delivery of a message broke the rule.
fn fault(id: MessageId, came: &[Arrival]) -> Option<String> {
    let answered = came.iter().filter(|it| it.is_answered).count();
    let Some(first) = came.first() else {
        return Some("never arrived".to_owned());
    };
    let waited = first.at.since(id.at());
    let mailbox = first.mailbox;
    if answered > 1 || came.len() > answered + 1 {
        Some(format!("arrived {} times at mailbox {mailbox}", came.len()))
    } else if mailbox < GOOD && waited > WAIT_MAX {
        Some(format!("waited {waited:?} for the mail of others"))
    } else {
        None
    }
}

#[test]
fn every_message_that_could_be_delivered_is_and_none_waits_for_another() {
    let mut wrong = Vec::new();
    for seed in seeds("HOLDFAST_PRIMARY_SEEDS", 1) {
        PRIMARY.set(MisbehavingPrimary {
            seed,
            ..MisbehavingPrimary::default()
        });
        let is_over = || PRIMARY.with_borrow_mut(|primary| primary.is_over = true);
        let (accepted, broken) = undisturbed::run(seed, RUN_MS, start_node, is_over);
        assert!(broken.is_empty(), "seed {seed}: {broken:?}");
        assert!(
            accepted.len() > 100 * MAILBOXES as usize / 8,
            "{}",
            accepted.len()
        );
        let primary = PRIMARY.take();
        let none = Vec::new();
        let faults: Vec<String> = accepted
            .into_iter()
            .filter_map(|id| {
                let fault = fault(id, primary.came.get(&id).unwrap_or(&none))?;
                Some(format!("{id}: {fault}"))
            })
            .collect();
        if !faults.is_empty() {
            wrong.push(format!("seed {seed}: {}", faults.join("\n")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
