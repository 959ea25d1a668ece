//! What the customers' portal and the operators' console share: the HTTPS server, forms, cookies and errors.

mod client;
mod form;
mod problem;
mod server;
pub(crate) mod text;
mod upload;

pub(crate) use client::{Client, cookie};
pub(crate) use form::{ANONYMOUS_BODY_TIME_MAX, BODY_TIME_MAX, Fields, SIGN_IN_OCTETS_MAX, whole};
pub(crate) use problem::{Problem, render, with_retry};
pub(crate) use server::{CONNECTIONS_MAX, Site, WAIT_MAX, serve, with_headers};

/// `Cache-Control` for files whose address changes with their content.
pub(crate) const FOR_EVER: &str = "public, max-age=31536000, immutable";
