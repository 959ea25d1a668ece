//! What operators read about the cluster, at the command line and in the console.
//!
//! - `faults/`: the tables of what can be wrong with a node or the cluster, which all the others read.
//! - `status/`: the nodes, the cluster's health, and the oldest mail.
//! - `events/`: the problems that begin and end.
//! - `alarms/`: the faults of which operators get notices.
//! - `readiness.rs`: whether the cluster is ready for customers. Its faults are stored.
//! - `trace/`: the history of a message. `described_mail.rs` finds a Message-ID in it, for lists of mail.
//! - `domain.rs`, `drill.rs`: one domain; the drills and their schedules.
//!
//! The result types are declared once, in `proto/report.proto`, so that no interface has to copy them.

pub mod alarms;
pub mod described_mail;
pub mod domain;
pub mod drill;
pub mod events;
pub mod faults;
pub mod readiness;
pub mod status;
pub mod trace;

use holdfast_ledger::Member;
use holdfast_mail::NodeId;
pub use holdfast_mail::printable::{controls, plain};
pub use holdfast_report_proto::*;

/// A streamed result. An error ends it.
pub type ResultStream<T> = tokio::sync::mpsc::Receiver<Result<T, holdfast_operations::Error>>;

pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// A loss of packets in words: `2.5 %`.
pub fn percent(loss: &PacketLoss) -> String {
    format!("{:.1} %", f64::from(loss.per_million) / 10_000.0)
}

/// The name of a member. A node that was removed has only its id.
pub fn name_of(members: &[Member], node: NodeId) -> String {
    let found = members.iter().find(|member| member.id == node);
    found.map_or_else(|| node.to_string(), |member| member.name.clone())
}
