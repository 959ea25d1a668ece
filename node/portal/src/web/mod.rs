//! What the customers' portal and the operators' console share: the HTTPS server, forms, cookies and errors.

mod client;
mod form;
mod problem;
mod server;
pub mod text;
mod upload;

pub use client::{Client, cookie};
pub use form::{ANONYMOUS_BODY_TIME_MAX, BODY_TIME_MAX, Fields, SIGN_IN_OCTETS_MAX, whole};
pub use problem::{Problem, render, with_retry};
pub use server::{CONNECTIONS_MAX, Site, WAIT_MAX, serve, with_headers};
pub use upload::File;

/// `Cache-Control` for files whose address changes with their content.
pub const FOR_EVER: &str = "public, max-age=31536000, immutable";
