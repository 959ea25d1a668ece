//! Opens an SMTP session with one address. If TLS, XCLIENT or PROXY fails, the node reconnects without that feature.
//! Mail never bypasses required TLS, or the primary's refusal of the original client.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_mail::{DownReason, Unreached};
use holdfast_net::tls::{Identity, Trust};
use holdfast_net::{connect, tls};
use holdfast_smtp::client::{
    Closed, Loss, Options, OriginalClient, Protocol, ProxyHeader, Session, Step, Tls, Xclient,
};
use holdfast_smtp::login::Login;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::prompt_acks::PromptAcks;
use super::{Connection, Driver, NoContent};

/// RFC 3207 names no timeout. A minute covers a slow host.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// The port with implicit TLS (RFC 8314 section 3.3).
const TLS_PORT: u16 = 465;

#[derive(Clone, Debug)]
pub struct Dialing {
    /// How this host names itself in EHLO.
    pub helo: String,
    pub connect_timeout: Duration,
    /// Caps the timeouts of RFC 5321 section 4.5.3.2 until the session is ready. A probe uses a short one, and is
    /// repeated.
    pub opening_wait_max: Duration,
    pub security: Security,
    pub login: Option<Login>,
    pub protocol: Protocol,
    pub client_info: ClientInfo,
    /// The certificate that is presented if the primary asks for one.
    pub identity: Option<Arc<Identity>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Security {
    /// No TLS, because sessions under TLS keep breaking.
    ClearText,
    /// TLS where it is offered and works.
    Opportunistic,
    Required(Trust),
}

/// How the primary learns which client the mail came from. Both methods apply to a whole session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClientInfo {
    #[default]
    None,
    /// `None`: the session is for no client.
    Xclient(Option<Xclient>),
    Proxy(Option<OriginalClient>),
}

/// Whether the primary knows the original client of a session's mail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum ClientKnown {
    /// The primary knows the client, or the route does not ask for that.
    #[default]
    AsWanted,
    /// XCLIENT or PROXY failed for this client, so the mail goes without client information.
    Unnamed,
    /// The primary refuses this client with this answer. The mail must not bypass that by hiding the client.
    Denied(String),
    /// The primary does not let this node name any client, for this reason.
    Unsupported(String),
}

