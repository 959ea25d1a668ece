//! A release is installed and upgraded.

mod ansible;
mod erasure;
mod firewalls;
mod going_live;
mod install_page;
mod one_node;
mod package;
mod preinst;
mod refused_mail;
mod stored_data;
pub(crate) mod upgrade;
mod upgrade_page;
