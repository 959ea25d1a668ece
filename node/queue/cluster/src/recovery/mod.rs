//! Backups (*copies*) of a cluster, and a new cluster from a copy or from a stopped node.
//!
//! - A copy (`copy.rs`) has the rows of one view and the bodies that they name, in frames with checksums. If a body
//!   is gone before it is copied, its message was delivered. A restore drops that message, with any notification
//!   about it.
//! - For a copy of a stopped node (`offline.rs`), the entries in its log that are not applied yet are applied to
//!   the copy first, committed or not, because one of them may have been acknowledged. So the copy may have a
//!   message whose sender did not get `250`.
//! - Data that only another survivor has (`merge.rs`) is added unchanged, recipient by recipient. Quotas do not apply.
//! - To found a new cluster (`restore.rs`, `node/queue/ledger/src/members/restore_cluster/mod.rs`), all rows about the
//!   members of the old one are removed, and queued and refused mail is put on hold. The rows become the state after
//!   one entry of a new log. The index of this entry is higher than all of the old log, so mail keeps its order and no
//!   node id is used twice. The identity is written last.
//! - No cluster is founded while the old one works (`old_members.rs`), except for a rehearsal.
//! - The founding node remembers the old cluster (`former.rs`), and reports its nodes if they call.
//!
//! `downgrade.rs` prepares the data of a stopped node for the previous release.

pub mod copy;
pub mod downgrade;
pub(crate) mod former;
mod merge;
pub mod offline;
mod old_members;
mod restore;
#[cfg(test)]
mod tests;
