//! The services in master.cf, and their options that overrule main.cf (master(5)).

use std::collections::BTreeMap;

use super::main_cf::{Parameters, items, logical_lines};
use super::table::bare;

/// Ports at which only the server's own users send mail.
const SUBMISSION: [&str; 5] = ["submission", "submissions", "smtps", "587", "465"];

/// Columns of a service before its arguments.
const COLUMNS: usize = 8;

#[derive(Clone, Default)]
pub(super) struct Service {
    pub(super) name: String,
    kind: String,
    /// Empty: it is not known.
    pub(super) command: String,
    /// `-o name=value`, unexpanded.
    pub(super) options: BTreeMap<String, String>,
}

impl Service {
    /// The service that a transport names. If master.cf does not have it, it is the one that Postfix ships.
    pub(super) fn of_transport(services: &[Self], name: &str) -> Self {
        let found = services
            .iter()
            .rfind(|it| it.name == name && it.kind == "unix");
        let command = match name {
            "relay" => "smtp",
            "smtp" | "lmtp" | "local" | "virtual" => name,
            _ => "",
        };
        found.cloned().unwrap_or_else(|| Self {
            command: command.to_owned(),
            ..Self::default()
        })
    }

    /// The expanded value of a parameter for this service.
    pub(super) fn value(&self, parameters: &Parameters, name: &str) -> String {
        match self.options.get(name) {
            Some(value) => parameters.expanded(value),
            None => parameters.value(name),
        }
    }

    pub(super) fn is_public_smtpd(&self) -> bool {
        self.command == "smtpd" && is_public(&self.name, &self.kind)
    }

    /// Whether mail from untrusted clients for relay domains can pass this service.
    pub(super) fn sees_relayed_mail(&self) -> bool {
        let others = ["smtpd", "pickup", "local", "virtual", "pipe", "spawn"];
        self.is_public_smtpd() || !others.contains(&self.command.as_str())
    }
}

pub(super) fn services(master_cf: &str) -> Vec<Service> {
    let lines = logical_lines(master_cf);
    lines.iter().filter_map(|line| service(line)).collect()
}

fn service(line: &str) -> Option<Service> {
    // In master.cf a comma separates nothing, so hide it from `items`.
    let words = items(&line.replace(',', "\0"));
    let ([name, kind, .., command], arguments) = words.split_first_chunk::<COLUMNS>()?;
    let mut options = BTreeMap::new();
    let mut arguments = arguments.iter().map(String::as_str);
    while let Some(argument) = arguments.next() {
        let option = match argument.strip_prefix("-o") {
            Some("") => arguments.next(),
            option => option,
        };
        if let Some((name, value)) = option.and_then(|option| bare(option).split_once('=')) {
            options.insert(name.trim().to_owned(), value.trim().replace('\0', ","));
        }
    }
    Some(Service {
        name: name.clone(),
        kind: kind.clone(),
        command: command.clone(),
        options,
    })
}

/// Whether a service gets mail from the Internet: submission and a filter's reinjection port do not. A service of type
/// `pass` gets its clients from postscreen.
fn is_public(service: &str, kind: &str) -> bool {
    let (host, port) = service.rsplit_once(':').unwrap_or(("", service));
    let is_loopback = host.starts_with("127.") || ["localhost", "[::1]"].contains(&host);
    let is_inside = is_loopback && !["smtp", "25"].contains(&port);
    kind == "pass" || kind == "inet" && !is_inside && !SUBMISSION.contains(&port)
}
