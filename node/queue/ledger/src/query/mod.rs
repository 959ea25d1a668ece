//! Queries on the state. Lists come in pages: up to `limit` items after `after`.

mod account;
mod acme;
mod audit;
mod cancellation;
mod cluster;
mod domain;
mod erasure;
mod finished;
mod former_owner;
mod grace;
mod inbox;
mod lease;
mod leaving;
mod message;
mod notice;
mod notification;
mod plan;
mod positions;
mod provider;
mod queue;
mod recipients;
mod sent;
mod signing;

pub use account::{access_token, account, accounts, customer, sending_domain, sending_refusal};
pub(crate) use account::{account_row_in, is_unchanged_since};
pub use acme::{Acme, acme, acme_answer, ordered};
pub use audit::{Audited, audit, audit_after};
pub use cancellation::{
    Retired, cancellations_with_damage, cancelled, is_cancellation_over, is_retirement_over,
    retired, retired_domains,
};
pub(crate) use cluster::all_trust;
pub use cluster::{
    ClusterRecord, Granted, Restored, Rotation, all_granted, cluster, drained, former_names,
    granted, invitation, is_rehearsal, is_removed, level, members, now, on_duty, removed_as,
    restored, rotation,
};
pub(crate) use domain::health_and_habits;
pub use domain::{
    DomainRecord, Reach, ReceiveSession, accepting_domain, domain, domains, habits, health,
    is_external, own_policy, parent_domain, pickup_acl, policy, reach, receive_session, route,
};
pub use erasure::{
    Erasure, LogPoint, Traces, domains_in, erased_after, erasure, is_erasing, is_within,
    last_erasure, next_erasing, traces, wiped,
};
pub(crate) use finished::finished_by_time;
pub use finished::{
    can_evict_copies, can_give_way, domains_with_finished_mail, fates, finished, finished_at,
    finished_counts, finished_message, finished_total, has_finished_mail_to_sweep,
    has_undelivered_mail,
};
pub use former_owner::{is_for_former_owner, is_from_former_owner};
pub use grace::{Hosts, Shortened, grace, shortened};
pub(crate) use inbox::away;
pub use inbox::{
    has_named_recipients, inbox, inboxes, is_away, is_in_inbox, key_end, key_maker, link_sender,
    link_sender_on_request, marks, reading_refusal,
};
pub use lease::{Lease, bounce_sender, lease, leases_of};
pub use leaving::{Clearance, Leaving, may_leave};
pub(crate) use message::envelope_of;
pub use message::{
    LastAttempt, bodies, body_of_row, damaged, envelope, is_cancelled, is_damaged, is_given_up,
    is_open, last_attempt, marked_at, message, taken_by,
};
pub use notice::{
    QueuedNotice, announced, next_notice, notices, outages, queued_notices, sent_notices, targets,
    zone,
};
pub use notification::{DsnRecipient, PendingDsn, QueuedDsn, pending_dsn, pending_dsns, reports};
pub use plan::{mx_hosts, own_usage, plan, plans, subscription, usage, usage_since, used_domains};
pub use positions::{open_at, positions};
pub use provider::{
    FormerOwner, brand, former_owner, logo, operator_tokens, order, ordered_policy, orders,
    reference, source, sources,
};
pub use queue::{
    Counts, OpenMail, QueueEntry, charged, counts, domains_with_mail, in_order, oldest_on_hold,
    on_hold, open_mail, pending, prefetch_queued, queued, queued_at, queued_domains, quota_refusal,
    quota_used, refused, refused_after, subdomain_counts, total, unnotified,
};
pub(crate) use recipients::{EVERYONE, listed_name};
pub use recipients::{
    Loss, cached_answer, cached_answers, is_list_in_doubt, is_sweeping_answers, loss, losses,
    lost_names, recipient_status, recipients, recipients_count, takes_mail_for,
};
pub use sent::{
    Progress, SENT_LATE_AFTER, WaitingOutside, delay_notice, progress, waiting_outside,
};
pub use signing::{private_key, signing_keys, waiting_keys};

use holdfast_mail::{Domain, Timestamp};

use crate::tables;

/// Zero means no time.
pub(crate) fn time(ms: u64) -> Option<Timestamp> {
    (ms != 0).then_some(Timestamp(ms))
}

/// The first key of a page after `after`.
fn behind(table: &[u8], after: Option<&Domain>) -> Vec<u8> {
    after.map_or_else(Vec::new, |domain| {
        tables::after(tables::of_domain(table, domain))
    })
}
