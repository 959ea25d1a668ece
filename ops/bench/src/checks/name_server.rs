//! A DNS server for the domains of senders. All of them have the same records.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::thread;

use mail_auth::hickory_resolver::proto::op::{Message, MessageType, ResponseCode};
use mail_auth::hickory_resolver::proto::rr::rdata::TXT;
use mail_auth::hickory_resolver::proto::rr::{RData, Record, RecordType};

/// How long resolvers keep an answer, seconds.
pub(crate) const TTL: u32 = 1;

/// A string of a TXT record is not longer, bytes.
const STRING_MAX: usize = 255;

/// Starts the server, which runs until the benchmark ends. Mail comes from `client`, and is signed with the key in the
/// record `dkim`.
pub(crate) fn start(port: u16, client: Ipv4Addr, dkim: String) -> io::Result<SocketAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    let address = socket.local_addr()?;
    let spf = format!("v=spf1 ip4:{client} -all");
    thread::spawn(move || {
        loop {
            // An invalid question gets no answer.
            drop(answer_one(&socket, &spf, &dkim));
        }
    });
    Ok(address)
}

fn answer_one(socket: &UdpSocket, spf: &str, dkim: &str) -> io::Result<()> {
    let mut bytes = [0; 1500];
    let (length, from) = socket.recv_from(&mut bytes)?;
    let asked = Message::from_vec(&bytes[..length]).map_err(io::Error::other)?;
    let Some(query) = asked.queries.first() else {
        return Ok(());
    };
    let mut answer = Message::new(asked.id, MessageType::Response, asked.op_code);
    answer.metadata.recursion_available = true;
    answer.add_query(query.clone());
    if query.query_type == RecordType::TXT {
        let name = query.name.to_ascii();
        let text = if name.starts_with("_dmarc.") {
            "v=DMARC1; p=reject"
        } else if name.contains("._domainkey.") {
            dkim
        } else {
            spf
        };
        let strings = text.as_bytes().chunks(STRING_MAX);
        let data = RData::TXT(TXT::try_new(strings).expect("strings that fit"));
        answer.add_answer(Record::from_rdata(query.name.clone(), TTL, data));
    } else {
        answer.metadata.response_code = ResponseCode::NXDomain;
    }
    let bytes = answer.to_vec().map_err(io::Error::other)?;
    socket.send_to(&bytes, from).map(drop)
}
