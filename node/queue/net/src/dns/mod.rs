//! Looks up the addresses of hosts, and the mail servers of domains.
//!
//! A failed look-up is not an answer. This code reports a record as missing only if a name server said so for
//! exactly this question. Timeouts, SERVFAIL, REFUSED, referrals and truncated answers are errors.
//! `servers.rs` decides which name server is asked.

pub(crate) mod machine;
mod resolv_conf;
mod sender_checks;
mod servers;
#[cfg(test)]
pub(crate) mod tests;
mod tlsa;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hickory_resolver::Hosts;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Label, Name, RData, Record, RecordType};
use holdfast_mail::routing::route::Exchanger;
use parking_lot::Mutex;

use machine::{Files, Machine, Sources};

/// The most addresses of one name that are used. No mail server has more.
const ADDRESSES_MAX: usize = 16;

/// The most MX records of one domain that are used.
const EXCHANGERS_MAX: usize = 32;

/// The result of a look-up of MX records.
#[derive(Debug)]
pub enum Exchangers {
    Mx(Vec<Exchanger>),
    /// No MX record: the domain itself is the host (RFC 5321 section 5.1).
    Implicit,
    /// The domain does not exist. Waiting does not help.
    NoDomain,
}

/// The result of a look-up of addresses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// The addresses. IPv6 and IPv4 alternate, so that a family without a route costs one attempt and not all.
    pub known: Vec<IpAddr>,
    /// Why addresses may be missing: one address family got no answer.
    pub missing: Option<String>,
}

/// Asks name servers. Clones are cheap.
#[derive(Clone)]
pub struct Resolver(Arc<Inner>);

struct Inner {
    source: Source,
    /// The last known addresses, IPv6 and IPv4 separately, of hosts that are needed even if the DNS is down.
    last_known: Mutex<HashMap<String, [Vec<IpAddr>; 2]>>,
}

enum Source {
    /// The name servers from the configuration.
    Servers(Arc<Sources>),
    Machine(Machine),
}

/// Whether a resolver caches answers for their TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Memory {
    Kept,
    /// No cache: for a person who has just changed a zone and checks it.
    None,
}

enum Answer {
    Records(Vec<Record>),
    /// The name exists, but has no record of that type.
    NoRecord,
    NoName,
}

impl Resolver {
    /// Asks `servers`. If there are none, asks the name servers in `/etc/resolv.conf`, which is read again when it
    /// changes.
    pub fn new(servers: &[SocketAddr], memory: Memory) -> io::Result<Self> {
        // The simulation answers in place of any server. The library's cache would expire by the real clock.
        #[cfg(any(test, feature = "simulation"))]
        let (servers, memory) = match crate::simulated::switch() {
            Some(_) => (&[crate::simulated::NAME_SERVER][..], Memory::None),
            None => (servers, memory),
        };
        if servers.is_empty() {
            return Self::of_machine(
                Files {
                    resolv_conf: "/etc/resolv.conf".into(),
                    // A check of a zone needs the names that senders see, not those in this machine's file.
                    hosts: (memory == Memory::Kept).then(|| "/etc/hosts".into()),
                },
                memory,
            );
        }
        let options = ResolverOpts::default();
        let sources = Sources::new(config(servers), options, memory, Hosts::default())?;
        Ok(Self::with(Source::Servers(Arc::new(sources))))
    }

    fn of_machine(files: Files, memory: Memory) -> io::Result<Self> {
        Machine::read(files, memory).map(|machine| Self::with(Source::Machine(machine)))
    }

    fn with(source: Source) -> Self {
        Self(Arc::new(Inner {
            source,
            last_known: Mutex::default(),
        }))
    }

    fn sources(&self) -> Arc<Sources> {
        match &self.0.source {
            Source::Servers(sources) => sources.clone(),
            Source::Machine(machine) => machine.sources(),
        }
    }

    /// Whether a name server answers within `wait_max`, whatever it says.
    pub async fn answers(&self, wait_max: Duration) -> bool {
        let sources = self.sources();
        let responded = tokio::time::timeout(wait_max, sources.servers.respond()).await;
        responded.unwrap_or(false)
    }

    /// The canonical name if `host` is an alias.
    pub async fn alias(&self, host: &str) -> io::Result<Option<String>> {
        let records = self.records(host, RecordType::CNAME).await?;
        Ok(records.iter().find_map(|record| match &record.data {
            RData::CNAME(name) => Some(text(&name.0)),
            _ => None,
        }))
    }

    /// The names in the PTR records of an address.
    pub async fn pointers(&self, address: IpAddr) -> io::Result<Vec<String>> {
        let found = self.sources().lookup(address.into(), RecordType::PTR).await;
        let records = judged(found)?.records();
        let name = |record: &Record| match &record.data {
            RData::PTR(name) => Some(text(name)),
            _ => None,
        };
        Ok(records.iter().filter_map(name).collect())
    }

