//! After a restore, zones name nodes that are not members yet. A customer who removed them would have to add them
//! again. So the zones are not judged, and no advice is given, until the operator has had time to bring the nodes back.

use holdfast_context::Cluster;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::Timestamp;
use holdfast_mail::checkup::Finding;

use crate::domains::check::zone::{self, Advice, ZoneFindings};

/// What people read instead of a verdict on their zone.
pub const WHY: &str =
    "the backup servers are being restored, so the records should stay as they are";

/// Whether the checks of this zone are suspended after a restore. Never true for a domain that was added later.
pub(crate) fn leaves_zone_alone(
    view: &dyn KvRead,
    record: &DomainRecord,
    now: Timestamp,
) -> Result<bool, KvError> {
    Ok(query::restored(view)?.is_some_and(|it| it.awaits_nodes(now) && record.created_at <= it.at))
}

/// What the domain's zone should say. `None`: it should stay as it is.
pub async fn advice(
    cluster: &Cluster,
    record: &DomainRecord,
    hosts: u32,
) -> Result<Option<Advice>, KvError> {
    if leaves_zone_alone(&cluster.view(), record, cluster.time())? {
        return Ok(None);
    }
    zone::advice(cluster, record, hosts).await.map(Some)
}

/// What all nodes find about the domain. In a rehearsal of a restore, nothing is checked.
pub async fn check(cluster: &Cluster, record: &DomainRecord) -> Result<ZoneFindings, KvError> {
    let note = |what: String| (Finding::warning(what, ""), vec![cluster.me().name.clone()]);
    if query::is_rehearsal(&cluster.view())? {
        let what = "nothing is checked: this cluster is a rehearsal of a restore".to_owned();
        return Ok(ZoneFindings {
            findings: [note(what)].into(),
            silent: Vec::new(),
        });
    }
    let mut found = zone::check(cluster, &record.name).await;
    if leaves_zone_alone(&cluster.view(), record, cluster.time())? {
        found
            .findings
            .retain(|it, _| it.is_ours() || it.is_about_primary());
        found
            .findings
            .extend([note(format!("the zone is not checked: {WHY}"))]);
    }
    Ok(found)
}
