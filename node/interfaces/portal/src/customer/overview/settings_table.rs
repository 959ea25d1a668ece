//! The settings that matter most, in a customer's words, each with the page that changes it. `domains/explain.rs` in
//! the node has all rules, in an operator's words.

use holdfast_ledger::Filter;
use holdfast_ledger::customers::inbox::Reading;

use crate::domain_status::DomainStatus;
use crate::page::span_in_words;

pub(crate) struct Fact {
    pub(crate) name: &'static str,
    pub(crate) text: String,
    /// Below the domain's address.
    pub(crate) path: &'static str,
}

pub(crate) fn of(status: &DomainStatus) -> [Fact; 5] {
    let policy = &status.policy;
    let fact = |name, text: &str, path| Fact {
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
        Reading::Off => "Off. You can turn it on at any time",
        Reading::Forbidden => "Not in your plan",
    };
    [
        fact("Goes to", server, "delivery"),
        fact("Accepted for", recipients, "recipients"),
        fact("Queue lifetime", &lifetime, "settings"),
        fact("Suspicious mail", spam, "settings#spam"),
        fact("Reading it here", reading, "inboxes"),
    ]
}
