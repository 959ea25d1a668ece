//! Bootstrap, Invite, Redeem, ChangeMember and RemoveMember: the members of the cluster.
//!
//! A member's id is the index of the log entry that admitted it, and removed ids are stored. So a removed node can
//! never connect, vote or have a lease as another member.

use holdfast_mail::{NodeId, Timestamp, mutant};
use holdfast_proto::ledger as proto;

use super::duty;
use crate::customers::{erasure, usage};
use crate::mail::lease::{self, bounce_sender};
use crate::{
    Effect, Kv, KvError, Member, Refusal, Reply, Seq, TOKENS_MAX, Tx, query, refuse, row, tables,
};

pub(crate) fn bootstrap(
    tx: &mut Tx<'_>,
    cluster_id: &[u8; 16],
    ca_certificate: &[u8],
    ca_key: &[u8],
    first: &Member,
    level: u32,
) -> Result<Reply, KvError> {
    if row::exists(tx.kv, tables::CLUSTER)? {
        return refuse(Refusal::AlreadyBootstrapped);
    }
    let cluster = proto::ClusterRow {
        id: cluster_id.to_vec().into(),
        ca_certificate: ca_certificate.to_vec().into(),
        ca_key: ca_key.to_vec().into(),
        ..proto::ClusterRow::default()
    };
    row::put(tx.kv, tables::CLUSTER, &cluster);
    duty::set_level(tx.kv, level);
    usage::apply::begin(tx.kv, tx.now)?;
    row::put(tx.kv, &tables::member(first.id), &first.to_proto());
    tx.effects.push(Effect::MembersChanged);
    Ok(Reply::Done)
}

pub(crate) fn invite(
    kv: &mut dyn Kv,
    token_id: &[u8; 16],
    secret_hash: &[u8; 32],
    expires_at: Timestamp,
) -> Result<Reply, KvError> {
    let key = tables::token(token_id);
    let token = proto::TokenRow {
        secret_hash: secret_hash.to_vec().into(),
        expires_at_ms: expires_at.0,
    };
    match row::get::<proto::TokenRow>(kv, &key)? {
        // The proposal was repeated.
        Some(known) if known == token => return Ok(Reply::Done),
        Some(_) => return refuse(Refusal::BadToken),
        None => {}
    }
    if kv.scan(tables::TOKENS, &[], TOKENS_MAX)?.len() == TOKENS_MAX {
        return refuse(Refusal::TooManyInvitations);
    }
    row::put(kv, &key, &token);
    Ok(Reply::Done)
}

pub(crate) fn redeem(
    tx: &mut Tx<'_>,
    token_id: &[u8; 16],
    secret_hash: &[u8; 32],
    member: &Member,
) -> Result<Reply, KvError> {
    let key = tables::token(token_id);
    let token: Option<proto::TokenRow> = row::get(tx.kv, &key)?;
    let good = token.is_some_and(|token| {
        token.secret_hash[..] == secret_hash[..] && token.expires_at_ms > tx.now.0
    });
    if !good {
        return refuse(Refusal::BadToken);
    }
    if query::members(tx.kv)?.iter().any(|m| m.name == member.name) {
        return refuse(Refusal::NameTaken);
    }
    // One entry can allocate only one id. The first member's id does not come from the log.
    let mut id = NodeId(tx.index);
    if mutant("node-id-reused") {
        let last = query::members(tx.kv)?
            .last()
            .map_or(0, |member| member.id.0);
        id = NodeId(last + 1);
    }
    if tx.seq != Seq::new(tx.index, 0)
        || row::exists(tx.kv, &tables::member(id))?
        || (row::exists(tx.kv, &tables::removed(id))? && !mutant("node-id-reused"))
    {
        return refuse(Refusal::TryAgain);
    }
    tx.kv.delete(&key);
    erasure::inherit_wipe(tx, id)?;
    let member = Member {
        id,
        ..member.clone()
    };
    row::put(tx.kv, &tables::member(id), &member.to_proto());
    tx.effects.push(Effect::MembersChanged);
    Ok(Reply::Member(id))
}

pub(crate) fn change(tx: &mut Tx<'_>, member: &Member) -> Result<Reply, KvError> {
    let members = query::members(tx.kv)?;
    let Some(known) = members.iter().find(|known| known.id == member.id) else {
        return refuse(Refusal::UnknownNode);
    };
    let is_taken = |other: &Member| other.id != member.id && other.name == member.name;
    if members.iter().any(is_taken) {
        return refuse(Refusal::NameTaken);
    }
    if known.smtp_name != member.smtp_name {
        remember_name(tx.kv, known);
    }
    if known != member {
        row::put(tx.kv, &tables::member(member.id), &member.to_proto());
        tx.effects.push(Effect::MembersChanged);
    }
    Ok(Reply::Done)
}

pub(crate) fn remove(tx: &mut Tx<'_>, node: NodeId) -> Result<Reply, KvError> {
    if query::is_removed(tx.kv, node)? {
        return Ok(Reply::Done);
    }
    let members = query::members(tx.kv)?;
    let Some(member) = members.iter().find(|member| member.id == node) else {
        return refuse(Refusal::UnknownNode);
    };
    if members.len() == 1 {
        return refuse(Refusal::LastMember);
    }
    lease::apply::end_all_of(tx, node)?;
    bounce_sender::release_of(tx.kv, node)?;
    remember_name(tx.kv, member);
    tx.kv.delete(&tables::member(node));
    tx.kv.delete(&tables::trusting(node));
    tx.kv.delete(&tables::drained(node));
    tx.kv.delete(&tables::wiped(node));
    let removed = proto::RemovedRow {
        at_ms: tx.now.0,
        name: member.name.clone(),
    };
    row::put(tx.kv, &tables::removed(node), &removed);
    tx.effects.push(Effect::MembersChanged);
    Ok(Reply::Done)
}

/// Records the member's `smtp.name` as a former name. Customers' MX records may still have that name, and a stranger
/// may get its address.
pub(crate) fn remember_name(kv: &mut dyn Kv, member: &Member) {
    if !member.smtp_name.is_empty() {
        kv.put(&tables::former_name(&member.smtp_name), &[]);
    }
}
