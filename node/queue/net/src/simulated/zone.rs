//! The DNS of a simulation.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::{DnsRequest, DnsResponse, Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::{A, MX, TXT};
use hickory_resolver::proto::rr::{Name, RData, Record};
use parking_lot::Mutex;

use super::ip;

/// How long a name server takes.
const ANSWER_TIME: Duration = Duration::from_millis(2);

#[derive(Clone, Debug)]
pub enum ZoneRecord {
    /// An A record with the address of this host.
    Host(usize),
    Mx(u16, String),
    Txt(String),
}

/// All names. A change is seen everywhere at once. Clones share the records.
#[derive(Clone, Default)]
pub struct SimulatedZone(Arc<Mutex<BTreeMap<String, Vec<ZoneRecord>>>>);

impl SimulatedZone {
    /// Replaces the records of a name.
    pub fn set(&self, name: &str, records: impl IntoIterator<Item = ZoneRecord>) {
        let records = records.into_iter().collect();
        self.0.lock().insert(name.to_owned(), records);
    }

    fn records(&self, name: &str) -> Option<Vec<ZoneRecord>> {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        self.0.lock().get(&name).cloned()
    }

    /// Resolves `host:port`, as the machine's own resolver does.
    pub(crate) fn find(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let found = address.rsplit_once(':').and_then(|(name, port)| {
            let host = self
                .records(name)?
                .into_iter()
                .find_map(|record| match record {
                    ZoneRecord::Host(host) => Some(host),
                    _ => None,
                });
            Some(vec![(ip(host?), port.parse().ok()?).into()])
        });
        found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "it has no address"))
    }

    pub(crate) async fn answer(&self, request: &DnsRequest) -> Result<DnsResponse, NetError> {
        tokio::time::sleep(ANSWER_TIME).await;
        let mut answer = Message::response(request.id, request.op_code);
        for query in &request.queries {
            answer.add_query(query.clone());
            let records = self.records(&query.name.to_ascii());
            if records.is_none() {
                answer.metadata.response_code = ResponseCode::NXDomain;
            }
            for record in records.unwrap_or_default() {
                let data = match record {
                    ZoneRecord::Host(host) => RData::A(A(ip(host))),
                    ZoneRecord::Mx(preference, host) => {
                        RData::MX(MX::new(preference, Name::from_ascii(host)?))
                    }
                    ZoneRecord::Txt(text) => RData::TXT(
                        TXT::try_new(text.as_bytes().chunks(255)).expect("pieces of 255 bytes"),
                    ),
                };
                if data.record_type() == query.query_type {
                    answer.add_answer(Record::from_rdata(query.name.clone(), 0, data));
                }
            }
        }
        Ok(DnsError::from_response(DnsResponse::from_message(answer)?)?)
    }
}