    /// The A records of a name, such as one in a blocklist.
    pub async fn ipv4(&self, name: &str) -> io::Result<Vec<Ipv4Addr>> {
        let records = self.records(name, RecordType::A).await?;
        let address = |record: &Record| match &record.data {
            RData::A(address) => Some(address.0),
            _ => None,
        };
        Ok(records.iter().filter_map(address).collect())
    }

    /// The TXT records of `name`. The strings of one record are one text.
    pub async fn texts(&self, name: &str) -> io::Result<Vec<String>> {
        let records = self.records(name, RecordType::TXT).await?;
        Ok(records.iter().filter_map(text_of).collect())
    }

    /// The addresses of `host` to connect to. `host` may be an address itself.
    ///
    /// # Errors
    /// No address is known. The error says whether the host has none or the DNS does not answer.
    pub fn addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            let Addresses { known, missing } = self.look_up(host).await;
            match missing {
                _ if !known.is_empty() => Ok(known),
                Some(why) => Err(io::Error::other(why)),
                None => Err(io::Error::new(
                    io::ErrorKind::NotFound,
                    "it has no address in the DNS",
                )),
            }
        })
    }

    /// All addresses of `host`, and whether one family got no answer. `localhost` needs no DNS (RFC 6761 section
    /// 6.3).
    pub fn look_up<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Addresses> {
        Box::pin(async move {
            if let Ok(address) = host.parse() {
                return Addresses::all([address]);
            }
            if host.eq_ignore_ascii_case("localhost") {
                return Addresses::all([Ipv4Addr::LOCALHOST.into()]);
            }
            let families = self.families(host, None).await;
            let mut missing = None;
            let [v6, v4] = families.map(|family| {
                family.unwrap_or_else(|why| {
                    missing.get_or_insert(why);
                    Vec::new()
                })
            });
            let mut known = interleaved(&v6, &v4);
            known.truncate(ADDRESSES_MAX);
            Addresses { known, missing }
        })
    }

    /// The addresses of a host that is needed even if the DNS is down. A family without an answer within `wait_max`
    /// keeps its last known addresses. If a host suddenly has no address at all, this is a fault in its zone, so
    /// its last known addresses stay too.
    pub fn last_known_addresses<'a>(
        &'a self,
        host: &'a str,
        wait_max: Duration,
    ) -> BoxFuture<'a, Vec<IpAddr>> {
        Box::pin(async move {
            let families = self.families(host, Some(wait_max)).await;
            let mut last_known = self.0.last_known.lock();
            let known = last_known.entry(host.to_ascii_lowercase()).or_default();
            let is_nowhere = families
                .iter()
                .all(|family| family.as_ref().is_ok_and(Vec::is_empty));
            for (last, family) in known.iter_mut().zip(families) {
                if let Ok(addresses) = family
                    && !is_nowhere
                {
                    *last = addresses;
                }
            }
            known.concat()
        })
    }

    /// The addresses of both families, IPv6 first, each with its own result. Their records have different TTLs, and
    /// a name server may fail for only one of them.
    async fn families(&self, host: &str, wait_max: Option<Duration>) -> Families {
        let name = match name(host) {
            Ok(name) => name,
            Err(error) => return [Err(error.to_string()), Err(error.to_string())],
        };
        let sources = self.sources();
        if let Some(written) = sources.in_hosts_file(&name) {
            let (v6, v4) = written.into_iter().partition(IpAddr::is_ipv6);
            return [Ok(v6), Ok(v4)];
        }
        let ask = async |kind| {
            let looking = sources.lookup(name.clone(), kind);
            let found = match wait_max {
                None => looking.await,
                Some(wait_max) => tokio::time::timeout(wait_max, looking)
                    .await
                    .unwrap_or(Err(NetError::Timeout)),
            };
            let records = judged(found).map_err(|error| error.to_string())?.records();
            let addresses = records.iter().filter_map(|record| record.data.ip_addr());
            Ok(addresses.collect())
        };
        let (v6, v4) = tokio::join!(ask(RecordType::AAAA), ask(RecordType::A));
        [v6, v4]
    }

    /// The mail servers of `domain`, the best first.
    ///
    /// # Errors
    /// The DNS does not answer. This is temporary.
    pub fn exchangers<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, io::Result<Exchangers>> {
        Box::pin(async move {
            let found = self.sources().lookup(name(domain)?, RecordType::MX).await;
            let records = match judged(found)? {
                Answer::Records(records) => records,
                Answer::NoRecord => return Ok(Exchangers::Implicit),
                Answer::NoName => return Ok(Exchangers::NoDomain),
            };
            let mut exchangers: Vec<_> = records
                .iter()
                .filter_map(|record| match &record.data {
                    RData::MX(mx) => Some(Exchanger {
                        preference: mx.preference,
                        host: text(&mx.exchange).to_ascii_lowercase(),
                    }),
                    _ => None,
                })
                .collect();
            exchangers.sort_by_key(|mx| mx.preference);
            exchangers.truncate(EXCHANGERS_MAX);
            if exchangers.is_empty() {
                return Ok(Exchangers::Implicit);
            }
            Ok(Exchangers::Mx(exchangers))
        })
    }

    /// The records of a type. Empty if the DNS says that there are none.
    async fn records(&self, host: &str, kind: RecordType) -> io::Result<Vec<Record>> {
        let found = self.sources().lookup(name(host)?, kind).await;
        judged(found).map(Answer::records)
    }
}

