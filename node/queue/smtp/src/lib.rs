//! SMTP as pure state machines: bytes go in, steps come out. No socket, no clock.
//!
//! [`server`] answers a client that sends mail. [`client`] sends mail to a primary. The caller of both does the I/O
//! and the waiting.
//!
//! | question | file |
//! |---|---|
//! | Where does a message end, and what happens to odd line ends? | `server/body.rs` |
//! | How does a primary learn the original client? | `client/original_client.rs`, `member/src/primary/original_client.rs` |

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
#[must_use]
pub fn greeting(name: &str) -> String {
    format!("{name} ESMTP Holdfast")
}
