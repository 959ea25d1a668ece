//! The incident of receivers that refuse the cluster's bounces.

use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Timestamp;
use holdfast_report_proto::Incident;

use crate::events::kinds::BOUNCES_REFUSED;

pub const KIND: &str = BOUNCES_REFUSED.name;

const NAMED_MAX: usize = 3;

pub(super) fn refused(view: &dyn KvRead, now: Timestamp) -> Result<Option<Incident>, KvError> {
    let refusals = query::refused_bounces(view, now)?;
    let named = refusals.iter().take(NAMED_MAX);
    let named = Vec::from_iter(named.map(|refusal| match refusal.codes.as_str() {
        "" => refusal.domain.clone(),
        codes => format!("{} ({codes})", refusal.domain),
    }));
    Ok((!refusals.is_empty()).then(|| Incident {
        kind: KIND.into(),
        alert: BOUNCES_REFUSED.alert.into(),
        node: String::new(),
        text: format!(
            "{} receivers refuse bounces from all nodes, such as {}. Their senders do not learn that mail was not \
             delivered. Check the nodes' SPF and PTR records: holdfast doctor --cluster",
            refusals.len(),
            named.join(", ")
        ),
    }))
}
