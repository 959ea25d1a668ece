//! Tests the notifications in `dsn/*.txt`. In each file, the data of the message are above the line `==`, and the
//! expected notification is below.
//!
//! ```text
//! kind failed|delayed
//! from ADDRESS        (the reverse-path)
//! received SPAN       before the notification is written: 5d, 2h, 90s
//! unproven            (the sender check could not prove the sender)
//! envid XTEXT   ret full|headers   eightbit   smtputf8   (as the client gave them)
//! to ADDRESS          followed by what is known of this recipient:
//!   orcpt TEXT   why refused|expired|returned|delayed   reply TEXT   remote HOST
//!   tried SPAN (ago)   until SPAN (from now)
//! > LINE              a line of the original's header section
//! next                another message follows, and one merged notification is about all
//! ```
//!
//! `BLESS=1` writes the actual notifications into the files. Read them before you commit them. Each case is also
//! checked for what the RFCs ask of every notification.

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use holdfast_mail::dsn::merged::{self, Merged, Original};
use holdfast_mail::dsn::{self, Kind, Report, Reported, Returned, Why, Written};
use holdfast_mail::{
    Address, Authentication, BodyRef, BodyType, Envelope, MessageId, Notify, Proof, Recipient, Ret,
    ReversePath, Timestamp,
};

/// 2027-01-15T08:00:00Z, the time of every notification.
const NOW: Timestamp = Timestamp(1_800_000_000_000);

const HOST: &str = "mx1.holdfast.example";

#[test]
fn every_case_is_written_as_its_file_says() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("dsn");
    let mut paths: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    assert!(paths.len() >= 8, "the cases are missing");
    for path in paths {
        let text = fs::read_to_string(&path).unwrap();
        let (given, expected) = text.split_once("==\n").expect("a line ==");
        let cases: Vec<Case> = given.split("\nnext\n").map(Case::parse).collect();
        let shown = if let [case] = &cases[..] {
            let written = case.write();
            keeps_the_rules(case, &written);
            case.shown(&written)
        } else {
            write_merged(&cases).replace("\r\n", "\n")
        };
        if env::var_os("BLESS").is_some() {
            fs::write(&path, format!("{given}==\n{shown}")).unwrap();
        } else {
            assert_eq!(shown, expected, "{}", path.display());
        }
    }
}

/// RFC 3464 section 2: "Whenever an SMTP transaction is used to send a DSN, the MAIL FROM command
/// MUST use a NULL return address", so nothing may answer such mail, or two servers would answer
/// each other for ever (RFC 5321 section 6.1).
#[test]
fn nothing_is_due_to_the_null_reverse_path() {
    let joe = recipient("joe@a.example");
    assert!(!dsn::is_due(&ReversePath::Null, &joe, Kind::Failed));
    let nobody = ReversePath::Mailbox(Address::parse("postmaster", false).unwrap());
    assert!(!dsn::is_due(&nobody, &joe, Kind::Failed));
}

/// RFC 3461 section 4.1: NEVER forbids notifications under any conditions; a NOTIFY with FAILURE
/// or DELAY asks for that one alone.
#[test]
fn notify_decides_what_is_due() {
    let from = ReversePath::Mailbox(Address::parse("ann@b.example", false).unwrap());
    let notify = |success, failure, delay| {
        Some(Notify {
            success,
            failure,
            delay,
        })
    };
    for (notify, failed, delayed, relayed) in [
        (None, true, true, false),
        (notify(false, false, false), false, false, false),
        (notify(true, false, false), false, false, true),
        (notify(false, true, false), true, false, false),
        (notify(false, false, true), false, true, false),
    ] {
        let joe = Recipient {
            notify,
            ..recipient("joe@a.example")
        };
        let kinds = [Kind::Failed, Kind::Delayed, Kind::Relayed];
        assert_eq!(
            kinds.map(|kind| dsn::is_due(&from, &joe, kind)),
            [failed, delayed, relayed],
            "{notify:?}"
        );
    }
}

#[test]
fn a_merged_notification_names_every_message_and_stays_small() {
    let long = "x".repeat(5000);
    let recipients: String = (0..1000)
        .map(|n| format!("to r{n}@example.org\nreply 550 {n} {}\n", &long[..500]))
        .collect();
    let case = |n| {
        let header = format!("> Subject: {long}\n> Message-ID: <{n}@sender.example>");
        Case::parse(&format!("from joe@sender.example\n{recipients}{header}"))
    };
    let text = write_merged(&(0..256).map(case).collect::<Vec<_>>());
    assert!(text.len() < merged::LIST_BYTES_MAX + (16 << 10));
    for n in 0..256 {
        assert!(text.contains(&format!("Message-ID: <{n}@sender.example>\r\n")));
    }
    let more = text
        .lines()
        .filter_map(|line| line.strip_prefix("    Further recipients: "));
    let more: usize = more.map(|number| number.parse::<usize>().unwrap()).sum();
    assert_eq!(text.matches("    To: r").count() + more, 256_000);
}

