//! Data that a release has stored opens whole in this version.
//!
//! Each file in `cluster-tests/releases/` is the folder of a sandbox, which that release's binary has written. The files
//! never change, and their keys protect nothing. A file is named by its version. Two releases are 0.1.0, so their names
//! add the feature level.
//!
//! `ops/dev/record-release` writes the files in `clusters/` there, and with `--one-node` the others. A new release's
//! files then need their tests in `clusters.rs` and `one_node.rs`.

mod body_files;
mod clusters;
mod one_node;
mod recording;
mod servers;

const DOMAIN: &str = "example.test";
const ACCOUNT: &str = "ann";
const PASSWORD: &str = "correct horse battery staple";
