//! Decides when a run begins and ends, and who gets mail next.

use std::time::Duration;

use holdfast_mail::{Address, Domain, MessageId, Timestamp};
use holdfast_proto::ledger::outage_run::Stage;
use holdfast_proto::ledger::{OutageMailsRow, OutageRun, ReachRow};

use super::queries::{sender, stored};
use crate::customers::allowance::mailing::{Mailbox, Mailing, Purpose};
use crate::customers::inbox::{Inbox, LinkState};
use crate::mail::accept::tombstone::{self, Tombstone};
use crate::mail::outage::stall;
use crate::row::unreadable;
use crate::{KvError, KvRead, Refusal, query, row, tables, wire};

pub const MAILS_PER_STEP: usize = 10;

/// People that one step reads. Most of them may need no mail.
const PEOPLE_PER_STEP: usize = 50;

/// The shortest time between the beginnings of two runs.
const RUN_EVERY: Duration = Duration::from_secs(24 * 3600);

/// A primary counts as back after this time up. It often restarts again during a repair.
const BACK_AFTER: Duration = Duration::from_secs(10 * 60);

/// People are not told of a return that is older than this.
const RETURN_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The delays before mail that was not accepted is repeated. Each attempt counts against the limit of its address, and
/// these leave one link for the administrator.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_secs(10),
    Duration::from_secs(60),
    Duration::from_secs(600),
];

/// The next work of a domain's run. A step without mail only advances the run.
pub struct Step {
    /// The mailboxes of the people who get mail, each with its private address.
    pub to: Vec<(String, Address)>,
    /// This step begins a run.
    pub is_first: bool,
    /// The mails say that the primary is back. Otherwise they have links.
    pub tells_return: bool,
    /// The account that is responsible for the mails.
    pub account: String,
    /// The portal at which the choice was made, for a leader that has none.
    pub portal_url: String,
    /// The run after this step, without the step's mails.
    pub(super) run: OutageRun,
    /// The mails of the step before that were not accepted, each with its mailbox.
    pub(super) unsent: Vec<(String, MessageId)>,
}

