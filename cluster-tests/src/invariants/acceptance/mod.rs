//! Rules about the answers that senders get.

pub mod acknowledged_before_the_sync;
pub mod acknowledged_by_a_minority;
pub mod quota_not_exact;
pub mod refused_for_good;
pub mod repeat_not_recognised;
pub mod verdict_cache;
