//! MergeDomain: two names mean one domain, so all rows under one name move to the other.
//!
//! The command has both names, because they follow from Unicode tables. These change between versions, and every
//! replica must do the same.
//!
//! Everything happens in one command, whose time grows with the queued mail. This is needed only once for a domain
//! that an older version stored under another name. It makes sure that no mail is ever without a domain's policy.

use std::collections::BTreeSet;

use holdfast_mail::{Address, Domain, NodeId};
use holdfast_proto::ledger as proto;

use super::names;
use crate::customers::notice::target;
use crate::customers::submission::sent;
use crate::customers::{account, allowance, audit, colleague, plan, usage};
use crate::mail::domain::host;
use crate::mail::domain::policy::changed;
use crate::mail::finished;
use crate::mail::queue::counts::{self, Change};
use crate::mail::queue::message_rows::{self, join};
use crate::mail::recipients::name_set::NameSet;
use crate::query::DomainRecord;
use crate::row::unreadable;
use crate::{
    Act, Effect, Kv, KvError, KvRead, PolicyChange, RECEIVE_SESSION_TTL_MAX, Refusal, Reply, Seq,
    Tx, query, refuse, row, tables, wire,
};

/// The id of a placeholder receive session, whose only purpose is to make the delivering node stop.
const NO_CUSTOMER: [u8; 16] = [0; 16];

pub(crate) fn merge(tx: &mut Tx<'_>, from: &Domain, into: &Domain) -> Result<Reply, KvError> {
    let records = (query::domain(tx.kv, from)?, query::domain(tx.kv, into)?);
    let has_mail = row::exists(tx.kv, &tables::counts(from))?;
    if from == into || records.0.is_none() && !has_mail {
        return refuse(Refusal::UnknownDomain);
    }
    // A host moves with its parent domain.
    if records == (None, None)
        && let Some(parent) = host::parent_domain(tx.kv, from)?
        && !into.as_str().ends_with(&format!(".{parent}"))
    {
        return refuse(Refusal::TryAgain);
    }
    if stop_delivery(tx, from)? {
        return Ok(Reply::Swept { more: true });
    }
    for record in [&records.0, &records.1].into_iter().flatten() {
        usage::apply::set_plan(tx, &record.name, "", 0)?;
    }
    for name in [from, into] {
        tx.kv.delete(&tables::issuers(name));
    }
    let audit_text = move_settings(tx, from, into, &records)?;
    let has_record = row::exists(tx.kv, &tables::domain(into))?;
    if has_record {
        counts::leave_parent(tx, into)?;
    }
    usage::apply::merge(tx, from, into)?;
    tx.kv.delete(&tables::allowance(from));
    sent::forget(tx.kv, from)?;
    allowance::apply::change(tx.kv, into, |row| row.inboxes = None)?;
    move_hosts(tx.kv, from, into)?;
    move_open_mail(tx, from, into)?;
    move_finished_mail(tx.kv, from, into)?;
    if has_record {
        let (plan, extra_steps) = query::subscription(tx.kv, into)?.unwrap_or_default();
        usage::apply::set_plan(tx, into, &plan, extra_steps)?;
    }
    account::apply::rename_domain(tx.kv, from, into)?;
    audit::apply::rename_domain(tx.kv, from, into)?;
    if let Some(what) = audit_text {
        audit::apply::note_of_cluster(tx, into, &Act::Other, what)?;
    }
    tx.kv.delete(&tables::receive_session(from));
    tx.kv.delete(&tables::lease(from));
    tx.domain_changed(from);
    tx.domain_changed(into);
    if has_mail {
        let domain = into.clone();
        tx.effects.push(Effect::Requeued { domain });
    }
    Ok(Reply::Swept { more: false })
}

/// Merges all names of a cluster that is stopped, so it waits for no lease or receive session.
///
/// A position has one entry of the audit. So `tx` has the last position of an entry, and further merges take those
/// before it.
pub(in crate::migration) fn merge_names(tx: &mut Tx<'_>) -> Result<(), KvError> {
    for (from, into) in names::to_merge(tx.kv)? {
        tx.kv.delete(&tables::lease(&from));
        tx.kv.delete(&tables::receive_session(&from));
        // A refused name keeps its mail, and the leader proposes its merge later.
        merge(tx, &from, &into)?;
        tx.seq = Seq(tx.seq.0.saturating_sub(1));
    }
    Ok(())
}

