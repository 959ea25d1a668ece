//! Connects an SMTP session (`holdfast_smtp`) to a stream: bytes, time-outs and TLS. Nothing else is decided
//! here.

pub mod by_line;
pub mod client;
pub mod server;
