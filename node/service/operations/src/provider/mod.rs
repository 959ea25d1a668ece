//! What a provider sells, bills and shows to its customers.

pub mod brand;
pub mod plans;
pub mod usage;
