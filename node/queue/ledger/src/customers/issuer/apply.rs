//! Proposes, tests, chooses and removes a domain's issuer.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::queries::{if_allowed, issuers_row};
use super::{IssuerId, TEXT_BYTES_MAX, health};
use crate::customers::allowance;
use crate::customers::notice::{Event, EventKind, announce};
use crate::wire::field::Field;
use crate::{Kv, KvError, KvRead, Refusal, Reply, Tx, query, refuse, row, tables};

/// An account, with the epoch of the session in which it acts.
#[derive(Clone, Copy)]
pub(crate) struct Chooser<'a> {
    pub(crate) account: &'a str,
    pub(crate) epoch: u64,
}

impl Chooser<'_> {
    fn refusal(self, kv: &dyn KvRead, domain: &Domain) -> Result<Option<Refusal>, KvError> {
        let is_signed_in =
            query::account(kv, self.account)?.is_some_and(|it| it.epoch == self.epoch);
        let obstacle = query::issuer_obstacle(kv, domain, self.account)?;
        Ok(obstacle.or((!is_signed_in).then_some(Refusal::SessionEnded)))
    }

    /// Why the account cannot go on with this proposal.
    fn proposal_refusal(
        self,
        tx: &mut Tx<'_>,
        domain: &Domain,
        id: &IssuerId,
    ) -> Result<Option<Refusal>, KvError> {
        let proposed = query::proposed_issuer(tx.kv, domain, tx.now)?;
        let is_own = proposed.is_some_and(|it| it.id == *id && it.account == self.account);
        Ok(self
            .refusal(tx.kv, domain)?
            .or((!is_own).then_some(Refusal::UnknownIssuer)))
    }
}

pub(crate) fn propose(
    tx: &mut Tx<'_>,
    domain: &Domain,
    chooser: Chooser<'_>,
    id: &IssuerId,
    [url, client_id, secret]: [&String; 3],
) -> Result<Reply, KvError> {
    if let Some(refusal) = chooser.refusal(tx.kv, domain)? {
        return refuse(refusal);
    }
    let is_sound =
        url.starts_with("https://") && is_text(url) && is_text(client_id) && is_text(secret);
    // With the same id, another issuer would inherit the links.
    if !is_sound || query::has_issuer(tx.kv, domain, id)? {
        return refuse(Refusal::Malformed);
    }
    let mut issuers = issuers_row(tx.kv, domain)?;
    issuers.proposed = Some(proto::Issuer {
        id: id.to_wire(),
        url: url.clone(),
        client_id: client_id.clone(),
        secret: secret.clone(),
        account: chooser.account.to_owned(),
        since_ms: tx.now.0,
        is_tested: false,
        health: None,
    });
    store(tx.kv, domain, &issuers);
    Ok(Reply::Done)
}

pub(crate) fn record_test(
    tx: &mut Tx<'_>,
    domain: &Domain,
    chooser: Chooser<'_>,
    id: &IssuerId,
) -> Result<Reply, KvError> {
    if query::has_issuer(tx.kv, domain, id)? && chooser.refusal(tx.kv, domain)?.is_none() {
        health::record_use(tx, domain)?;
        return Ok(Reply::Done);
    }
    if let Some(refusal) = chooser.proposal_refusal(tx, domain, id)? {
        return refuse(refusal);
    }
    let mut issuers = issuers_row(tx.kv, domain)?;
    if let Some(proposed) = &mut issuers.proposed {
        proposed.is_tested = true;
    }
    store(tx.kv, domain, &issuers);
    Ok(Reply::Done)
}

pub(crate) fn choose(
    tx: &mut Tx<'_>,
    domain: &Domain,
    chooser: Chooser<'_>,
    id: &IssuerId,
) -> Result<Reply, KvError> {
    if let Some(refusal) = chooser.proposal_refusal(tx, domain, id)? {
        return refuse(refusal);
    }
    let mut issuers = issuers_row(tx.kv, domain)?;
    let Some(mut chosen) = issuers.proposed.take_if(|it| it.is_tested) else {
        return refuse(Refusal::IssuerNotTested);
    };
    // The daily limit refuses the choice itself, because its notice must never be left out.
    if !allowance::apply::count_action(tx.kv, domain, tx.now)? {
        return refuse(Refusal::TooManyNotices);
    }
    chosen.since_ms = tx.now.0;
    let notice = event(tx, EventKind::IssuerChosen, &chosen, chooser.account);
    issuers.chosen = Some(chosen);
    store(tx.kv, domain, &issuers);
    announce::event(tx, domain, notice)?;
    Ok(Reply::Done)
}

