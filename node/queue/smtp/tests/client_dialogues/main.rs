//! Plays `dialogues/client/*/*.txt` against the client. `failures.rs` has primaries that fail.
//!
//! A dialogue is read line by line:
//!
//! | line | meaning |
//! |---|---|
//! | `# …` | a comment |
//! | `option no-tls`, `tls-required`, `lmtp`, `login NAME SECRET` | before anything else |
//! | `option xclient ADDRESS HELO [HOST [unconfirmed]]`, `proxy [ADDRESS HELO] PRIMARY` | the original client |
//! | `S: …` / `S<: …` | the primary sends this with / without CRLF; `\r \n \0 \\ \e` are escapes |
//! | `C: …` | the client has written exactly this line |
//! | `hex …` | the client has written exactly these bytes |
//! | `send from=… to=a,b [8bit] [utf8] [len=n] [ret=…] [envid=…] [notify=…] [orcpt=…] [content=…]` | |
//! | `send only-ask …` | as `send`, but the content is not sent |
//! | `content` | the client asks for the content of `send` and gets it; small content is written with its end |
//! | `feed …` / `feed-end` | as `content`, but in pieces |
//! | `tls`, `idle`, `needs-content` | the client asks for that step; `tls` grants it |
//! | `wait …` | what the client waits for now |
//! | `recipients-max n` | |
//! | `quit`, `timeout`, `disconnect`, `abandon …` | the test calls this method of the session |
//! | `outcome [not-asked] [untried] [in-doubt] [connection-failed]` | followed by an indented line for each recipient |
//! | `closed …` | the session is over, with this reason |
//!
//! Each dialogue is played as it is, byte by byte, and with every group of `S:` lines cut at every position.

mod failures;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_mail::{
    Address, BodyRef, BodyType, Envelope, MessageId, Notify, Recipient, Ret, ReversePath, Timestamp,
};
use holdfast_smtp::client::{
    ClientNames, HostName, Mail, Options, OriginalClient, Protocol, ProxyHeader, Session,
    SmtpResult, Step, Tls, Xclient,
};
use holdfast_smtp::login::Login;

#[derive(Clone, Copy, Debug)]
enum Cut {
    Whole,
    Bytes,
    At(usize),
}

struct Replay {
    name: String,
    cut: Cut,
    session: Session,
    written: Vec<u8>,
    outcomes: Vec<SmtpResult>,
    content: Vec<u8>,
    /// Content that the client has not asked for yet, and whether its end follows.
    unfed: VecDeque<Vec<u8>>,
    ends: bool,
}

#[test]
fn every_dialogue_goes_as_written_however_the_bytes_are_cut() {
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder())
        .unwrap()
        .flat_map(|topic| std::fs::read_dir(topic.unwrap().path()).unwrap())
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    assert!(files.len() > 20, "the dialogues are missing");
    for file in files {
        let script = std::fs::read_to_string(&file).unwrap();
        let longest = script.len();
        replay(&file, &script, Cut::Whole);
        replay(&file, &script, Cut::Bytes);
        for at in 1..longest {
            replay(&file, &script, Cut::At(at));
        }
    }
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("dialogues/client")
}