impl Dialing {
    /// SMTP with opportunistic TLS, as to any host.
    pub fn new(helo: &str, connect_timeout: Duration, opening_wait_max: Duration) -> Self {
        Self {
            helo: helo.to_owned(),
            connect_timeout,
            opening_wait_max,
            security: Security::Opportunistic,
            login: None,
            protocol: Protocol::Smtp,
            client_info: ClientInfo::None,
            identity: None,
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{}", DownReason::kept(self.cause()))]
pub enum Unavailable {
    Connect { address: SocketAddr, why: io::Error },
    Session { address: SocketAddr, why: Closed },
    Handshake { address: SocketAddr, why: io::Error },
}

impl Unavailable {
    pub(crate) fn cause(&self) -> String {
        match self {
            Self::Connect { address, why } => format!("no connection to {address}: {why}"),
            Self::Session { address, why } => format!("{address}: {why}"),
            Self::Handshake { address, why } => {
                format!("{address}: the TLS handshake failed: {why}")
            }
        }
    }

    pub(crate) fn how(&self) -> Unreached {
        match self {
            Self::Connect { why, .. } => match why.kind() {
                io::ErrorKind::ConnectionRefused => Unreached::Refused,
                io::ErrorKind::TimedOut => Unreached::Silent,
                io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => {
                    Unreached::NoRoute
                }
                io::ErrorKind::ConnectionReset => Unreached::CutOff,
                _ => Unreached::Other,
            },
            Self::Session { why, .. } => match why {
                Closed::Busy(_) | Closed::ClientRefused(_) | Closed::ClientDenied(_) => {
                    Unreached::Closed
                }
                Closed::Lost {
                    why: Loss::TimedOut,
                    ..
                } => Unreached::Silent,
                Closed::Lost { .. } => Unreached::CutOff,
                Closed::Violation(_) | Closed::ChunkRefused(_) => Unreached::NotSmtp,
                Closed::Unfit(_) => Unreached::Tls,
                Closed::NoLogin | Closed::LoginRefused(_) => Unreached::Login,
                Closed::Quit | Closed::Abandoned(_) => Unreached::Other,
            },
            Self::Handshake { .. } => Unreached::Tls,
        }
    }

    /// TLS is not offered, or its handshake has failed.
    pub(crate) fn is_about_tls(&self) -> bool {
        match self {
            Self::Connect { .. } => false,
            Self::Session { why, .. } => matches!(why, Closed::Unfit(_)),
            Self::Handshake { .. } => true,
        }
    }

    pub fn address(&self) -> SocketAddr {
        match self {
            Self::Connect { address, .. }
            | Self::Session { address, .. }
            | Self::Handshake { address, .. } => *address,
        }
    }
}

impl ClientInfo {
    fn client(&self) -> Option<&OriginalClient> {
        match self {
            Self::None => None,
            Self::Xclient(xclient) => xclient.as_ref().map(|xclient| &xclient.client),
            Self::Proxy(client) => client.as_ref(),
        }
    }

    /// What to try after a session that failed. `None`: the client information is not the reason.
    fn reduced(&self, failed: &Unavailable) -> Option<Self> {
        let Unavailable::Session { why, .. } = failed else {
            return None;
        };
        let is_temporary = matches!(why, Closed::Busy(reply) if reply.starts_with('4'));
        match self {
            Self::Xclient(Some(_))
                if matches!(why, Closed::ClientRefused(_) | Closed::ClientDenied(_)) =>
            {
                Some(Self::Xclient(None))
            }
            // The answer may be meant for the client, and not for this node. So may the silence of a tarpit.
            Self::Proxy(Some(_)) => Some(Self::Proxy(None)),
            // A server that does not expect the header reads it as commands, and refuses them.
            Self::Proxy(None) if !why.is_silence() && !is_temporary => Some(Self::None),
            _ => None,
        }
    }
}

/// Opens a session with the primary at `address`. `host` is its name for TLS.
///
/// If a session that names the original client fails, one without it shows whether the primary is up.
pub fn open<'a>(
    dialing: &'a Dialing,
    address: SocketAddr,
    host: &'a str,
) -> BoxFuture<'a, Result<Connection, Unavailable>> {
    Box::pin(async move {
        let mut client_info = dialing.client_info.clone();
        let mut refusal: Option<Unavailable> = None;
        loop {
            let why = match open_with(dialing, &client_info, address, host).await {
                Ok(connection) => {
                    return Ok(Connection {
                        host: host.to_owned(),
                        client: dialing.client_info.client().cloned(),
                        client_known: client_known(&connection, &client_info, refusal),
                        ..connection
                    });
                }
                Err(why) => why,
            };
            match client_info.reduced(&why) {
                Some(reduced) => {
                    tracing::info!(%address, host, %why, "no session that names the original client, trying without");
                    client_info = reduced;
                    refusal = Some(why);
                }
                // The earlier error says more, because a server that expects the PROXY header is silent without it.
                None if client_info == ClientInfo::None => return Err(refusal.unwrap_or(why)),
                None => return Err(why),
            }
        }
    })
}

fn client_known(
    connection: &Connection,
    client_info: &ClientInfo,
    refusal: Option<Unavailable>,
) -> ClientKnown {
    let session = &connection.driver.session;
    let is_offered = session.offers_xclient() || session.has_named_client();
    match (client_info, refusal) {
        (ClientInfo::Xclient(_), None) if !is_offered => {
            ClientKnown::Unsupported("it does not offer XCLIENT to this node".to_owned())
        }
        (_, None) => ClientKnown::AsWanted,
        (ClientInfo::None, Some(why)) => ClientKnown::Unsupported(why.to_string()),
        (
            _,
            Some(Unavailable::Session {
                why: Closed::ClientDenied(reply),
                ..
            }),
        ) => ClientKnown::Denied(reply),
        (_, Some(_)) => ClientKnown::Unnamed,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TlsMode {
    Implicit,
    StartTls(Tls),
}

/// Where security is opportunistic, a handshake that fails, or a session that breaks right after it, is followed by
/// one more connection without TLS: opportunistic encryption must not keep mail from its owner (RFC 7435 section 3).
async fn open_with(
    dialing: &Dialing,
    client_info: &ClientInfo,
    address: SocketAddr,
    host: &str,
) -> Result<Connection, Unavailable> {
    let tls = match dialing.security {
        Security::ClearText => Tls::Never,
        Security::Opportunistic => Tls::Opportunistic,
        Security::Required(_) => Tls::Required,
    };
    if address.port() == TLS_PORT {
        match open_as(dialing, client_info, address, host, TlsMode::Implicit).await {
            // The server greets in clear text, as on any other port.
            Err(Unavailable::Handshake { why, .. }) if tls::is_other_protocol(&why) => {}
            other => return other,
        }
    }
    match open_as(dialing, client_info, address, host, TlsMode::StartTls(tls)).await {
        Err(Unavailable::Handshake { why, .. }) if tls == Tls::Opportunistic => {
            tracing::info!(%address, host, %why, "TLS handshake failed, going on in clear text");
            let tls_mode = TlsMode::StartTls(Tls::Never);
            attempt(dialing, client_info, address, host, tls_mode, None).await
        }
        other => other,
    }
}

/// Tries with this node's client certificate, if it has one, and after a failed handshake without it.
async fn open_as(
    dialing: &Dialing,
    client_info: &ClientInfo,
    address: SocketAddr,
    host: &str,
    tls_mode: TlsMode,
) -> Result<Connection, Unavailable> {
    let identity = dialing.identity.as_deref();
    match attempt(dialing, client_info, address, host, tls_mode, identity).await {
        // Public CAs issue certificates without the clientAuth key usage, and a primary might refuse those.
        Err(Unavailable::Handshake { why, .. }) if identity.is_some() => {
            tracing::info!(%address, host, %why, "TLS handshake failed, trying without our certificate");
            attempt(dialing, client_info, address, host, tls_mode, None).await
        }
        other => other,
    }
}

async fn attempt(
    dialing: &Dialing,
    client_info: &ClientInfo,
    address: SocketAddr,
    host: &str,
    tls_mode: TlsMode,
    identity: Option<&Identity>,
) -> Result<Connection, Unavailable> {
    #[cfg(feature = "simulation")]
    if let Some(mut stream) = holdfast_net::simulated::switch().and_then(|it| it.outside()) {
        let session = Session::new(Options::new(&dialing.helo, Tls::Never));
        let mut driver = Driver::new(session, dialing.opening_wait_max);
        let step = driver.drive(&mut stream, &mut NoContent).await;
        return driver.opened(step, Box::new(stream), address);
    }
    let mut stream = connect::tcp(address, dialing.connect_timeout)
        .await
        .map_err(|why| Unavailable::Connect { address, why })?;
    let tls = match tls_mode {
        TlsMode::Implicit => Tls::Required,
        TlsMode::StartTls(tls) => tls,
    };
    let mut options = Options {
        login: dialing.login.clone(),
        protocol: dialing.protocol,
        ..Options::new(&dialing.helo, tls)
    };
    match client_info {
        ClientInfo::None => {}
        ClientInfo::Xclient(xclient) => options.xclient.clone_from(xclient),
        ClientInfo::Proxy(client) => {
            let client = client.clone();
            let primary = address;
            options.proxy = Some(ProxyHeader { client, primary });
        }
    }
    let mut driver = Driver::new(Session::new(options), dialing.opening_wait_max);
    if tls_mode == TlsMode::Implicit {
        // Only the PROXY header comes before the handshake.
        if let Step::Write(header) = driver.session.next() {
            let written = stream.write_all(&header).await;
            written.map_err(|why| Unavailable::Connect { address, why })?;
        }
        driver.session.tls_at_once();
    } else {
        let step = driver.drive(&mut stream, &mut NoContent).await;
        if step != Step::StartTls {
            let stream = PromptAcks::new(stream, |socket| socket);
            return driver.opened(step, Box::new(stream), address);
        }
    }
    let trust = match &dialing.security {
        Security::ClearText | Security::Opportunistic => Trust::Anyone,
        Security::Required(trust) => trust.clone(),
    };
    let handshake = tls::client_as(identity, stream, host, trust);
    let mut stream = timeout(TLS_HANDSHAKE_TIMEOUT, handshake)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|why| Unavailable::Handshake { address, why })?;
    driver.session.tls_started();
    let step = driver.drive(&mut stream, &mut NoContent).await;
    let stream = PromptAcks::new(stream, |tls| tls.get_ref().0);
    let has_fallback = tls == Tls::Opportunistic || identity.is_some();
    match step {
        // In TLS 1.3 the client's handshake is over before the server has checked the client's part of it.
        Step::Closed(why @ Closed::Lost { .. }) if has_fallback => {
            let why = io::Error::other(why);
            Err(Unavailable::Handshake { address, why })
        }
        step => driver.opened(step, Box::new(stream), address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mail_goes_without_the_client_only_if_the_client_may_be_the_reason() {
        let address = "192.0.2.1:25".parse().unwrap();
        let client = OriginalClient {
            address: "203.0.113.9".parse().unwrap(),
            helo: "client.example".to_owned(),
        };
        let proxy = ClientInfo::Proxy(Some(client));
        let local = ClientInfo::Proxy(None);
        let busy = |reply: &str| Closed::Busy(reply.to_owned());
        let refused = || Closed::ClientRefused("550 no".to_owned());
        let silence = || {
            let mut session = Session::new(Options::new("mx.example", Tls::Never));
            session.timed_out();
            match session.next() {
                Step::Closed(why) => why,
                step => panic!("{step:?}"),
            }
        };
        for (info, why, reduced) in [
            (&proxy, silence(), Some(&local)),
            (&local, silence(), None),
            (&proxy, busy("554 your address is blocked"), Some(&local)),
            (&proxy, busy("421 too many connections"), Some(&local)),
            (&local, busy("500 bad syntax"), Some(&ClientInfo::None)),
            (&local, busy("421 shutting down"), None),
            (&ClientInfo::Xclient(None), refused(), None),
            (&ClientInfo::None, busy("500 bad syntax"), None),
        ] {
            let why = Unavailable::Session { address, why };
            assert_eq!(info.reduced(&why).as_ref(), reduced, "{info:?}: {why}");
        }
        let no_host = Unavailable::Connect {
            address,
            why: io::ErrorKind::ConnectionRefused.into(),
        };
        assert_eq!(proxy.reduced(&no_host), None);
    }
}
