//! Reads a command. Those about mail, plans and accounts are here, and the others in the file of their noun.

use holdfast_ledger::{
    AttemptResult, AttemptStatus, Command, Disposal, Origin, ReportFate, ReportOutcome, Seq, State,
};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    Address, Authentication, BodyRef, Envelope, NodeId, Notify, Proof, Recipient, ReversePath,
};

use crate::changes::{account_change, plan_change};
use crate::words::{domain, epoch, listed, millis, node, padded};
use crate::{Stage, plain, provider};

impl Stage {
    pub(crate) fn command(&mut self, line: &str) -> Command {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let words: Vec<&str> = rest.split_whitespace().collect();
        if let Some(command) = self
            .notice_command(verb, &words)
            .or_else(|| provider::command(verb, &words))
            .or_else(|| self.member_command(line, verb, &words))
            .or_else(|| self.domain_command(line, verb, &words))
        {
            return command;
        }
        match (verb, words.as_slice()) {
            ("accept", [name, "to", to, options @ ..]) => self.accept(name, to, options),
            ("receive", [name, "to", to, "as", letters, options @ ..]) => Command::Receive {
                origin: Origin {
                    fingerprint: padded(letters),
                    node: NodeId(1),
                    client_may_be_gone: options.contains(&"doubtful"),
                    besides: match options {
                        ["besides", other] => Some(self.name(other, self.clock)),
                        _ => None,
                    },
                    primary_may_have_it: options.contains(&"in-doubt"),
                    wants_confirmation: options.contains(&"confirm"),
                    is_beyond_quota: options.contains(&"beyond-quota"),
                },
                command: Box::new(self.accept(name, to, &[])),
            },
            ("answered", [name, "as", letters, heard]) => Command::Answered {
                fingerprint: padded(letters),
                message: self.name(name, self.clock),
                heard: *heard == "yes",
            },
            ("submit", [name, "to", to, "by", account, options @ ..]) => {
                let Command::Accept { envelope } = self.accept(name, to, options) else {
                    panic!("{line}")
                };
                Command::Submit {
                    account: (*account).to_owned(),
                    envelope,
                }
            }
            ("acquire", [name, "by", id, "for", time]) => Command::AcquireLease {
                domain: domain(name),
                node: node(id),
                ttl_ms: millis(time),
            },
            ("renew", ["by", id, "for", time, ..]) => Command::RenewLeases {
                node: node(id),
                leases: listed(rest)
                    .map(|lease| {
                        let (name, number) = lease.split_once(' ').expect(line);
                        (domain(name), epoch(number))
                    })
                    .collect(),
                ttl_ms: millis(time.trim_end_matches(':')),
            },
            ("release", [name, "by", id, "epoch", number]) => Command::ReleaseLease {
                domain: domain(name),
                node: node(id),
                epoch: epoch(number),
            },
            ("settle", [name, "by", id, "epoch", number, ..]) => {
                let domain = domain(name);
                let node = node(id);
                let epoch = epoch(number.trim_end_matches(':'));
                let outcomes = listed(rest).map(|text| self.outcome(text)).collect();
                Command::Settle {
                    domain,
                    node,
                    epoch,
                    outcomes,
                }
            }
            ("plan", ["remove", name]) => Command::RemovePlan {
                name: (*name).to_owned(),
            },
            ("plan", [how @ ("add" | "change" | "set"), name, options @ ..]) => Command::SetPlan {
                name: (*name).to_owned(),
                change: plan_change(options),
                must_be_new: *how == "add",
                must_exist: *how == "change",
            },
            ("subscribe", [name, options @ ..]) => {
                let after = |word: &str| {
                    let at = options.iter().position(|option| *option == word);
                    at.map(|at| options[at + 1])
                };
                Command::Subscribe {
                    domain: domain(name),
                    plan: after("to").map(|plan| match plan {
                        "nothing" => String::new(),
                        plan => plan.to_owned(),
                    }),
                    extra_steps: after("steps").map(|number| number.parse().expect(number)),
                    follow: options.contains(&"follow"),
                }
            }
            ("review", [name, ..]) => Command::Review {
                domain: domain(name.trim_end_matches(':')),
                seqs: listed(rest)
                    .map(|seq| Seq(epoch(seq.trim_end_matches(" routine"))))
                    .collect(),
                routine: listed(rest)
                    .filter_map(|seq| Some(Seq(epoch(seq.strip_suffix(" routine")?))))
                    .collect(),
            },
            (
                "requeue" | "discard" | "bounce" | "hold" | "release" | "delete" | "undelete"
                | "redeliver" | "dismiss" | "purge",
                [name, options @ ..],
            ) => Command::Dispose {
                domain: domain(name),
                how: match verb {
                    "requeue" => Disposal::Requeue,
                    "discard" => Disposal::Discard,
                    "hold" => Disposal::Hold,
                    "release" => Disposal::Release,
                    "delete" => Disposal::Delete,
                    "undelete" => Disposal::Undelete,
                    "redeliver" => Disposal::Redeliver,
                    "dismiss" => Disposal::Dismiss,
                    "purge" => Disposal::Purge,
                    _ => Disposal::Bounce,
                },
                queued: options.first() == Some(&"queued"),
                messages: options
                    .iter()
                    .filter(|word| **word != "queued" && !word.starts_with("only:"))
                    .flat_map(|list| list.split(','))
                    .map(|name| self.name(name, self.clock))
                    .collect(),
                by: "ann".to_owned(),
                states: (options.iter().filter_map(|word| word.strip_prefix("only:")))
                    .map(|word| State::named(word).expect(word))
                    .collect(),
            },
            ("recheck", [name, what]) => Command::Recheck {
                message: self.name(name, self.clock),
                proof: proof(what).0,
            },
            ("bounce-sender", ["by", id, "for", time, rest @ ..]) => Command::LeaseBounceSender {
                node: node(id),
                ttl_ms: millis(time),
                epoch: match rest {
                    ["epoch", number] => epoch(number),
                    _ => 0,
                },
            },
            (
                "report",
                [
                    name,
                    "by",
                    id,
                    "epoch",
                    number,
                    "about",
                    about,
                    kind,
                    "version",
                    version,
                    "to",
                    to,
                    merged @ ..,
                ],
            ) => {
                let Command::Accept { envelope } = self.accept(name, to, &[]) else {
                    unreachable!()
                };
                Command::Report {
                    node: node(id),
                    epoch: epoch(number),
                    about: self.name(about, self.clock),
                    kind: match *kind {
                        "failed" => Kind::Failed,
                        "delayed" => Kind::Delayed,
                        "relayed" => Kind::Relayed,
                        _ => panic!("no such kind: {line}"),
                    },
                    version: epoch(version),
                    envelope,
                    merged: (merged
                        .chunks(3)
                        .map(|and| (self.name(and[1], self.clock), epoch(and[2]))))
                    .collect(),
                }
            }
            ("reports", ["by", id, "epoch", number, ..]) => Command::SettleReports {
                node: node(id),
                epoch: epoch(number.trim_end_matches(':')),
                outcomes: listed(rest)
                    .map(|text| {
                        let mut words = text.splitn(3, ' ');
                        ReportOutcome {
                            seq: Seq(epoch(words.next().expect(text))),
                            fate: match words.next() {
                                Some("delivered") => ReportFate::Delivered,
                                Some("deferred") => ReportFate::Deferred,
                                Some("dropped") => ReportFate::Dropped,
                                _ => panic!("no such fate: {text}"),
                            },
                            reply: words.next().unwrap_or_default().to_owned(),
                        }
                    })
                    .collect(),
            },
            ("flush", [name, "via", who]) => Command::Flush {
                domain: domain(name),
                via: (*who).to_owned(),
            },
            (
                "receive-session",
                [
                    name,
                    "by",
                    account,
                    "at",
                    to,
                    "as",
                    session,
                    "for",
                    time,
                    over @ ..,
                ],
            ) => Command::RenewReceiveSession {
                domain: domain(name),
                session: padded(session),
                account: (*account).to_owned(),
                to: to.parse().expect(line),
                over: match over {
                    [] => None,
                    ["over", node] => Some(self::node(node)),
                    _ => panic!("{line}"),
                },
                ttl_ms: millis(time),
            },
            ("end-session", [name, "as", session]) => Command::EndReceiveSession {
                domain: domain(name),
                session: padded(session),
            },
            ("account", [name, change @ ..]) => Command::OfAccount {
                name: (*name).to_owned(),
                change: account_change(change).expect(line),
            },
            // Unlike `by`, this puts the command's own sentence into the audit.
            ("audited", [who, given @ ..]) => {
                let command = Box::new(self.command(&given.join(" ")));
                Command::Audited {
                    who: (*who).to_owned(),
                    from: "192.0.2.7".to_owned(),
                    says: command.sentence(),
                    command,
                }
            }
            ("by", [who, ..]) => Command::Audited {
                who: (*who).to_owned(),
                from: "192.0.2.7".to_owned(),
                says: "change the mail".to_owned(),
                command: Box::new(self.command(rest.split_once(' ').expect(line).1)),
            },
            _ => crate::people::command(self, verb, &words)
                .or_else(|| plain::command(self, verb, &words))
                .unwrap_or_else(|| panic!("no such command: {line}")),
        }
    }

