//! The tables of the file, and the defaults of their settings.

use std::net::SocketAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_mail::Network;
use holdfast_smtp::PORT;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::values;

pub const HISTORY_KEEP_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3600);

/// The addresses that a service listens on: one, or a list of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listen(Vec<SocketAddr>);

impl Listen {
    pub(super) fn everywhere(port: u16) -> Self {
        Self(values::everywhere(port))
    }
}

impl Deref for Listen {
    type Target = [SocketAddr];

    fn deref(&self) -> &[SocketAddr] {
        &self.0
    }
}

impl Serialize for Listen {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0[..] {
            // TOML leaves the key out.
            [] => serializer.serialize_none(),
            [one] => one.serialize(serializer),
            all => all.serialize(serializer),
        }
    }
}

/// An address without a port has the usual port of the service.
fn at<'de, const PORT: u16, D: Deserializer<'de>>(deserializer: D) -> Result<Listen, D::Error> {
    values::addresses::<PORT, D>(deserializer).map(Listen)
}

fn port_25() -> Listen {
    Listen::everywhere(PORT)
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Smtp {
    /// By default, port 25 of every address of the machine.
    #[serde(default = "port_25", deserialize_with = "at::<25, _>")]
    pub listen: Listen,
    /// The name in the greeting, in trace lines and in the customers' MX records.
    pub name: String,
    /// Where senders connect to, as host:port. The node tells operators, and never connects to it.
    pub public_address: Option<String>,
    /// The networks of load balancers. Their connections to a mail port begin with a header of the PROXY protocol.
    #[serde(
        default,
        deserialize_with = "values::networks",
        serialize_with = "values::texts"
    )]
    pub proxies: Vec<Network>,
    /// Who reads mail to `<postmaster>` without a domain: an address in one of the domains that the cluster is a backup
    /// for. By default, postmaster at the domain of `name`, if the cluster is a backup for that. Otherwise such mail is
    /// deferred.
    pub postmaster: Option<String>,
    /// PEM files for STARTTLS and the portal. Without them, the node uses the certificate that the cluster has ordered
    /// (`holdfast cluster acme`), or a self-signed one.
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// By default, the port of `address`, on every address of the machine.
    #[serde(default, deserialize_with = "at::<7400, _>")]
    pub listen: Listen,
    /// Where the other nodes reach this one, as host:port.
    pub address: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Admin {
    pub socket: Option<PathBuf>,
    /// For remote operators with a certificate of the cluster (`holdfast access`). By default, there is only the
    /// socket.
    #[serde(default, deserialize_with = "at::<8443, _>")]
    pub listen: Listen,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Metrics {
    /// By default, no metrics are served.
    #[serde(default, deserialize_with = "at::<9400, _>")]
    pub listen: Listen,
}

/// What happens to messages on this node, as spans for OpenTelemetry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Traces {
    /// A collector that accepts OTLP over gRPC without TLS, as host:port. The usual port is 4317. By default, no spans
    /// are sent.
    pub collector: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Finger {
    /// By default, customers cannot ask for their mail by finger. The usual port is 79.
    #[serde(default, deserialize_with = "at::<79, _>")]
    pub listen: Listen,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Portal {
    /// By default, there is no portal and no HTTP API. Both are HTTPS, whose port is 443, with the certificate of
    /// `smtp`.
    #[serde(default, deserialize_with = "at::<443, _>")]
    pub listen: Listen,
    /// Where customers open the portal, for links in notices. By default, this node's `smtp.name`.
    pub url: Option<String>,
    /// Whether a customer who forgot the password can get a link by mail.
    pub password_reset: bool,
}

impl Default for Portal {
    fn default() -> Self {
        Self {
            listen: Listen::default(),
            url: None,
            password_reset: true,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Console {
    /// By default, there is no console for operators. It is HTTPS, with the certificate of `smtp`.
    #[serde(default, deserialize_with = "at::<8444, _>")]
    pub listen: Listen,
    /// Where operators open the console. The issuer sends them back there.
    pub url: Option<String>,
    /// The URL of the operators' OpenID Connect issuer. By default, they sign in only with a password.
    pub issuer: Option<String>,
    pub client_id: Option<String>,
    pub client_secret_file: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct History {
    /// How long this node keeps what it saw of each message.
    #[serde(
        deserialize_with = "values::span",
        serialize_with = "values::span_text"
    )]
    pub keep: Duration,
}

impl Default for History {
    fn default() -> Self {
        Self {
            keep: HISTORY_KEEP_DEFAULT,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Atrn {
    /// By default, customers cannot fetch their mail over a connection of their own (RFC 2645). The usual port is 366,
    /// and the certificate is that of `smtp`.
    #[serde(default, deserialize_with = "at::<366, _>")]
    pub listen: Listen,
}

/// Customers who sign in send mail to any address (RFC 6409). The certificate is that of `smtp`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Submission {
    /// TLS begins with STARTTLS. The usual port is 587. By default, there is no such listener.
    #[serde(default, deserialize_with = "at::<587, _>")]
    pub listen: Listen,
    /// TLS begins at once (RFC 8314). The usual port is 465. By default, there is no such listener.
    #[serde(default, deserialize_with = "at::<465, _>")]
    pub listen_tls: Listen,
}

/// Answers certificate authorities that check this node's name (RFC 8555 section 8.3).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Acme {
    /// By default, the cluster cannot order a certificate for this node's name. Authorities connect to port 80.
    #[serde(default, deserialize_with = "at::<80, _>")]
    pub listen: Listen,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Dns {
    /// The name servers to ask, in this order. By default, those of the machine.
    #[serde(default, deserialize_with = "values::addresses::<53, _>")]
    pub servers: Vec<SocketAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// SMTP clients at a time. Further ones get 421. This bounds memory and file descriptors.
    #[serde(deserialize_with = "values::count")]
    pub connections_max: u32,
    /// Connections at a time from one address, so that one sender cannot use all of them.
    #[serde(deserialize_with = "values::count")]
    pub connections_per_client_max: u32,
    /// The largest message, announced in SIZE.
    #[serde(deserialize_with = "values::size")]
    pub message_bytes_max: u64,
    /// Below this much free space, the node answers 452 before DATA, but still delivers mail. A full disk would stop
    /// the log, and with it the deliveries that free space.
    #[serde(deserialize_with = "values::size")]
    pub disk_free_min_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 1_000,
            connections_per_client_max: 50,
            message_bytes_max: 50 << 20,
            disk_free_min_bytes: 1 << 30,
        }
    }
}

/// Delivery to primaries and to senders.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Courier {
    /// Connections at a time to one server, of all nodes. Queued mail could overload a primary that has just come back.
    #[serde(deserialize_with = "values::count")]
    pub connections_max: u32,
    /// Messages for one mailbox in a minute. By default, the limits that Google and Microsoft publish for their
    /// servers, and no limit for others.
    #[serde(deserialize_with = "values::some_count")]
    pub mailbox_per_minute: Option<u32>,
    /// Where notifications to senders go, as host:port, instead of to the mail exchangers of their domains. For sites
    /// that cannot connect to port 25 elsewhere, and for sandboxes.
    pub relay_via: Option<String>,
    /// By default `verified` with a login, and `opportunistic` without.
    #[serde(deserialize_with = "values::some_word")]
    pub relay_tls: Option<RelayTls>,
    pub relay_user: Option<String>,
    pub relay_password_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RelayTls {
    Opportunistic,
    Required,
    Verified,
}

impl Default for Courier {
    fn default() -> Self {
        Self {
            connections_max: 10,
            mailbox_per_minute: None,
            relay_via: None,
            relay_tls: None,
            relay_user: None,
            relay_password_file: None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    #[serde(deserialize_with = "values::word")]
    pub format: LogFormat,
    #[serde(deserialize_with = "values::word")]
    pub level: LogLevel,
    /// Whether the log names the sender and the recipients of each message. An erasure does not reach the log.
    pub addresses: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum LogLevel {
    Error,
    #[serde(alias = "warning")]
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

impl LogLevel {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
