//! Normalises the settings after parsing: default ports, lower case, paths and A-labels.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use holdfast_mail::{Address, Domain};
use holdfast_smtp::PORT;

use super::check::{Invalid, check_label};
use super::{Config, Listen};
use crate::notation;

const CLUSTER_PORT: u16 = 7400;

/// The usual port for OTLP over gRPC.
const COLLECTOR_PORT: u16 = 4317;

impl Config {
    /// The portal's URL, without a final slash. `shared` is the cluster's setting. `port` is where the portal listens: a
    /// socket unit may have opened it, so the file need not say. `None`: there is no URL, and this node has no portal.
    pub fn portal_url(&self, shared: Option<String>, port: Option<u16>) -> Option<String> {
        if let Some(url) = self.portal.url.clone().or(shared) {
            return Some(url.trim_end_matches('/').to_owned());
        }
        let name = holdfast_net::dns::ascii(&self.smtp.name);
        Some(match port? {
            443 => format!("https://{name}"),
            port => format!("https://{name}:{port}"),
        })
    }

    /// Whether the DNS can know this cluster's names. Those of a sandbox are in no public zone.
    pub fn has_zone(&self) -> bool {
        self.sandbox_clock.is_none() || !self.dns.servers.is_empty()
    }

    /// Adds default ports and listen addresses, and converts the names of node and region to lower case.
    pub(super) fn complete(&mut self) {
        for name in [&mut self.name, &mut self.region] {
            let lower = name.to_ascii_lowercase();
            if check_label("name", &lower).is_ok() {
                *name = lower;
            }
        }
        let listens = self.cluster.listen.first();
        let port = listens.map_or(CLUSTER_PORT, SocketAddr::port);
        self.cluster.address = notation::with_port(&self.cluster.address, port);
        if self.cluster.listen.is_empty() {
            let named = self.cluster.address.rsplit_once(':');
            let port = named.and_then(|(_, port)| port.parse().ok());
            self.cluster.listen = Listen::everywhere(port.unwrap_or(CLUSTER_PORT));
        }
        if let Some(collector) = &mut self.traces.collector {
            // Operators often write a URL, because other programs expect one.
            let host = collector
                .trim_start_matches("http://")
                .trim_end_matches('/');
            *collector = notation::with_port(host, COLLECTOR_PORT);
        }
        self.filters.complete();
        let mail_hosts = [&mut self.smtp.public_address, &mut self.courier.relay_via];
        for host in mail_hosts.into_iter().flatten() {
            *host = notation::with_port(host, PORT);
        }
    }

    /// Relative paths start at `directory`, and `~` is the user's home.
    pub(super) fn resolve_paths(&mut self, directory: &Path) -> Result<(), Invalid> {
        let paths = [
            ("data_dir", Some(&mut self.data_dir)),
            ("smtp.tls_cert", self.smtp.tls_cert.as_mut()),
            ("smtp.tls_key", self.smtp.tls_key.as_mut()),
            ("admin.socket", self.admin.socket.as_mut()),
            (
                "filters.rspamd_password_file",
                self.filters.rspamd_password_file.as_mut(),
            ),
            (
                "courier.relay_password_file",
                self.courier.relay_password_file.as_mut(),
            ),
            (
                "console.client_secret_file",
                self.console.client_secret_file.as_mut(),
            ),
            ("sandbox_clock", self.sandbox_clock.as_mut()),
        ];
        for (key, path) in paths {
            let Some(path) = path else { continue };
            if path.to_string_lossy().starts_with('~') {
                *path = expand_tilde(key, path)?;
            }
            // `join` leaves an absolute path as it is.
            *path = directory.join(&*path);
        }
        Ok(())
    }

    /// Writes host names in A-labels, because most protocols know no others.
    pub(super) fn write_in_a_labels(&mut self) {
        let hosts = [
            Some(&mut self.smtp.name),
            self.smtp.public_address.as_mut(),
            self.courier.relay_via.as_mut(),
            Some(&mut self.cluster.address),
        ];
        for text in hosts.into_iter().flatten().filter(|text| !text.is_ascii()) {
            let end = text.rfind(':').unwrap_or(text.len());
            if let Ok(host) = Domain::parse(&text[..end]) {
                text.replace_range(..end, host.as_str());
            }
        }
        if let Some(text) = &mut self.smtp.postmaster
            && let Ok(address) = Address::parse(text, true)
        {
            *text = address.to_string();
        }
    }
}

/// `~/holdfast` is in the home of the user that runs this process.
fn expand_tilde(key: &'static str, path: &Path) -> Result<PathBuf, Invalid> {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
    match (path.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => Ok(Path::new(&home).join(rest)),
        _ => Err(Invalid::new(
            key,
            format!(
                "`{}` is in the home of a user that is not known here; write the whole path, such as /var/lib/holdfast",
                path.display()
            ),
        )),
    }
}
