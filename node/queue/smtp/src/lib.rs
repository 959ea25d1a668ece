//! SMTP as pure state machines: bytes go in, steps come out. No socket, no clock.
//!
//! [`server`] answers a client that sends mail. [`client`] sends mail to a primary. The caller of both does the I/O
//! and the waiting.
//!
//! | path | |
//! |---|---|
//! | `server/`, `request.rs`, `reply.rs`, `line.rs`, `limits.rs` | the server's session, its syntax and its limits |
//! | `server/body.rs`, `body.rs` | where a message ends, and how odd line ends are repaired and checked |
//! | `client/` | the client's session, with LMTP, XCLIENT and the PROXY protocol |
//! | `seven_bit.rs`, `smtputf8.rs` | mail for a server without 8BITMIME or SMTPUTF8 |
//! | `login.rs`, `finger.rs` | the credentials of AUTH; finger as a request for queued mail |
//!
//! `smtp/dialogues/` has example sessions by topic. The tests play all of them.

mod body;
pub mod client;
pub mod finger;
pub mod limits;
mod line;
pub mod login;
pub mod reply;
pub mod request;
pub mod server;
pub mod seven_bit;
pub mod smtputf8;

/// The port for mail to other domains (RFC 5321 section 2.3.10 and IANA's list).
pub const PORT: u16 = 25;

/// The greeting of the node with this name. Another node recognises it by that, even if the connection came through
/// a proxy or a redirect.
pub fn greeting(name: &str) -> String {
    format!("{name} ESMTP Holdfast")
}