/// Makes the node with the lease finish its current messages and stop, so that none is delivered twice. Returns true
/// while the merge must wait for a lease or for a customer's receive session.
fn stop_delivery(tx: &mut Tx<'_>, domain: &Domain) -> Result<bool, KvError> {
    let key = tables::receive_session(domain);
    let session: Option<proto::ReceiveSessionRow> = row::get(tx.kv, &key)?;
    if session.is_some_and(|it| it.session[..] != NO_CUSTOMER && it.until_ms > tx.now.0) {
        return Ok(true);
    }
    let lease: Option<proto::LeaseRow> = row::get(tx.kv, &tables::lease(domain))?;
    let is_leased = lease.is_some_and(|lease| lease.until_ms > tx.now.0);
    if is_leased {
        let pause = proto::ReceiveSessionRow {
            session: NO_CUSTOMER.to_vec().into(),
            address: "::".to_owned(),
            since_ms: tx.now.0,
            until_ms: tx.now.plus(RECEIVE_SESSION_TTL_MAX).0,
            over: NodeId(u64::MAX).0,
            ..proto::ReceiveSessionRow::default()
        };
        row::put(tx.kv, &key, &pause);
        tx.lease_changed(domain);
    }
    Ok(is_leased)
}

/// Moves the settings. If both names have a record, the older one stays with its settings, because the newer one
/// was only added when mail for its name was refused. Recipients who got mail under either name still get it.
/// Returns a text for the audit if settings have changed.
fn move_settings(
    tx: &mut Tx<'_>,
    from: &Domain,
    into: &Domain,
    records: &(Option<DomainRecord>, Option<DomainRecord>),
) -> Result<Option<String>, KvError> {
    let is_moved = match records {
        (Some(old), Some(new)) => old.created_at < new.created_at,
        (_, new) => new.is_none(),
    };
    let (stays, goes) = if is_moved { (from, into) } else { (into, from) };
    let taken = (valid_names(tx.kv, stays)?, valid_names(tx.kv, goes)?);
    if let Some((plan, _)) = query::subscription(tx.kv, goes)? {
        plan::apply::leave(tx.kv, &plan)?;
    }
    target::forget(tx.kv, goes)?;
    colleague::apply::forget(tx, goes)?;
    tx.kv.delete(&tables::sent_by_colleagues(from));
    for &table in tables::SETTINGS {
        row::delete_all(tx.kv, &tables::of_domain(table, goes))?;
        let prefix = tables::of_domain(table, from);
        for (key, value) in tx.kv.scan(&prefix, &[], usize::MAX)? {
            tx.kv.delete(&key);
            let rest = key.get(prefix.len()..).unwrap_or_default();
            tx.kv
                .put(&[&tables::of_domain(table, into), rest].concat(), &value);
        }
    }
    move_staged_imports(
        tx.kv,
        from,
        into,
        records.0.is_some() && records.1.is_some(),
    )?;
    let (old, new) = match records {
        (Some(old), Some(new)) => (old, new),
        (Some(_), None) => return Ok(Some(format!("{from} is kept as {into} from now on"))),
        (None, _) => return Ok(None),
    };
    // The stored count covers only one of the two lists.
    tx.kv.delete(&tables::listed_count(into));
    match taken {
        (None, _) => {}
        (Some(_), None) => {
            let key = tables::policy(into);
            let row: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
            let all = PolicyChange {
                listed_only: Some(false),
                ..PolicyChange::default()
            };
            let policy = Some(changed(row.policy.unwrap_or_default(), &all));
            row::put(tx.kv, &key, &proto::PolicyRow { policy, ..row });
        }
        (Some(_), Some(names)) => {
            NameSet::listed(into).change(tx.kv, [], &names)?;
        }
    }
    let gone = if is_moved { new } else { old };
    let host = &gone.primary.host;
    let port = gone.primary.port;
    Ok(Some(format!(
        "{from} and {into} are one domain: the settings of {stays} stay, those of {goes} are gone \
         (server {host}:{port})"
    )))
}

/// Moves staged imports to the domain's new name. If two lists are merged, an import for one would overwrite the other.
/// Then the pieces are deleted, so that ImportRecipients is refused.
fn move_staged_imports(
    kv: &mut dyn Kv,
    from: &Domain,
    into: &Domain,
    has_two_lists: bool,
) -> Result<(), KvError> {
    for (key, piece) in kv.scan(tables::STAGED, &[], usize::MAX)? {
        let piece: proto::StagedRow = row::decode(&key, &piece)?;
        let is_of = |name: &Domain| piece.domain == name.as_str();
        if has_two_lists && (is_of(from) || is_of(into)) {
            kv.delete(&key);
        } else if is_of(from) {
            let domain = into.to_string();
            row::put(kv, &key, &proto::StagedRow { domain, ..piece });
        }
    }
    Ok(())
}

