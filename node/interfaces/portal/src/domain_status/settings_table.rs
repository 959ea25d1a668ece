//! A domain's main settings as a table, for the portal and the console. The complete rules below the table come from
//! `holdfast_operations::domains::explain`.

use std::time::Duration;

use holdfast_ledger::customers::inbox::Reading;
use holdfast_ledger::query::{self, Counts};
use holdfast_ledger::{Filter, KvError, KvRead, Policy, Probation, kept_for};
use holdfast_mail::Domain;

use crate::page::{bytes, count, grouped, span_in_words};

pub(crate) struct SettingRow {
    pub(crate) name: &'static str,
    pub(crate) text: String,
    /// The path of the setting's page in the portal, below `/d/DOMAIN/`.
    pub(crate) path: &'static str,
}

pub(crate) fn read(view: &dyn KvRead, domain: &Domain) -> Result<Vec<SettingRow>, KvError> {
    let policy = query::policy(view, domain)?;
    let has_list = policy.listed_only && !query::recipients(view, domain, None, 1)?.is_empty();
    let recipients = match (policy.verify, has_list) {
        (true, _) => "By asking the mail server",
        (false, true) => "By a list of addresses",
        (false, false) => "Off: every address is accepted",
    };
    let lifetime = policy
        .lifetime
        .map_or_else(|| "No limit".to_owned(), span_in_words);
    let refused = match policy.probation {
        Probation::Endless => "Kept until someone decides".to_owned(),
        Probation::For(Duration::ZERO) => "Not retried".to_owned(),
        Probation::For(wait) => format!(
            "Retried for at least {}",
            span_in_words(kept_for(wait, query::level(view)?).0)
        ),
    };
    let quota = quota_text(&policy, query::quota_used(view, domain)?);
    let spam = match policy.filter {
        Filter::Off => "Off",
        Filter::Mark => "Marks spam",
        Filter::Refuse => "Rejects spam",
    };
    let webmail = match policy.inboxes {
        Reading::On => "On",
        Reading::Off => "Off",
        Reading::Forbidden => "Not in the plan",
    };
    let rows = [
        ("Recipient validation", recipients, "recipients"),
        ("Spam filter", spam, "settings#spam"),
        ("Queue lifetime", &lifetime, "settings"),
        ("Mail that the server refuses", &refused, "settings"),
        ("Quota", &quota, "mail"),
        ("Webmail in outages", webmail, "inboxes"),
    ];
    let row = |(name, text, path): (_, &str, _)| SettingRow {
        name,
        text: text.to_owned(),
        path,
    };
    Ok(rows.map(row).into())
}

/// `41 MB of 1.0 GB, 97 of 100 messages`, or only the limits if nothing is stored.
pub(crate) fn quota_text(policy: &Policy, used: Counts) -> String {
    let of = |used_text: String, limit: String| match used.messages {
        0 => limit,
        _ => format!("{used_text} of {limit}"),
    };
    let parts = [
        (policy.quota_bytes).map(|quota| of(bytes(used.bytes), bytes(quota))),
        (policy.quota_messages).map(|quota| of(grouped(used.messages), count(quota, "message"))),
    ];
    match Vec::from_iter(parts.into_iter().flatten()).join(", ") {
        none if none.is_empty() => "No limit".to_owned(),
        text => text,
    }
}
