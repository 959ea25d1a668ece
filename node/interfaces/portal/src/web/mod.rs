//! What all sites share: the HTTPS server, the limits of routes, forms, cookies and errors.

mod budget;
pub(crate) mod bulk;
pub(crate) mod chart;
mod client;
mod connections;
pub(crate) mod cost;
pub(crate) mod filters;
mod form;
pub(crate) mod outcome;
mod problem;
mod reply;
mod routes;
mod server;
mod shares;
mod silence;
mod spool;
pub(crate) mod time;
mod transfer;
mod unread;

pub(crate) use budget::Reservation;
pub(crate) use client::{Client, SetCookie, cookie, set_cookie};
pub(crate) use cost::ANONYMOUS;
pub(crate) use form::{Fields, TruncatedFields};
pub(crate) use outcome::{Done, Refused, Shown};
pub(crate) use problem::{Problem, html, render, with_retry};
pub(crate) use reply::raw_reply;
pub(crate) use routes::{ApiRoutes, Routes};
pub(crate) use server::{CONNECTIONS_MAX, Site, WAIT_MAX, serve, with_headers};
pub(crate) use spool::Spool;

/// `Cache-Control` for files whose URL changes with their content.
pub(crate) const FOR_EVER: &str = "public, max-age=31536000, immutable";
