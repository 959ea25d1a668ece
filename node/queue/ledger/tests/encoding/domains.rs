//! Domains and their settings.

use holdfast_ledger::{ClientInfo, Command, Observation, PolicyChange, Route, RouteTls};

use crate::{ID, NODE, domain};

pub(crate) fn commands() -> Vec<Command> {
    let node = NODE;
    vec![
        Command::SetPolicy {
            domain: domain(),
            change: PolicyChange {
                lifetime_ms: Some(0),
                delay_ms: Some(1),
                probation_ms: Some(u64::MAX),
                quota_bytes: Some(2),
                quota_messages: Some(3),
                full_for_good: Some(true),
                listed_only: Some(true),
                delimiter: Some(0),
                ..PolicyChange::default()
            },
        },
        Command::SetPolicy {
            domain: domain(),
            change: PolicyChange {
                verify: Some(true),
                yes_ms: Some(4),
                no_ms: Some(5),
                probe_ms: Some(6),
                defer: Some(true),
                ..PolicyChange::default()
            },
        },
        Command::SetPolicy {
            domain: domain(),
            change: PolicyChange {
                ping: Some(true),
                atrn: Some(true),
                ..PolicyChange::default()
            },
        },
        Command::SetPolicy {
            domain: domain(),
            change: PolicyChange {
                signed_in_only: Some(true),
                at_host: Some(true),
                ..PolicyChange::default()
            },
        },
        Command::StageRecipients {
            domain: domain(),
            import: ID,
            piece: 3,
            add: vec!["joe".to_owned(), "*".to_owned()],
            remove: vec!["ann".to_owned()],
        },
        Command::ImportRecipients {
            domain: domain(),
            import: ID,
            clear: true,
            added: 2,
            removed: 1,
        },
        Command::CacheAnswer {
            domain: domain(),
            name: "joe".to_owned(),
            node,
            takes: true,
            reply: "250 ok".to_owned(),
        },
        Command::Observe {
            node,
            seen: vec![
                Observation::current(domain(), None),
                Observation::current(domain(), Some("no connection".to_owned())),
            ],
        },
        Command::SetRoute {
            domain: domain(),
            route: Route {
                by_mx: true,
                lmtp: true,
                tls: RouteTls::Verified,
                login: Some(("backup".to_owned(), "secret".to_owned())),
                private: true,
                key: Some([7; 32]),
                direct: false,
                client_info: ClientInfo::Xclient,
                certificate: true,
            },
        },
        Command::SetRoute {
            domain: domain(),
            route: Route {
                direct: true,
                ..Route::default()
            },
        },
        Command::RenewReceiveSession {
            domain: domain(),
            session: [3; 16],
            account: "ann@example.org".to_owned(),
            to: "[2001:db8::1]:25".parse().unwrap(),
            over: None,
            ttl_ms: 10_000,
        },
        Command::RenewReceiveSession {
            domain: domain(),
            session: [3; 16],
            account: "ann@example.org".to_owned(),
            to: "192.0.2.1:1024".parse().unwrap(),
            over: Some(node),
            ttl_ms: 10_000,
        },
        Command::EndReceiveSession {
            domain: domain(),
            session: [3; 16],
        },
    ]
}
