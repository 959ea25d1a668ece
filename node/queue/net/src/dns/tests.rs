//! Tests with a name server that gives the answers of the test.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use hickory_resolver::proto::op::{Message, MessageType, Query};
use hickory_resolver::proto::rr::rdata::{A, AAAA, CNAME, MX, NS, PTR, SOA, TLSA, TXT};

use super::*;

mod several_servers;

/// An answer or failure of the name server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Said {
    Record,
    /// A record with the flag AD.
    Validated,
    /// More MX records than are used, the best last.
    ManyExchangers,
    NoRecord,
    NoName,
    /// Some forwarders do this: they return only the code.
    NoNameBare,
    ServFail,
    Refused,
    UnknownCode,
    /// A referral: the server does not look up names for clients.
    Referral,
    /// The rest needs TCP, where the server does not listen.
    CutShort,
    Nothing,
}

impl Said {
    const ALL: [Self; 10] = [
        Self::Record,
        Self::NoRecord,
        Self::NoName,
        Self::NoNameBare,
        Self::ServFail,
        Self::Refused,
        Self::UnknownCode,
        Self::Referral,
        Self::CutShort,
        Self::Nothing,
    ];

    /// Whether the answer says that there is no such record.
    fn is_none(self) -> bool {
        matches!(self, Self::NoRecord | Self::NoName | Self::NoNameBare)
    }

    fn is_failure(self) -> bool {
        self != Self::Record && !self.is_none()
    }

    fn from_label(label: &str) -> Self {
        let place: usize = label.parse().unwrap();
        Self::ALL[place]
    }
}

/// The server ends when this is dropped.
struct Server {
    address: SocketAddr,
    going: Arc<AtomicBool>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.going.store(false, Ordering::Relaxed);
    }
}

impl Server {
    fn new(says: impl Fn(&str, RecordType) -> Said + Send + 'static) -> Self {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_millis(50)))
            .unwrap();
        let address = socket.local_addr().unwrap();
        let going = Arc::new(AtomicBool::new(true));
        let on = going.clone();
        thread::spawn(move || {
            let mut bytes = [0; 1500];
            while on.load(Ordering::Relaxed) {
                let Ok((length, from)) = socket.recv_from(&mut bytes) else {
                    continue;
                };
                let asked = Message::from_vec(&bytes[..length]).unwrap();
                let query = &asked.queries[0];
                let said = says(&text(&query.name).to_lowercase(), query.query_type);
                if let Some(answer) = answer(&asked, query, said) {
                    socket.send_to(&answer.to_vec().unwrap(), from).unwrap();
                }
            }
        });
        Self { address, going }
    }

    fn resolver(&self, memory: Memory) -> Resolver {
        resolver(&[self], memory, Duration::from_millis(300))
    }
}

/// After `timeout`, a server counts as silent.
fn resolver(servers: &[&Server], memory: Memory, timeout: Duration) -> Resolver {
    let mut options = ResolverOpts::default();
    options.timeout = timeout;
    let addresses: Vec<_> = servers.iter().map(|server| server.address).collect();
    let sources = Sources::new(config(&addresses), options, memory, Hosts::default()).unwrap();
    Resolver::with(Source::Servers(Arc::new(sources)))
}

