//! Connects to a node that has several addresses, so that a silent address does not hide a working one (Happy Eyeballs,
//! RFC 8305).

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use std::{fmt, future};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

use super::small_packets;

/// The time for all addresses together, with the handshake.
pub(crate) const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

/// How long an address has before the next one is tried beside it (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The same for a handshake. It is longer than a round trip, because the other node logs an abandoned handshake.
const HANDSHAKE_DELAY: Duration = Duration::from_millis(1500);

/// No address of a node gave a connection. The text names each address, and the likely cause.
#[derive(Debug)]
pub struct NoConnection(Vec<(SocketAddr, AttemptFailure)>);

#[derive(Debug, thiserror::Error)]
enum AttemptFailure {
    #[error("no answer")]
    Silent,
    #[error("{}", .0.kind())]
    Tcp(io::Error),
    #[error("connected, but the TLS handshake did not finish")]
    SilentHandshake,
    #[error("TLS: {0}")]
    Handshake(io::Error),
}

/// Tests whether any of the addresses accepts a TCP connection.
pub fn connect(addresses: &[SocketAddr]) -> BoxFuture<'_, Result<(), NoConnection>> {
    #[cfg(any(test, feature = "simulation"))]
    if let (Some(_), Some(&address)) = (crate::simulated::switch(), addresses.first()) {
        let failed = move |error| NoConnection(vec![(address, AttemptFailure::Tcp(error))]);
        let connecting = crate::connect::tcp(address, CONNECT_TIME_MAX);
        return Box::pin(async move { connecting.await.map(drop).map_err(failed) });
    }
    Box::pin(connect_with(addresses, |_| future::ready(Ok(()))))
}

/// Returns the first connection on which `handshake` succeeds.
pub(crate) async fn connect_with<T, F: Future<Output = io::Result<T>>>(
    addresses: &[SocketAddr],
    handshake: impl Fn(TcpStream) -> F,
) -> Result<T, NoConnection> {
    let begun = Instant::now();
    let mut race = TcpRace::new(addresses);
    let mut handshakes = FuturesUnordered::new();
    let mut next_handshake = begun;
    while !(race.is_over() && handshakes.is_empty()) {
        let has_more = !race.is_over();
        let connection = async {
            wait_until(next_handshake).await;
            race.next().await
        };
        tokio::select! {
            biased;
            Some((address, finished)) = handshakes.next() => match finished {
                Ok(secured) => return Ok(secured),
                Err(error) => {
                    race.record(address, AttemptFailure::Handshake(error));
                    next_handshake = begun;
                }
            },
            connection = connection, if has_more => if let Some((address, stream)) = connection {
                race.record(address, AttemptFailure::SilentHandshake);
                let shaking = handshake(stream);
                handshakes.push(async move { (address, shaking.await) });
                next_handshake = Instant::now() + HANDSHAKE_DELAY;
            },
            () = sleep_until(begun + CONNECT_TIME_MAX) => break,
        }
    }
    Err(NoConnection(race.tried))
}

/// A timer would add up to a millisecond to a time that is already over.
async fn wait_until(time: Instant) {
    if Instant::now() < time {
        sleep_until(time).await;
    }
}

/// The TCP connections to all addresses, in the order in which they open.
struct TcpRace {
    untried: VecDeque<SocketAddr>,
    attempts: FuturesUnordered<BoxFuture<'static, (SocketAddr, io::Result<TcpStream>)>>,
    next_attempt: Instant,
    /// What to report for each address if the race ends now.
    tried: Vec<(SocketAddr, AttemptFailure)>,
}

impl TcpRace {
    fn new(addresses: &[SocketAddr]) -> Self {
        Self {
            untried: alternating_families(addresses),
            attempts: FuturesUnordered::new(),
            next_attempt: Instant::now(),
            tried: Vec::new(),
        }
    }

    fn is_over(&self) -> bool {
        self.untried.is_empty() && self.attempts.is_empty()
    }

    /// `None`: all other addresses have failed. Safe to cancel.
    async fn next(&mut self) -> Option<(SocketAddr, TcpStream)> {
        while !self.is_over() {
            tokio::select! {
                biased;
                Some((address, opened)) = self.attempts.next() => match opened {
                    Ok(stream) => return Some((address, stream)),
                    Err(error) => {
                        self.record(address, AttemptFailure::Tcp(error));
                        self.next_attempt = Instant::now();
                    }
                },
                () = wait_until(self.next_attempt), if !self.untried.is_empty() => self.begin_attempt(),
            }
        }
        None
    }

    fn begin_attempt(&mut self) {
        if let Some(address) = self.untried.pop_front() {
            self.tried.push((address, AttemptFailure::Silent));
            let attempt = async move { (address, small_packets::connect(address).await) };
            self.attempts.push(Box::pin(attempt));
            self.next_attempt = Instant::now() + ATTEMPT_DELAY;
        }
    }

    fn record(&mut self, address: SocketAddr, failure: AttemptFailure) {
        if let Some((_, last)) = self.tried.iter_mut().find(|(it, _)| *it == address) {
            *last = failure;
        }
    }
}

