//! Connections with other mail servers and web servers.

pub mod http_client;
pub mod primary;
pub mod sender_check;
pub mod smtp_io;
