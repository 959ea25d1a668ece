//! A DNS server over UDP with the records of a test. It reports all other names as missing, and it can fail for some
//! clients.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, MX, PTR, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use parking_lot::Mutex;

use crate::harness::DnsFailure;

/// How soon the server notices that it must end.
const TURN: Duration = Duration::from_millis(100);

/// The current records.
#[derive(Default)]
struct Says {
    records: Vec<Record>,
    /// Questions that it answers with SERVFAIL.
    fails: Vec<(Name, RecordType)>,
}

type Failures = Mutex<BTreeMap<IpAddr, DnsFailure>>;

/// The server. It handles one question at a time, and ends when this is dropped.
pub struct Zone {
    address: SocketAddr,
    ttl: Duration,
    says: Arc<Mutex<Says>>,
    failures: Arc<Failures>,
    going: Arc<AtomicBool>,
    serving: Option<JoinHandle<()>>,
}

impl Zone {
    /// Resolvers may cache its answers for `ttl`.
    pub fn new(ttl: Duration) -> Self {
        Self::at((Ipv4Addr::LOCALHOST, 0).into(), ttl)
    }

    /// A server with this address, which a machine can have in its `resolv.conf`.
    pub fn at(address: SocketAddr, ttl: Duration) -> Self {
        Self::start(address, ttl, Arc::default())
    }

    /// Another server that always has the same records.
    pub(crate) fn mirror_at(&self, address: SocketAddr) -> Self {
        Self::start(address, self.ttl, Arc::clone(&self.says))
    }

    fn start(address: SocketAddr, ttl: Duration, says: Arc<Mutex<Says>>) -> Self {
        let socket = UdpSocket::bind(address).expect("a port");
        socket.set_read_timeout(Some(TURN)).expect("a socket");
        let address = socket.local_addr().expect("an address");
        let failures = Arc::<Failures>::default();
        let going = Arc::new(AtomicBool::new(true));
        let known = says.clone();
        let failing = failures.clone();
        let on = going.clone();
        let serving = thread::spawn(move || {
            while on.load(Ordering::Relaxed) {
                // No question has arrived, or an invalid one.
                drop(answer_one(&socket, &known, &failing));
            }
        });
        Self {
            address,
            ttl,
            says,
            failures,
            going,
            serving: Some(serving),
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the records: one a line, as in a zone file without TTL and class. `SERVFAIL` instead of the data means
    /// that the question fails.
    pub fn says(&self, text: &str) {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let (fails, records): (Vec<&str>, _) = lines.partition(|line| line.ends_with(" SERVFAIL"));
        *self.says.lock() = Says {
            records: records.into_iter().map(|line| self.record(line)).collect(),
            fails: fails.into_iter().map(question).collect(),
        };
    }

    /// How the server treats this client from now on. `None`: it works.
    pub(crate) fn fail(&self, client: IpAddr, failure: Option<DnsFailure>) {
        let mut failures = self.failures.lock();
        failures.remove(&client);
        failures.extend(failure.map(|failure| (client, failure)));
    }

    fn record(&self, line: &str) -> Record {
        let words: Vec<&str> = line.split_whitespace().collect();
        let name = |word: &str| Name::from_ascii(word).expect(line);
        let data = match words[1..] {
            ["A", address] => RData::A(A(address.parse().expect(line))),
            ["AAAA", address] => RData::AAAA(AAAA(address.parse().expect(line))),
            ["CNAME", host] => RData::CNAME(CNAME(name(host))),
            ["PTR", host] => RData::PTR(PTR(name(host))),
            ["MX", preference, host] => {
                RData::MX(MX::new(preference.parse().expect(line), name(host)))
            }
            ["TXT", ..] => RData::TXT(
                TXT::try_new(
                    strings(&words[2..].join(" "))
                        .into_iter()
                        .map(String::into_bytes),
                )
                .expect("strings that fit"),
            ),
            _ => panic!("not a record: {line}"),
        };
        let ttl = u32::try_from(self.ttl.as_secs()).expect("a TTL");
        Record::from_rdata(name(words[0]), ttl, data)
    }
}

/// The strings of a TXT record: those in quotes, or the bare text in pieces that the DNS can hold.
fn strings(data: &str) -> Vec<String> {
    if data.starts_with('"') {
        return data
            .split('"')
            .skip(1)
            .step_by(2)
            .map(str::to_owned)
            .collect();
    }
    let pieces = data.as_bytes().chunks(255);
    pieces
        .map(|piece| String::from_utf8_lossy(piece).into_owned())
        .collect()
}

fn question(line: &str) -> (Name, RecordType) {
    let mut words = line.split_whitespace();
    let mut next = || words.next().expect(line);
    let name = Name::from_ascii(next()).expect(line);
    (name, next().parse().expect(line))
}

impl Drop for Zone {
    fn drop(&mut self) {
        self.going.store(false, Ordering::Relaxed);
        if let Some(serving) = self.serving.take() {
            drop(serving.join());
        }
    }
}

fn answer_one(socket: &UdpSocket, known: &Mutex<Says>, failures: &Failures) -> io::Result<()> {
    let mut bytes = [0; 512];
    let (length, from) = socket.recv_from(&mut bytes)?;
    let asked = Message::from_vec(&bytes[..length]).map_err(io::Error::other)?;
    let failure = failures.lock().get(&from.ip()).copied();
    let answer = match (failure, asked.queries.first()) {
        (Some(DnsFailure::Silence), _) | (_, None) => return Ok(()),
        (Some(DnsFailure::ServFail), _) => error(asked, ResponseCode::ServFail),
        (Some(DnsFailure::Refused), _) => error(asked, ResponseCode::Refused),
        (None, Some(query)) => look_up(&asked, query, &known.lock()),
    };
    let bytes = answer.to_vec().map_err(io::Error::other)?;
    socket.send_to(&bytes, from).map(drop)
}

fn error(mut asked: Message, code: ResponseCode) -> Message {
    asked.metadata.message_type = MessageType::Response;
    asked.metadata.response_code = code;
    asked
}

fn look_up(asked: &Message, query: &Query, Says { records, fails }: &Says) -> Message {
    let of_name = |name: &Name| {
        let of_name = records.iter().filter(|record| record.name == *name);
        of_name.cloned().collect::<Vec<_>>()
    };
    let here = of_name(&query.name);
    let mut answer = Message::new(asked.id, MessageType::Response, asked.op_code);
    answer.metadata.recursion_available = true;
    answer.add_query(query.clone());
    if fails.contains(&(query.name.clone(), query.query_type)) {
        answer.metadata.response_code = ResponseCode::ServFail;
    } else if here.is_empty() && !fails.iter().any(|(name, _)| *name == query.name) {
        answer.metadata.response_code = ResponseCode::NXDomain;
    }
    for record in here {
        let kind = record.record_type();
        if kind == query.query_type {
            answer.add_answer(record);
        } else if let (RecordType::CNAME, RData::CNAME(real)) = (kind, &record.data) {
            // RFC 1034 section 3.6.2: the alias, and the answer for its canonical name.
            let behind = of_name(&real.0);
            let kinds = behind
                .into_iter()
                .filter(|found| found.record_type() == query.query_type);
            let kinds: Vec<_> = kinds.collect();
            answer.add_answer(record);
            answer.add_answers(kinds);
        }
    }
    answer
}
