//! What an operator does with a running cluster.

mod acme;
mod certificates;
mod drills;
mod erasure;
mod game_day;
pub(crate) mod maintenance;
mod members;
mod metrics;
mod recovery;
mod runbooks;
mod stops;
mod strangers;