/// The IPv6 and the IPv4 addresses, or why they are unknown.
type Families = [Result<Vec<IpAddr>, String>; 2];

fn interleaved(v6: &[IpAddr], v4: &[IpAddr]) -> Vec<IpAddr> {
    let places = 0..v6.len().max(v4.len());
    let pairs = places.flat_map(|place| [v6.get(place), v4.get(place)]);
    pairs.flatten().copied().collect()
}

impl Addresses {
    /// A result without any answer.
    pub fn unknown(why: &dyn std::fmt::Display) -> Self {
        Self {
            known: Vec::new(),
            missing: Some(why.to_string()),
        }
    }

    fn all(known: impl Into<Vec<IpAddr>>) -> Self {
        Self {
            known: known.into(),
            missing: None,
        }
    }
}

impl Answer {
    fn records(self) -> Vec<Record> {
        match self {
            Self::Records(records) => records,
            Self::NoRecord | Self::NoName => Vec::new(),
        }
    }
}

/// Separates answers from failures.
fn judged(outcome: Result<Lookup, NetError>) -> io::Result<Answer> {
    outcome.map_or_else(without_records, |found| {
        Ok(Answer::Records(found.answers().to_vec()))
    })
}

/// Tells NXDOMAIN and NODATA from failures. The library reports all of them as errors.
fn without_records(error: NetError) -> io::Result<Answer> {
    let NetError::Dns(DnsError::NoRecordsFound(none)) = error else {
        return Err(io::Error::other(error));
    };
    // RFC 2308 section 2.2: name servers without a SOA record are a referral. It comes from a server that does not
    // offer recursion.
    let is_referral = none.ns.is_some() && none.soa.is_none();
    match none.response_code {
        ResponseCode::NXDomain => Ok(Answer::NoName),
        ResponseCode::NoError if !is_referral => Ok(Answer::NoRecord),
        ResponseCode::NoError => Err(io::Error::other(
            "the name server only returns referrals and does not resolve names",
        )),
        code => Err(io::Error::other(format!("error response: {code}"))),
    }
}

/// The name of a host in the form for DNS, TLS and HTTP: non-ASCII characters are encoded (RFC 5890). Text that is not
/// a name stays unchanged.
pub fn ascii(host: &str) -> String {
    if host.is_ascii() {
        host.to_owned()
    } else {
        name(host).map_or_else(|_| host.to_owned(), |name| text(&name))
    }
}

/// A fully qualified name, so that the search domains of `resolv.conf` are not used. Names such as `my_host` are
/// allowed, because hosts have them, although the rules for host names do not.
fn name(host: &str) -> io::Result<Name> {
    let labels = host.trim_end_matches('.').split('.');
    let labels = labels.map(|label| Label::from_utf8(label).or_else(|_| Label::from_ascii(label)));
    let labels: Result<Vec<Label>, _> = labels.collect();
    labels.and_then(Name::from_labels).map_err(io::Error::other)
}

/// The strings of a TXT record as one text.
fn text_of(record: &Record) -> Option<String> {
    let RData::TXT(txt) = &record.data else {
        return None;
    };
    let bytes = txt.txt_data.concat();
    let text = String::from_utf8_lossy(&bytes);
    Some(text.replace(
        holdfast_mail::printable::controls_more_than_spacing,
        "\u{fffd}",
    ))
}

fn text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_owned()
}

fn config(servers: &[SocketAddr]) -> ResolverConfig {
    let server = |address: &SocketAddr| {
        let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()];
        let at_port = |mut connection: ConnectionConfig| {
            connection.port = address.port();
            connection
        };
        NameServerConfig::new(address.ip(), true, connections.map(at_port).to_vec())
    };
    ResolverConfig::from_parts(None, vec![], servers.iter().map(server).collect())
}
