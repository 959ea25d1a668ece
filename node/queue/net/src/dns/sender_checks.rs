//! The DNS look-ups for SPF, DKIM and DMARC.

use std::net::IpAddr;

use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use holdfast_mail::auth::dns::{Dns, DnsFailed};

use super::{Answer, Resolver, judged, text_of};

impl Resolver {
    /// Looks up a name without checking its characters, because an SPF macro can produce any byte.
    async fn any_name(&self, name: &str, kind: RecordType) -> Result<Answer, DnsFailed> {
        let Ok(name) = Name::from_labels(name.split('.').map(str::as_bytes)) else {
            return Ok(Answer::NoName);
        };
        judged(self.sources().lookup(name, kind).await).map_err(|_| DnsFailed)
    }
}

impl Dns for Resolver {
    async fn texts(&self, name: &str) -> Result<Vec<String>, DnsFailed> {
        let records = self.any_name(name, RecordType::TXT).await?.records();
        Ok(records.iter().filter_map(text_of).collect())
    }

    async fn addresses(&self, name: &str, like: IpAddr) -> Result<Vec<IpAddr>, DnsFailed> {
        let records = self.any_name(name, family(like)).await?.records();
        Ok(records.iter().filter_map(|it| it.data.ip_addr()).collect())
    }

    async fn exchangers(&self, name: &str) -> Result<Vec<String>, DnsFailed> {
        let records = self.any_name(name, RecordType::MX).await?.records();
        let host = |record: &Record| match &record.data {
            RData::MX(mx) => Some(unescaped(&mx.exchange)),
            _ => None,
        };
        Ok(records.iter().filter_map(host).collect())
    }

    async fn pointers(&self, address: IpAddr) -> Result<Vec<String>, DnsFailed> {
        Self::pointers(self, address).await.map_err(|_| DnsFailed)
    }

    async fn exists(&self, name: &str) -> Result<bool, DnsFailed> {
        let answer = self.any_name(name, RecordType::A).await?;
        Ok(!matches!(answer, Answer::NoName))
    }
}

/// The name without escapes, in the form that [`Resolver::any_name`] takes.
fn unescaped(name: &Name) -> String {
    let labels: Vec<_> = name.iter().map(String::from_utf8_lossy).collect();
    labels.join(".")
}

/// The type of the records that have such an address.
pub(super) fn family(address: IpAddr) -> RecordType {
    match address {
        IpAddr::V4(_) => RecordType::A,
        IpAddr::V6(_) => RecordType::AAAA,
    }
}
