//! Connections with other mail servers and web servers.

