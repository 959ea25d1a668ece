//! The TOML file of one node.
//!
//! The file is checked completely before anything starts. An error names the file, the line and the nearest valid key,
//! because a misspelt limit that is ignored would stay unnoticed until it is needed.
//!
//! `sections.rs` has the settings and their defaults. `complete.rs` fills in what people leave out, `check.rs` refuses
//! values that cannot work, `mistakes.rs` explains errors, and `reload.rs` decides what changes in a running node.
//! `notation.rs` reads sizes, times and addresses, also for the command line.

mod check;
mod complete;
mod error;
mod filters;
mod mistakes;
pub mod notation;
mod reload;
mod sections;
#[cfg(test)]
mod tests;
mod text;
mod values;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use holdfast_cluster::WanProfile;
use holdfast_ledger::members::UNKNOWN_REGION;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_smtp::PORT;
use serde::{Deserialize, Serialize};

pub use check::{parse_portal_url, parse_postmaster};
pub use error::ConfigError;
pub use filters::Filters;
pub use mistakes::nearest;
pub use reload::{Change, difference};
pub use sections::{
    Acme, Admin, Atrn, Cluster, Console, Courier, Dns, Finger, HISTORY_KEEP_DEFAULT, History,
    Limits, Listen, Log, LogFormat, LogLevel, Metrics, Portal, RelayTls, Smtp, Submission, Traces,
};

/// One node's settings. Relative paths start at the file's directory.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The node's data. It must not be shared with another node, or copied to one.
    pub data_dir: PathBuf,
    /// What operators call this node.
    pub name: String,
    /// Nodes that may fail together are in one region. No region should have a majority of the voters.
    #[serde(default = "unknown_region")]
    pub region: String,
    /// Only in a sandbox: the file that says by how many milliseconds this node's clock is ahead. `holdfast dev clock`
    /// writes it.
    pub sandbox_clock: Option<PathBuf>,
    /// Only in a sandbox: how long the certificates that this node signs for nodes are valid.
    pub sandbox_certificate_life_seconds: Option<u32>,
    /// Only in a sandbox: the node behaves like a version whose newest feature level is this one.
    pub sandbox_level: Option<u32>,
    /// Only in a sandbox: the number of log entries after which the node writes a snapshot and shortens the log.
    pub sandbox_snapshot_every: Option<u64>,
    /// Only in a sandbox on loopback: links with this key sign in to portal, inboxes and console (`holdfast dev
    /// --tour`).
    pub sandbox_key: Option<String>,
    pub smtp: Smtp,
    pub cluster: Cluster,
    #[serde(default)]
    pub admin: Admin,
    #[serde(default)]
    pub console: Console,
    #[serde(default)]
    pub history: History,
    #[serde(default)]
    pub metrics: Metrics,
    #[serde(default)]
    pub traces: Traces,
    #[serde(default)]
    pub finger: Finger,
    #[serde(default)]
    pub portal: Portal,
    #[serde(default)]
    pub atrn: Atrn,
    #[serde(default)]
    pub submission: Submission,
    #[serde(default)]
    pub acme: Acme,
    #[serde(default)]
    pub dns: Dns,
    #[serde(default, deserialize_with = "values::word")]
    pub wan_profile: WanProfile,
    #[serde(default)]
    pub limits: Limits,
    #[serde(default)]
    pub courier: Courier,
    #[serde(default)]
    pub filters: Filters,
    #[serde(default)]
    pub log: Log,
}

fn unknown_region() -> String {
    UNKNOWN_REGION.to_owned()
}

impl Config {
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let bytes = std::fs::read(path).map_err(|error| ConfigError {
            file: path.to_path_buf(),
            line: None,
            what: format!("the file cannot be read: {error}"),
            fix: None,
        })?;
        let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
        if let Some(line) = text::undecoded_line(&text) {
            return Err(ConfigError {
                file: path.to_path_buf(),
                line: Some(line),
                what: "the file is saved in another encoding than UTF-8".to_owned(),
                fix: Some("save it as UTF-8".to_owned()),
            });
        }
        Self::parse(&text, path)
    }

    /// Checks `text`. Errors name `path`, and relative paths start at its directory.
    pub fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let text = &text::tidy(text);
        let mut config: Self =
            toml::from_str(text).map_err(|error| ConfigError::from_toml(&error, text, path))?;
        config.complete();
        let resolved = config.resolve_paths(path.parent().unwrap_or(Path::new("")));
        resolved
            .and_then(|()| config.check())
            .map_err(|invalid| ConfigError {
                file: path.to_path_buf(),
                line: text::line_of_key(text, invalid.key),
                what: format!("{}: {}", invalid.key, invalid.why),
                fix: None,
            })?;
        config.write_in_a_labels();
        Ok(config)
    }

    pub fn admin_socket(&self) -> PathBuf {
        self.admin
            .socket
            .clone()
            .unwrap_or_else(|| self.data_dir.join("admin.sock"))
    }

    /// Settings that are valid, but perhaps not what the operator wants.
    pub fn warnings(&self) -> Vec<String> {
        let listen = self.smtp.listen.first();
        let unreachable =
            listen.filter(|at| self.smtp.public_address.is_none() && needs_port_forwarding(**at));
        let warning = |at: &SocketAddr| {
            format!(
                "senders do not connect to {at}, where this node listens, and smtp.public_address is missing: \
                 customers are given a wrong address, and the node may deliver mail to itself; set it to the address \
                 that senders connect to, such as {}:{PORT}",
                self.smtp.name
            )
        };
        unreachable
            .map(warning)
            .into_iter()
            .chain(self.trusts_all_as_proxies())
            .chain(self.lacks_relay_password())
            .chain(self.lacks_client_secret())
            .collect()
    }

    fn trusts_all_as_proxies(&self) -> Option<String> {
        let mut networks = self.smtp.proxies.iter().map(ToString::to_string);
        let all = networks.find(|network| network.ends_with("/0"))?;
        Some(format!(
            "smtp.proxies has {all}: every client can choose its own address; name only the load balancers"
        ))
    }

    fn lacks_client_secret(&self) -> Option<String> {
        let file = self.console.client_secret_file.as_ref()?;
        let why = why_no_secret(file)?;
        Some(format!(
            "console.client_secret_file: {} has no secret that can be read ({why}); operators need their passwords",
            file.display()
        ))
    }

    fn lacks_relay_password(&self) -> Option<String> {
        let file = self.courier.relay_password_file.as_ref()?;
        let why = why_no_secret(file)?;
        Some(format!(
            "courier.relay_password_file: {} has no password that can be read ({why}); mail for the relay stays queued",
            file.display()
        ))
    }
}

fn why_no_secret(file: &Path) -> Option<String> {
    match std::fs::read_to_string(file) {
        Ok(secret) => secret.trim().is_empty().then(|| "it is empty".to_owned()),
        Err(error) => Some(error.to_string()),
    }
}

/// Whether a router or proxy must forward mail to this address, because senders connect to port 25 of a public address.
/// On loopback, for tests, no mail comes from outside.
fn needs_port_forwarding(listen: SocketAddr) -> bool {
    let ip = listen.ip();
    let is_private = !ip.is_unspecified() && !is_public(ip);
    !ip.is_loopback() && (is_private || listen.port() != PORT)
}