    fn accept(&mut self, name: &str, to: &str, options: &[&str]) -> Command {
        let id = self.name(name, self.clock);
        let mut len = 100;
        let mut from = ReversePath::Null;
        let mut notify = None;
        let mut authentication = None;
        let mut summary = None;
        let mut writer = None;
        for option in options.chunks(2) {
            match *option {
                ["writer", inbox] => {
                    writer = Some(Box::new(holdfast_mail::Writer {
                        inbox: Address::from_stored(inbox).unwrap(),
                        disclosed: 1,
                    }));
                }
                ["subject", subject] => {
                    let subject = subject.to_owned();
                    summary = Some(Box::new(holdfast_mail::Summary {
                        subject,
                        ..Default::default()
                    }));
                }
                ["size", number] => len = number.parse().expect(number),
                ["from", address] => {
                    from = ReversePath::Mailbox(Address::from_stored(address).expect(address));
                }
                ["notify", when] => {
                    notify = Some(Notify {
                        success: when.contains("success"),
                        failure: when.contains("failure"),
                        delay: when.contains("delay"),
                    });
                }
                ["sender", what] => {
                    let (proof, spf) = proof(what);
                    authentication = Some(Authentication {
                        proof,
                        results: format!("mx.example; spf={spf}"),
                        spam_status: None,
                        relies_on_spf: false,
                    });
                }
                _ => panic!("no such option: {option:?}"),
            }
        }
        let recipients = to
            .split(',')
            .filter(|text| *text != "none")
            .map(|text| Recipient {
                notify,
                ..Recipient::new(Address::from_stored(text).expect(text))
            })
            .collect();
        let digest = [1; 32];
        let envelope = Envelope {
            reverse_path: from,
            received_at: self.clock,
            authentication,
            summary,
            writer,
            ..Envelope::new(BodyRef { id, len, digest }, recipients)
        };
        Command::Accept { envelope }
    }