fn answer(asked: &Message, query: &Query, said: Said) -> Option<Message> {
    let mut answer = Message::new(asked.id, MessageType::Response, asked.op_code);
    answer.metadata.recursion_available = true;
    answer.add_query(query.clone());
    let here = |data| Record::from_rdata(query.name.clone(), 1, data);
    let host = || Name::from_ascii("host.example.").unwrap();
    let soa = || here(RData::SOA(SOA::new(host(), host(), 1, 60, 60, 60, 3600)));
    let code = match said {
        Said::Nothing => return None,
        Said::ManyExchangers => {
            for preference in (0..40).rev() {
                answer.add_answer(here(RData::MX(MX::new(preference, host()))));
            }
            ResponseCode::NoError
        }
        Said::Record | Said::Validated => {
            answer.metadata.authentic_data = said == Said::Validated;
            answer.add_answer(here(match query.query_type {
                RecordType::A => RData::A(A::new(192, 0, 2, 1)),
                RecordType::AAAA => RData::AAAA(AAAA::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
                RecordType::MX => RData::MX(MX::new(10, host())),
                RecordType::CNAME => RData::CNAME(CNAME(host())),
                RecordType::NS => RData::NS(NS(host())),
                RecordType::TLSA => {
                    RData::TLSA(TLSA::new(3.into(), 1.into(), 1.into(), vec![7; 32]))
                }
                RecordType::PTR => RData::PTR(PTR(host())),
                _ => RData::TXT(TXT::try_new([&b"v=STSv1"[..]].into_iter()).unwrap()),
            }));
            ResponseCode::NoError
        }
        Said::NoRecord => {
            answer.add_authority(soa());
            ResponseCode::NoError
        }
        Said::NoName => {
            answer.add_authority(soa());
            ResponseCode::NXDomain
        }
        Said::NoNameBare => ResponseCode::NXDomain,
        Said::ServFail => ResponseCode::ServFail,
        Said::Refused => ResponseCode::Refused,
        Said::UnknownCode => ResponseCode::Unknown(14),
        Said::Referral => {
            answer.add_authority(here(RData::NS(NS(host()))));
            ResponseCode::NoError
        }
        Said::CutShort => {
            answer.metadata.truncation = true;
            ResponseCode::NoError
        }
    };
    answer.metadata.response_code = code;
    Some(answer)
}

/// Tests every result of one family with every result of the other. The name `6.4.example` sets both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_family_that_was_not_answered_for_is_never_one_without_addresses() {
    let server = Server::new(|name, kind| {
        let mut labels = name.split('.');
        let (v6, v4) = (labels.next().unwrap(), labels.next().unwrap());
        Said::from_label(if kind == RecordType::AAAA { v6 } else { v4 })
    });
    let resolver = server.resolver(Memory::None);
    let resolver = &resolver;
    let places = 0..Said::ALL.len();
    let pairs = places
        .clone()
        .flat_map(|v6| places.clone().map(move |v4| (v6, v4)));
    let looks = pairs.map(|(v6, v4)| async move {
        let host = format!("{v6}.{v4}.example");
        let found = resolver.look_up(&host).await;
        let to_connect = resolver.addresses(&host).await;
        (Said::ALL[v6], Said::ALL[v4], found, to_connect)
    });
    for (v6, v4, found, to_connect) in futures::future::join_all(looks).await {
        let what = format!("AAAA: {v6:?}, A: {v4:?}: {found:?}");
        let known = [v6, v4]
            .iter()
            .filter(|said| **said == Said::Record)
            .count();
        assert_eq!(found.known.len(), known, "{what}");
        let failed = v6.is_failure() || v4.is_failure();
        assert_eq!(found.missing.is_some(), failed, "{what}");
        assert_eq!(to_connect.is_ok(), known > 0, "{what}");
        if let Err(why) = to_connect {
            let is_none = why.kind() == io::ErrorKind::NotFound;
            assert_eq!(is_none, !failed, "{what}: {why}");
        }
    }
}

#[test]
fn the_address_families_take_turns() {
    let all = |texts: &[&str]| -> Vec<IpAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    };
    let v6 = all(&["2001:db8::1", "2001:db8::2", "2001:db8::3"]);
    let v4 = all(&["192.0.2.1"]);
    let expected = ["2001:db8::1", "192.0.2.1", "2001:db8::2", "2001:db8::3"];
    assert_eq!(interleaved(&v6, &v4), all(&expected));
    assert_eq!(interleaved(&[], &v4), v4);
}

/// Tests the other kinds of questions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_question_takes_a_failure_for_there_is_none() {
    // In the name of an address, the last number comes first: 7.2.0.192.in-addr.arpa.
    let server = Server::new(|name, _| Said::from_label(name.split('.').next().unwrap()));
    let resolver = server.resolver(Memory::None);
    for (place, said) in Said::ALL.into_iter().enumerate() {
        let name = format!("{place}.example");
        let what = format!("{said:?}");
        let exchangers = resolver.exchangers(&name).await;
        match said {
            Said::Record => assert!(matches!(exchangers, Ok(Exchangers::Mx(_))), "{what}"),
            Said::NoRecord => assert!(matches!(exchangers, Ok(Exchangers::Implicit)), "{what}"),
            _ if said.is_none() => {
                assert!(matches!(exchangers, Ok(Exchangers::NoDomain)), "{what}");
            }
            _ => assert!(exchangers.is_err(), "{what}"),
        }
        let address = IpAddr::from([192, 0, 2, u8::try_from(place).unwrap()]);
        let there = [
            resolver.texts(&name).await.ok().map(|it| !it.is_empty()),
            resolver.alias(&name).await.ok().map(|it| it.is_some()),
            resolver
                .pointers(address)
                .await
                .ok()
                .map(|it| !it.is_empty()),
        ];
        let expected = (!said.is_failure()).then_some(said == Said::Record);
        assert_eq!(there, [expected; 3], "{what}");
    }
}

