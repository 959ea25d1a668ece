//! A domain's main settings as a table, for the portal and the console. The complete rules below the table come from
//! `holdfast_operations::domains::explain`.

use std::time::Duration;

use holdfast_ledger::customers::inbox::Reading;
use holdfast_ledger::query::{self, Counts, OpenList};
use holdfast_ledger::{Filter, KvError, KvRead, Policy, Probation, kept_for};
use holdfast_mail::Domain;
use holdfast_transport::primary::recipient_rule::{CalloutRule, ListRule, RecipientRule};

use crate::page::{bytes, count, grouped, span_in_words};

pub(crate) struct SettingRow {
    pub(crate) name: &'static str,
    pub(crate) text: String,
    /// The path of the setting's page in the portal, below `/d/DOMAIN/`.
    pub(crate) path: &'static str,
}

pub(crate) fn read(view: &dyn KvRead, domain: &Domain) -> Result<Vec<SettingRow>, KvError> {
    let policy = query::policy(view, domain)?;
    let now = query::now(view)?.max(holdfast_cluster::now());
    let recipients = validation_text(RecipientRule::read(view, domain, &policy, now)?);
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

fn validation_text(rule: RecipientRule) -> &'static str {
    match (rule.list, rule.callouts) {
        (_, CalloutRule::Verify) => "By asking the mail server",
        (ListRule::InForce(_), _) => "By a list of addresses",
        (_, CalloutRule::VerifyCatchAll) => "Off: the mail server accepts every address",
        (_, CalloutRule::VerifyStopped) => "Off until delivery resumes",
        (ListRule::Open(OpenList::Empty), _) => "Off: the list is empty",
        (ListRule::Open(OpenList::Wildcard), _) => "Off: the list has the entry *",
        (ListRule::Open(OpenList::LostWildcard), _) => "Off until the removal of * is confirmed",
        (ListRule::Off, _) => "Off: every address is accepted in an outage",
    }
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
