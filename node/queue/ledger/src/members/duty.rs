//! SetDrained and RaiseLevel: for maintenance and upgrades.

use holdfast_mail::NodeId;
use holdfast_proto::ledger as proto;

use crate::{Effect, Kv, KvError, Refusal, Reply, Tx, migration, query, refuse, row, tables};

pub(crate) fn set_drained(tx: &mut Tx<'_>, node: NodeId, drained: bool) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    let key = tables::drained(node);
    if row::exists(tx.kv, &key)? == drained {
        return Ok(Reply::Done);
    }
    if drained {
        // The node is about to be stopped, like those that are already drained. The ledger checks the quorum, so that
        // two operators who drain two nodes at once do not stop the cluster.
        let members = query::members(tx.kv)?.len();
        let on_duty = query::on_duty(tx.kv)?.len().saturating_sub(1);
        if on_duty < members / 2 + 1 {
            return refuse(Refusal::WouldStop);
        }
        row::put(tx.kv, &key, &proto::DrainedRow { at_ms: tx.now.0 });
    } else {
        tx.kv.delete(&key);
    }
    // The ranking of nodes for each domain has changed.
    tx.effects.push(Effect::MembersChanged);
    Ok(Reply::Done)
}

pub(crate) fn raise_level(tx: &mut Tx<'_>, level: u32, asked: &[NodeId]) -> Result<Reply, KvError> {
    let members = query::members(tx.kv)?;
    // A new member that was not asked may not support the level.
    if !members.iter().all(|member| asked.contains(&member.id)) {
        return refuse(Refusal::TryAgain);
    }
    if level > query::level(tx.kv)? {
        set_level(tx.kv, level);
        migration::rewrite::begin(tx.kv);
    }
    Ok(Reply::Done)
}

pub(crate) fn set_level(kv: &mut dyn Kv, level: u32) {
    row::put(kv, tables::LEVEL, &proto::LevelRow { level });
}
