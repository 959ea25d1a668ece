//! The DNS server of a tour. The customers' MX records name the nodes, and every domain has DMARC `p=reject`.

use std::net::Ipv4Addr;

use hickory_proto::op::{Message, MessageType};
use hickory_proto::rr::rdata::{MX, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use tokio::net::UdpSocket;

use super::{DOMAIN, OTHERS, SERVERS};

/// The network that the senders' SPF records permit (RFC 5737).
const SENDERS: &str = "198.51.100.0/24";

/// The address that the portal's pages show for the nodes (RFC 5737). No list of them has a loopback address.
const NODES: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 10);

/// How long resolvers keep an answer, seconds.
const TTL: u32 = 300;

/// Answers queries until the task is dropped. `nodes` has the MX names of the nodes.
pub(super) async fn serve(socket: UdpSocket, nodes: Vec<String>) {
    let mut bytes = [0; 1500];
    while let Ok((length, from)) = socket.recv_from(&mut bytes).await {
        if let Some(answer) = answer(&bytes[..length], &nodes) {
            // If the answer is lost, the node asks again.
            drop(socket.send_to(&answer, from).await);
        }
    }
}

/// Returns `None` if the packet is not a DNS query.
fn answer(question: &[u8], nodes: &[String]) -> Option<Vec<u8>> {
    let asked = Message::from_vec(question).ok()?;
    let query = asked.queries.first()?;
    let mut answer = Message::new(asked.id, MessageType::Response, asked.op_code);
    answer.metadata.recursion_available = true;
    answer.add_query(query.clone());
    let name = query.name.to_lowercase().to_ascii();
    for data in records(name.trim_end_matches('.'), query.query_type, nodes)? {
        answer.add_answer(Record::from_rdata(query.name.clone(), TTL, data));
    }
    answer.to_vec().ok()
}

fn records(name: &str, kind: RecordType, nodes: &[String]) -> Option<Vec<RData>> {
    let is_customer = |name: &str| name == DOMAIN || OTHERS.contains(&name);
    let exchanger = |preference, host: &String| {
        Some(RData::MX(MX::new(
            preference,
            Name::from_ascii(format!("{host}.")).ok()?,
        )))
    };
    let text = |text: &str| {
        vec![RData::TXT(
            TXT::try_new([text.as_bytes()].into_iter()).expect("a short text"),
        )]
    };
    Some(match kind {
        RecordType::A if nodes.iter().any(|node| node == name) => {
            vec![RData::A(NODES.into())]
        }
        RecordType::A if name.strip_prefix("mail.").is_some_and(is_customer) => {
            vec![RData::A(SERVERS.into())]
        }
        RecordType::MX if is_customer(name) => {
            let own = exchanger(10, &format!("mail.{name}"));
            [own]
                .into_iter()
                .chain(nodes.iter().map(|node| exchanger(20, node)))
                .collect::<Option<_>>()?
        }
        RecordType::TXT if name.starts_with("_dmarc.") => text("v=DMARC1; p=reject"),
        RecordType::TXT if is_customer(name) => text("v=spf1 mx -all"),
        RecordType::TXT if name.ends_with(".holdfast.test") && !name.contains('_') => {
            text(&format!("v=spf1 ip4:{NODES} ip4:127.0.0.1 -all"))
        }
        RecordType::TXT if !name.contains('_') => text(&format!("v=spf1 ip4:{SENDERS} -all")),
        _ => Vec::new(),
    })
}
