//! What Postfix's restrictions do with the recipients of untrusted clients (SMTPD_ACCESS_README).
//!
//! A recipient must pass two lists. In each, the first restriction that permits or rejects decides. So a check
//! is certain to run only if no restriction before it can permit.

use super::Postfix;
use super::main_cf::items;
use super::master_cf::overrides;
use super::report::Report;
use super::table;

const LISTS: [&str; 2] = ["smtpd_relay_restrictions", "smtpd_recipient_restrictions"];

/// The restrictions that stop relaying to other domains than Postfix's own.
const GUARDS: [&str; 6] = [
    "reject_unauth_destination",
    "defer_unauth_destination",
    "check_relay_domains",
    "reject",
    "defer",
    "defer_if_permit",
];

/// The restrictions that permit trusted clients, whatever the recipient is.
const FOR_TRUSTED: [&str; 5] = [
    "permit_inet_interfaces",
    "permit_mynetworks",
    "permit_sasl_authenticated",
    "permit_tls_all_clientcerts",
    "permit_tls_clientcerts",
];
const ABOUT_CLIENTS: [&str; 6] = [
    "client",
    "reverse_client",
    "ccert",
    "sasl",
    "helo",
    "sender",
];

/// Prefixes of the actions in an access(5) table that permit nothing.
const NO_PERMIT: [&str; 13] = [
    "reject", "defer", "dunno", "discard", "hold", "filter", "prepend", "redirect", "bcc", "info",
    "warn", "4", "5",
];

/// The checks of recipients that apply on every public SMTP service.
pub(super) struct Checks {
    /// Whether every recipient must pass `reject_unverified_recipient`.
    pub(super) is_verified: bool,
    /// The setting because of which Postfix does not look recipients up in its tables.
    pub(super) unchecked_by: Option<&'static str>,
}

/// A restriction, with its table or server.
struct Step {
    list: &'static str,
    word: String,
    argument: String,
}

/// `is_known`: whether a key of an access table is in one of Postfix's own domains.
pub(super) fn checks(
    postfix: &Postfix<'_>,
    is_known: &dyn Fn(&str) -> bool,
    report: &mut Report,
) -> Checks {
    let parameters = &postfix.parameters;
    for doubt in LISTS.iter().filter_map(|list| parameters.unresolved(list)) {
        report.problem(format!("{doubt}."));
    }
    let overrides = overrides(&postfix.master_cf);
    let mut services: Vec<&str> = overrides.iter().map(|it| it.service.as_str()).collect();
    // The empty name stands for a service without `-o` options.
    services.push("");
    services.dedup();
    let mut checks = Checks {
        is_verified: true,
        unchecked_by: None,
    };
    for service in services {
        let value = |name: &str| {
            let own = overrides
                .iter()
                .rfind(|it| it.service == service && it.name == name);
            own.map_or_else(
                || parameters.value(name),
                |it| parameters.expanded(&it.value),
            )
        };
        let lists = LISTS.map(|list| steps(list, &value(list)));
        report_other_domains(&lists, postfix, is_known, report);
        let is_certain = |word: &str| lists.iter().any(|steps| reaches(steps, word, postfix));
        checks.is_verified &= is_certain("reject_unverified_recipient");
        let is_on = value("smtpd_reject_unlisted_recipient").eq_ignore_ascii_case("yes");
        if value("receive_override_options").contains("no_unknown_recipient_checks") {
            checks.unchecked_by = Some("receive_override_options has no_unknown_recipient_checks");
        } else if !is_on && !is_certain("reject_unlisted_recipient") {
            checks.unchecked_by = Some("smtpd_reject_unlisted_recipient = no");
        }
        for step in lists
            .iter()
            .flatten()
            .filter(|it| it.word == "check_recipient_access")
        {
            report.note(format!(
                "{}: `{} {}` is not taken over: the nodes also accept the addresses that it refuses.",
                step.list, step.word, step.argument
            ));
        }
    }
    checks
}

