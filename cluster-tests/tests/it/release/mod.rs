//! A release is installed and upgraded.

mod erasure;
mod install_page;
pub(crate) mod package;
mod stored_data;
pub(crate) mod upgrade;