fn replay(file: &Path, script: &str, cut: Cut) {
    let mut options = Options::new("mx1.holdfast.example", Tls::Opportunistic);
    for line in script
        .lines()
        .filter_map(|line| line.strip_prefix("option "))
    {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["no-tls"] => options.tls = Tls::Never,
            ["tls-required"] => options.tls = Tls::Required,
            ["lmtp"] => options.protocol = Protocol::Lmtp,
            ["login", user, secret] => {
                let (user, secret) = (user.to_owned(), secret.to_owned());
                options.login = Some(Login { user, secret });
            }
            ["xclient", address, helo, ref host @ ..] => {
                options.xclient = Some(Xclient {
                    client: OriginalClient {
                        address: address.parse().unwrap(),
                        helo: helo.to_owned(),
                    },
                    names: match host {
                        [name] => ClientNames::both(HostName::Known((*name).to_owned())),
                        [name, "unconfirmed"] => ClientNames {
                            reverse: HostName::Known((*name).to_owned()),
                            confirmed: HostName::Missing,
                        },
                        _ => ClientNames::both(HostName::Missing),
                    },
                });
            }
            ["proxy", ref client @ .., primary] => {
                let client = client.first().map(|address| OriginalClient {
                    address: address.parse().unwrap(),
                    helo: client[1].to_owned(),
                });
                let primary = primary.parse().unwrap();
                options.proxy = Some(ProxyHeader { client, primary });
            }
            _ => panic!("not an option: {line}"),
        }
    }
    let mut replay = Replay {
        name: file.file_name().unwrap().to_string_lossy().into_owned(),
        cut,
        session: Session::new(options),
        written: Vec::new(),
        outcomes: Vec::new(),
        content: Vec::new(),
        unfed: VecDeque::new(),
        ends: false,
    };
    let mut lines = script.lines().enumerate().peekable();
    let mut incoming = Vec::new();
    while let Some((number, line)) = lines.next() {
        replay.name = format!(
            "{}:{} ({cut:?})",
            file.file_name().unwrap().to_string_lossy(),
            number + 1
        );
        if let Some(text) = line.strip_prefix("S: ").or(line.strip_prefix("S<: ")) {
            incoming.extend(unescaped(text));
            if line.starts_with("S:") {
                incoming.extend(b"\r\n");
            }
            let more = lines.peek().is_some_and(|(_, next)| next.starts_with('S'));
            if !more {
                replay.receive(&std::mem::take(&mut incoming));
            }
            continue;
        }
        let mut results = Vec::new();
        while let Some((_, result)) = lines.next_if(|(_, next)| next.starts_with("  ")) {
            results.push(result.trim().to_owned());
        }
        replay.directive(line, &results);
    }
    replay.drain();
    assert_eq!(
        text(&replay.written),
        "",
        "{}: written at the end",
        replay.name
    );
    assert!(
        replay.outcomes.is_empty(),
        "{}: {:?}",
        replay.name,
        replay.outcomes
    );
}

impl Replay {
    /// Takes steps until the session needs input.
    fn drain(&mut self) -> Step {
        loop {
            match self.session.next() {
                Step::Write(bytes) => self.written.extend(bytes),
                Step::Outcome(outcome) => self.outcomes.push(outcome),
                Step::NeedBody if !self.unfed.is_empty() => {
                    let piece = self.unfed.pop_front().unwrap();
                    self.session.body(&piece);
                }
                Step::NeedBody if self.ends => {
                    self.ends = false;
                    self.session.body_end();
                }
                step => return step,
            }
        }
    }

    fn receive(&mut self, bytes: &[u8]) {
        self.drain();
        assert_eq!(text(&self.written), "", "{}: written too early", self.name);
        for piece in self.pieces(bytes) {
            self.session.receive(piece);
            self.drain();
        }
    }

    fn feed(&mut self, bytes: &[u8]) {
        assert_eq!(self.drain(), Step::NeedBody, "{}", self.name);
        self.unfed = self.pieces(bytes).into_iter().map(Vec::from).collect();
        self.drain();
    }

    fn pieces<'a>(&self, bytes: &'a [u8]) -> Vec<&'a [u8]> {
        match self.cut {
            Cut::Whole => vec![bytes],
            Cut::Bytes => bytes.chunks(1).collect(),
            Cut::At(at) => {
                let (head, tail) = bytes.split_at(at.min(bytes.len()));
                vec![head, tail]
            }
        }
    }

    fn directive(&mut self, line: &str, results: &[String]) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let name = self.name.clone();
        match word {
            "" | "#" | "option" => {}
            "C:" => {
                self.drain();
                let mut expected = unescaped(rest);
                expected.extend(b"\r\n");
                assert!(
                    self.written.starts_with(&expected),
                    "{name}: written is {:?}",
                    text(&self.written)
                );
                self.written.drain(..expected.len());
            }
            "hex" => {
                self.drain();
                let bytes = rest.split(' ').map(|byte| u8::from_str_radix(byte, 16));
                let expected: Vec<u8> = bytes.map(Result::unwrap).collect();
                let written = &self.written;
                assert!(written.starts_with(&expected), "{name}: {written:x?}");
                self.written.drain(..expected.len());
            }
            "send" => {
                assert_eq!(self.drain(), Step::Idle, "{name}");
                let (mail, content) = mail(rest);
                self.content = content;
                self.unfed.clear();
                self.ends = false;
                self.session.send(mail).unwrap();
            }
            "content" => {
                let content = self.content.clone();
                self.feed(&content);
                self.ends = true;
                self.drain();
            }
            "feed" => self.feed(&unescaped(rest)),
            "feed-end" => self.session.body_end(),
            "needs-content" => assert_eq!(self.drain(), Step::NeedBody, "{name}"),
            "idle" => assert_eq!(self.drain(), Step::Idle, "{name}"),
            "tls" => {
                assert_eq!(self.drain(), Step::StartTls, "{name}");
                self.session.tls_started();
                assert!(self.session.is_encrypted());
            }
            "wait" => {
                self.drain();
                let timeout = self
                    .session
                    .wait()
                    .map(|wait| format!("{:?}", wait.timeout));
                assert_eq!(timeout.as_deref(), Some(rest), "{name}");
            }
            "recipients-max" => {
                assert_eq!(self.session.recipients_max().to_string(), rest, "{name}");
            }
            "quit" => self.session.quit(),
            "timeout" => self.session.timed_out(),
            "disconnect" => self.session.disconnected(),
            "abandon" => self.session.abandon(rest),
            "outcome" => {
                self.drain();
                assert!(!self.outcomes.is_empty(), "{name}: no outcome yet");
                let outcome = self.outcomes.remove(0);
                assert_eq!(
                    described(&outcome),
                    (rest.to_owned(), results.to_vec()),
                    "{name}"
                );
            }
            "closed" => match self.drain() {
                Step::Closed(why) => assert_eq!(why.to_string(), rest, "{name}"),
                step => panic!("{name}: {step:?}"),
            },
            _ => panic!("{name}: not a line of a dialogue: {line}"),
        }
    }
}