impl Step {
    /// `None`: nothing is to be done now.
    pub fn next(kv: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<Option<Self>, KvError> {
        let row = stored(kv, domain)?;
        let Some(run) = due_run(kv, domain, &row, now)? else {
            return Ok(None);
        };
        let sender = sender(kv, domain, &row)?;
        let before = row.run.unwrap_or_default();
        let mut step = Self {
            to: Vec::new(),
            is_first: run.began_ms != before.began_ms,
            tells_return: run.stage() == Stage::TellingReturn,
            account: sender.map_or(row.account, |it| it.name),
            portal_url: row.portal_url,
            unsent: unsent(kv, domain, &before, now)?,
            run,
        };
        if step.run.stage() == Stage::Ended {
            return Ok(Some(step));
        }
        let mut limits = Mailing::new(kv, domain, Purpose::Link, now)?;
        let has_failed = !step.unsent.is_empty() && step.run.stage == before.stage;
        let delay = RETRY_DELAYS.get(before.retries as usize);
        let has_advanced = match delay.filter(|_| has_failed) {
            Some(delay) if now < Timestamp(before.step_ms).plus(*delay) => false,
            Some(_) => step.add_unsent(kv, domain, &mut limits, now)?,
            None => step.add_next_people(kv, domain, &mut limits, now)?,
        };
        Ok(has_advanced.then_some(step))
    }

    /// Returns false if the run must wait for the domain's daily limit.
    fn add_unsent(
        &mut self,
        kv: &dyn KvRead,
        domain: &Domain,
        limits: &mut Mailing,
        now: Timestamp,
    ) -> Result<bool, KvError> {
        self.run.retries += 1;
        for (name, _) in self.unsent.clone() {
            if let Some(inbox) = query::inbox(kv, domain, &name)?
                && !self.add(kv, domain, &inbox, limits, now)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns false if the run must wait for the domain's daily limit.
    fn add_next_people(
        &mut self,
        kv: &dyn KvRead,
        domain: &Domain,
        limits: &mut Mailing,
        now: Timestamp,
    ) -> Result<bool, KvError> {
        self.run.retries = 0;
        let after = Some(self.run.last_name.as_str()).filter(|name| !name.is_empty());
        let people = query::inboxes_after(kv, domain, after, PEOPLE_PER_STEP)?;
        if people.is_empty() {
            self.run.set_stage(if self.tells_return {
                Stage::Ended
            } else {
                Stage::AwaitingReturn
            });
        }
        for (passed, inbox) in people.into_iter().enumerate() {
            if self.to.len() == MAILS_PER_STEP || !self.add(kv, domain, &inbox, limits, now)? {
                return Ok(passed > 0);
            }
            self.run.last_name = inbox.name;
        }
        Ok(true)
    }

    /// Adds the person's mail, if one is due. Returns false if the domain may mail no more links today.
    fn add(
        &mut self,
        kv: &dyn KvRead,
        domain: &Domain,
        inbox: &Inbox,
        limits: &mut Mailing,
        now: Timestamp,
    ) -> Result<bool, KvError> {
        let private = inbox.private.as_ref();
        let Some(address) = private.and_then(|it| Address::from_stored(&it.address).ok()) else {
            return Ok(true);
        };
        if !self.is_for(kv, domain, inbox, now)? {
            return Ok(true);
        }
        // A message about the return follows one link to the same address, so the limits for links bound it too.
        if !self.tells_return
            && let Err(refusal) = limits.add(kv, Mailbox::from_address(&address))?
        {
            return Ok(refusal == Refusal::TooMuchForAddress);
        }
        self.to.push((inbox.name.clone(), address));
        Ok(true)
    }

    fn is_for(
        &self,
        kv: &dyn KvRead,
        domain: &Domain,
        inbox: &Inbox,
        now: Timestamp,
    ) -> Result<bool, KvError> {
        if inbox.bounce().is_some() || query::link_sender(kv, domain, inbox)?.is_none() {
            return Ok(false);
        }
        let mailed_at = inbox.mailed_at();
        let is_unsent = mailed_at == Some(Timestamp(self.run.step_ms))
            && self.unsent.iter().any(|(name, _)| *name == inbox.name);
        let got_link = !is_unsent && mailed_at.is_some_and(|at| at.0 >= self.run.down_since_ms);
        if self.tells_return {
            return Ok(got_link);
        }
        Ok(!got_link
            && query::link_reservation(kv, domain, inbox)?.is_none()
            && query::link_state(kv, domain, inbox, now)? != LinkState::InUse)
    }
}

/// The run in the stage that has work now.
pub(super) fn due_run(
    kv: &dyn KvRead,
    domain: &Domain,
    row: &OutageMailsRow,
    now: Timestamp,
) -> Result<Option<OutageRun>, KvError> {
    let Some(reach) = stall::reach_for_people(kv, domain, now)? else {
        return Ok(None);
    };
    let mut run = row.run.clone().unwrap_or_default();
    let stage = run.stage();
    if stage == Stage::Ended && (reach.up || row.after_ms == 0) {
        return Ok(None);
    }
    let policy = query::policy(kv, domain)?;
    let uptime = now.since(Timestamp(reach.since_ms));
    let next = match (stage, reach.up) {
        _ if sender(kv, domain, row)?.is_none() => Stage::Ended,
        (_, true) if uptime < BACK_AFTER => return Ok(None),
        // During a pause, the mail stays here, and people still need their inboxes. Its end restarts the uptime.
        (_, true) if policy.pause().is_some() => return Ok(None),
        (_, true) if row.tells_return && uptime < RETURN_AGE_MAX => Stage::TellingReturn,
        (_, true) => Stage::Ended,
        (Stage::MailingLinks, false) => Stage::MailingLinks,
        (Stage::Ended | Stage::TellingReturn, false)
            if may_begin(kv, domain, row, &reach, now)? =>
        {
            (run.began_ms, run.down_since_ms) = (now.0, reach.since_ms);
            Stage::MailingLinks
        }
        (_, false) => return Ok(None),
    };
    if next != stage {
        run.set_stage(next);
        run.last_name.clear();
    }
    let has_work = match next {
        Stage::Ended => stage != Stage::Ended,
        _ => policy.suspended.is_none(),
    };
    Ok(has_work.then_some(run))
}

fn may_begin(
    kv: &dyn KvRead,
    domain: &Domain,
    row: &OutageMailsRow,
    down: &ReachRow,
    now: Timestamp,
) -> Result<bool, KvError> {
    let is_recent = |run: &OutageRun| now < Timestamp(run.began_ms).plus(RUN_EVERY);
    // The downtime counts up to the last check, because the primary may have come back since.
    let downtime_ms = down.at_ms.saturating_sub(down.since_ms);
    if !down.was_up || downtime_ms < row.after_ms || row.run.as_ref().is_some_and(is_recent) {
        return Ok(false);
    }
    // A customer who fetches the mail has no outages.
    Ok(query::running_outage(kv, domain)?.is_some())
}

/// The mails of the run's last step that were not accepted. A mail that is too old to be known counts as sent.
fn unsent(
    kv: &dyn KvRead,
    domain: &Domain,
    run: &OutageRun,
    now: Timestamp,
) -> Result<Vec<(String, MessageId)>, KvError> {
    let mut unsent = Vec::new();
    for mail in &run.mails {
        let id = wire::message_id(&mail.message)
            .map_err(|error| unreadable(&tables::outage_mails(domain), error))?;
        let is_sent = tombstone::is_stale(id, now)
            || row::exists(kv, &tables::message(id))?
            || matches!(tombstone::get(kv, id)?, Some(Tombstone::Completed { .. }));
        if !is_sent {
            unsent.push((mail.name.clone(), id));
        }
    }
    Ok(unsent)
}
