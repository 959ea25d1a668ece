//! The TOML file of one node.