fn write_merged(cases: &[Case]) -> String {
    let to = Address::parse(&cases[0].from, true).unwrap();
    let messages: Vec<_> = cases.iter().map(Case::original).collect();
    let written = merged::write(&Merged {
        kind: cases[0].kind,
        id: MessageId::new(NOW, 7),
        at: NOW,
        reporting: HOST,
        to: &to,
        messages: &messages,
    });
    let text = String::from_utf8([written.head, written.tail].concat()).unwrap();
    assert!(text.is_ascii() && written.body_type == BodyType::SevenBit);
    let is_line = |line: &str| line.len() <= 998 && !line.contains(['\r', '\n']);
    assert!(text.split("\r\n").all(is_line));
    text
}

fn keeps_the_rules(case: &Case, written: &Written) {
    let head = String::from_utf8(written.head.clone()).unwrap();
    // RFC 3464 section 2: "(a) The report-type parameter of the multipart/report content is
    // "delivery-status"."
    assert!(head.contains("multipart/report; report-type=delivery-status;"));
    // "The DSN MUST be addressed (in both the message header and the transport envelope) to the
    // return address from the transport envelope which accompanied the original message".
    assert!(head.contains(&format!("\r\nTo: <{}>\r\n", case.from)));
    // RFC 3834 section 5.1 asks for a mark that tells automatic answers from people's.
    assert!(head.contains("\r\nAuto-Submitted: auto-replied\r\n"));
    // Section 2.3.2: "This field MUST be present in each set of per-recipient data." Section
    // 2.3.3: "This field MUST be present for each recipient named in the DSN." Section 2.3.4:
    // "This field MUST be present for each delivery attempt which is described by a DSN."
    for name in ["Final-Recipient:", "Action:", "Status:"] {
        assert_eq!(head.matches(name).count(), case.recipients.len(), "{name}");
    }
    // Section 2.1: "Encoding considerations: "7bit" encoding is sufficient and MUST be used to
    // maintain readability when viewed by non-MIME mail readers."
    let (before, fields) = head.split_once("Content-Type: message/").unwrap();
    let (fields, behind) = fields.split_once("\r\n--=_").unwrap();
    if fields.starts_with("delivery-status") {
        assert!(fields.is_ascii() && fields.contains("Content-Transfer-Encoding: 7bit\r\n"));
    }
    // RFC 5322 section 2.1.1: "Each line of characters MUST be no more than 998 characters".
    assert!(head.lines().all(|line| line.len() <= 998));
    // Section 2.3.5: "It MUST NOT be included if no remote MTA was involved in the attempted
    // delivery of the message to that recipient."
    let spoken = case
        .recipients
        .iter()
        .filter(|reported| {
            reported
                .reply
                .get(..3)
                .is_some_and(|code| code.parse::<u16>().is_ok())
        })
        .count();
    assert_eq!(fields.matches("Remote-MTA:").count(), spoken);
    // A notification may need an SMTP extension only if the envelope says so.
    if written.body_type == BodyType::SevenBit {
        assert!(before.is_ascii() && behind.is_ascii());
    }
    assert_eq!(written.smtputf8, !case.from.is_ascii());
    // RFC 5321 section 2.3.8: only CRLF ends a line.
    let whole = [&written.head[..], &written.tail[..]].concat();
    let mut last = 0;
    for byte in whole {
        assert!(byte != b'\n' || last == b'\r');
        assert!(last != b'\r' || byte == b'\n');
        last = byte;
    }
}

struct Case {
    kind: Kind,
    from: String,
    envelope: Envelope,
    recipients: Vec<Known>,
    header: String,
    is_ascii: bool,
}

struct Known {
    recipient: Recipient,
    why: Why,
    reply: String,
    remote: Option<String>,
    tried: Option<Timestamp>,
    until: Option<Timestamp>,
}

