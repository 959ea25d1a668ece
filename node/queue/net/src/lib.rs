//! The network: sockets, TLS, DNS and gRPC connections. Only this crate opens sockets, asks the DNS and makes TLS
//! handshakes. The other crates of the node get streams from it.
//!
//! | question | file |
//! |---|---|
//! | How do nodes find, authenticate and call each other? | `node_finder.rs`, `authority.rs`, `tls/`, `grpc.rs` |
//! | Which address of a node is used, how is TCP set up for long distances, and how is packet loss counted? | `between_nodes/` |
//! | How are clients limited? | `connection_limits.rs`, `rate_limit.rs`, `handshake_limits.rs`, `sign_in_limits.rs` |
//! | Who is the client behind a load balancer? | `accept.rs` |
//! | Which name server is asked, and whose answer counts for DANE? | `dns/servers.rs` |
//! | How is a certificate verified under DANE-TA? | `tls/own_authority.rs` |

pub mod accept;
pub mod authority;
pub mod between_nodes;
pub mod connect;
pub mod connection_limits;
pub mod dns;
pub mod greeting;
pub mod grpc;
mod handshake_limits;
pub mod listen;
pub mod node_finder;
pub mod operator_identity;
pub mod ping;
mod proxy_protocol;
pub mod rate_limit;
pub mod sign_in_limits;
#[cfg(any(test, feature = "simulation"))]
pub mod simulated;
pub mod socket_activation;
mod tcp_connection;
pub mod tls;

pub use tcp_connection::TcpConnection;