fn described(outcome: &SmtpResult) -> (String, Vec<String>) {
    let mut flags = Vec::new();
    if !outcome.asked {
        flags.push("not-asked");
    }
    if outcome.is_untried {
        flags.push("untried");
    }
    if outcome.in_doubt {
        flags.push("in-doubt");
    }
    if outcome.connection_failed {
        flags.push("connection-failed");
    }
    if outcome.is_rate_limited() {
        flags.push("too-much");
    }
    let results = outcome
        .results
        .iter()
        .map(|result| format!("{} {:?} {}", result.recipient, result.fate, result.reply))
        .collect();
    (flags.join(" "), results)
}

fn mail(words: &str) -> (Mail, Vec<u8>) {
    let (words, content) = words.split_once("content=").unwrap_or((words, ""));
    let content = unescaped(content);
    let mut envelope = envelope(content.len() as u64);
    let mut only_ask = false;
    let words: Vec<_> = words.split_ascii_whitespace().collect();
    let utf8 = words.contains(&"utf8") || words.contains(&"raw-utf8");
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        match key {
            "from" if value.is_empty() => envelope.reverse_path = ReversePath::Null,
            "from" => {
                envelope.reverse_path = ReversePath::Mailbox(Address::parse(value, utf8).unwrap());
            }
            "to" => {
                envelope.recipients = value.split(',').map(|to| recipient(to, utf8)).collect();
            }
            "len" => envelope.body.len = value.parse().unwrap(),
            "8bit" => envelope.body_type = BodyType::EightBitMime,
            "utf8" => envelope.smtputf8 = true,
            "raw-utf8" => {}
            "ret" if value == "full" => envelope.ret = Some(Ret::Full),
            "ret" => envelope.ret = Some(Ret::Headers),
            "envid" => envelope.envid = Some(text(&unescaped(value))),
            "notify" => {
                envelope.recipients[0].notify = Some(Notify {
                    success: value.contains("success"),
                    failure: value.contains("failure"),
                    delay: value.contains("delay"),
                });
            }
            "only-ask" => only_ask = true,
            "orcpt" => envelope.recipients[0].orcpt = Some(text(&unescaped(value))),
            _ => panic!("{word}"),
        }
    }
    let recipients = (0..envelope.recipients.len() as u32).collect();
    let envelope = Arc::new(envelope);
    (
        Mail {
            envelope,
            recipients,
            only_ask,
        },
        content,
    )
}

fn envelope(len: u64) -> Envelope {
    let body = BodyRef {
        id: MessageId::new(Timestamp(1_795_400_000_000), 7),
        len,
        digest: [0; 32],
    };
    Envelope {
        helo: "sender.example".to_owned(),
        client: "192.0.2.1".to_owned(),
        ..Envelope::new(body, Vec::new())
    }
}

fn recipient(address: &str, utf8: bool) -> Recipient {
    Recipient::new(Address::parse(address, utf8).unwrap())
}

fn unescaped(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = match c {
            '\\' => match chars.next() {
                Some('r') => '\r',
                Some('n') => '\n',
                Some('0') => '\0',
                Some('e') => '\x1b',
                Some('\\') => '\\',
                other => panic!("no such escape: {other:?}"),
            },
            c => c,
        };
        bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }
    bytes
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