pub(crate) fn renew_secret(
    tx: &mut Tx<'_>,
    domain: &Domain,
    chooser: Chooser<'_>,
    id: &IssuerId,
    secret: &str,
) -> Result<Reply, KvError> {
    if let Some(refusal) = chooser.refusal(tx.kv, domain)? {
        return refuse(refusal);
    }
    if !is_text(secret) {
        return refuse(Refusal::Malformed);
    }
    let mut issuers = issuers_row(tx.kv, domain)?;
    let Some(chosen) = issuers.chosen.as_mut().filter(|it| it.id[..] == id[..]) else {
        return refuse(Refusal::UnknownIssuer);
    };
    secret.clone_into(&mut chosen.secret);
    store(tx.kv, domain, &issuers);
    health::forget_checks(tx, domain)?;
    Ok(Reply::Done)
}

pub(crate) fn remove(
    tx: &mut Tx<'_>,
    domain: &Domain,
    account: &str,
    id: &IssuerId,
) -> Result<Reply, KvError> {
    if !account.is_empty()
        && let Some(refusal) = query::issuer_obstacle(tx.kv, domain, account)?
    {
        return refuse(refusal);
    }
    let mut issuers = issuers_row(tx.kv, domain)?;
    if let Some(gone) = issuers.chosen.take_if(|it| it.id[..] == id[..]) {
        let notice = event(tx, EventKind::IssuerRemoved, &gone, account);
        announce::event(tx, domain, notice)?;
    } else if issuers.proposed.take_if(|it| it.id[..] == id[..]).is_none() {
        return refuse(Refusal::UnknownIssuer);
    }
    store(tx.kv, domain, &issuers);
    Ok(Reply::Done)
}

/// Removes the issuers of these domains that are no longer allowed. Each command that takes a right away calls this,
/// so that an issuer does not return with the right.
pub(crate) fn review<'a>(
    tx: &mut Tx<'_>,
    domains: impl IntoIterator<Item = &'a Domain>,
) -> Result<(), KvError> {
    let mut events = 0;
    for domain in domains {
        let before = issuers_row(tx.kv, domain)?;
        let mut issuers = before.clone();
        if if_allowed(tx.kv, domain, issuers.proposed.clone())?.is_none() {
            issuers.proposed = None;
        }
        if if_allowed(tx.kv, domain, issuers.chosen.clone())?.is_none()
            && let Some(gone) = issuers.chosen.take()
        {
            let notice = event(tx, EventKind::IssuerRemoved, &gone, "");
            announce::nth_event(tx, domain, events, notice)?;
            events += 1;
        }
        if issuers != before {
            store(tx.kv, domain, &issuers);
        }
    }
    Ok(())
}

/// For a plan that forbids reading. No index leads from a plan to its domains.
pub(crate) fn review_all(tx: &mut Tx<'_>) -> Result<(), KvError> {
    let domains = query::domains_with_issuer(tx.kv, usize::MAX)?;
    review(tx, &domains)
}

/// Removes the issuer and the proposal of a domain that has another owner now.
pub(crate) fn end(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    if let Some(issuer) = query::issuer(tx.kv, domain)? {
        remove(tx, domain, "", &issuer.id)?;
    }
    tx.kv.delete(&tables::issuers(domain));
    Ok(())
}

pub(super) fn store(kv: &mut dyn Kv, domain: &Domain, issuers: &proto::IssuersRow) {
    let key = tables::issuers(domain);
    if *issuers == proto::IssuersRow::default() {
        kv.delete(&key);
    } else {
        row::put(kv, &key, issuers);
    }
}

fn is_text(text: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

fn event(tx: &Tx<'_>, kind: EventKind, issuer: &proto::Issuer, account: &str) -> Event {
    Event {
        kind: kind.into(),
        since_ms: tx.now.0,
        account: account.to_owned(),
        reason: issuer.url.clone(),
        ..Event::default()
    }
}
