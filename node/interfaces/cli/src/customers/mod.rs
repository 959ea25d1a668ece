//! The commands for selling the service: accounts, plans, usage and the provider's brand.

pub(crate) mod account;
pub(crate) mod brand;
pub(crate) mod money;
pub(crate) mod plan;
pub(crate) mod usage;
