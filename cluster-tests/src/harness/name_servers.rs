//! Two name servers with the same records. The first one can fail for some nodes.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, ResponseCode};
use parking_lot::Mutex;

use super::network::{DNS, FIRST_DNS};
use super::world::have_address;
use crate::story::Zone;

/// Short, so that nodes go on asking.
const TTL: Duration = Duration::from_secs(1);
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// What a bad name server does with each question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsFailure {
    ServFail,
    Refused,
    Silence,
}

impl DnsFailure {
    pub const ALL: [Self; 3] = [Self::ServFail, Self::Refused, Self::Silence];
}

type Failures = Mutex<BTreeMap<IpAddr, DnsFailure>>;

/// The first server passes questions on to the second one. It ends with the namespaces of the test.
pub(super) struct NameServers {
    pub(super) zone: Zone,
    failures: Arc<Failures>,
}

impl NameServers {
    pub(super) fn start() -> Self {
        have_address(FIRST_DNS.ip());
        let socket = UdpSocket::bind(FIRST_DNS).expect("a port");
        let failures = Arc::<Failures>::default();
        let known = Arc::clone(&failures);
        thread::spawn(move || {
            loop {
                // A node repeats a question that is lost.
                drop(answer_one(&socket, &known));
            }
        });
        let zone = Zone::at(DNS, TTL);
        Self { zone, failures }
    }

    /// How the first server treats this client from now on. `None`: it works.
    pub(super) fn fail(&self, client: IpAddr, failure: Option<DnsFailure>) {
        let mut failures = self.failures.lock();
        failures.remove(&client);
        failures.extend(failure.map(|failure| (client, failure)));
    }
}

fn answer_one(socket: &UdpSocket, failures: &Failures) -> io::Result<()> {
    let mut bytes = [0; 4096];
    let (length, from) = socket.recv_from(&mut bytes)?;
    let question = &bytes[..length];
    let failure = failures.lock().get(&from.ip()).copied();
    let answer = match failure {
        None => passed_on(question)?,
        Some(DnsFailure::ServFail) => error(question, ResponseCode::ServFail)?,
        Some(DnsFailure::Refused) => error(question, ResponseCode::Refused)?,
        Some(DnsFailure::Silence) => return Ok(()),
    };
    socket.send_to(&answer, from).map(drop)
}

fn passed_on(question: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind(SocketAddr::new(FIRST_DNS.ip(), 0))?;
    socket.set_read_timeout(Some(ANSWER_TIME_MAX))?;
    socket.send_to(question, DNS)?;
    let mut bytes = [0; 4096];
    let length = socket.recv(&mut bytes)?;
    Ok(bytes[..length].to_vec())
}

fn error(question: &[u8], code: ResponseCode) -> io::Result<Vec<u8>> {
    let mut message = Message::from_vec(question).map_err(io::Error::other)?;
    message.metadata.message_type = MessageType::Response;
    message.metadata.response_code = code;
    message.to_vec().map_err(io::Error::other)
}
