//! The tools for a customer's story: a mail server that can be down, a sender, and a browser.

mod api_tools;
mod browser;
mod certificate;
mod code;
mod file_server;
mod graph;
mod hook;
mod http_server;
mod https;
mod lasting_issuer;
mod line;
mod mailbox;
mod misbehaving_primary;
mod post;
pub(crate) mod programs;
mod secure;
mod tab;
mod tour;
mod web;
mod zone;

pub use api_tools::ApiTools;
pub use browser::{Browser, Page};
pub use certificate::Certificate;
pub use code::code;
pub use file_server::FileServer;
pub use graph::Graph;
pub use hook::{Hook, Request};
pub use lasting_issuer::LastingIssuer;
pub use line::{Lent, cut};
pub use mailbox::{Call, Mailbox, Received, unquoted};
pub use misbehaving_primary::{Arrival, MISTREATED, MisbehavingPrimary};
pub use post::{Answer, offer, send, send_over, send_text, send_to_all};
pub use programs::debian::{Delivered, cache, curl, need_programs};
pub use programs::directory::Directory;
pub use programs::exim::Exim;
pub use programs::haproxy::Haproxy;
pub use programs::issuers::{Issuers, Quirk};
pub use programs::nginx::Nginx;
pub use programs::package;
pub use programs::pebble::Pebble;
pub use programs::postfix::Postfix;
pub use programs::prometheus::Prometheus;
pub use programs::rspamd::Rspamd;
pub use programs::signed_zone::SignedZone;
pub use secure::Secure;
pub(crate) use tab::Tab;
pub use tour::Tour;
pub(crate) use web::{MULTIPART, around_file};
pub use web::{OpenPage, Reply, Web, unescaped};
pub use zone::Zone;

use std::process::Command;
use std::time::UNIX_EPOCH;

use crate::harness::{Sandbox, node_binary};

/// Moves the time of the whole cluster forward: `5d`, `12h`.
pub fn pass(sandbox: &Sandbox, time: &str) {
    let folder = sandbox.folder().expect("a folder");
    let advanced = Command::new(node_binary())
        .args(["dev", "clock", "--dir"])
        .arg(folder)
        .args(["advance", time])
        .output()
        .expect("the binary runs");
    assert!(advanced.status.success(), "{advanced:?}");
}

/// Moves a cluster that has the machine's time to the next midnight (UTC), so that no count of an hour, a day or a
/// month begins anew during a story.
pub fn pass_midnight(sandbox: &Sandbox) {
    const DAY: u64 = 86_400;
    let now = UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs();
    // The logged time can be some seconds behind the clocks.
    pass(sandbox, &format!("{}s", DAY - now % DAY + 60));
    sandbox.settle();
}
