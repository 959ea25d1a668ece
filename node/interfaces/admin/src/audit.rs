//! Streams the audit log: who changed what.

use holdfast_admin_proto as wire;
use holdfast_ledger::query;
use holdfast_operations::Error;
use holdfast_reports::ResultStream;

use super::Call;
use crate::pages;

/// Entries in one page. An entry has at most 13 kB, with the ids of all messages of a command, and gRPC clients accept
/// 4 MiB.
const PAGE: usize = 100;

pub(super) fn list(call: &Call) -> Result<ResultStream<wire::AuditList>, Error> {
    let view = call.cluster()?.view();
    Ok(pages::after(move |after| {
        let page = query::audit_after(&view, after, PAGE)?;
        let last = page.get(PAGE - 1).map(|(seq, _)| *seq);
        let entries = page.into_iter().map(|(_, entry)| audited(entry)).collect();
        Ok((wire::AuditList { entries }, last))
    }))
}

fn audited(entry: query::Audited) -> wire::Audited {
    wire::Audited {
        at_ms: entry.at.0,
        by: entry.by,
        from: entry.from,
        what: entry.what,
        domain: entry.domain,
        ids: entry.messages.iter().map(ToString::to_string).collect(),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::DISPOSE_MAX;
    use holdfast_mail::{MessageId, Timestamp};
    use prost::Message;

    use super::*;

    #[test]
    fn the_largest_page_of_the_audit_fits_into_an_answer() {
        let text = || "x".repeat(1_000);
        let id = MessageId::new(Timestamp(u64::MAX), u128::MAX);
        let largest = query::Audited {
            at: Timestamp(u64::MAX),
            by: text(),
            from: text(),
            what: text(),
            act: holdfast_ledger::Act::Other,
            domain: "x".repeat(255),
            messages: vec![id; DISPOSE_MAX],
        };
        let entries = vec![audited(largest); PAGE];
        let page = wire::AuditList { entries };
        assert!(page.encoded_len() < 4 << 20, "{}", page.encoded_len());
    }
}
