//! What Postfix's restrictions do with the recipients of untrusted clients (SMTPD_ACCESS_README).
//!
//! A recipient must pass all lists. In each, the first restriction that permits or rejects decides. So a check
//! is certain to run only if no restriction before it can permit. Every restriction that the file does not follow is named.

use super::Postfix;
use super::main_cf::{Parameters, items};
use super::master_cf::Service;
use super::report::Report;
use super::table;

/// Each list, and the restriction that a bare table stands for there. The first two decide on relaying.
const LISTS: [(&str, &str); 7] = [
    ("smtpd_relay_restrictions", "check_recipient_access"),
    ("smtpd_recipient_restrictions", "check_recipient_access"),
    ("smtpd_client_restrictions", "check_client_access"),
    ("smtpd_helo_restrictions", "check_helo_access"),
    ("smtpd_sender_restrictions", "check_sender_access"),
    ("smtpd_data_restrictions", "check_recipient_access"),
    ("smtpd_end_of_data_restrictions", "check_recipient_access"),
];

/// How many of the first lists see each recipient: always, and with `smtpd_delay_reject`.
const AT_RCPT: usize = 2;
const AT_RCPT_IF_DELAYED: usize = 5;

const VERIFY: &str = "reject_unverified_recipient";

/// The restrictions that the file's domains and lists stand for.
const FOLLOWED: [&str; 6] = [
    "defer_unauth_destination",
    "permit",
    "permit_auth_destination",
    "reject_non_fqdn_recipient",
    "reject_unauth_destination",
    "reject_unlisted_recipient",
];

/// The most restriction classes that are expanded in one list, because a class can name itself.
const CLASSES_MAX: usize = 100;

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
    let written = LISTS
        .iter()
        .filter(|(list, _)| parameters.written().contains_key(*list));
    for doubt in written.filter_map(|(list, _)| parameters.unresolved(list)) {
        report.problem(format!("{doubt}."));
    }
    let without_options = Service::default();
    let mut services = Vec::from_iter(postfix.services.iter().filter(|it| it.is_public_smtpd()));
    if services.is_empty() {
        services.push(&without_options);
    }
    let mut checks = Checks {
        is_verified: true,
        unchecked_by: None,
    };
    let mut all = Vec::new();
    for service in services {
        let value = |name: &str| service.value(parameters, name);
        let lists = LISTS.map(|(list, bare)| steps(list, bare, &value(list), parameters));
        report_other_domains(&lists[..AT_RCPT], postfix, is_known, report);
        let at_rcpt = if value("smtpd_delay_reject").eq_ignore_ascii_case("yes") {
            &lists[..AT_RCPT_IF_DELAYED]
        } else {
            &lists[..AT_RCPT]
        };
        let is_certain = |word: &str| at_rcpt.iter().any(|steps| reaches(steps, word, postfix));
        let code = value("unverified_recipient_reject_code");
        checks.is_verified &= is_certain(VERIFY) && !code.starts_with('2');
        if is_certain(VERIFY) && !code.starts_with('5') {
            report.note(format!(
                "unverified_recipient_reject_code = {code}, but recipients = \"verify\" rejects unknown names with 550."
            ));
        }
        let is_on = value("smtpd_reject_unlisted_recipient").eq_ignore_ascii_case("yes");
        if value("receive_override_options").contains("no_unknown_recipient_checks") {
            checks.unchecked_by = Some("receive_override_options has no_unknown_recipient_checks");
        } else if !is_on && !is_certain("reject_unlisted_recipient") {
            checks.unchecked_by = Some("smtpd_reject_unlisted_recipient = no");
        }
        all.extend(lists);
    }
    for steps in &all {
        report_not_followed(steps, &checks, postfix, report);
    }
    checks
}

fn report_not_followed(
    steps: &[Step],
    checks: &Checks,
    postfix: &Postfix<'_>,
    report: &mut Report,
) {
    let mut left = Vec::new();
    for step in steps {
        let (list, word, shown) = (step.list, step.word.as_str(), step.shown());
        if word == VERIFY && !checks.is_verified {
            report.note(format!(
                "{list}: {shown} is not converted, because some mail passes without it. Add recipients = \"verify\" \
                 where the primary knows all addresses."
            ));
        } else if table::reroutes(&step.argument, postfix.tables) {
            report.problem(format!(
                "{list}: {shown} is not converted: {}.",
                table::REROUTES
            ));
        } else if word != VERIFY && !FOLLOWED.contains(&word) && !FOR_TRUSTED.contains(&word) {
            left.push(shown);
        }
    }
    if let Some(Step { list, .. }) = steps.first().filter(|_| !left.is_empty()) {
        report.note(format!(
            "{list}: the nodes decide without {}.",
            left.join(", ")
        ));
    }
}

/// Parses a list of restrictions and its classes, without those that `warn_if_reject` turns into warnings.
fn steps(list: &'static str, bare: &str, text: &str, parameters: &Parameters) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut words = items(text);
    words.reverse();
    let mut is_warning = false;
    let mut classes = 0;
    while let Some(word) = words.pop() {
        if !is_warning
            && classes < CLASSES_MAX
            && parameters.has("smtpd_restriction_classes", &word)
        {
            classes += 1;
            words.extend(items(&parameters.value(&word)).into_iter().rev());
            continue;
        }
        let (word, argument) = match word.to_lowercase() {
            _ if word.contains(':') => (bare.to_owned(), word),
            word if has_argument(&word) => (word, words.pop().unwrap_or_default()),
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
    fn shown(&self) -> String {
        let text = format!("{} {}", self.word, self.argument);
        format!("`{}`", text.trim_end())
    }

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
    for step in open {
        report.problem(format!(
            "{}: {} can let mail in for domains that relay_domains does not have. Add each of them.",
            step.list,
            step.shown()
        ));
    }
}
