//! The domains, accounts and mail of a hosting company, from a seed.
//!
//! Half of the domains are on one server, and the others on many small ones. A tenth has a server that is up. The first domain is a
//! large customer, with a fifth of the mail.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;

use fastrand::Rng;
use serde_json::json;

use super::{api, primary};
use crate::child::free_ports;
use crate::senders::in_parallel;
use crate::session::{self, Session};
use crate::{DOMAIN, SESSION_MESSAGES_MAX};

const WORDS: [&str; 16] = [
    "invoice", "meeting", "offer", "report", "order", "holiday", "contract", "reminder",
    "delivery", "draft", "budget", "photos", "ticket", "agenda", "quote", "welcome",
];

/// Of 100 messages, so many have up to so many bytes. They are smaller than real mail, to keep a run short.
const SIZES: [(usize, usize); 3] = [(90, 4 << 10), (9, 40 << 10), (1, 400 << 10)];

/// With these settings, a domain queues mail also while its primary is up.
const ACCEPT_ALWAYS: &str = "recipients = \"listed\"\nwhile_up = \"relay\"\nask_primary = \"no\"\n";

const DOMAINS_PER_SMALL_SERVER: usize = 20;
const SESSIONS: usize = 16;

/// More would exceed the API's rate of changes.
const ACCOUNTS_MAX: usize = 1_000;

pub(super) struct Population {
    seed: u64,
    messages: usize,
    domains: Vec<HostedDomain>,
}

struct HostedDomain {
    name: String,
    primary: SocketAddr,
    plan: &'static str,
    mailboxes: Vec<String>,
}

impl Population {
    pub(super) fn new(seed: u64, messages: usize, domains: usize) -> io::Result<Self> {
        let mut random = Rng::with_seed(seed);
        let (up, closed_port) = (primary::start()?, free_ports(1)?);
        let down = |server: usize| {
            let address = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + server as u32);
            SocketAddr::from((address, closed_port))
        };
        let domain = |number: usize| {
            let (name, mailboxes) = match number {
                0 => (DOMAIN.to_owned(), domains),
                _ => (
                    format!("{}{number}.test", word(&mut random)),
                    random.usize(1..=80),
                ),
            };
            let mailboxes = (0..mailboxes).map(|at| format!("{}.{at}", word(&mut random)));
            HostedDomain {
                name,
                primary: match number % 10 {
                    0 | 2 | 4 | 6 | 8 => down(1),
                    1 => up,
                    _ => down(2 + number * 4 / 10 / DOMAINS_PER_SMALL_SERVER),
                },
                mailboxes: mailboxes.collect(),
                plan: if random.u8(..3) == 0 { "basic" } else { "none" },
            }
        };
        Ok(Self {
            seed,
            messages,
            domains: (0..domains).map(domain).collect(),
        })
    }

    pub(super) fn domain_count(&self) -> usize {
        self.domains.len()
    }

    pub(super) fn large_server(&self) -> SocketAddr {
        self.domains[0].primary
    }

    /// The domains in each format that a command reads.
    pub(super) fn write_files(&self, dir: &Path) -> io::Result<()> {
        let [mut toml, mut feed] = [String::new(), String::new()];
        let mut csv = "name,primary,plan,listed\n".to_owned();
        let mut postconf = "relay_domains =".to_owned();
        for domain in &self.domains {
            let HostedDomain {
                name,
                primary,
                plan,
                mailboxes,
            } = domain;
            toml += &format!(
                "[[domain]]\nname = \"{name}\"\nprimary = \"{primary}\"\nplan = \"{plan}\"\nlisted = {mailboxes:?}\n{ACCEPT_ALWAYS}"
            );
            csv += &format!("{name},{primary},{plan},{}\n", mailboxes.join(" "));
            postconf += &format!(" {name}");
            if *primary == self.large_server() {
                feed += &format!("{name}\nnew@{name}\n");
                feed.extend(mailboxes.iter().map(|it| format!("{it}@{name}\n")));
            }
        }
        fs::write(dir.join("domains.toml"), toml)?;
        fs::write(dir.join("domains.csv"), csv)?;
        fs::write(dir.join("postconf.txt"), postconf)?;
        fs::write(dir.join("feed.txt"), feed)
    }

    /// One for every tenth domain.
    pub(super) fn add_accounts(&self, portal: SocketAddr, token: &str) -> io::Result<()> {
        for HostedDomain { name, .. } in self.domains.iter().step_by(10).take(ACCOUNTS_MAX) {
            let account =
                json!({"name": format!("owner@{name}"), "domains": [name], "reference": ""});
            api::request(
                portal,
                token,
                "POST",
                "/operator/accounts",
                &account.to_string(),
            )?;
        }
        Ok(())
    }

    pub(super) fn send_mail(&self, node: SocketAddr) -> io::Result<()> {
        let send = |first: usize| {
            let numbers = Vec::from_iter((first..self.messages).step_by(SESSIONS));
            for numbers in numbers.chunks(SESSION_MESSAGES_MAX) {
                let mut session = Session::begin(TcpStream::connect(node)?)?;
                for number in numbers {
                    self.send_one(&mut session, *number)?;
                }
                session.quit()?;
            }
            Ok(())
        };
        in_parallel((0..SESSIONS).map(|first| move || send(first))).map(drop)
    }

    fn send_one(&self, session: &mut Session, number: usize) -> io::Result<()> {
        let random = &mut Rng::with_seed(self.seed ^ (number as u64) << 32);
        let is_for_first = number.is_multiple_of(5);
        let domain = &self.domains[if is_for_first {
            0
        } else {
            skewed(random, self.domains.len())
        }];
        let mailbox = &domain.mailboxes[skewed(random, domain.mailboxes.len())];
        let to = format!("{mailbox}@{}", domain.name);
        let author = word(random);
        let sender = match random.u8(..10) {
            0 => format!("{author}{number}@flood.example"),
            _ => format!(
                "{author}@firm{}.example",
                skewed(random, self.messages / 10)
            ),
        };
        let subject = Vec::from_iter((0..random.usize(1..8)).map(|_| word(random))).join(" ");
        let head = format!(
            "From: {author} <{sender}>\r\nTo: {to}\r\nSubject: {subject} {number}\r\n\
             Message-ID: <{number}@bench.example>\r\nMIME-Version: 1.0\r\n\
             Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\n{subject}\r\n\
             --b\r\nContent-Type: application/octet-stream\r\nContent-Disposition: attachment; filename={author}.dat\r\n"
        );
        let sizes = SIZES
            .iter()
            .flat_map(|(count, bytes)| std::iter::repeat_n(*bytes, *count));
        let bytes_max = sizes.cycle().nth(random.usize(..100)).unwrap_or_default();
        let data = session::message(&head, random.usize(..=bytes_max)) + "--b--\r\n.\r\n";
        session.send_to(&sender, &to, data.as_bytes()).map(drop)
    }
}

fn word(random: &mut Rng) -> &'static str {
    WORDS[random.usize(..WORDS.len())]
}

/// A number below `end`. Small ones are more frequent.
fn skewed(random: &mut Rng, end: usize) -> usize {
    (random.f64().powi(2) * end as f64) as usize
}
