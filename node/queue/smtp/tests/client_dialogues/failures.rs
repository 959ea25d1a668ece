//! Primaries that fail at one stage, or answer anything.

use std::fmt::Write as _;
use std::sync::Arc;

use holdfast_smtp::client::{Mail, Options, RcptStatus, Session, Step, Tls};

use crate::{envelope, recipient, text};

/// The result of a message to two recipients if the primary fails at one stage in one way. `D` deferred, `R`
/// refused, `+` delivered; `?` means in doubt, `x` a lost connection. A failure at `rcpt` affects the first
/// recipient. At `idle` no message is being sent.
const STAGES: &str = "
stage   451    550    421    close    garbage
banner  -x     -x     -x     -x       -x
ehlo    -x     HELO   -x     -x       -x
idle    -x     -x     -x     -x       -x
mail    DD     RR     DDx    DDx      DDx
rcpt    D+     R+     DDx    DDx      DDx
data    DD     RR     DDx    DDx      DDx
body    DDx    RR     DDx    DDx      DDx
end     DD     RR     DDx    DD?x     DD?x
";

#[test]
fn a_failure_at_any_stage_touches_no_more_than_it_must() {
    for (modes, extensions) in [
        ("plain", ""),
        ("pipelining", "PIPELINING"),
        ("chunking", "CHUNKING"),
        ("chunking and pipelining", "CHUNKING,PIPELINING"),
    ] {
        let mut rows = STAGES.trim().lines();
        let failures: Vec<_> = rows.next().unwrap().split_whitespace().skip(1).collect();
        for row in rows {
            let mut cells = row.split_whitespace();
            let stage = cells.next().unwrap();
            if stage == "data" && extensions.contains("CHUNKING") {
                continue;
            }
            for (failure, expected) in failures.iter().zip(cells) {
                let seen = fail_at(stage, failure, extensions);
                assert_eq!(seen, expected, "{modes}: {failure} at {stage}");
            }
        }
    }
}

fn session(tls: Tls) -> Session {
    Session::new(Options::new("mx1.holdfast.example", tls))
}

/// A primary that fails once and does everything else correctly. Returns the result of the message.
fn fail_at(stage: &str, failure: &str, extensions: &str) -> String {
    let mut session = session(Tls::Opportunistic);
    let mut replies = vec![answer("banner", stage, failure, "220 primary.example")];
    let mut content = Vec::new();
    let mut sent = false;
    let mut helo = false;
    for _ in 0..100 {
        match session.next() {
            Step::NeedInput => {
                assert!(!replies.is_empty(), "{failure} at {stage}: nothing to say");
                match replies.remove(0) {
                    Some(reply) => session.receive(reply.as_bytes()),
                    None => session.disconnected(),
                }
            }
            Step::Write(bytes) => {
                for line in text(&bytes).split_inclusive("\r\n") {
                    let (verb, _) = line.trim_end().split_once([' ', ':']).unwrap_or((line, ""));
                    let (at, good) = match verb.trim_end() {
                        "EHLO" => ("ehlo", ehlo_reply(extensions)),
                        "HELO" => {
                            helo = true;
                            ("helo", "250 primary.example".to_owned())
                        }
                        "MAIL" => ("mail", "250 ok".to_owned()),
                        "RCPT" if line.contains("first") => ("rcpt", "250 ok".to_owned()),
                        "RCPT" | "RSET" => ("", "250 ok".to_owned()),
                        "DATA" => ("data", "354 go on".to_owned()),
                        "." => ("end", "250 taken".to_owned()),
                        "BDAT" => {
                            content.clear();
                            continue;
                        }
                        "QUIT" => ("", "221 bye".to_owned()),
                        _ => {
                            content.extend(line.bytes());
                            if content.ends_with(b"bye\r\n") && extensions.contains("CHUNKING") {
                                ("end", "250 taken".to_owned())
                            } else {
                                continue;
                            }
                        }
                    };
                    replies.push(answer(at, stage, failure, &good));
                }
            }
            Step::NeedBody => {
                session.body(b"hi\r\n");
                if stage == "body" {
                    match answer("body", stage, failure, "") {
                        Some(reply) => session.receive(reply.as_bytes()),
                        None => session.disconnected(),
                    }
                }
                session.body(b"bye\r\n");
                session.body_end();
            }
            Step::Idle if helo => return "HELO".to_owned(),
            Step::Idle if stage == "idle" => match answer("idle", stage, failure, "") {
                Some(reply) => session.receive(reply.as_bytes()),
                None => session.disconnected(),
            },
            Step::Idle if sent => return "nothing".to_owned(),
            Step::Idle => {
                sent = true;
                session.send(mail_to_two(9)).unwrap();
            }
            Step::Outcome(outcome) => {
                let mut seen = String::new();
                for result in &outcome.results {
                    seen.push(match result.fate {
                        RcptStatus::Delivered => '+',
                        RcptStatus::Deferred => 'D',
                        RcptStatus::Known => unreachable!("the test sends content"),
                        RcptStatus::Refused => 'R',
                    });
                }
                if outcome.in_doubt {
                    seen.push('?');
                }
                if outcome.connection_failed {
                    seen.push('x');
                }
                return seen;
            }
            Step::Closed(_) => return "-x".to_owned(),
            Step::StartTls => panic!("not offered"),
        }
    }
    panic!("{failure} at {stage} does not end");
}

