//! How a customer's domain begins and ends: order, proof, cancellation, retirement and removal.

pub mod cancellation;
pub mod orders;
pub mod proof;
pub mod removal;
pub mod retired;
