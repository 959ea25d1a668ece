//! Incidents that single nodes report, such as a cloned node or differing states, with their event kinds and alerts.

use holdfast_cluster::NodeReport;
use holdfast_cluster_proto::{Incident, IncidentKind};
use holdfast_report_proto as report;

use crate::events::kinds;

pub(crate) fn collect(reports: &[NodeReport]) -> Vec<report::Incident> {
    let describe = |incident: Incident| {
        let kind = match incident.kind() {
            IncidentKind::NodeSetBack => kinds::NODE_SET_BACK,
            IncidentKind::NodeCloned => kinds::NODE_CLONED,
            IncidentKind::FormerNode => kinds::FORMER_NODE,
            IncidentKind::StateDiffers => kinds::STATE_DIFFERS,
            IncidentKind::DiskEvicts => kinds::DISK_EVICTS,
            // A newer node has reported a kind that this version does not know.
            IncidentKind::Unknown => kinds::INCIDENT,
        };
        let about = reports.iter().find(|it| it.member.id.0 == incident.node);
        report::Incident {
            kind: kind.name.into(),
            alert: kind.alert.into(),
            node: about.map(|it| it.member.name.clone()).unwrap_or_default(),
            text: incident.text,
        }
    };
    holdfast_cluster::incidents(reports)
        .into_iter()
        .map(describe)
        .collect()
}

/// The sentence of `status` about the incidents that need an operator.
pub(crate) fn attention(incidents: &[report::Incident]) -> Option<String> {
    let urgent = incidents.iter().filter(|it| !it.alert.is_empty());
    let texts = Vec::from_iter(urgent.map(|it| it.text.as_str()));
    (!texts.is_empty()).then(|| format!("{}.", texts.join("; ")))
}
