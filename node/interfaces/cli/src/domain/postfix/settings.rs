//! Names each parameter that the file does not follow, with its value, unless `parameters.txt` knows it as harmless.

use std::collections::BTreeSet;

use holdfast_config::Limits;

use super::main_cf::{items, references};
use super::report::Report;
use super::{Postfix, table};

const PARAMETERS: &str = include_str!("parameters.txt");

enum Treatment {
    /// It is followed in main.cf, but not as an option in master.cf.
    Global,
    /// It is followed everywhere, or harmless.
    Silent,
    Note(&'static str),
    Problem(&'static str),
    Unknown,
}

pub(super) fn check(postfix: &Postfix<'_>, report: &mut Report) {
    let parameters = &postfix.parameters;
    // A user-defined parameter matters only through those that refer to it. `proxy_*` only lists tables (proxymap(8)).
    let values = parameters.written().iter();
    let values = values.filter(|(name, _)| !name.starts_with("proxy_"));
    let values = values.chain(postfix.services.iter().flat_map(|it| &it.options));
    let used: BTreeSet<&str> = values.flat_map(|(_, value)| references(value)).collect();
    for (name, written) in parameters.written() {
        let value = match parameters.unresolved(name) {
            Some(_) => written.clone(),
            None => parameters.value(name),
        };
        let is_custom =
            used.contains(name.as_str()) || parameters.has("smtpd_restriction_classes", name);
        match treatment(postfix, name, &value) {
            Treatment::Global => {}
            Treatment::Unknown if is_custom => {}
            other => other.report(&shown(name, &value), report),
        }
    }
    for service in postfix.services.iter().filter(|it| it.sees_relayed_mail()) {
        for name in service.options.keys() {
            let value = service.value(parameters, name);
            let setting = format!("{} (`{}` in master.cf)", shown(name, &value), service.name);
            treatment(postfix, name, &value).report(&setting, report);
        }
    }
}

impl Treatment {
    fn report(self, setting: &str, report: &mut Report) {
        let advice = match self {
            Self::Silent => return,
            Self::Global => "run this command on a copy whose main.cf has that value",
            Self::Unknown => "it is unknown, so check whether Postfix accepts or routes mail by it",
            Self::Note(advice) | Self::Problem(advice) => advice,
        };
        let text = format!("{setting} is not converted: {advice}.");
        report.add(text, !matches!(self, Self::Note(_)));
    }
}

/// `name = value`, without the passwords that a table such as `static:user:password` has in its name.
fn shown(name: &str, value: &str) -> String {
    let is_file = |table: &String| {
        let parts = table::unproxied(table).split_once(':');
        parts.is_some_and(|(_, path)| path.starts_with('/'))
    };
    if name.contains("passw") && !items(value).iter().all(is_file) {
        return format!("{name} = (a secret)");
    }
    let words: Vec<&str> = value.split_whitespace().collect();
    format!("{name} = {}", words.join(" "))
}

/// What `parameters.txt` says, and the few cases in which the value decides.
fn treatment(postfix: &Postfix<'_>, name: &str, value: &str) -> Treatment {
    let is_loopback = |network: &String| {
        let begins = ["127.", "[::1]", "[::ffff:127."];
        begins.iter().any(|begin| network.starts_with(begin))
    };
    // For Postfix, 0 means no limit.
    let fits = |bytes: u64| (1..=Limits::default().message_bytes_max).contains(&bytes);
    let reroutes = |name: &String| table::reroutes(name, postfix.tables);
    match listed(name, value) {
        _ if name == "mynetworks" && items(value).iter().all(is_loopback) => Treatment::Silent,
        _ if name.ends_with("_checks") && items(value).iter().any(reroutes) => {
            Treatment::Problem(table::REROUTES)
        }
        Treatment::Note(advice)
            if name == "message_size_limit" && !value.parse().is_ok_and(fits) =>
        {
            Treatment::Problem(advice)
        }
        listed => listed,
    }
}

fn listed(name: &str, value: &str) -> Treatment {
    let name = name.replacen("lmtp_", "smtp_", 1);
    let value = items(value).join(",");
    let matches = |pattern: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), _) => name.ends_with(end),
        (_, Some(begin)) => name.starts_with(begin),
        _ => name == pattern,
    };
    let found = PARAMETERS.split("\n#").skip(1).find_map(|group| {
        let (head, words) = group.split_once('\n')?;
        let (kind, advice) = head.split_once(':')?;
        let words = words.split_whitespace();
        let mut words = words.map(|word| word.split_once('=').unwrap_or((word, "")));
        let (_, harmless) = words.find(|(pattern, _)| matches(pattern))?;
        Some(match kind.trim() {
            "global" => Treatment::Global,
            "followed" | "harmless" => Treatment::Silent,
            _ if value.is_empty() || value.eq_ignore_ascii_case(harmless) => Treatment::Silent,
            "note" => Treatment::Note(advice.trim()),
            _ => Treatment::Problem(advice.trim()),
        })
    });
    found.unwrap_or(Treatment::Unknown)
}
