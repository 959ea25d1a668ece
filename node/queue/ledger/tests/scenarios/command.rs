//! Reads the commands.

use holdfast_ledger::members::drill;
use holdfast_ledger::members::drill::{
    DrillEvent, DrillPlan, DrillReport, DrillSchedule, DrillVerdict,
};
use holdfast_ledger::{
    ClientInfo, Command, Disposal, Member, Observation, Origin, Outcome, PickupAcl, Primary,
    ReportFate, ReportOutcome, Role, Route, RouteTls, Seq, State, Verdict, level,
};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    Address, Authentication, BodyRef, Envelope, Network, NodeId, Notify, Proof, Recipient,
    ReversePath, Timestamp,
};

use crate::changes::{account_change, acme_change, change, plan_change};
use crate::words::{START, at, domain, epoch, listed, millis, node, padded};
use crate::{Stage, plain, provider};

impl Stage {
    pub(crate) fn command(&mut self, line: &str) -> Command {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let words: Vec<&str> = rest.split_whitespace().collect();
        if let Some(command) = self
            .notice_command(verb, &words)
            .or_else(|| provider::command(verb, &words))
        {
            return command;
        }
        match (verb, words.as_slice()) {
            ("bootstrap", [name]) => bootstrap(member(1, name), level::NEWEST),
            ("bootstrap", [name, "as", id]) => bootstrap(member(node(id).0, name), level::NEWEST),
            ("bootstrap", [name, "at", "level", level]) => {
                bootstrap(member(1, name), level.parse().expect(line))
            }
            ("drain" | "undrain", [id]) => Command::SetDrained {
                node: node(id),
                drained: verb == "drain",
            },
            ("raise", ["to", level, "by", ids]) => Command::RaiseLevel {
                level: level.parse().expect(line),
                members: ids.split(',').map(node).collect(),
            },
            ("domain", ["remove", name]) => Command::RemoveDomain {
                domain: domain(name),
            },
            ("merge", [from, "into", into]) => Command::MergeDomain {
                from: domain(from),
                into: domain(into),
            },
            ("domain", [how @ ("add" | "change" | "set"), name, server]) => Command::SetDomain {
                domain: domain(name),
                primary: primary(server),
                must_be_new: *how == "add",
                must_exist: *how == "change",
            },
            (
                "domain",
                [
                    how @ ("add" | "change" | "set"),
                    name,
                    server,
                    "route",
                    words @ ..,
                ],
            ) => Command::SetPrimary {
                domain: domain(name),
                primary: primary(server),
                route: route(words),
                must_be_new: *how == "add",
                must_exist: *how == "change",
            },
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
            ("invite", [token, "secret", secret, "until", time]) => Command::Invite {
                token_id: padded(token),
                secret_hash: padded(secret),
                expires_at: at(time),
            },
            ("redeem", [token, "secret", secret, "as", name]) => Command::Redeem {
                token_id: padded(token),
                secret_hash: padded(secret),
                member: member(0, name),
            },
            ("leave", [id]) => Command::RemoveMember { node: node(id) },
            ("member", [id, "is", name]) => Command::ChangeMember {
                member: member(node(id).0, name),
            },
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
            ("recipients", [name, options @ ..]) => Command::SetRecipients {
                domain: domain(name),
                add: names_behind("add", options),
                remove: names_behind("remove", options),
                clear: options.first() == Some(&"clear"),
            },
            ("stage", [import, piece, "for", name, options @ ..]) => Command::StageRecipients {
                domain: domain(name),
                import: self.name(import, self.clock),
                piece: piece.parse().expect(line),
                add: names_behind("add", options),
                remove: names_behind("remove", options),
            },
            ("import", [import, "for", name, options @ ..]) => {
                let number = |word| match names_behind(word, options).first() {
                    Some(number) => number.parse().expect(line),
                    None => 0,
                };
                Command::ImportRecipients {
                    domain: domain(name),
                    import: self.name(import, self.clock),
                    clear: options.first() == Some(&"clear"),
                    added: number("added"),
                    removed: number("removed"),
                }
            }
            ("policy", [name, options @ ..]) => Command::SetPolicy {
                domain: domain(name),
                change: change(options),
            },
            ("cache", [name, who, says]) => Command::CacheAnswer {
                domain: domain(name),
                name: who.trim_start_matches("none").to_owned(),
                node: NodeId(1),
                takes: *says == "yes",
                reply: "as it says".to_owned(),
            },
            ("observe", [name, "by", node, what]) => Command::Observe {
                node: self::node(node),
                seen: vec![Observation {
                    domain: domain(name),
                    down: (*what != "up").then(|| (*what).to_owned()),
                }],
            },
            ("forget", [name, names]) => Command::ForgetAnswers {
                domain: domain(name),
                names: match *names {
                    "all" => vec![],
                    names => names.split(',').map(str::to_owned).collect(),
                },
            },
            ("route", [name, words @ ..]) => Command::SetRoute {
                domain: domain(name),
                route: route(words),
            },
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
            ("pickup-acl", [name, who]) => Command::SetPickupAcl {
                domain: domain(name),
                pickup_acl: match *who {
                    "anybody" => PickupAcl::Anybody,
                    "none" => PickupAcl::Networks(vec![]),
                    list => PickupAcl::Networks(
                        list.split(',')
                            .map(|text| Network::parse(text).expect(line))
                            .collect(),
                    ),
                },
            },
            ("review", [name, ..]) => Command::Review {
                domain: domain(name.trim_end_matches(':')),
                seqs: listed(rest).map(|seq| Seq(epoch(seq))).collect(),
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
            (
                "drill",
                [
                    "begin",
                    id,
                    kind,
                    "at",
                    nodes,
                    "by",
                    coordinator,
                    "for",
                    time,
                ],
            ) => Command::BeginDrill {
                id: self.name(id, self.clock),
                plan: DrillPlan {
                    kind: drill::kind(kind).expect(kind).into(),
                    nodes: match *nodes {
                        "none" => Vec::new(),
                        nodes => nodes.split(',').map(|id| node(id).0).collect(),
                    },
                    coordinator: node(coordinator).0,
                    duration_ms: millis(time),
                    rate: 5,
                    ..DrillPlan::default()
                },
            },
            ("drill", ["tell", id, what @ ..]) => Command::NoteDrill {
                id: self.name(id, self.clock),
                event: DrillEvent {
                    at_ms: 100,
                    what: what.join(" "),
                },
            },
            ("drill", ["end", id, why @ ..]) => Command::EndDrill {
                id: self.name(id, self.clock),
                report: DrillReport {
                    verdict: DrillVerdict::Passed.into(),
                    why: why.join(" "),
                    ..DrillReport::default()
                },
            },
            ("drill", ["schedule", name, kind, "every", time]) => Command::ScheduleDrill {
                name: (*name).to_owned(),
                schedule: Some(DrillSchedule {
                    kind: drill::kind(kind).expect(kind).into(),
                    every_ms: millis(time),
                    duration_ms: 60_000,
                    rate: 5,
                    ..DrillSchedule::default()
                }),
            },
            ("drill", ["unschedule", name]) => Command::ScheduleDrill {
                name: (*name).to_owned(),
                schedule: None,
            },
            ("account", [name, change @ ..]) => Command::OfAccount {
                name: (*name).to_owned(),
                change: account_change(change).expect(line),
            },
            ("offer", [name]) => Command::OfferAuthority {
                authority: padded(name),
                certificate: name.as_bytes().to_vec(),
                key: vec![1],
                cross: vec![2],
            },
            ("retire", [name]) => Command::RetireAuthority {
                authority: padded(name),
            },
            ("trust", [name, "by", id, used @ ..]) => Command::TrustAuthority {
                node: node(id),
                authority: padded(name),
                used: used == ["used"],
            },
            ("grant", [name, role]) => Command::Grant {
                name: (*name).to_owned(),
                role: Role::parse(role).expect(line),
                certificate: [1; 32],
                authority: [2; 32],
                expires_at: Timestamp(START),
            },
            ("acme", [verb, rest @ ..]) => Command::Acme {
                change: acme_change(verb, rest).expect(line),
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

    fn outcome(&mut self, text: &str) -> Outcome {
        let mut words = text.splitn(3, ' ');
        let (message, recipient) = words.next().and_then(|w| w.split_once('/')).expect(text);
        Outcome {
            message: self.name(message, self.clock),
            recipient: recipient.parse().expect(text),
            verdict: match words.next() {
                Some("delivered") => Verdict::Delivered,
                Some("relayed") => Verdict::Relayed,
                Some("deferred") => Verdict::Deferred,
                Some("in-doubt") => Verdict::InDoubt,
                Some("blocked") => Verdict::Blocked,
                Some("stalled") => Verdict::Stalled,
                Some("spared") => Verdict::Spared,
                Some("refused-for-all") => Verdict::RefusedForAll,
                Some("refused") => Verdict::Refused,
                Some("spam") => Verdict::RefusedAsSpam,
                _ => panic!("no such verdict: {text}"),
            },
            reply: words.next().unwrap_or_default().to_owned(),
        }
    }
}

/// The authentication results for a sender with this proof.
fn proof(word: &str) -> (Proof, &'static str) {
    match word {
        "proven" => (Proof::Proven, "pass"),
        "unknown" => (Proof::Unknown, "none"),
        "dns-failed" => (Proof::DnsFailed, "temperror"),
        "forged" => (Proof::Forged, "fail"),
        // A signature of its domain could not be verified.
        "undecided" => (Proof::Unknown, "fail"),
        _ => panic!("no such sender: {word}"),
    }
}

fn bootstrap(first: Member, level: u32) -> Command {
    Command::Bootstrap {
        cluster_id: [7; 16],
        ca_certificate: b"certificate".to_vec(),
        ca_key: b"key".to_vec(),
        first,
        level,
    }
}

fn member(id: u64, name: &str) -> Member {
    Member {
        id: NodeId(id),
        name: name.to_owned(),
        region: "north".to_owned(),
        cluster_address: format!("{name}.example:7100"),
        smtp_name: format!("{name}.example"),
        smtp_address: format!("{name}.example:25"),
    }
}

/// The list that follows a word in the options. `1..3` means `u1,u2,u3`.
fn names_behind(word: &str, options: &[&str]) -> Vec<String> {
    let numbered = |name: &str| match name.split_once("..") {
        Some((first, last)) => (first.parse::<u32>().expect(name)..=last.parse().expect(name))
            .map(|number| format!("u{number}"))
            .collect(),
        None => vec![name.to_owned()],
    };
    let at = options.iter().position(|option| *option == word);
    let names = at.map_or("", |at| options[at + 1]);
    names
        .split(',')
        .filter(|name| !name.is_empty())
        .flat_map(numbered)
        .collect()
}

fn primary(server: &str) -> Primary {
    let (host, port) = server.split_once(':').expect(server);
    Primary {
        host: host.to_owned(),
        port: port.parse().expect(server),
    }
}

fn route(words: &[&str]) -> Route {
    Route {
        by_mx: words.contains(&"mx"),
        lmtp: words.contains(&"lmtp"),
        tls: match (words.contains(&"required"), words.contains(&"verified")) {
            (_, true) => RouteTls::Verified,
            (true, false) => RouteTls::Required,
            _ => RouteTls::Opportunistic,
        },
        login: (words.contains(&"login")).then(|| ("us".into(), "secret".into())),
        private: words.contains(&"private"),
        key: words.contains(&"key").then_some([0xab; 32]),
        direct: words.contains(&"direct"),
        client_info: if words.contains(&"xclient") {
            ClientInfo::Xclient
        } else {
            ClientInfo::None
        },
        certificate: words.contains(&"certificate"),
    }
}
