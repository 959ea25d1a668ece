//! What a domain's administrator sees and does.

mod dns_help;
mod failing_nodes;
mod finished_mail;
mod first_run;
mod forgot_password;
mod mail_list;
mod mistakes;
mod nightly_list;
pub(crate) mod notices;
pub(crate) mod portal;
mod programs;
mod protection;
mod recipient_sources;
mod second_factor;
mod self_service;
