//! Plans of faults. Each plan depends only on its seed.

pub mod nemesis;
pub mod partition;
pub mod storm;
