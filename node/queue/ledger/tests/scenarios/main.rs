//! Plays the files below `scenarios/` and compares the results with the files.
//!
//! A scenario is a transcript. Lines that begin with `->` (replies), `=>` (effects) or `|` (answers to queries) are
//! expected results. Every other line is a command:
//!
//! ```text
//! # a comment
//! @90s                      the proposer's clock from here on, from the scenario's start
//! bootstrap oslo [as 3] [at level 10]   its first member, number 1 unless said otherwise
//! domain add|change|set DOMAIN HOST:PORT [route WORDS OF A ROUTE]
//! domain remove DOMAIN
//! merge DOMAIN into DOMAIN
//! message NAME born TIME    an id made at another time than the command that first names it
//! submit NAME to ADDRESS,… by ACCOUNT [as accept]
//! accept NAME to ADDRESS,… [size N] [from ADDRESS] [notify never|WHEN,…] [sender proven|unknown|dns-failed|forged]
//! recheck NAME proven|unknown|forged
//! receive NAME to ADDRESS,… as LETTERS [doubtful|besides NAME|in-doubt]
//! cancel NAME
//! invite TOKEN secret WORD until TIME
//! redeem TOKEN secret WORD as NAME
//! leave NODE
//! drain NODE   undrain NODE   raise to LEVEL by NODE,…
//! share|offer POSTMASTER|none|- URL|none|-
//! acquire DOMAIN by NODE for TIME
//! renew by NODE for TIME: DOMAIN EPOCH, …
//! release DOMAIN by NODE epoch EPOCH
//! settle DOMAIN by NODE epoch EPOCH: MESSAGE/RECIPIENT VERDICT TEXT [(by filter)], …
//! flush DOMAIN via WHO
//! recipients DOMAIN [clear] [add NAME,…] [remove NAME,…]
//! stage IMPORT PIECE for DOMAIN [add NAME,…] [remove NAME,…]
//! import IMPORT for DOMAIN [clear] [added N] [removed N]
//! person IMPORT for DOMAIN version N NAME [removed] [disabled] [confirmed] [fed] [successor] [was|called|private|alias|writes-as|group WORD …] [and NAME …]
//! cache DOMAIN NAME|none yes|no   forget DOMAIN NAME,…|all
//! observe DOMAIN by NODE up|WHY-NOT [began TIME]
//! policy DOMAIN [recipients any|listed|verify] [yes|no TIME] [delimiter CHAR|none] [hold|delay|probation|keep-finished|keep-delivered TIME] [bytes|messages|sends N] [full later|never] [probe TIME] [ping yes|no] [sender-check mark|off|refuse]
//! review DOMAIN: SEQ [routine], …
//! requeue|discard|bounce|hold|release|delete|undelete|redeliver|dismiss|purge DOMAIN [queued] [MESSAGE,…] [only:STATE …]
//! bounce-sender by NODE for TIME [epoch EPOCH]
//! report NAME by NODE epoch EPOCH about MESSAGE failed|delayed|relayed version SEQ to ADDRESS [and MESSAGE SEQ …]
//! reports by NODE epoch EPOCH: SEQ delivered|deferred|dropped TEXT, …
//! route DOMAIN [mx] [lmtp] [required|verified] [login] [key] [private]
//! pickup-acl DOMAIN anybody|none|NETWORK,…
//! plan add|change|set NAME [price CURRENCY N] [bytes|messages N] [step BYTES PRICE] [hosts N] [hold TIME] [full later|never] [probe TIME] [ping yes|no]
//! plan remove NAME
//! subscribe DOMAIN [to PLAN|nothing] [steps N] [follow]
//! offer AUTHORITY   retire AUTHORITY   trust AUTHORITY by NODE [used]
//! grant NAME viewer|operator|admin   revoke NAME   note
//! acme use URL [to CONTACT]   acme stop|failed|account [URL]   acme issued URL [key KEY] [NAME …]   acme try N
//! acme answer TOKEN   acme next key KEY at TIME   acme portal [NAME …]   acme left out WHY
//! zone DOMAIN first HOST [after PRIMARY]
//! zone DOMAIN names NODE,…|none|silence   announce DOMAIN version N KIND [of OUTAGE|MESSAGES]
//! target DOMAIN|operator ID ADDRESS SECRET   notice N to DOMAIN|operator ID by NODE epoch EPOCH delivered|deferred|dropped
//! order DOMAIN REFERENCE CODE PLAN|none [SETTING …]   change-order DOMAIN CODE PLAN|none [SETTING …]
//! source DOMAIN URL|none [whole|token URL|secret WORD]   fetched DOMAIN VERSION   operator-token NAME LETTER   operator|viewer NAME   brand NAME
//! audited PERSON COMMAND
//! sweep
//! VERB VALUE …              any command with plain fields, in their order; a list has commas, or is `none`; `-` is no text
//! bytes HEX are COMMAND     how the command is logged; once it is released, this must not change
//! together                  the indented commands that follow are one entry of the log
//! ? queued|refused|suspended|counts|lease|domain DOMAIN   ? envelope|cancelled MESSAGE   ? removed NODE|as NAME
//! ? recipients DOMAIN   ? importing DOMAIN   ? takes ADDRESS   ? status ADDRESS   ? cached DOMAIN
//! ? pickup-acl DOMAIN from CLIENT   ? account NAME [from CLIENT]
//! ? finished|missed|expiry|grace|lost|used DOMAIN   ? fates
//! ? retired   ? delayed cancellations   ? for-former-owner MESSAGE
//! ? plans   ? quota|bounds DOMAIN   ? usage MONTH
//! ? policy|health|answers|reach|route DOMAIN   ? pending-dsns   ? reports   ? refused-bounces   ? bounce-sender   ? audit
//! ? zone|outages|curve|announced DOMAIN   ? notices   ? sent DOMAIN|operator
//! ? bills DOMAIN MONTH   ? orders   ? rights ACCOUNT   ? source|own-usage DOMAIN   ? keys DOMAIN
//! ? list-in-doubt|defers-unlisted DOMAIN
//! ? inboxes|waiting-outside DOMAIN   ? inbox-has|key-ends|marks DOMAIN INBOX [WHAT …]   ? undelivered MESSAGE
//! ? people|people-feed DOMAIN   ? person ADDRESS   ? alias-has DOMAIN INBOX ADDRESS …
//! ? makers|private-addresses DOMAIN   ? renamed DOMAIN FORMER-MAILBOX KEY
//! ? issuer|issuer-health DOMAIN   ? sessions DOMAIN INBOX   ? ways-in ACCOUNT   ? subjects
//! ? stored DOMAIN   ? to merge
//! ? pause|server-change|colleagues|automatic-links|outage-step DOMAIN
//! ? total   ? domains   ? queued domains   ? members   ? bodies   ? damaged   ? cluster   ? now   ? tombstones
//! ? invitations   ? rotation   ? grants   ? may-act   ? acme   ? level   ? on duty   ? staged
//! ```
//!
//! Entries have numbers from 1, one for each command (or `together`). After each entry, the state is checked in any
//! case. A refused entry must have changed only the clock, and a second replica that decodes the entry must produce
//! the same rows.
//!
//! `BLESS=1` writes the actual results into the files. Read them before you commit them.

