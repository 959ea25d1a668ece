//! Reads what a trace asks for, in the forms that people type and paste.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::typed::{AddressPattern, bare};
use holdfast_mail::{MessageId, Network, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::mail_search::{MailFilter, address_fits};
use holdfast_report_proto::MailTraceRequest;

use super::{message_id, wire_ids};

#[derive(Clone)]
pub(super) struct TraceSelection {
    pub(super) ids: BTreeSet<MessageId>,
    /// The request to the nodes. Their answers may have more than [`Self::fits`].
    pub(super) asked: TraceRequest,
    /// The same mail in the queue, however old it is.
    pub(super) filter: MailFilter,
}

impl TraceSelection {
    pub(super) fn new(request: &MailTraceRequest, now: Timestamp) -> Result<Self, Error> {
        let ids = request.ids.iter().map(|id| message_id(bare(id)));
        let ids: BTreeSet<MessageId> = ids.collect::<Result<_, _>>()?;
        let texts = [
            &request.from,
            &request.to,
            &request.client,
            &request.header_id,
        ];
        if ids.is_empty() && texts.iter().all(|text| text.is_empty()) {
            return Err(Error::wrong(
                "name messages, or whose mail is meant: by sender, recipient, client or Message-ID",
            ));
        }
        let client = (!request.client.is_empty()).then(|| Network::parse(&request.client));
        let wrong_client = |_| Error::wrong(format!("{:?} is not an IP address", request.client));
        // The request has ages, but the nodes search by timestamps. In both, 0 means no bound.
        let time = |ms: u64| (ms != 0).then(|| now.minus(Duration::from_millis(ms)));
        let filter = MailFilter {
            from: AddressPattern::new(&request.from),
            to: AddressPattern::new(&request.to),
            client: client.transpose().map_err(wrong_client)?,
            received_before: time(request.until_ms),
            ..MailFilter::default()
        };
        let asked = TraceRequest {
            messages: wire_ids(&ids),
            from: common_part(&request.from),
            to: common_part(&request.to),
            client: request.client.clone(),
            header_id: bare(&request.header_id).to_owned(),
            since_ms: time(request.since_ms).unwrap_or_default().0,
            until_ms: time(request.until_ms).unwrap_or_default().0,
            ..TraceRequest::default()
        };
        Ok(Self { ids, asked, filter })
    }

    /// When the period begins that the trace is about.
    pub(super) fn begins(&self) -> Timestamp {
        let oldest = self.ids.first().map(|id| id.at()).unwrap_or_default();
        oldest.max(Timestamp(self.asked.since_ms))
    }

    /// Whether the event has the addresses. Only the ledger knows which subdomains are domains of their own.
    pub(super) fn fits(&self, view: &dyn KvRead, event: &TraceEvent) -> Result<bool, KvError> {
        Ok(any_fits(view, &self.filter.from, event.from.as_slice())?
            && any_fits(view, &self.filter.to, &event.to)?)
    }
}

fn any_fits(
    view: &dyn KvRead,
    pattern: &AddressPattern,
    addresses: &[String],
) -> Result<bool, KvError> {
    for address in addresses {
        if address_fits(view, pattern, address)? {
            return Ok(true);
        }
    }
    Ok(pattern.is_empty())
}

/// A text that each matching address contains, also one at a subdomain. A node of 0.6.0 searches only for such a part.
fn common_part(typed: &str) -> String {
    let text = bare(typed);
    if AddressPattern::new(typed).names_a_domain() {
        text.trim_start_matches('@')
            .trim_end_matches('.')
            .to_owned()
    } else {
        text.to_owned()
    }
}
