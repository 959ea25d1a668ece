//! What a provider and its operators do.

mod alarms;
mod billing;
mod billing_system;
mod brand;
mod cancellation;
pub(crate) mod console;
mod console_actions;
mod export;
mod hold_and_retry;
mod mail_search;
mod mx_names;
mod openapi;
mod orders;
mod own_names;
mod provider;
mod readiness;
mod sender_list;
mod tour;
mod tracing;