fn mail_to_two(len: u64) -> Mail {
    let mut envelope = envelope(len);
    for to in ["first@x.y", "second@x.y"] {
        envelope.recipients.push(recipient(to, false));
    }
    Mail {
        envelope: Arc::new(envelope),
        recipients: vec![0, 1],
        only_ask: false,
    }
}

fn ehlo_reply(extensions: &str) -> String {
    let mut reply = "250-primary.example\r\n".to_owned();
    for extension in extensions.split(',').filter(|name| !name.is_empty()) {
        let _ = write!(reply, "250-{extension}\r\n");
    }
    reply + "250 SIZE"
}

/// `None` if the primary closes the connection.
fn answer(at: &str, stage: &str, failure: &str, good: &str) -> Option<String> {
    if at != stage {
        return Some(format!("{good}\r\n"));
    }
    match failure {
        "close" => None,
        "garbage" => Some("<html>\r\n".to_owned()),
        code => Some(format!("{code} as the test wants\r\n")),
    }
}

/// No sequence of replies causes a panic or an endless session, and no recipient counts as delivered before the
/// whole message and its end were written.
#[test]
fn no_babble_makes_a_message_count_as_delivered_that_was_not_sent() {
    const WORDS: [&str; 16] = [
        "220 x\r\n",
        "250 x\r\n",
        "250-x\r\n",
        "250-PIPELINING\r\n",
        "250 CHUNKING\r\n",
        "354 x\r\n",
        "451 x\r\n",
        "550 x\r\n",
        "421 x\r\n",
        "250-STARTTLS\r\n",
        "250",
        "\r\n",
        "\n",
        "\0",
        "2",
        "250 LIMITS RCPTMAX=1 MAILMAX=2\r\n",
    ];
    let mut random = 0x9e37_79b9_7f4a_7c15_u64;
    let mut draw = move |below: usize| {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        (random % below as u64) as usize
    };
    let mut delivered = 0;
    for _ in 0..50_000 {
        let mut session = session(Tls::Opportunistic);
        let mut fed = 0;
        for _ in 0..60 {
            match session.next() {
                Step::Write(_) => {}
                Step::NeedInput => {
                    // Mostly valid words, so that the later stages are reached too.
                    let words = if draw(3) == 0 { WORDS.len() } else { 6 };
                    let word = draw(words);
                    session.receive(WORDS[word].as_bytes());
                }
                Step::NeedBody if draw(8) == 0 => {
                    session.receive(WORDS[draw(WORDS.len())].as_bytes());
                }
                Step::NeedBody => {
                    fed += 1;
                    session.body(b".\r\n");
                    if fed == 2 {
                        session.body_end();
                    }
                }
                Step::StartTls => session.tls_started(),
                Step::Idle => {
                    fed = 0;
                    session.send(mail_to_two(6)).unwrap();
                }
                Step::Outcome(outcome) => {
                    assert_eq!(outcome.results.len(), 2);
                    for result in outcome.results {
                        if result.fate == RcptStatus::Delivered {
                            assert_eq!(fed, 2);
                            delivered += 1;
                        }
                    }
                }
                Step::Closed(_) => break,
            }
        }
    }
    assert!(
        delivered > 100,
        "the babble never got anywhere: {delivered}"
    );
}
