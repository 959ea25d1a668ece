//! The operators' API: the messages and the service of `admin.proto`.

pub use holdfast_report_proto::*;

include!(concat!(env!("OUT_DIR"), "/holdfast.admin.v1.rs"));

/// Each call, with the [`Role`](holdfast_proto::ledger::Role) that a remote operator needs for it.
pub const ROLES: &[(&str, i32)] = &include!(concat!(env!("OUT_DIR"), "/roles.rs"));