/// Parses a list of restrictions, without those that `warn_if_reject` turns into warnings.
fn steps(list: &'static str, text: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut words = items(text).into_iter();
    let mut is_warning = false;
    while let Some(word) = words.next() {
        let (word, argument) = match word.to_lowercase() {
            // A bare table is short for `check_recipient_access`.
            _ if word.contains(':') => ("check_recipient_access".to_owned(), word),
            word if has_argument(&word) => (word, words.next().unwrap_or_default()),
            word => (word, String::new()),
        };
        let only_warns = std::mem::replace(&mut is_warning, word == "warn_if_reject");
        let step = Step {
            list,
            word,
            argument,
        };
        if !(is_warning || only_warns && step.only_refuses()) {
            steps.push(step);
        }
    }
    steps
}

fn has_argument(word: &str) -> bool {
    let begins = [
        "reject_rbl",
        "reject_rhsbl",
        "permit_dnswl",
        "permit_rhswl",
        "sleep",
        "check_policy",
    ];
    word.starts_with("check_") && word.ends_with("_access")
        || begins.iter().any(|it| word.starts_with(it))
}

impl Step {
    fn only_refuses(&self) -> bool {
        let word = self.word.as_str();
        word.starts_with("reject")
            || word.starts_with("defer")
            || ["sleep", "check_relay_domains"].contains(&word)
    }

    /// The table keys for which the restriction permits an untrusted client. `None`: it may permit any recipient.
    fn permits(&self, postfix: &Postfix<'_>) -> Option<Vec<String>> {
        let subject = self.word.strip_prefix("check_").unwrap_or_default();
        let is_about_client = ABOUT_CLIENTS.iter().any(|it| subject.starts_with(it));
        if self.only_refuses() || is_about_client || FOR_TRUSTED.contains(&self.word.as_str()) {
            return Some(Vec::new());
        }
        if self.word != "check_recipient_access" {
            return None;
        }
        let entries = table::entries(&self.argument, postfix.tables)
            .ok()?
            .into_iter();
        Some(
            entries
                .filter(|(_, action)| can_permit(action))
                .map(|(key, _)| key)
                .collect(),
        )
    }

    /// Whether the restriction permits only mail for Postfix's own domains.
    fn is_for_own_domains(&self) -> bool {
        [
            "permit_auth_destination",
            "permit_dnswl_client",
            "permit_rhswl_client",
        ]
        .contains(&self.word.as_str())
    }
}

fn can_permit(action: &str) -> bool {
    let action = action.to_lowercase();
    // In access(5), a bare number means OK, and a list of restrictions may have one that permits.
    let is_number = action.bytes().all(|byte| byte.is_ascii_digit());
    let is_restriction = action.starts_with("reject_") || action.starts_with("warn_");
    is_number
        || is_restriction && items(&action).len() > 1
        || !NO_PERMIT.iter().any(|it| action.starts_with(it))
}

/// Whether the list has the restriction `word`, and no earlier one can permit an untrusted client.
fn reaches(steps: &[Step], word: &str, postfix: &Postfix<'_>) -> bool {
    let Some(at) = steps.iter().position(|step| step.word == word) else {
        return false;
    };
    let is_closed = |step: &Step| step.permits(postfix).is_some_and(|keys| keys.is_empty());
    steps[..at].iter().all(is_closed)
}

/// Reports the restrictions that can permit relaying to a domain outside Postfix's lists of domains.
fn report_other_domains(
    lists: &[Vec<Step>],
    postfix: &Postfix<'_>,
    is_known: &dyn Fn(&str) -> bool,
    report: &mut Report,
) {
    let may_relay = |step: &&Step| {
        let is_closed = |keys: Vec<String>| keys.iter().all(|key| is_known(key));
        !step.is_for_own_domains() && !step.permits(postfix).is_some_and(is_closed)
    };
    let guard = |steps: &[Step]| {
        steps
            .iter()
            .position(|it| GUARDS.contains(&it.word.as_str()))
    };
    let has_guard = lists.iter().any(|steps| guard(steps).is_some());
    let mut open = Vec::new();
    for steps in lists
        .iter()
        .filter(|steps| guard(steps).is_some() || !has_guard)
    {
        let before = open.len();
        open.extend(
            steps[..guard(steps).unwrap_or(steps.len())]
                .iter()
                .filter(may_relay),
        );
        if has_guard && open.len() == before {
            return;
        }
    }
    for Step {
        list,
        word,
        argument,
    } in open
    {
        let step = format!("{word} {argument}");
        report.problem(format!(
            "{list}: `{}` can let mail in for domains that relay_domains does not have. Add each of them.",
            step.trim_end()
        ));
    }
}
