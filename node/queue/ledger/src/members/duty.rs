//! SetDrained and RaiseLevel: for maintenance and upgrades.

use holdfast_mail::NodeId;
use holdfast_proto::ledger as proto;

use crate::apply::{Logged, refuse};
use crate::customers::usage;
use crate::level::USAGE_WITHOUT_PLANS;
use crate::{Effect, Kv, KvError, Refusal, Reply, query, row, tables};

pub(crate) fn set_drained(
    kv: &mut dyn Kv,
    when: Logged,
    node: NodeId,
    drained: bool,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    let key = tables::drained(node);
    if row::exists(kv, &key)? == drained {
        return Ok(Reply::Done);
    }
    if drained {
        // The node is about to be stopped, like those that are already drained. The check is in the log, so that
        // two operators who drain two nodes at once do not stop the cluster.
        let members = query::members(kv)?.len();
        let on_duty = query::on_duty(kv)?.len().saturating_sub(1);
        if on_duty < members / 2 + 1 {
            return refuse(Refusal::WouldStop);
        }
        row::put(kv, &key, &proto::DrainedRow { at_ms: when.at.0 });
    } else {
        kv.delete(&key);
    }
    // The ranking of nodes for each domain has changed.
    effects.push(Effect::MembersChanged);
    Ok(Reply::Done)
}

pub(crate) fn raise_level(
    kv: &mut dyn Kv,
    when: Logged,
    level: u32,
    asked: &[NodeId],
) -> Result<Reply, KvError> {
    let members = query::members(kv)?;
    // A new member that was not asked may not support the level.
    if !members.iter().all(|member| asked.contains(&member.id)) {
        return refuse(Refusal::TryAgain);
    }
    if level > query::level(kv)? {
        set_level(kv, when, level)?;
    }
    Ok(Reply::Done)
}

pub(crate) fn set_level(kv: &mut dyn Kv, when: Logged, level: u32) -> Result<(), KvError> {
    // At level 1 there is no row, as before there were levels. So every version writes the same rows.
    if level > 1 {
        row::put(kv, tables::LEVEL, &proto::LevelRow { level });
    }
    if level >= USAGE_WITHOUT_PLANS {
        usage::apply::begin(kv, when.at)?;
    }
    Ok(())
}
