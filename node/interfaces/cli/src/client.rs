//! Connects to a node: to its admin socket, or from another machine with an identity file.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use holdfast_admin_proto::DomainName;
use holdfast_admin_proto::admin_client::AdminClient;
use holdfast_config::Config;
use holdfast_net::grpc;
use holdfast_net::node_finder::NodeFinder;
use holdfast_net::operator_identity::OperatorIdentity;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use crate::cli::Global;
use crate::failure::{Exit, Failure};

pub(crate) type Client = AdminClient<Channel>;

pub(crate) const SOCKET_DEFAULT: &str = "/run/holdfast/admin.sock";
const SOCKET_VARIABLE: &str = "HOLDFAST_SOCKET";
/// The file of a node that was installed from the package. It can name another socket.
pub(crate) const FILE_DEFAULT: &str = "/etc/holdfast/holdfast.toml";
const NODE_VARIABLE: &str = "HOLDFAST_NODE";
const IDENTITY_VARIABLE: &str = "HOLDFAST_IDENTITY";

/// An answer may have to wait for the election of a leader, which takes seconds in a global cluster.
pub(crate) const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

/// Connects to the node that the options or the environment name, or else to the node on this machine.
pub(crate) async fn connect(global: &Global) -> Result<Client, Failure> {
    match remote_address(global) {
        Some(address) => connect_remote(global, &address).await,
        None => at(&socket(global)?).await,
    }
}

/// The address of a node on another machine, if one is named. An option comes before a variable, and a variable
/// before the file in the home directory.
fn remote_address(global: &Global) -> Option<String> {
    if global.node.is_some() || global.socket.is_some() || global.config.is_some() {
        return global.node.clone();
    }
    variable(NODE_VARIABLE)
        .and_then(|node| node.into_string().ok())
        .or_else(|| {
            // A node on this machine takes precedence over the file.
            let here = variable(SOCKET_VARIABLE).is_some() || Path::new(SOCKET_DEFAULT).exists();
            let written = std::fs::read_to_string(user_config_dir()?.join("node")).ok()?;
            (!here).then(|| written.trim().to_owned())
        })
        .filter(|node| !node.is_empty())
}

/// Whether an option or a variable says which node to ask.
pub(crate) fn names_a_node(global: &Global) -> bool {
    let has_variable = [NODE_VARIABLE, SOCKET_VARIABLE]
        .into_iter()
        .any(|name| variable(name).is_some());
    global.node.is_some() || global.socket.is_some() || has_variable
}

/// Returns the admin socket if opening it fails with EACCES or EPERM. Then it is unknown whether the node runs.
pub(crate) async fn forbidden(global: &Global) -> Option<PathBuf> {
    if remote_address(global).is_some() {
        return None;
    }
    let socket = socket(global).ok()?;
    let error = tokio::net::UnixStream::connect(&socket).await.err()?;
    (error.kind() == io::ErrorKind::PermissionDenied).then_some(socket)
}

fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// The user's configuration folder, usually `~/.config/holdfast`.
fn user_config_dir() -> Option<PathBuf> {
    let folder = variable("XDG_CONFIG_HOME").map(PathBuf::from);
    let folder = folder.or_else(|| Some(PathBuf::from(variable("HOME")?).join(".config")));
    Some(folder?.join("holdfast"))
}

async fn connect_remote(global: &Global, address: &str) -> Result<Client, Failure> {
    let file = global
        .identity
        .clone()
        .or_else(|| variable(IDENTITY_VARIABLE).map(PathBuf::from))
        .or_else(|| Some(user_config_dir()?.join("identity.pem")));
    let refused = format!("{address} was not asked");
    let Some(file) = file else {
        return Err(
            Failure::new(refused, "there is no identity file").fix("name one with --identity")
        );
    };
    let identity = OperatorIdentity::read(&file).map_err(|error| {
        Failure::new(&refused, error).fix(
            "name the file that `holdfast access grant` wrote with --identity, or ask an admin for a new one",
        )
    })?;
    let is_expired = identity.expires().is_none_or(|at| {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        now.is_ok_and(|now| u64::try_from(at).unwrap_or(0) <= now.as_secs())
    });
    if is_expired {
        let why = format!("the identity in {} has expired", file.display());
        return Err(
            Failure::new(refused, why).fix("ask an admin for a new one: holdfast access grant")
        );
    }
    let client = identity
        .client()
        .map_err(|error| Failure::new(&refused, error))?;
    // Connects first: a gRPC channel would hide the reason for a failure.
    let unreachable = |why: &dyn Display| {
        not_reached(address, why)
            .fix("check that the address is a node's admin.listen, or try another node")
    };
    match grpc::reach(address, TLS_NAME, &client).await {
        Ok(()) => {}
        // Another node would give the same TLS error.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(unreachable(&error).fix(
                "the identity is of another cluster, or older than the cluster's certificate authority: ask an admin for \
                 a new one (holdfast access grant)",
            ));
        }
        Err(error) => return Err(unreachable(&error)),
    }
    Ok(client_on(grpc::channel(
        address,
        TLS_NAME,
        &client,
        &NodeFinder::default(),
    )))
}

