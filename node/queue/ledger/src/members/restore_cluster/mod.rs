//! Founds a new cluster from the data of an old one.
//!
//! Domains, accounts, mail, its results and the ordered certificate stay. Members, authority, invitations and leases of
//! the old cluster are deleted, so that none of its nodes can take part in the new one.

pub(crate) mod lost;
mod other_copy;
pub(crate) mod survivor;

use std::collections::BTreeSet;

use holdfast_mail::{Domain, Envelope, MessageId, NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::customers::cancellation;
use crate::{
    Command, Disposal, Kv, KvError, KvRead, Logged, Member, Reply, Tx, apply, level, members,
    migration, query, row, tables,
};

pub use other_copy::{MergeCounts, take_domains, take_messages};

/// The last reply of mail that a restore has put on hold. Operators filter by this text to release only that mail.
const RESTORED: &str = "restored from a copy; the old cluster may have delivered it";

#[derive(Clone, Debug)]
pub struct Founding {
    pub cluster_id: [u8; 16],
    pub ca_certificate: Vec<u8>,
    pub ca_key: Vec<u8>,
    /// The only member. Its id was never used in the old cluster.
    pub first: Member,
    /// The feature level of the old cluster.
    pub level: u32,
    pub at: Timestamp,
    pub purpose: Purpose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The new cluster replaces the old one.
    Recovery,
    /// The new cluster only shows that the backup is good. The old cluster may still run.
    Rehearsal,
}

/// Rows that are read at a time.
const PAGE: usize = 1_000;

/// Changes the rows of an old cluster into those of a new one.
///
/// # Errors
/// The rows cannot be read, or are not from a cluster.
pub fn found_again(kv: &mut dyn Kv, founding: Founding) -> Result<(), KvError> {
    if query::cluster(kv)?.is_none() {
        return Err(KvError("they are of no cluster".to_owned()));
    }
    let old_members = query::members(kv)?;
    for table in [
        tables::MEMBERS,
        tables::REMOVED,
        tables::TOKENS,
        tables::LEASES,
        tables::BOUNCE_SENDER,
        tables::ROTATION,
        tables::TRUSTING,
        tables::GRANTS,
        tables::OPERATOR_TOKENS,
        tables::DRAINED,
        tables::READINESS,
        tables::ALARMS,
        tables::WIPED,
        tables::RECEIVE_SESSIONS,
        tables::FINGERPRINTS,
    ] {
        row::delete_all(kv, table)?;
    }
    match founding.purpose {
        // TLSA records pin the certificate's key. With another one, senders that use DANE would deliver nothing.
        Purpose::Recovery => members::acme::apply::forget_attempts(kv)?,
        // A spare machine must not be able to pass for a node.
        Purpose::Rehearsal => members::acme::apply::forget_all(kv)?,
    }
    // Operators' accounts are deleted, because their access may have been revoked since the copy was made.
    for account in query::accounts(kv, None, usize::MAX)? {
        if account.role.is_some() {
            kv.delete(&tables::account(&account.name));
            for link in &account.links {
                kv.delete(&tables::linked_account(&link.issuer, &link.subject));
            }
        }
    }
    let cluster = proto::ClusterRow {
        id: founding.cluster_id.to_vec().into(),
        ca_certificate: founding.ca_certificate.into(),
        ca_key: founding.ca_key.into(),
        ..proto::ClusterRow::default()
    };
    row::put(kv, tables::CLUSTER, &cluster);
    let is_rehearsal = founding.purpose == Purpose::Rehearsal;
    let at_ms = founding.at.max(query::now(kv)?).0;
    let new_row = proto::RestoredRow {
        at_ms,
        is_rehearsal,
    };
    row::put(kv, tables::RESTORED, &new_row);
    cancellation::apply::restart_all(kv, Timestamp(at_ms))?;
    members::duty::set_level(kv, founding.level);
    if founding.level == level::NEWEST {
        migration::rewrite::begin(kv);
    }
    for old in &old_members {
        members::apply::remember_name(kv, old);
    }
    let member = founding.first.to_proto();
    row::put(kv, &tables::member(founding.first.id), &member);
    Ok(())
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sorted {
    /// Queued messages that were put on hold until an operator decides.
    pub put_on_hold: u64,
    /// Pending and queued notifications. They are sent in any case. The old cluster may have sent them already, but
    /// two notifications about a failure are better than none.
    pub notifications: u64,
    /// Messages whose content is lost. They cannot be delivered.
    pub without_content: Vec<Envelope>,
}

/// Drops messages without a body, and puts queued mail on hold unless `keep_queued` is set, because the old cluster
/// may have delivered it. `by` is the name in the audit.
pub fn sort_mail(
    kv: &mut dyn Kv,
    when: &mut Logged,
    by: &str,
    keep_queued: bool,
    has_body: &dyn Fn(MessageId) -> bool,
) -> Result<Sorted, KvError> {
    let without_content = drop_lost_mail(kv, when, by, has_body)?;
    let put_on_hold = if keep_queued {
        0
    } else {
        put_on_hold(kv, when, by)?
    };
    Ok(Sorted {
        put_on_hold,
        notifications: count_notifications(kv)?,
        without_content,
    })
}

fn drop_lost_mail(
    kv: &mut dyn Kv,
    when: &mut Logged,
    by: &str,
    has_body: &dyn Fn(MessageId) -> bool,
) -> Result<Vec<Envelope>, KvError> {
    let mut dropped = Vec::new();
    let mut after = None;
    loop {
        let page = query::bodies(kv, after, PAGE)?;
        let Some(last) = page.last() else {
            return Ok(dropped);
        };
        after = Some(last.id);
        for body in page.iter().filter(|body| !has_body(body.id)) {
            let Some(envelope) = query::envelope(kv, body.id)? else {
                continue;
            };
            let is_open = query::is_open(kv, body.id)?;
            // A pending or queued notification is in no domain's queue, and its domain may be external, so Dispose
            // could not remove it.
            for domain in lost::abandon(&mut Tx::new(kv, *when, &mut Vec::new()), body.id)? {
                dispose(kv, when, &domain, Disposal::Discard, &[body.id], by)?;
            }
            lost::abandon(&mut Tx::new(kv, *when, &mut Vec::new()), body.id)?;
            // The loss of a finished message is in its row.
            dropped.extend(is_open.then_some(envelope));
        }
    }
}

/// Puts all queued mail on hold, and refused mail too, because that is retried automatically. Returns the count.
fn put_on_hold(kv: &mut dyn Kv, when: &mut Logged, by: &str) -> Result<u64, KvError> {
    let mut put_on_hold = 0;
    let mut after: Option<Domain> = None;
    loop {
        let domains = query::domains_with_mail(kv, after.as_ref(), PAGE)?;
        let Some(last) = domains.last().cloned() else {
            return Ok(put_on_hold);
        };
        for domain in domains {
            let prefix = tables::of_domain(tables::ON_HOLD, &domain);
            let rows = kv.scan(&prefix, &[], usize::MAX)?;
            let before = BTreeSet::from_iter(rows.into_iter().map(|(key, _)| key));
            let mut more = true;
            while more {
                let done = dispose(kv, when, &domain, Disposal::Hold, &[], by)?;
                put_on_hold += done.0;
                more = done.1;
            }
            for (key, value) in kv
                .scan(&prefix, &[], usize::MAX)?
                .into_iter()
                .filter(|(key, _)| !before.contains(key))
            {
                let queued: proto::QueueRow = row::decode(&key, &value)?;
                let new_row = proto::QueueRow {
                    last_reply: RESTORED.to_owned(),
                    ..queued
                };
                row::put(kv, &key, &new_row);
            }
        }
        after = Some(last);
    }
}

fn count_notifications(kv: &dyn KvRead) -> Result<u64, KvError> {
    let pending = kv.scan(tables::PENDING_DSNS, &[], usize::MAX)?.len();
    let queued = kv.scan(tables::REPORTS, &[], usize::MAX)?.len();
    Ok((pending + queued) as u64)
}

/// Returns the number of messages, and whether there are more.
fn dispose(
    kv: &mut dyn Kv,
    when: &mut Logged,
    domain: &Domain,
    how: Disposal,
    messages: &[MessageId],
    by: &str,
) -> Result<(u64, bool), KvError> {
    // Each change needs its own position in the audit.
    when.step();
    let command = Command::Dispose {
        domain: domain.clone(),
        how,
        messages: messages.to_vec(),
        // Hold always includes queued mail.
        queued: how != Disposal::Hold,
        by: by.to_owned(),
        states: Vec::new(),
    };
    match apply(kv, *when, &command, &mut Vec::new())? {
        Reply::Disposed { messages, more } => Ok((messages, more && messages > 0)),
        other => Err(KvError(format!("mail was not sorted: {other:?}"))),
    }
}

/// An id for the first node that no node of the old cluster had or can get, because those ids are indexes in its
/// log.
pub fn first_node(last_index: u64) -> NodeId {
    NodeId(last_index + 1)
}

#[cfg(test)]
mod tests;
