//! The cluster, its members, and its certificate authority.

use std::fmt;
use std::time::Duration;

use holdfast_mail::{NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::row::unreadable;
use crate::{KvError, KvRead, Member, level, migration, row, tables, wire};

#[derive(Clone, PartialEq, Eq)]
pub struct ClusterRecord {
    pub id: [u8; 16],
    pub ca_certificate: Vec<u8>,
    pub ca_key: Vec<u8>,
}

/// Leaves the private key out.
impl fmt::Debug for ClusterRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterRecord")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// The logged time: the latest one of any batch.
pub fn now(kv: &dyn KvRead) -> Result<Timestamp, KvError> {
    let clock: Option<proto::ClockRow> = row::get(kv, tables::CLOCK)?;
    Ok(Timestamp(clock.unwrap_or_default().at_ms))
}

/// `None` before Bootstrap.
pub fn cluster(kv: &dyn KvRead) -> Result<Option<ClusterRecord>, KvError> {
    let Some(row) = row::get::<proto::ClusterRow>(kv, tables::CLUSTER)? else {
        return Ok(None);
    };
    Ok(Some(ClusterRecord {
        id: wire::exactly("cluster id", &row.id).map_err(|e| unreadable(tables::CLUSTER, e))?,
        ca_certificate: row.ca_certificate.into(),
        ca_key: row.ca_key.into(),
    }))
}

/// The feature level: the highest level of the commands that may be used.
pub fn level(kv: &dyn KvRead) -> Result<u32, KvError> {
    Ok(recorded_level(kv)?.unwrap_or(level::NEWEST))
}

/// The feature level. `None` before the cluster's first entry, which sets it.
pub fn recorded_level(kv: &dyn KvRead) -> Result<Option<u32>, KvError> {
    match row::get::<proto::LevelRow>(kv, tables::LEVEL)? {
        Some(row) => Ok(Some(row.level)),
        None => migration::customers::level_without_row(kv),
    }
}

/// The cluster was restored from a copy, and no operator has said yet that its nodes are back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    pub at: Timestamp,
    /// A rehearsal runs beside the real cluster, and has no contact with customers, senders or their servers.
    pub is_rehearsal: bool,
}

impl Restored {
    /// The time that an operator has to bring the nodes back.
    const RECOVERY_TIME: Duration = Duration::from_secs(24 * 3600);

    /// Whether the old nodes are still expected back, so that MX records which name them are no fault.
    pub fn awaits_nodes(self, now: Timestamp) -> bool {
        self.is_rehearsal || now.since(self.at) < Self::RECOVERY_TIME
    }
}

pub fn restored(kv: &dyn KvRead) -> Result<Option<Restored>, KvError> {
    let row: Option<proto::RestoredRow> = row::get(kv, tables::RESTORED)?;
    Ok(row.map(|row| Restored {
        at: Timestamp(row.at_ms),
        is_rehearsal: row.is_rehearsal,
    }))
}

pub fn is_rehearsal(kv: &dyn KvRead) -> Result<bool, KvError> {
    Ok(restored(kv)?.is_some_and(|it| it.is_rehearsal))
}

/// All members by id.
pub fn members(kv: &dyn KvRead) -> Result<Vec<Member>, KvError> {
    row::list(kv, tables::MEMBERS, &[], usize::MAX, |key, value| {
        Ok(Member::from_proto(row::decode(key, value)?))
    })
}

/// When a node was drained. `None` if it is not drained.
pub fn drained(kv: &dyn KvRead, node: NodeId) -> Result<Option<Timestamp>, KvError> {
    let row: Option<proto::DrainedRow> = row::get(kv, &tables::drained(node))?;
    Ok(row.map(|row| Timestamp(row.at_ms)))
}

/// The members that are not drained, by id.
pub fn on_duty(kv: &dyn KvRead) -> Result<Vec<NodeId>, KvError> {
    let drained = kv.scan(tables::DRAINED, &[], usize::MAX)?;
    let is_drained = |node| drained.iter().any(|(key, _)| *key == tables::drained(node));
    let members = members(kv)?.into_iter().map(|member| member.id);
    Ok(members.filter(|node| !is_drained(*node)).collect())
}