/// The largest reply. Pages are much shorter, but not every list comes in pages.
const ANSWER_BYTES_MAX: usize = 128 << 20;

fn client_on(channel: Channel) -> Client {
    AdminClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// The server name for TLS. It is the same for all nodes.
const TLS_NAME: &str = "people.holdfast.internal";

/// Connects to a node's admin socket.
pub(crate) async fn at(socket: &Path) -> Result<Client, Failure> {
    // Connects first: a gRPC channel would hide the reason for a failure.
    if let Err(error) = tokio::net::UnixStream::connect(socket).await {
        let failure = not_reached(socket.display(), &error);
        return Err(match error.kind() {
            io::ErrorKind::NotFound => failure.fix(
                "start the node: systemctl start holdfast; or name its socket with --socket, or its configuration file \
                 with --config. On a new machine: holdfast setup MX-NAME",
            ),
            io::ErrorKind::PermissionDenied => {
                failure.fix(
                    "run this as root, or join the group holdfast (sudo adduser $USER holdfast), and log in again",
                )
            }
            io::ErrorKind::ConnectionRefused => {
                failure.fix("the node has stopped; start it: systemctl start holdfast")
            }
            _ => failure,
        });
    }
    Ok(client_on(grpc::unix_channel(socket)))
}

/// No request was sent. The exit code is that of a late answer, because scripts wait with it for a node that starts.
fn not_reached(place: impl Display, why: impl Display) -> Failure {
    let why = format!("{why}; nothing was changed");
    Failure::new(format!("no node answers at {place}"), why).exit(Exit::Unreachable)
}

/// Waits for the answer to one request. In an error, `failed` says what was not done.
pub(crate) async fn answer<T>(
    failed: &str,
    asked: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Failure> {
    answer_within(ANSWER_TIME_MAX, failed, asked).await
}

pub(crate) async fn answer_within<T>(
    time_max: Duration,
    failed: &str,
    asked: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(time_max, asked).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(Failure::from_status(failed, &status)),
        Err(_) => {
            let why = format!("no answer within {} s", time_max.as_secs());
            Err(Failure::unanswered(failed, &why))
        }
    }
}

/// As [`answer`], for a call that was awaited without a time limit.
pub(crate) fn untimed<T>(failed: &str, reply: Result<Response<T>, Status>) -> Result<T, Failure> {
    let reply = reply.map_err(|status| Failure::from_status(failed, &status))?;
    Ok(reply.into_inner())
}

/// Waits for the next message of a stream, without a time limit.
pub(crate) async fn next<T>(failed: &str, stream: &mut Streaming<T>) -> Result<Option<T>, Failure> {
    untimed(failed, stream.message().await.map(Response::new))
}

/// A list that arrives in pages.
pub(crate) struct Pages<T>(Streaming<T>);

/// Makes a call that streams a list.
pub(crate) async fn pages<T>(
    failed: &str,
    asked: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
) -> Result<Pages<T>, Failure> {
    answer(failed, asked).await.map(Pages)
}

impl<T> Pages<T> {
    /// None after the last page.
    pub(crate) async fn next(&mut self, failed: &str) -> Result<Option<T>, Failure> {
        let page = async { self.0.message().await.map(Response::new) };
        answer(failed, page).await
    }
}

/// The request of all calls that need only a domain's name.
pub(crate) fn by_name(name: &str) -> DomainName {
    DomainName {
        name: name.to_owned(),
        dry_run: false,
    }
}

fn socket(global: &Global) -> Result<PathBuf, Failure> {
    if let Some(socket) = &global.socket {
        return Ok(socket.clone());
    }
    if let Some(file) = &global.config {
        return Ok(read_config(file)?.admin_socket());
    }
    if let Some(socket) = variable(SOCKET_VARIABLE) {
        return Ok(PathBuf::from(socket));
    }
    let usual = PathBuf::from(SOCKET_DEFAULT);
    let file = Path::new(FILE_DEFAULT);
    if usual.exists() || !file.exists() {
        Ok(usual)
    } else {
        Ok(Config::read(file).map_or(usual, |config| config.admin_socket()))
    }
}

pub(crate) fn read_config(file: &Path) -> Result<Config, Failure> {
    Config::read(file).map_err(|error| {
        let fix = fix_for_unreadable(file)
            .unwrap_or("correct the file, and check it: holdfast config check FILE");
        Failure::new("the configuration file cannot be used", error).fix(fix)
    })
}

/// What to do if a configuration file cannot be opened.
pub(crate) fn fix_for_unreadable(file: &Path) -> Option<&'static str> {
    match std::fs::File::open(file).err()?.kind() {
        io::ErrorKind::NotFound => Some(
            "name the configuration file with --config; on a new machine: holdfast setup MX-NAME",
        ),
        io::ErrorKind::PermissionDenied => Some("run this as root, or as the node's user"),
        _ => None,
    }
}