/// "No AAAA" is cached for an hour, and the A record for a second. In between, the zone disappears.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remembered_no_of_one_family_does_not_speak_for_the_other() {
    let away = Arc::new(AtomicBool::new(false));
    let is_away = away.clone();
    let server = Server::new(move |_, kind| match kind {
        _ if is_away.load(Ordering::Relaxed) => Said::ServFail,
        RecordType::A => Said::Record,
        _ => Said::NoRecord,
    });
    let resolver = server.resolver(Memory::Kept);
    let host = "mx1.ours.example";
    assert_eq!(resolver.look_up(host).await.missing, None);
    away.store(true, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let found = resolver.look_up(host).await;
    assert_eq!(found.known, Vec::<IpAddr>::new());
    assert!(found.missing.is_some());
    assert!(resolver.addresses(host).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_landmark_stands_where_it_was_until_the_dns_says_where_it_is_now() {
    let now = Arc::new(Mutex::new((Said::ServFail, Said::ServFail)));
    let says = now.clone();
    let server = Server::new(move |_, kind| match kind {
        RecordType::AAAA => says.lock().0,
        _ => says.lock().1,
    });
    let resolver = server.resolver(Memory::None);
    let v6: IpAddr = "2001:db8::1".parse().unwrap();
    let v4: IpAddr = "192.0.2.1".parse().unwrap();
    for (said, expected) in [
        ((Said::ServFail, Said::Nothing), vec![]),
        ((Said::Record, Said::Record), vec![v6, v4]),
        ((Said::ServFail, Said::Refused), vec![v6, v4]),
        ((Said::Nothing, Said::Record), vec![v6, v4]),
        // The zone was emptied by mistake.
        ((Said::NoName, Said::NoName), vec![v6, v4]),
        ((Said::NoRecord, Said::ServFail), vec![v4]),
        ((Said::NoRecord, Said::Record), vec![v4]),
        ((Said::Record, Said::NoRecord), vec![v6]),
        ((Said::Nothing, Said::Nothing), vec![v6]),
    ] {
        *now.lock() = said;
        let wait_max = Duration::from_millis(200);
        let found = resolver
            .last_known_addresses("MX1.ours.example", wait_max)
            .await;
        assert_eq!(found, expected, "{said:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_that_are_no_host_names_are_asked_for_as_they_are() {
    let known = [
        "my_host.a.example",
        "mail.xn--bcher-kva.example",
        "my_host.xn--bcher-kva.example",
        "dot_.a.example",
    ];
    let server = Server::new(move |name, _| {
        if known.contains(&name) {
            Said::Record
        } else {
            Said::NoName
        }
    });
    let resolver = server.resolver(Memory::None);
    for host in [
        "my_host.a.example",
        "dot_.a.example",
        "mail.xn--bcher-kva.example",
        "mail.bücher.example",
        "my_host.bücher.example",
        "MAIL.xn--bcher-kva.example.",
    ] {
        assert_eq!(resolver.addresses(host).await.unwrap().len(), 2, "{host}");
    }
    assert!(resolver.addresses("host.a.example").await.is_err());
}

#[test]
fn an_international_name_is_told_as_it_stands_in_the_dns() {
    for (written, expected) in [
        ("mail.xn--bcher-kva.example", "mail.xn--bcher-kva.example"),
        ("mail.bücher.example", "mail.xn--bcher-kva.example"),
        ("my_host.bücher.example", "my_host.xn--bcher-kva.example"),
        ("my_host.a.example", "my_host.a.example"),
        ("2001:db8::1", "2001:db8::1"),
    ] {
        assert_eq!(ascii(written), expected);
        let for_tls = rustls_pki_types::ServerName::try_from(expected);
        assert!(for_tls.is_ok(), "{expected}");
    }
    // The name as in the DNS.
    let reported = Name::from_ascii("mail.xn--bcher-kva.example.").unwrap();
    assert_eq!(text(&reported), "mail.xn--bcher-kva.example");
    assert_eq!(text(&Name::root()), "");
}

/// A DHCP client, a VPN or an operator changes the files while the node runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_of_the_machine_are_followed_when_they_change() {
    let dir = tempfile::tempdir().unwrap();
    let (resolv_conf, hosts) = (dir.path().join("resolv.conf"), dir.path().join("hosts"));
    std::fs::write(
        &resolv_conf,
        "nameserver 127.0.0.2\noptions timeout:1 attempts:1\n",
    )
    .unwrap();
    let files = Files {
        resolv_conf: resolv_conf.clone(),
        hosts: Some(hosts.clone()),
    };
    let resolver = Resolver::of_machine(files, Memory::Kept).unwrap();
    let first = resolver.sources();
    assert!(resolver.look_up("mail.a.example").await.missing.is_some());

    // If the hosts file has the name, no name server is asked.
    std::fs::write(&hosts, "192.0.2.7 mail.a.example\n").unwrap();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let written = Addresses::all([IpAddr::from([192, 0, 2, 7])]);
    assert_eq!(resolver.look_up("mail.a.example").await, written);
    let second = resolver.sources();
    assert!(!Arc::ptr_eq(&first, &second));

    // A file without name servers is not complete yet.
    std::fs::write(&resolv_conf, "# written by a DHCP client\n").unwrap();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert!(Arc::ptr_eq(&second, &resolver.sources()));
    std::fs::write(&resolv_conf, "nameserver 127.0.0.3\n").unwrap();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert!(!Arc::ptr_eq(&second, &resolver.sources()));
}

#[tokio::test]
async fn of_too_many_mail_servers_the_best_are_used() {
    let server = Server::new(|_, _| Said::ManyExchangers);
    let resolver = resolver(&[&server], Memory::None, Duration::from_secs(5));
    let Exchangers::Mx(found) = resolver.exchangers("a.example").await.unwrap() else {
        panic!("no MX record");
    };
    assert!(found.iter().map(|mx| mx.preference).eq(0..32), "{found:?}");
}
