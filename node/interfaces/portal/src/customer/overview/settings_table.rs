//! The overview's table of the main settings, in a customer's words, each with the page that changes it. The complete
//! rules below the table come from `holdfast_operations::domains::explain`.

use holdfast_ledger::Filter;
use holdfast_ledger::customers::inbox::Reading;

use crate::domain_status::DomainStatus;
use crate::page::span_in_words;

pub(crate) struct SettingRow {
    pub(crate) name: &'static str,
    pub(crate) text: String,
    /// The path of the setting's page, below `/d/DOMAIN/`.
    pub(crate) path: &'static str,
}

pub(crate) fn rows(status: &DomainStatus) -> [SettingRow; 5] {
    let policy = &status.policy;
    let row = |name, text: &str, path| SettingRow {
        name,
        text: text.to_owned(),
        path,
    };
    let server = if policy.signed_in_only && !policy.at_host {
        "The machine at which you receive it"
    } else if status.by_mx {
        "The servers that your MX records name before ours"
    } else {
        status
            .primary
            .strip_suffix(":25")
            .unwrap_or(&status.primary)
    };
    let recipients = match (policy.verify, status.has_list) {
        (true, _) => "The addresses that your server knows",
        (false, true) => "The addresses on your list",
        (false, false) => "Every address",
    };
    let lifetime = policy.hold.map_or_else(
        || "Without a time limit".to_owned(),
        |hold| format!("Up to {}", span_in_words(hold)),
    );
    let spam = match policy.filter {
        Filter::Off => "Not filtered here",
        Filter::Mark => "Accepted and marked",
        Filter::Refuse => "Turned away",
    };
    let reading = match policy.reading {
        Reading::On => "On",
        Reading::Off => "Off. Best prepared before an outage",
        Reading::Forbidden => "Not in your plan",
    };
    [
        row("Goes to", server, "delivery"),
        row("Accepted for", recipients, "recipients"),
        row("Queue lifetime", &lifetime, "settings"),
        row("Suspicious mail", spam, "settings#spam"),
        row("Inboxes", reading, "inboxes"),
    ]
}
