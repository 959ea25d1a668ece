//! RenewReceiveSession and EndReceiveSession: in a *receive session*, a customer keeps an authenticated connection to a
//! node, and the domain's mail goes to the IP address of that connection.
//!
//! This is for customers whose address changes. The machine from which they sign in receives the mail, and only while
//! its connection to a node is open. A second session is refused while the first one lasts. So a thief with the
//! password cannot take the mail away from a customer who is signed in.

use std::net::SocketAddr;
use std::time::Duration;

use holdfast_mail::{Domain, NodeId};
use holdfast_proto::ledger as proto;

use crate::{Effect, KvError, Refusal, Reply, Tx, query, refuse, row, tables};

/// How long a session lasts without being extended. If a node fails with the connection, the session ends after
/// this time.
pub const RECEIVE_SESSION_TTL_MAX: Duration = Duration::from_secs(60);

pub(crate) fn renew(
    tx: &mut Tx<'_>,
    domain: &Domain,
    session: &[u8; 16],
    account: &str,
    to: SocketAddr,
    over: Option<NodeId>,
    ttl_ms: u64,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    // With a customer's own connection (ATRN), mail goes only there, whatever the policy says.
    if over.is_none() && !query::policy(tx.kv, domain)?.signed_in_only {
        return refuse(Refusal::NeedsNoReceiveSession);
    }
    let known = query::account(tx.kv, account)?;
    if known
        .as_ref()
        .is_none_or(|account| !account.domains.contains(domain))
    {
        return refuse(Refusal::UnknownAccount);
    }
    // Receiving the mail reveals its content, so it needs the right to read.
    if known.is_some_and(|account| !account.may_read) {
        return refuse(Refusal::LacksRight);
    }
    let key = tables::receive_session(domain);
    let old: Option<proto::ReceiveSessionRow> = row::get(tx.kv, &key)?;
    let same = old
        .as_ref()
        .filter(|old| old.session[..] == session[..] && old.until_ms > tx.now.0);
    if same.is_none() && old.as_ref().is_some_and(|old| old.until_ms > tx.now.0) {
        return refuse(Refusal::OtherReceiveSession);
    }
    let ttl = Duration::from_millis(ttl_ms).min(RECEIVE_SESSION_TTL_MAX);
    let new = proto::ReceiveSessionRow {
        session: session.to_vec().into(),
        account: account.to_owned(),
        address: to.ip().to_string(),
        port: to.port().into(),
        since_ms: same.map_or(tx.now.0, |same| same.since_ms),
        until_ms: tx.now.plus(ttl).0,
        over: over.map_or(0, |node| node.0),
    };
    let has_same_target = |old: &proto::ReceiveSessionRow| {
        (&old.address, old.port, old.over) == (&new.address, new.port, new.over)
    };
    if !same.is_some_and(has_same_target) {
        tx.effects.push(Effect::FlushRequested {
            domain: domain.clone(),
        });
    }
    row::put(tx.kv, &key, &new);
    Ok(Reply::Done)
}

pub(crate) fn end(tx: &mut Tx<'_>, domain: &Domain, session: &[u8; 16]) -> Result<Reply, KvError> {
    let key = tables::receive_session(domain);
    let row: Option<proto::ReceiveSessionRow> = row::get(tx.kv, &key)?;
    if let Some(row) = row.filter(|row| row.session[..] == session[..]) {
        tx.kv.delete(&key);
        if row.over != 0 {
            // The other nodes may deliver again.
            tx.lease_changed(domain);
        }
    }
    Ok(Reply::Done)
}