/// The resolver's first choice stays first (RFC 8305 section 4).
fn alternating_families(addresses: &[SocketAddr]) -> VecDeque<SocketAddr> {
    let mut ranked: Vec<(usize, SocketAddr)> = Vec::new();
    for address in addresses {
        if ranked.iter().all(|(_, it)| it != address) {
            let of_family = |(_, it): &&(usize, SocketAddr)| it.is_ipv4() == address.is_ipv4();
            ranked.push((ranked.iter().filter(of_family).count(), *address));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).collect()
}

impl NoConnection {
    /// Whether packets were dropped, or rejected by ICMP. A host that has no listener sends a TCP reset instead.
    pub fn suggests_a_firewall(&self) -> bool {
        let is_filtered = |failure: &AttemptFailure| match failure {
            AttemptFailure::Silent => true,
            AttemptFailure::Tcp(error) => matches!(
                error.kind(),
                ErrorKind::HostUnreachable | ErrorKind::PermissionDenied | ErrorKind::TimedOut
            ),
            AttemptFailure::SilentHandshake | AttemptFailure::Handshake(_) => false,
        };
        // If one address leads to a host, the firewall in front of another one is not the cause.
        let has_no_route = |failure: &AttemptFailure| {
            matches!(failure, AttemptFailure::Tcp(error)
                if matches!(error.kind(), ErrorKind::NetworkUnreachable | ErrorKind::AddrNotAvailable))
        };
        let mut failures = self.0.iter().map(|(_, failure)| failure);
        failures.clone().any(is_filtered) && failures.all(|it| is_filtered(it) || has_no_route(it))
    }
}

impl fmt::Display for NoConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((first, _)) = self.0.first() else {
            return f.write_str("it has no address");
        };
        let each = self.0.iter();
        let each = each.map(|(address, failure)| format!("{address} ({failure})"));
        write!(f, "no connection to {}", Vec::from_iter(each).join(" or "))?;
        if self.suggests_a_firewall() {
            let port = first.port();
            write!(
                f,
                "; if the machine is up, a firewall probably blocks port {port}"
            )?;
        }
        Ok(())
    }
}

impl std::error::Error for NoConnection {}

/// The kind is that of a failed handshake, so that a caller can tell a wrong certificate from a silent host.
impl From<NoConnection> for io::Error {
    fn from(error: NoConnection) -> Self {
        let kind = error.0.iter().find_map(|(_, failure)| match failure {
            AttemptFailure::Handshake(error) => Some(error.kind()),
            _ => None,
        });
        Self::new(kind.unwrap_or(ErrorKind::NotConnected), error)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// An address that behaves as its word says, until the test ends.
    async fn address_that(behaviour: &'static str) -> SocketAddr {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        async fn keep<T>(_open: T) {
            future::pending().await
        }
        async fn greet(listener: TcpListener, byte: u8) {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let _gone = stream.write_u8(byte).await;
            }
        }
        match behaviour {
            "refuses" => tokio::spawn(keep(socket)),
            // Linux drops each SYN while the listen backlog is full, as a firewall does.
            "drops" => {
                let listener = socket.listen(0).unwrap();
                let first = TcpStream::connect(address).await.unwrap();
                tokio::spawn(keep((listener, first)))
            }
            "hangs" => tokio::spawn(keep(socket.listen(8).unwrap())),
            "is-a-stranger" => tokio::spawn(greet(socket.listen(8).unwrap(), 0)),
            _ => tokio::spawn(greet(socket.listen(8).unwrap(), 1)),
        };
        address
    }

    /// The position of the address that wins, or the error with positions in place of the addresses.
    async fn race(behaviours: &'static str) -> Result<usize, String> {
        let addresses = futures::future::join_all(behaviours.split(' ').map(address_that)).await;
        let handshake = async |mut stream: TcpStream| match stream.read_u8().await? {
            1 => stream.peer_addr(),
            _ => Err(io::Error::other("not ours")),
        };
        match connect_with(&addresses, handshake).await {
            Ok(winner) => Ok(addresses.iter().position(|it| *it == winner).unwrap()),
            Err(error) => {
                let numbered = addresses.iter().enumerate();
                let text = numbered.fold(error.to_string(), |text, (at, address)| {
                    text.replace(&format!("{address} "), &format!("#{at} "))
                });
                Err(text.replace(&addresses[0].port().to_string(), "PORT"))
            }
        }
    }

    #[tokio::test]
    async fn no_bad_address_hides_a_working_one() {
        for (behaviours, winner) in [
            ("works drops", 0),
            ("drops works", 1),
            ("refuses works", 1),
            ("hangs works", 1),
            ("is-a-stranger works", 1),
            ("drops drops refuses drops works", 4),
        ] {
            assert_eq!(race(behaviours).await, Ok(winner), "{behaviours}");
        }
    }

    #[tokio::test]
    async fn the_error_names_each_address_and_suspects_a_firewall_only_if_no_host_has_answered() {
        let cases = [
            (
                "drops drops",
                "#0 (no answer) or #1 (no answer); if the machine is up, a firewall probably blocks port PORT",
            ),
            ("drops refuses", "#0 (no answer) or #1 (connection refused)"),
            ("refuses", "#0 (connection refused)"),
            (
                "hangs is-a-stranger",
                "#0 (connected, but the TLS handshake did not finish) or #1 (TLS: not ours)",
            ),
        ];
        let checks = cases.map(async |(behaviours, tried)| {
            assert_eq!(
                race(behaviours).await,
                Err(format!("no connection to {tried}"))
            );
        });
        futures::future::join_all(checks).await;
    }

    #[test]
    fn the_families_take_turns() {
        let parsed = |text: &str| Vec::from_iter(text.split(' ').map(|it| it.parse().unwrap()));
        let found = parsed("[::1]:1 [::2]:1 [::3]:1 [::1]:1 10.0.0.1:1 10.0.0.2:1");
        let expected = parsed("[::1]:1 10.0.0.1:1 [::2]:1 10.0.0.2:1 [::3]:1");
        assert_eq!(alternating_families(&found), expected);
    }
}
