//! Events, and the targets that are told of them. A *notice* is one event on its way to one target.
//!
//! A target belongs to a domain, or to the operator (`None`), who is told about all domains.
//!
//! An event enters the ledger once, whichever node leads. Its notices arrive at least once, under the event's id.

pub(crate) mod announce;
pub(crate) mod apply;
pub mod by_server;
pub(crate) mod queries;
pub(crate) mod target;

use std::time::Duration;

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use crate::{Undecodable, wire};

pub use proto::{
    AnnouncedRow as Announced, Event, EventKind, SentNotice, Target, TargetKind, UnknownMailbox,
};

/// Targets of one domain, or of the operator.
pub const TARGETS_MAX: usize = 10;

/// Bytes of a target's address.
pub const TARGET_BYTES_MAX: usize = 2_000;

/// Tests and requests for confirmation that one owner may ask for in a day. They can go to strangers.
pub const TESTS_PER_DAY: usize = 30;

/// Sent notices of one owner that are listed.
pub const SENT_KEPT: usize = 50;

/// How long a notice is tried: over a weekend.
pub const NOTICE_KEPT: Duration = Duration::from_secs(3 * 24 * 3600);

/// Domains in one Announce or RecordZones, so that it does not delay the commands after it.
pub const DOMAINS_PER_COMMAND_MAX: usize = 128;

/// What a node has found to be new about a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    pub domain: Domain,
    /// The version of [`Announced`] that the node has read.
    pub version: u64,
    /// The conditions that are announced and not over, after this command.
    pub raised: Vec<EventKind>,
    pub events: Vec<Event>,
}

impl Announcement {
    pub(crate) fn to_proto(&self) -> proto::Announcement {
        proto::Announcement {
            domain: self.domain.to_string(),
            version: self.version,
            raised: self.raised.iter().map(|kind| (*kind).into()).collect(),
            events: self.events.clone(),
        }
    }

    pub(crate) fn from_proto(wire: proto::Announcement) -> Result<Self, Undecodable> {
        let known = |kind| EventKind::try_from(kind).map_err(|_| Undecodable::unknown("event"));
        for event in &wire.events {
            known(event.kind)?;
            wire::message_id(&event.id)?;
        }
        Ok(Self {
            domain: wire::domain(&wire.domain)?,
            version: wire.version,
            raised: wire
                .raised
                .into_iter()
                .map(known)
                .collect::<Result<_, _>>()?,
            events: wire.events,
        })
    }
}

pub(crate) fn known_target(target: Target) -> Result<Target, Undecodable> {
    match target.kind() {
        TargetKind::Unspecified => Err(Undecodable::unknown("kind of target")),
        _ => Ok(target),
    }
}

/// The address for lists, logs and the audit. The path of a webhook is often its password. So only its end is shown,
/// which tells the webhooks of one host apart.
pub fn shown_address(target: &Target) -> String {
    let url = target.address.split_once("://");
    let Some((scheme, rest)) = url.filter(|_| target.kind() != TargetKind::Mail) else {
        return target.address.clone();
    };
    match rest.split_once(['/', '?', '#']) {
        Some((host, path)) if !path.is_empty() => {
            let shown = (path.len() / 2).min(4);
            let end = &path[path.ceil_char_boundary(path.len() - shown)..];
            format!("{scheme}://{host}/…{end}")
        }
        _ => target.address.clone(),
    }
}
