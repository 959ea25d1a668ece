//! Queries on the state. Lists come in pages: up to `limit` items after `after`.

pub use crate::customers::account::queries::{
    access_token, account, accounts, customer, sending_domain, sending_refusal,
};
pub(crate) use crate::customers::account::queries::{account_row_in, is_unchanged_since};
pub use crate::customers::audit::queries::{Audited, audit, audit_after};
pub use crate::customers::cancellation::former_owner::{is_for_former_owner, is_from_former_owner};
pub use crate::customers::cancellation::queries::{
    Retired, cancellations_with_damage, cancelled, is_cancellation_over, is_retirement_over,
    retired, retired_domains,
};
pub use crate::customers::erasure::queries::{
    Erasure, LogPoint, Traces, domains_in, erased_after, erasure, is_erasing, is_within,
    last_erasure, next_erasing, traces, wiped,
};
pub(crate) use crate::customers::inbox::queries::away;
pub use crate::customers::inbox::queries::{
    has_named_recipients, inbox, inboxes, is_away, is_in_inbox, key_end, key_maker, link_sender,
    link_sender_on_request, marks, reading_refusal,
};
pub use crate::customers::notice::queries::{
    QueuedNotice, announced, next_notice, notices, outages, queued_notices, sent_notices, targets,
    zone,
};
pub use crate::customers::order::queries::{
    FormerOwner, brand, former_owner, logo, operator_tokens, order, ordered_policy, orders,
    reference, source, sources,
};
pub use crate::customers::plan::queries::{
    mx_hosts, own_usage, plan, plans, subscription, usage, usage_since, used_domains,
};
pub use crate::customers::signing::queries::{private_key, signing_keys, waiting_keys};
pub use crate::customers::submission::queries::{
    Progress, SENT_LATE_AFTER, WaitingOutside, delay_notice, progress, waiting_outside,
};
pub(crate) use crate::mail::domain::queries::health_and_history;
pub use crate::mail::domain::queries::{
    DomainRecord, Reach, ReceiveSession, accepting_domain, domain, domains, habits, health,
    is_external, own_policy, parent_domain, pickup_acl, policy, reach, receive_session, route,
};
pub(crate) use crate::mail::finished::queries::finished_by_time;
pub use crate::mail::finished::queries::{
    can_evict_copies, can_evict_finished, domains_with_finished_mail, fates, finished, finished_at,
    finished_counts, finished_message, finished_total, has_finished_mail_to_sweep,
    has_undelivered_mail,
};
pub use crate::mail::grace::queries::{Hosts, Shortened, grace, shortened};
pub use crate::mail::lease::queries::{Lease, bounce_sender, lease, leases_of};
pub use crate::mail::leaving::{Clearance, Leaving, may_leave};
pub(crate) use crate::mail::message::queries::envelope_of;
pub use crate::mail::message::queries::{
    LastAttempt, bodies, body_of_row, damaged, envelope, is_cancelled, is_damaged, is_given_up,
    is_open, last_attempt, marked_at, message, taken_by,
};
pub use crate::mail::notification::queries::{
    DsnRecipient, PendingDsn, QueuedDsn, pending_dsn, pending_dsns, reports,
};
pub use crate::mail::queue::positions::{open_at, positions};
pub use crate::mail::queue::queries::{
    Counts, OpenMail, QueueEntry, charged, counts, domains_with_mail, in_order, oldest_on_hold,
    on_hold, open_mail, pending, prefetch_queued, queued, queued_at, queued_domains, quota_refusal,
    quota_used, refused, refused_after, subdomain_counts, total, unnotified,
};
pub(crate) use crate::mail::recipients::queries::{EVERYONE, listed_name};
pub use crate::mail::recipients::queries::{
    Loss, cached_answer, cached_answers, is_list_in_doubt, is_sweeping_answers, loss, losses,
    lost_names, recipient_status, recipients, recipients_count, takes_mail_for,
};
pub use crate::members::acme::queries::{Acme, acme, acme_answer, ordered};
pub(crate) use crate::members::queries::all_trust;
pub use crate::members::queries::{
    ClusterRecord, Granted, Restored, Rotation, all_granted, cluster, drained, former_names,
    granted, invitation, is_rehearsal, is_removed, level, members, now, on_duty, removed_as,
    restored, rotation,
};

use holdfast_mail::{Domain, Timestamp};

use crate::tables;

/// Zero means no time.
pub(crate) fn time(ms: u64) -> Option<Timestamp> {
    (ms != 0).then_some(Timestamp(ms))
}

/// The first key of a page after `after`.
pub(crate) fn behind(table: &[u8], after: Option<&Domain>) -> Vec<u8> {
    after.map_or_else(Vec::new, |domain| {
        tables::after(tables::of_domain(table, domain))
    })
}
