//! Ends the access that an account gives. Each new password and each removal passes [`end`], so a new kind of credential
//! needs its rule only here.
//!
//! A user who leaves the company loses the account in the same log entry. `operations/src/people/access_tests.rs` tries
//! every kind of credential against every way of ending access.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::{Scopes, links, reset};
use crate::customers::notice::{Event, EventKind, announce};
use crate::{KvError, Tx, level, query, tables};

/// The domains of an account that get a notice about its ended tokens. A reseller's account can have thousands.
const NOTIFIED_DOMAINS_MAX: usize = 20;

/// The number of the first event about ended tokens. The same command may also remove identity providers, whose events
/// are numbered from zero.
const FIRST_EVENT: u64 = 1 << 15;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AccessEnd {
    /// The holder has given the old password and a new one.
    Changed,
    /// The password was reset with "Forgot password".
    ResetByLink,
    /// An operator or a billing system has reset the password.
    ResetByProvider,
    Removed,
}

/// Revokes the account's credentials, as far as `cause` demands. The caller then stores or deletes the row.
///
/// A new epoch invalidates the sessions, and the password's new time the invitations. Links to inboxes are in other
/// rows, and `query::key_maker` compares them with the time of the last reset.
pub(crate) fn end(
    tx: &mut Tx<'_>,
    name: &str,
    row: &mut proto::AccountRow,
    cause: AccessEnd,
) -> Result<(), KvError> {
    row.epoch = tx.index;
    // A person who knew the old password may have linked a company sign-in, or set the address for resets.
    links::remove(tx.kv, &mut row.links, |_| true);
    if cause == AccessEnd::ResetByProvider {
        row.reset = None;
    } else if let Some(state) = &mut row.reset {
        reset::apply::end_secrets(state);
    }
    match cause {
        AccessEnd::Changed => {}
        AccessEnd::Removed => drop(end_tokens(tx, row)),
        _ if query::level(tx.kv)? < level::ENDED_ACCESS => {}
        AccessEnd::ResetByLink | AccessEnd::ResetByProvider => {
            let tokens = end_tokens(tx, row);
            announce_mail_tokens(tx, name, &row.domains, &tokens)?;
            let at_ms = tx.now.0;
            row.last_reset = Some(proto::LastReset { at_ms, tokens });
        }
    }
    Ok(())
}

/// Returns the tokens that had not expired.
fn end_tokens(tx: &mut Tx<'_>, row: &mut proto::AccountRow) -> Vec<proto::EndedToken> {
    let mut ended = Vec::new();
    for token in std::mem::take(&mut row.tokens) {
        if let Ok(id) = token.id[..].try_into() {
            tx.kv.delete(&tables::token_id(id));
        }
        if query::time(token.expires_at_ms).is_none_or(|at| tx.now < at) {
            let (label, scopes) = (token.label, token.scopes);
            ended.push(proto::EndedToken { label, scopes });
        }
    }
    ended
}

/// Sends a notice about revoked tokens that fetch or send mail. Servers use those unattended, so nobody would see the
/// failure.
fn announce_mail_tokens(
    tx: &mut Tx<'_>,
    account: &str,
    domains: &[String],
    ended: &[proto::EndedToken],
) -> Result<(), KvError> {
    let carries_mail = |token: &&proto::EndedToken| {
        let scopes = Scopes::from_bits(token.scopes);
        scopes.fetch || scopes.send
    };
    let labels = ended.iter().filter(carries_mail);
    let labels = Vec::from_iter(labels.map(|token| format!("\"{}\"", token.label)));
    if labels.is_empty() {
        return Ok(());
    }
    let event = Event {
        kind: EventKind::TokensEnded.into(),
        since_ms: tx.now.0,
        account: account.to_owned(),
        reason: labels.join(", "),
        ..Event::default()
    };
    let domains = domains.iter().filter_map(|it| Domain::from_stored(it).ok());
    for (number, domain) in (FIRST_EVENT..).zip(domains.take(NOTIFIED_DOMAINS_MAX)) {
        announce::nth_event(tx, &domain, number, event.clone())?;
    }
    Ok(())
}
