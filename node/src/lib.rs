//! What one Holdfast node does, one folder for each feature. Start at `ARCHITECTURE.md`.

pub mod accounts;
mod acme;
pub mod admin;
pub mod audit;
pub mod cluster;
pub mod config;
pub mod delivery;
pub mod domain_check;
pub mod domains;
mod drill;
mod duration_text;
pub mod history;
pub mod inbound;
pub mod mail_action;
pub mod mail_search;
mod missing_data;
pub mod notation;
pub mod observe;
pub mod pickup;
pub mod portal;
pub mod primary;
mod rank;
pub mod server;
pub mod smtp_io;
