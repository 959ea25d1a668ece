//! Tells customers and operators of events, by mail and by webhook.
//!
//! `watch/` decides what is an event. The ledger queues a *notice* of it for each confirmed *target*, and
//! `delivery/src/outbox/` sends the notices. Here are the operations on targets for every interface (`targets.rs`), the
//! words of an event (`text.rs`, for operators `server_text.rs`), and its forms as a mail (`message.rs`) and as a
//! request (`webhook.rs`).

mod alarm_text;
pub(crate) mod branding;
pub mod message;
mod server_text;
pub mod targets;
pub mod text;
pub mod webhook;

use holdfast_ledger::customers::notice::{Event, EventKind};
use holdfast_mail::MessageId;

/// The id of an event. It is the same in every attempt and for every target.
pub(crate) fn event_id(event: &Event) -> String {
    let id = MessageId::from_bytes(&event.id);
    format!("evt_{}", id.map(|id| id.to_string()).unwrap_or_default())
}

/// The name of the event's kind, for programs.
pub fn event_type(event: &Event) -> &'static str {
    match event.kind() {
        EventKind::ServerDown => "server.down",
        EventKind::ServerBack => "server.back",
        EventKind::BacklogDelivered => "backlog.delivered",
        EventKind::QuotaHigh => "quota.high",
        EventKind::QuotaFull => "quota.full",
        EventKind::MailExpiring => "mail.expiring",
        EventKind::MailUndelivered => "mail.undelivered",
        EventKind::ServerRefuses => "server.refuses",
        EventKind::DeliveryStalled => "delivery.stalled",
        EventKind::Unprotected => "domain.unprotected",
        EventKind::Protected => "domain.protected",
        EventKind::SourceFailed => "recipients.fetch_failed",
        EventKind::DeliveryPaused => "delivery.paused",
        EventKind::PauseReminder => "delivery.still_paused",
        EventKind::DeliveryResumed => "delivery.resumed",
        EventKind::ServerChangeRequested => "server.change_requested",
        EventKind::ServerChangeCancelled => "server.change_cancelled",
        EventKind::ServerChanged => "server.changed",
        EventKind::ColleagueJoined => "colleague.joined",
        EventKind::TokensEnded => "account.tokens_ended",
        EventKind::IssuerChosen => "issuer.chosen",
        EventKind::IssuerRemoved => "issuer.removed",
        EventKind::IssuerFailed => "issuer.failed",
        EventKind::IssuerUnused => "issuer.unused",
        EventKind::ServerMoved => "server.moved",
        EventKind::FirstMxChanged => "domain.first_mx_changed",
        EventKind::DomainSkipped => "domain.skipped",
        EventKind::FeedSilent => "feed.silent",
        EventKind::ListOutdated => "recipients.outdated",
        EventKind::AddressesWait => "people.addresses_wait",
        EventKind::FeedFailed => "people.fetch_failed",
        EventKind::AlarmRaised => "cluster.fault",
        EventKind::AlarmReminder => "cluster.fault_lasts",
        EventKind::AlarmCleared => "cluster.fault_ended",
        EventKind::Confirm => "target.confirm",
        EventKind::Test | EventKind::Unspecified => "test",
    }
}
