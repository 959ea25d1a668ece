//! Why a node does not start, or why it stopped, and what to run then.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::PathBuf;

use holdfast_cluster::StartError;
use holdfast_config::ConfigError;
use holdfast_system::open_files::TooMany;

use super::listeners::SOCKET_UNITS;
use super::permissions::{PermissionError, User};
use crate::services::LEAVE_TIME_MAX;

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("{}. Nothing was started", self.why())]
    DataDir { path: PathBuf, error: io::Error },
    #[error("{}. Nothing was started", self.why())]
    Listen {
        service: &'static str,
        address: SocketAddr,
        error: io::Error,
    },
    #[error("cannot wait for signals: {0}")]
    Signals(io::Error),
    #[error("cannot start a thread: {0}")]
    Threads(io::Error),
    #[error(transparent)]
    Permissions(#[from] PermissionError),
    #[error("{}. Nothing was started", self.why())]
    InheritedSockets(String),
    #[error(
        "a socket unit listens on {address} for `{name}`, and this node has no service of that name: clients would \
         wait forever. Nothing was started"
    )]
    UnknownSocket { name: String, address: SocketAddr },
    #[error("cannot create the admin socket {path}: {error}")]
    Admin { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("{0}")]
    Tls(String),
    #[error("cannot read the sandbox's clock {path}: {error}")]
    Clock { path: PathBuf, error: io::Error },
    #[error("traces.collector: {0}. Nothing was started")]
    Traces(String),
    #[error(transparent)]
    Connections(#[from] TooMany),
    #[error("no DNS resolver: {0}")]
    Dns(io::Error),
    #[error("no name server answers at {0} (dns.servers), so this node could not deliver mail")]
    SilentDns(String),
    #[error(
        "{address} (cluster.address) does not resolve: {error}. The other nodes would not find this one"
    )]
    Address { address: String, error: io::Error },
    #[error("{0} has the data of a node, and had none when this node started")]
    Data(PathBuf),
    #[error(
        "this node was removed from its cluster. To use the machine again, move {0} away, start the node and join with \
         a new token. Keep the old data until `holdfast status` reports that all is well"
    )]
    Removed(PathBuf),
    #[error(
        "this node stopped its work to leave the cluster, but {seconds} seconds later it is still a member: the \
         removal was interrupted. No mail is lost: this node and the others still have it. After a restart, which \
         systemd does by itself, the node accepts and delivers mail as before. To remove it, run on another node: \
         holdfast cluster leave {0}",
        seconds = LEAVE_TIME_MAX.as_secs()
    )]
    NotRemoved(String),
}

/// The setting that says where a service listens.
fn setting(service: &str) -> String {
    match service {
        "submissions" => "submission.listen_tls".into(),
        service => format!("{service}.listen"),
    }
}

fn not_listening(service: &str, address: &SocketAddr, error: &io::Error) -> String {
    let port = address.port();
    let setting = setting(service);
    match error.kind() {
        ErrorKind::PermissionDenied => {
            let user = User::me().name();
            format!("user {user} may not open port {port} ({setting})")
        }
        ErrorKind::AddrInUse => {
            format!("another program uses port {port} ({setting}, {address})")
        }
        _ => format!("cannot listen on {address} ({setting}): {error}"),
    }
}

impl ServeError {
    pub(crate) fn no_cluster_port() -> Self {
        Self::InheritedSockets("cluster.listen names no address".into())
    }

    /// The text for a failed `init` or `join`. The node runs then, so "Nothing was started" is left out.
    pub(crate) fn why(&self) -> String {
        match self {
            Self::DataDir { path, error } => format!("cannot use {}: {error}", path.display()),
            Self::Listen {
                service,
                address,
                error,
            } => not_listening(service, address, error),
            Self::InheritedSockets(why) => format!("a socket from systemd cannot be used: {why}"),
            other => other.to_string(),
        }
    }

    pub fn fix(&self) -> Option<String> {
        Some(match self {
            Self::Listen {
                service,
                address,
                error,
            } => return listen_fix(service, address.port(), error.kind()),
            Self::SilentDns(_) => "set dns.servers to name servers that answer, or remove that line to use those of the \
                                   machine. Then restart the node"
                .into(),
            Self::Address { address, .. } => format!(
                "give {} this machine's address in the DNS or in /etc/hosts, or correct cluster.address and restart the \
                 node",
                address.rsplit_once(':').map_or(&**address, |(host, _)| host)
            ),
            Self::DataDir { path, error } if error.kind() == ErrorKind::ReadOnlyFilesystem => format!(
                "the service may write only to /var/lib/holdfast. Mount the disk there, or allow this directory: run \
                 `systemctl edit holdfast`, add [Service] and ReadWritePaths={}, and restart the node. If the disk \
                 itself is read-only, see dmesg",
                path.display()
            ),
            Self::Data(_) => "restart the node: systemctl restart holdfast".into(),
            Self::UnknownSocket { .. } => format!(
                "set FileDescriptorName= in that unit to one of {}",
                SOCKET_UNITS.join(", ")
            ),
            Self::Permissions(error) => error.fix(),
            Self::Tls(_) => {
                "put the certificate with its chain, and the key that belongs to it, into the files that \
                 smtp.tls_cert and smtp.tls_key name, as PEM; or remove both lines"
                    .into()
            }
            _ => return None,
        })
    }
}

fn listen_fix(service: &str, port: u16, error: ErrorKind) -> Option<String> {
    match error {
        ErrorKind::AddrInUse => Some(format!(
            "find the program: ss -ltnp 'sport = :{port}'; then stop it, or change {}",
            setting(service)
        )),
        ErrorKind::PermissionDenied if SOCKET_UNITS.contains(&service) => Some(format!(
            "only root opens ports below 1024, so let systemd do it: systemctl enable holdfast-{service}.socket && \
             systemctl restart holdfast"
        )),
        ErrorKind::PermissionDenied => Some("choose a port above 1023".into()),
        ErrorKind::AddrNotAvailable => {
            Some("set an address of this machine (ip address), or 0.0.0.0 or [::]".into())
        }
        _ => None,
    }
}