mod answer;
#[path = "../audit/mod.rs"]
mod audit;
mod changes;
mod command;
mod domains;
mod ends;
mod files;
mod members;
mod notices;
mod people;
mod plain;
mod provider;
mod self_service;
mod sign_on;
mod signing;
mod words;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::{env, fs};

use holdfast_ledger::{Batch, Command, Effect, MemoryKv, Reply, Seq, apply_batch};
use holdfast_mail::{MessageId, Timestamp};

use words::{START, at, since, yes_no};

#[test]
fn every_scenario_goes_as_it_is_written() {
    let bless = env::var_os("BLESS").is_some();
    let mut wrong = String::new();
    for path in files::scenarios() {
        let written = fs::read_to_string(&path).unwrap();
        let happened = play(&written);
        if bless {
            fs::write(&path, happened).unwrap();
        } else if let Some(difference) = first_difference(&written, &happened) {
            writeln!(wrong, "{}:{difference}", path.display()).unwrap();
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

fn first_difference(written: &str, happened: &str) -> Option<String> {
    let mut written = written.lines();
    let mut happened = happened.lines();
    for number in 1.. {
        let pair = (written.next(), happened.next());
        match pair {
            (None, None) => return None,
            (a, b) if a == b => {}
            (a, b) => {
                let a = a.unwrap_or("the end");
                let b = b.unwrap_or("the end");
                return Some(format!("{number}\n  written:  {a}\n  happened: {b}"));
            }
        }
    }
    None
}

/// The transcript with the actual results.
fn play(text: &str) -> String {
    let mut stage = Stage::default();
    let mut out = String::new();
    let mut lines = text
        .lines()
        .filter(|line| !["->", "=>", "|"].iter().any(|sign| line.starts_with(sign)))
        .peekable();
    while let Some(line) = lines.next() {
        writeln!(out, "{line}").unwrap();
        if let Some(question) = line.strip_prefix("? ") {
            stage.answer(question, &mut out);
        } else if let Some(time) = line.strip_prefix('@') {
            stage.clock = at(time);
        } else if line == "together" {
            let mut commands = Vec::new();
            while let Some(line) = lines.next_if(|line| line.starts_with("  ")) {
                writeln!(out, "{line}").unwrap();
                commands.push(stage.command(line.trim()));
            }
            stage.enter(commands, &mut out);
        } else if let Some(rest) = line.strip_prefix("message ") {
            let (name, born) = rest.split_once(" born ").expect(rest);
            stage.name(name, at(born));
        } else if let Some(rest) = line.strip_prefix("bytes ") {
            let (written, command) = rest.split_once(" are ").expect(rest);
            let bytes = stage.command(command).encode();
            let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex.concat(), written, "{command}");
        } else if !line.is_empty() && !line.starts_with('#') {
            let command = stage.command(line);
            stage.enter(vec![command], &mut out);
        }
    }
    out
}

struct Stage {
    kv: MemoryKv,
    twin: MemoryKv,
    clock: Timestamp,
    index: u64,
    messages: BTreeMap<String, MessageId>,
}

impl Default for Stage {
    fn default() -> Self {
        Self {
            kv: MemoryKv::new(),
            twin: MemoryKv::new(),
            clock: Timestamp(START),
            index: 0,
            messages: BTreeMap::new(),
        }
    }
}

impl Stage {
    fn enter(&mut self, commands: Vec<Command>, out: &mut String) {
        self.index += 1;
        let at = self.clock;
        let batch = Batch { at, commands };
        let before = self.kv.clone();
        let mut effects = Vec::new();
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut effects).unwrap();

        audit::audit(&self.kv);
        let refused = |reply: &Reply| matches!(reply, Reply::Refused(_));
        if replies.iter().all(refused) {
            assert!(effects.is_empty(), "a refused entry has no effects");
            assert!(
                state(&before).eq(state(&self.kv)),
                "a refused entry changes nothing"
            );
        }
        let again = Batch::decode(&batch.encode()).unwrap();
        let twin = apply_batch(&mut self.twin, self.index, &again, &mut Vec::new());
        assert_eq!(twin, Ok(replies.clone()));
        assert_eq!(self.twin, self.kv, "replicas agree");

        for reply in &replies {
            writeln!(out, "-> {}", reply_text(reply, |id| self.called(id))).unwrap();
        }
        for effect in effects {
            let effect = match effect {
                Effect::MailQueued { domain } => format!("mail queued for {domain}"),
                Effect::FlushRequested { domain } => format!("flush {domain}"),
                Effect::LeaseChanged { domain } => format!("lease of {domain} changed"),
                Effect::DomainChanged { domain } => format!("domain {domain} changed"),
                Effect::BodyReleased { body } => format!("body of {} released", self.called(body)),
                Effect::MembersChanged => "members changed".to_owned(),
                Effect::PolicyChanged { domain } => format!("policy of {domain} changed"),
                Effect::Requeued { domain } => format!("requeued for {domain}"),
                Effect::Ended { mail, .. } => self.ended(&mail),
                Effect::ReportDue => "report due".to_owned(),
                Effect::DrillChanged => "drill changed".to_owned(),
            };
            writeln!(out, "=> {effect}").unwrap();
        }
    }

    /// The id for a name. A new one is made with the time `born`.
    fn name(&mut self, name: &str, born: Timestamp) -> MessageId {
        let number = self.messages.len() as u128;
        *self
            .messages
            .entry(name.to_owned())
            .or_insert_with(|| MessageId::new(born, number))
    }

    fn called(&self, id: MessageId) -> &str {
        let mut names = self.messages.iter();
        names
            .find(|(_, known)| **known == id)
            .map_or("?", |(name, _)| name)
    }
}

fn reply_text<'a>(reply: &Reply, called: impl Fn(MessageId) -> &'a str) -> String {
    match reply {
        Reply::Done => "done".to_owned(),
        Reply::Accepted { seq } => format!("accepted {seq}"),
        Reply::Equal {
            message,
            client_may_be_gone,
        } => {
            let perhaps = if *client_may_be_gone { "perhaps " } else { "" };
            format!("{perhaps}equal to {}", called(*message))
        }
        Reply::Unconfirmed { attempt, node } => {
            format!("ask node {} about {}", node.0, called(*attempt))
        }
        Reply::Cancelled => "cancelled".to_owned(),
        Reply::AlreadyAccepted => "already accepted".to_owned(),
        Reply::Lease { epoch, until } => format!("lease {} until {}", Seq(*epoch), since(*until)),
        Reply::LeaseHeld { node, until } => format!("held by {node} until {}", since(*until)),
        Reply::Renewed { epochs } => {
            let epochs: Vec<_> = epochs.iter().map(|e| Seq(*e).to_string()).collect();
            format!("renewed [{}]", epochs.join(", "))
        }
        Reply::Member(node) => format!("member {node}"),
        Reply::Flushed { messages } => format!("flushed {messages}"),
        Reply::Swept { more } => format!("swept, more: {}", yes_no(*more)),
        Reply::Disposed { messages, more } => {
            format!("did {messages}, more: {}", yes_no(*more))
        }
        Reply::Refused(refusal) => format!("refused {refusal:?}"),
    }
}

/// All rows except the clock's.
fn state(kv: &MemoryKv) -> impl Iterator<Item = (&[u8], &[u8])> {
    kv.rows().filter(|(key, _)| *key != [0x01])
}
