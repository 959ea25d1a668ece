//! Options in master.cf that overrule main.cf for mail from untrusted clients (master(5)).

use super::main_cf::{items, logical_lines};
use super::table::bare;

/// Ports at which only the server's own users send mail.
const SUBMISSION: [&str; 5] = ["submission", "submissions", "smtps", "587", "465"];

/// Columns of a service before its arguments.
const COLUMNS: usize = 8;

/// `-o name=value`
#[derive(Debug, PartialEq)]
pub(super) struct Override {
    pub(super) service: String,
    pub(super) name: String,
    pub(super) value: String,
}

pub(super) fn overrides(master_cf: &str) -> Vec<Override> {
    let mut overrides = Vec::new();
    for line in logical_lines(master_cf) {
        // In master.cf a comma separates nothing, so hide it from `items`.
        let words = items(&line.replace(',', "\0"));
        let Some(([service, kind, .., command], arguments)) = words.split_first_chunk::<COLUMNS>()
        else {
            continue;
        };
        if !(command == "trivial-rewrite" || command == "smtpd" && is_public(service, kind)) {
            continue;
        }
        let mut arguments = arguments.iter().map(String::as_str);
        while let Some(argument) = arguments.next() {
            let option = match argument.strip_prefix("-o") {
                Some("") => arguments.next(),
                option => option,
            };
            let option = option.and_then(|option| bare(option).split_once('='));
            overrides.extend(option.map(|(name, value)| Override {
                service: service.clone(),
                name: name.trim().to_owned(),
                value: value.trim().replace('\0', ","),
            }));
        }
    }
    overrides
}

/// Whether a service gets mail from the Internet: submission and a filter's reinjection port do not. A service of type
/// `pass` gets its clients from postscreen.
fn is_public(service: &str, kind: &str) -> bool {
    let (host, port) = service.rsplit_once(':').unwrap_or(("", service));
    let is_loopback = host.starts_with("127.") || ["localhost", "[::1]"].contains(&host);
    let is_inside = is_loopback && !["smtp", "25"].contains(&port);
    kind == "pass" || kind == "inet" && !is_inside && !SUBMISSION.contains(&port)
}
