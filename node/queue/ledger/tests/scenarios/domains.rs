//! The commands and questions about domains: their settings, recipients and primaries.

use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{
    ClientInfo, Command, Observation, PickupAcl, Policy, Primary, Route, RouteTls, query,
};
use holdfast_mail::{Address, Domain, Network, NodeId};

use crate::Stage;
use crate::changes::change;
use crate::words::{at, domain, node, since, yes_no};

impl Stage {
    pub(crate) fn domain_command(
        &mut self,
        line: &str,
        verb: &str,
        words: &[&str],
    ) -> Option<Command> {
        Some(match (verb, words) {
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
                seen: vec![Observation::current(
                    domain(name),
                    (*what != "up").then(|| (*what).to_owned()),
                )],
            },
            ("observe", [name, "by", node, what, "began", time]) => Command::Observe {
                node: self::node(node),
                seen: vec![Observation {
                    how: None,
                    domain: domain(name),
                    down: (*what != "up").then(|| (*what).to_owned()),
                    began: Some(at(time)),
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
            _ => return None,
        })
    }

    pub(crate) fn domain_answers(&self, words: &[&str]) -> Option<Vec<String>> {
        let kv = &self.kv;
        let all = usize::MAX;
        Some(match words {
            ["stored", name] => {
                let name = Domain::parse(name).expect(name);
                vec![names::stored(kv, &name).unwrap().to_string()]
            }
            ["to", "merge"] => names::to_merge(kv)
                .unwrap()
                .iter()
                .map(|(stored, own)| format!("{stored} into {own}"))
                .collect(),
            ["recipients", name] => query::recipients(kv, &domain(name), None, all).unwrap(),
            ["importing" | "list-in-doubt", name] => {
                let is_in_doubt = query::is_list_in_doubt(kv, &domain(name), self.clock);
                vec![yes_no(is_in_doubt.unwrap())]
            }
            ["defers-unlisted", name] => {
                let defers = query::defers_unlisted(kv, &domain(name), self.clock);
                vec![yes_no(defers.unwrap())]
            }
            ["takes", text] => {
                let address = Address::from_stored(text).expect(text);
                let of = address.domain().expect(text);
                vec![yes_no(
                    query::takes_mail_for(kv, of, address.local()).unwrap(),
                )]
            }
            ["status", text] => {
                let address = Address::from_stored(text).expect(text);
                let of = address.domain().expect(text);
                let status = query::recipient_status(kv, of, address.local(), self.clock);
                vec![format!("{:?}", status.unwrap())]
            }
            ["cached", name] => query::cached_answers(kv, &domain(name), None, all)
                .unwrap()
                .iter()
                .map(|(name, answer)| format!("{name} {}", yes_no(answer.takes)))
                .collect(),
            ["route", name] => vec![format!("{:?}", query::route(kv, &domain(name)).unwrap())],
            ["reach", name] => query::reach(kv, &domain(name))
                .unwrap()
                .iter()
                .map(|reach| {
                    let state = reach.down.as_deref().unwrap_or("up");
                    format!(
                        "{state} since {}, at {}",
                        since(reach.since),
                        since(reach.at)
                    )
                })
                .collect(),
            ["pickup-acl", name, "from", client] => {
                let pickup_acl = query::pickup_acl(kv, &domain(name)).unwrap();
                let may = pickup_acl.include(client.parse().expect(client));
                vec![if may { "may" } else { "may not" }.to_owned()]
            }
            ["policy", name] => {
                let fields = |policy: Policy| -> Vec<String> {
                    let text = format!("{policy:?}");
                    let text = text.trim_start_matches("Policy { ").trim_end_matches(" }");
                    text.split(", ").map(str::to_owned).collect()
                };
                let mut own = fields(query::policy(kv, &domain(name)).unwrap());
                own.retain(|field| !fields(Policy::default()).contains(field));
                own.push("otherwise the defaults".to_owned());
                own
            }
            ["domain", name] => query::domain(kv, &domain(name))
                .unwrap()
                .iter()
                .map(record_line)
                .collect(),
            ["domains"] => query::domains(kv, None, all)
                .unwrap()
                .iter()
                .map(record_line)
                .collect(),
            _ => return None,
        })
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
            _ => RouteTls::Auto,
        },
        login: (words.contains(&"login")).then(|| ("us".into(), "secret".into())),
        private: words.contains(&"private"),
        key: words.contains(&"key").then_some([0xab; 32]),
        direct: words.contains(&"direct"),
        client_info: if words.contains(&"xclient") {
            ClientInfo::Xclient
        } else {
            ClientInfo::Auto
        },
        certificate: words.contains(&"certificate"),
    }
}

fn record_line(record: &query::DomainRecord) -> String {
    let query::DomainRecord {
        name,
        primary,
        created_at,
        ..
    } = record;
    format!(
        "{name} at {}:{}, since {}",
        primary.host,
        primary.port,
        since(*created_at)
    )
}