/// The recipients that a domain accepts. `None`: all.
fn valid_names(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Vec<String>>, KvError> {
    if !query::policy(kv, domain)?.listed_only {
        return Ok(None);
    }
    let names = query::recipients(kv, domain, None, usize::MAX)?;
    let is_open = names.is_empty() || names.iter().any(|name| name == query::EVERYONE);
    Ok((!is_open).then_some(names))
}

/// Changes the parent domain of its hosts to the new name.
fn move_hosts(kv: &mut dyn Kv, from: &Domain, into: &Domain) -> Result<(), KvError> {
    let key = tables::subdomain_counts(from);
    let Some(hosts) = row::get::<proto::CountsRow>(kv, &key)? else {
        return Ok(());
    };
    kv.delete(&key);
    counts::change(kv, &tables::subdomain_counts(into), Change::all_of(&hosts))?;
    for (key, value) in kv.scan(tables::COUNTS, &[], usize::MAX)? {
        let counts: proto::CountsRow = row::decode(&key, &value)?;
        if counts.parent_name == from.as_str() {
            let parent_name = into.to_string();
            let new_row = proto::CountsRow {
                parent_name,
                ..counts
            };
            row::put(kv, &key, &new_row);
        }
    }
    Ok(())
}

/// Moves queued and refused mail, and mail on hold. A message may be in the queues of both names.
fn move_open_mail(tx: &mut Tx<'_>, from: &Domain, into: &Domain) -> Result<(), KvError> {
    let Some(counts) = row::get::<proto::CountsRow>(tx.kv, &tables::counts(from))? else {
        return Ok(());
    };
    let mut seqs = BTreeSet::new();
    for table in tables::QUEUES {
        for (key, _) in tx
            .kv
            .scan(&tables::of_domain(table, from), &[], usize::MAX)?
        {
            seqs.insert(tables::seq_of(&key)?);
        }
    }
    let mut added = Change::all_of(&counts);
    for seq in seqs {
        let mut is_in_both = false;
        let mut waits_in_both = false;
        let mut id = None;
        let keys = message_rows::keys(from, seq)
            .into_iter()
            .zip(message_rows::keys(into, seq));
        for (index, (old, new)) in keys.enumerate() {
            let there: Option<proto::QueueRow> = row::get(tx.kv, &new)?;
            is_in_both |= there.is_some();
            let Some(moved) = row::get::<proto::QueueRow>(tx.kv, &old)? else {
                continue;
            };
            tx.kv.delete(&old);
            id = Some(wire::message_id(&moved.message).map_err(|e| unreadable(&old, e))?);
            waits_in_both |= index == 0 && there.is_some();
            let queued = match there {
                Some(there) => merge_rows(there, moved),
                None => moved,
            };
            row::put(tx.kv, &new, &queued);
        }
        let Some(id) = id else { continue };
        let key = tables::message(id);
        let mut message: proto::MessageRow =
            row::get(tx.kv, &key)?.ok_or_else(|| unreadable(&key, "a queue has it"))?;
        let envelope = message.envelope.get_or_insert_default();
        if is_in_both {
            added += -Change::one_message(envelope.body_len);
        }
        added += -Change::default().and_pending(waits_in_both.into());
        readdress(envelope, from, into);
        if message.sent_by == from.as_str() {
            message.sent_by = into.to_string();
        }
        row::put(tx.kv, &key, &message);
    }
    // A host stays with its parent domain, even if the domain no longer accepts mail for hosts.
    let is_same_host = !counts.parent_name.is_empty()
        && !row::exists(tx.kv, &tables::domain(into))?
        && !row::exists(tx.kv, &tables::counts(into))?;
    if is_same_host {
        tx.kv.delete(&tables::counts(from));
        row::put(tx.kv, &tables::counts(into), &counts);
        return Ok(());
    }
    counts::change_domain(tx, from, -Change::all_of(&counts), &[])?;
    counts::change_domain(tx, into, added, &[])
}

fn move_finished_mail(kv: &mut dyn Kv, from: &Domain, into: &Domain) -> Result<(), KvError> {
    for mail in query::finished(kv, from, None, usize::MAX)? {
        let key = tables::message(mail.message);
        if let Some(mut message) = row::get::<proto::MessageRow>(kv, &key)? {
            readdress(message.envelope.get_or_insert_default(), from, into);
            row::put(kv, &key, &message);
        }
        finished::apply::remove(kv, from, &mail)?;
        finished::apply::add(kv, into, mail)?;
    }
    Ok(())
}

fn readdress(envelope: &mut proto::Envelope, from: &Domain, into: &Domain) {
    let recipients = envelope.recipients.iter_mut().map(|to| &mut to.address);
    for text in recipients.chain([&mut envelope.reverse_path]) {
        match Address::from_stored(text) {
            Ok(address) if address.domain() == Some(from) => {
                *text = address.in_domain(into).to_string();
            }
            _ => {}
        }
    }
}

/// Merges two rows of one message. If it is on hold under one name and deleted under the other, it stays on hold.
fn merge_rows(mut there: proto::QueueRow, moved: proto::QueueRow) -> proto::QueueRow {
    there.retry_at_ms = there.retry_at_ms.max(moved.retry_at_ms);
    there.on_hold |= moved.on_hold;
    there.discard_at_ms = match (there.discard_at_ms, moved.discard_at_ms) {
        (0, _) | (_, 0) => 0,
        (a, b) => a.max(b),
    };
    join(&mut there, moved);
    there
}