impl Case {
    fn parse(text: &str) -> Self {
        let body = BodyRef {
            id: MessageId::new(NOW, 1),
            len: 100,
            digest: [0; 32],
        };
        let mut case = Self {
            kind: Kind::Failed,
            from: String::new(),
            envelope: Envelope {
                helo: "mail.sender.example".to_owned(),
                client: "192.0.2.7".to_owned(),
                ..Envelope::new(body, Vec::new())
            },
            recipients: Vec::new(),
            header: String::new(),
            is_ascii: true,
        };
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (word, rest) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
            let envelope = &mut case.envelope;
            match word {
                "kind" if rest == "delayed" => case.kind = Kind::Delayed,
                "kind" if rest == "relayed" => case.kind = Kind::Relayed,
                "kind" => {}
                "from" => {
                    rest.clone_into(&mut case.from);
                    envelope.reverse_path =
                        ReversePath::Mailbox(Address::parse(rest, true).unwrap());
                }
                "received" => envelope.received_at = Timestamp(NOW.0 - millis(rest)),
                "envid" => envelope.envid = Some(rest.to_owned()),
                "ret" if rest == "full" => envelope.ret = Some(Ret::Full),
                "ret" => envelope.ret = Some(Ret::Headers),
                "unproven" => {
                    envelope.authentication = Some(Authentication {
                        proof: Proof::Unknown,
                        ..Authentication::by_login()
                    });
                }
                "eightbit" => case.is_ascii = false,
                "smtputf8" => envelope.smtputf8 = true,
                "large" => envelope.body.len = dsn::FULL_BYTES_MAX + 1,
                "to" => case.recipients.push(Known {
                    recipient: recipient(rest),
                    why: Why::Refused,
                    reply: String::new(),
                    remote: None,
                    tried: None,
                    until: None,
                }),
                ">" => case.header.push_str(&format!("{rest}\r\n")),
                _ => {
                    let reported = case.recipients.last_mut().expect("a recipient first");
                    match word {
                        "orcpt" => reported.recipient.orcpt = Some(rest.to_owned()),
                        "reply" => rest.clone_into(&mut reported.reply),
                        "remote" => reported.remote = Some(rest.to_owned()),
                        "tried" => reported.tried = Some(Timestamp(NOW.0 - millis(rest))),
                        "until" => reported.until = Some(Timestamp(NOW.0 + millis(rest))),
                        "why" => {
                            reported.why = match rest {
                                "refused" => Why::Refused,
                                "expired" => Why::Expired,
                                "returned" => Why::Returned,
                                "delayed" => Why::Delayed,
                                "relayed" => Why::Relayed,
                                _ => panic!("{line}"),
                            }
                        }
                        _ => panic!("no such line: {line}"),
                    }
                }
            }
        }
        case
    }

    fn reported(&self) -> Vec<Reported<'_>> {
        self.recipients
            .iter()
            .map(|known| Reported {
                recipient: &known.recipient,
                why: known.why,
                reply: &known.reply,
                remote: known.remote.as_deref(),
                last_attempt: known.tried,
                will_retry_until: known.until,
            })
            .collect()
    }

    fn original(&self) -> Original<'_> {
        let field = |name| self.header.lines().find_map(|line| line.strip_prefix(name));
        Original {
            received_at: self.envelope.received_at,
            subject: field("Subject: "),
            message_id: field("Message-ID: ").map(|id| id.trim_matches(['<', '>'])),
            recipients: self.reported(),
        }
    }

    fn write(&self) -> Written {
        let to = Address::parse(&self.from, true).unwrap();
        let reported = self.reported();
        let report = Report {
            kind: self.kind,
            id: MessageId::new(NOW, 7),
            at: NOW,
            reporting: HOST,
            to: &to,
            original: &self.envelope,
            recipients: &reported,
        };
        let returned = if dsn::returns_whole(self.kind, &self.envelope) {
            Returned::Whole {
                is_ascii: self.is_ascii,
            }
        } else {
            Returned::Header(self.header.as_bytes())
        };
        dsn::write(&report, returned)
    }

    fn shown(&self, written: &Written) -> String {
        let mut text = String::from_utf8(written.head.clone()).unwrap();
        if dsn::returns_whole(self.kind, &self.envelope) {
            text.push_str("(the whole message)\r\n");
        }
        text.push_str(std::str::from_utf8(&written.tail).unwrap());
        text.replace("\r\n", "\n")
    }
}

fn recipient(text: &str) -> Recipient {
    Recipient::new(Address::parse(text, true).unwrap())
}

fn millis(text: &str) -> u64 {
    let (number, unit) = text.split_at(text.len() - 1);
    let unit = match unit {
        "s" => Duration::from_secs(1),
        "m" => Duration::from_secs(60),
        "h" => Duration::from_secs(3600),
        "d" => Duration::from_secs(86_400),
        _ => panic!("no such span: {text}"),
    };
    number.parse::<u64>().unwrap() * u64::try_from(unit.as_millis()).unwrap()
}
