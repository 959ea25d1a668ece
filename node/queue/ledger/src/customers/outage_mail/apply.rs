//! SetAutomaticLinks, DeclineInboxes and StepOutageMails.

use std::time::Duration;

use holdfast_mail::{Domain, MessageId};
use holdfast_proto::ledger::outage_run::{Mail, Stage};
use holdfast_proto::ledger::{OutageMailsRow, OutageRun};

use super::queries::stored;
use super::{DOWNTIMES, Step};
use crate::customers::inbox::keys::{self, NewKeys, Occasion};
use crate::customers::inbox::{self, USUAL_END};
use crate::mail::accept::cancel;
use crate::{Kv, KvError, Refusal, Reply, Tx, refuse, row, tables};

const URL_BYTES_MAX: usize = 1_000;

/// Zero for `after_ms` turns the mailing off.
pub(crate) fn choose(
    tx: &mut Tx<'_>,
    domain: &Domain,
    account: &str,
    after_ms: u64,
    tells_return: bool,
    portal_url: &str,
) -> Result<Reply, KvError> {
    if let Some(refusal) = inbox::apply::access_refusal(tx.kv, domain, account, &[])? {
        return refuse(refusal);
    }
    if after_ms == 0 {
        turn_off(tx.kv, domain)?;
        return Ok(Reply::Done);
    }
    if !DOWNTIMES.contains(&Duration::from_millis(after_ms)) || portal_url.len() > URL_BYTES_MAX {
        return refuse(Refusal::Malformed);
    }
    let row = OutageMailsRow {
        account: account.to_owned(),
        chosen_ms: tx.now.0,
        after_ms,
        tells_return,
        portal_url: portal_url.to_owned(),
        ..stored(tx.kv, domain)?
    };
    row::put(tx.kv, &tables::outage_mails(domain), &row);
    Ok(Reply::Done)
}

/// Ends the choice and its run. The time of the run stays, so that a new choice allows no second run on that day.
pub(crate) fn turn_off(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    let old = stored(kv, domain)?;
    if old.after_ms > 0 {
        let ended = |run: OutageRun| OutageRun {
            began_ms: run.began_ms,
            stage: Stage::Ended.into(),
            ..OutageRun::default()
        };
        let row = OutageMailsRow {
            is_declined: old.is_declined,
            run: old.run.map(ended),
            ..OutageMailsRow::default()
        };
        row::put(kv, &tables::outage_mails(domain), &row);
    }
    Ok(())
}

pub(crate) fn decline(kv: &mut dyn Kv, domain: &Domain) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut row = stored(kv, domain)?;
    row.is_declined = true;
    row::put(kv, &tables::outage_mails(domain), &row);
    Ok(Reply::Done)
}

/// Takes the domain's next step, if the proposer has prepared exactly its mails.
pub(crate) fn step(
    tx: &mut Tx<'_>,
    domain: &Domain,
    names: &[String],
    addresses: &[String],
    messages: &[MessageId],
    hashes: &[[u8; 32]],
) -> Result<Reply, KvError> {
    let is_prepared = |step: &Step| {
        let links = if step.tells_return { 0 } else { names.len() };
        step.to.iter().map(|(name, _)| name).eq(names)
            && (step.to.iter().map(|(_, to)| to.as_str())).eq(addresses.iter().map(String::as_str))
            && messages.len() == names.len()
            && hashes.len() == links
    };
    let Some(step) = Step::next(tx.kv, domain, tx.now)?.filter(is_prepared) else {
        return refuse(Refusal::NoLinkByMail);
    };
    if !hashes.is_empty() {
        let new = NewKeys {
            domain,
            account: &step.account,
            names,
            hashes,
            expires_at: USUAL_END,
        };
        let mailed = keys::mail(tx, new, Occasion::Automatic, messages, addresses)?;
        if let Reply::Refused(refusal) = mailed {
            return refuse(refusal);
        }
    }
    // A former leader may still try to submit these.
    for (_, message) in &step.unsent {
        cancel::cancel(tx, *message)?;
    }
    let mails = names.iter().zip(messages).map(|(name, message)| Mail {
        name: name.clone(),
        message: message.to_bytes().to_vec().into(),
    });
    let mut row = stored(tx.kv, domain)?;
    row.run = Some(OutageRun {
        step_ms: tx.now.0,
        mails: mails.collect(),
        ..step.run
    });
    row::put(tx.kv, &tables::outage_mails(domain), &row);
    Ok(Reply::Done)
}