/// Whether the node was removed. It can never be a member again.
pub fn is_removed(kv: &dyn KvRead, node: NodeId) -> Result<bool, KvError> {
    row::exists(kv, &tables::removed(node))
}

/// The last removed node with this name, if any.
pub fn removed_as(kv: &dyn KvRead, name: &str) -> Result<Option<NodeId>, KvError> {
    let mut found = None;
    for (key, value) in kv.scan(tables::REMOVED, &[], usize::MAX)? {
        let removed: proto::RemovedRow = row::decode(&key, &value)?;
        if removed.name == name && !name.is_empty() {
            found = Some(tables::removed_of(&key)?);
        }
    }
    Ok(found)
}

/// The names of the nodes that were removed at this time or later, and when.
pub fn removed_since(
    kv: &dyn KvRead,
    since: Timestamp,
) -> Result<Vec<(String, Timestamp)>, KvError> {
    let mut removed = row::list(kv, tables::REMOVED, &[], usize::MAX, |key, value| {
        let row: proto::RemovedRow = row::decode(key, value)?;
        Ok((row.name, Timestamp(row.at_ms)))
    })?;
    removed.retain(|(_, at)| *at >= since);
    Ok(removed)
}

/// The MX names that nodes have had, and that no member has now, in lower case.
pub fn former_names(kv: &dyn KvRead) -> Result<Vec<String>, KvError> {
    let members = members(kv)?;
    let mut names = Vec::new();
    for (key, _) in kv.scan(tables::FORMER_NAMES, &[], usize::MAX)? {
        let name = tables::name_of(&key)?;
        if !(members.iter()).any(|member| member.smtp_name.eq_ignore_ascii_case(name)) {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

/// The hash of an invitation's secret. `None` if the invitation is unknown or used.
pub fn invitation(kv: &dyn KvRead, token_id: &[u8; 16]) -> Result<Option<Vec<u8>>, KvError> {
    let row: Option<proto::TokenRow> = row::get(kv, &tables::token(token_id))?;
    Ok(row.map(|row| row.secret_hash.to_vec()))
}

/// A rotation of the cluster's certificate authority.
#[derive(Clone, PartialEq, Eq)]
pub struct Rotation {
    /// The fingerprint of the new authority's key.
    pub authority: [u8; 32],
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
    /// A certificate for the new key, signed by the previous authority.
    pub cross: Vec<u8>,
    pub since: Timestamp,
    /// Members that do not trust the new authority yet. Until this list is empty, no node presents a certificate
    /// from it.
    pub not_trusting: Vec<Member>,
    /// Members that do not present a certificate from it yet.
    pub not_using: Vec<Member>,
}

/// Leaves the private key out.
impl fmt::Debug for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rotation")
            .field("since", &self.since)
            .finish_non_exhaustive()
    }
}

/// `None` if there is no rotation now.
pub fn rotation(kv: &dyn KvRead) -> Result<Option<Rotation>, KvError> {
    let row: Option<proto::RotationRow> = row::get(kv, tables::ROTATION)?;
    let Some((offer, since_ms)) = row.and_then(|row| Some((row.offer?, row.since_ms))) else {
        return Ok(None);
    };
    let mut not_trusting = Vec::new();
    let mut not_using = Vec::new();
    for member in members(kv)? {
        let trust: Option<proto::TrustRow> = row::get(kv, &tables::trusting(member.id))?;
        if trust.is_none() {
            not_trusting.push(member.clone());
        }
        if trust.is_none_or(|trust| !trust.used) {
            not_using.push(member);
        }
    }
    Ok(Some(Rotation {
        authority: wire::exactly("authority", &offer.authority)
            .map_err(|e| unreadable(tables::ROTATION, e))?,
        certificate: offer.certificate.into(),
        key: offer.key.into(),
        cross: offer.cross.into(),
        since: Timestamp(since_ms),
        not_trusting,
        not_using,
    }))
}

/// Whether every member trusts the new authority.
pub(crate) fn all_trust(kv: &dyn KvRead) -> Result<bool, KvError> {
    for member in members(kv)? {
        if !row::exists(kv, &tables::trusting(member.id))? {
            return Ok(false);
        }
    }
    Ok(true)
}
