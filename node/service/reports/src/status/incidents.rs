//! Incidents that single nodes report, such as a cloned node or differing states, with their event kinds and alerts.

use holdfast_cluster::NodeReport;
use holdfast_cluster_proto::{Incident, IncidentKind};
use holdfast_report_proto as report;

pub(crate) fn collect(reports: &[NodeReport]) -> Vec<report::Incident> {
    let describe = |incident: Incident| {
        let (kind, alert) = match incident.kind() {
            IncidentKind::NodeSetBack => ("node_set_back", ""),
            IncidentKind::NodeCloned => ("node_cloned", "HoldfastStrayNode"),
            IncidentKind::FormerNode => ("former_node", "HoldfastStrayNode"),
            IncidentKind::StateDiffers => ("state_differs", "HoldfastStatesDiffer"),
            IncidentKind::DiskEvicts => ("disk_evicts", ""),
            // A newer node has reported a kind that this version does not know.
            IncidentKind::Unknown => ("incident", ""),
        };
        let about = reports.iter().find(|it| it.member.id.0 == incident.node);
        report::Incident {
            kind: kind.into(),
            alert: alert.into(),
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