    fn outcome(&mut self, text: &str) -> AttemptResult {
        let mut words = text.splitn(3, ' ');
        let (message, recipient) = words.next().and_then(|w| w.split_once('/')).expect(text);
        AttemptResult {
            message: self.name(message, self.clock),
            recipient: recipient.parse().expect(text),
            verdict: match words.next() {
                Some("delivered") => AttemptStatus::Delivered,
                Some("relayed") => AttemptStatus::Relayed,
                Some("deferred") => AttemptStatus::Deferred,
                Some("in-doubt") => AttemptStatus::InDoubt,
                Some("blocked") => AttemptStatus::Blocked,
                Some("stalled") => AttemptStatus::Stalled,
                Some("refused-for-all") => AttemptStatus::RefusedForAll,
                Some("refused-recipient") => AttemptStatus::RefusedRecipient,
                Some("refused") => AttemptStatus::Refused,
                Some("spam") => AttemptStatus::RefusedAsSpam,
                _ => panic!("no such verdict: {text}"),
            },
            reply: words.next().unwrap_or_default().to_owned(),
            is_by_filter: text.ends_with(" (by filter)"),
            is_client_named: false,
        }
    }
}

/// The authentication results for a sender with this proof.
fn proof(word: &str) -> (Proof, &'static str) {
    match word {
        "proven" => (Proof::Authenticated, "pass"),
        "unknown" => (Proof::Unknown, "none"),
        "dns-failed" => (Proof::DnsFailed, "temperror"),
        "forged" => (Proof::Forged, "fail"),
        // A signature of its domain could not be verified.
        "undecided" => (Proof::Unknown, "fail"),
        _ => panic!("no such sender: {word}"),
    }
}
