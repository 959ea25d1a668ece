//! The problems of a domain's open mail. `transport/src/primary/real_mail/` says which replies are worth one.

use std::time::Duration;

use holdfast_ledger::query::{self, Reach};
use holdfast_ledger::{Command, KvError, Policy, Probation};
use holdfast_mail::answer::Demand;
use holdfast_mail::checkup::Leaves;
use holdfast_mail::{Domain, Timestamp, mutant};
use holdfast_transport::primary::health;
use holdfast_transport::primary::real_mail::{Holdup, RealMail, RefusedShare, WaitingMessage};

use super::backlog::{self, Expiring};
use super::{DomainState, Kind, Progress, QUEUED_AFTER, STALLED_AFTER, States, stall};
use crate::domains::explain;

/// Mail moves if the primary has accepted some within this time.
const MOVING_WITHIN: Duration = Duration::from_secs(30);

impl States<'_> {
    pub(super) fn open_mail(
        &self,
        domain: &Domain,
        policy: &Policy,
        reach: Option<&Reach>,
        state: &mut DomainState,
    ) -> Result<(), KvError> {
        let view = self.view;
        let real_mail = RealMail::with_policy(view, domain, *policy, self.now)?;
        self.queue(domain, policy, reach, &real_mail, state)?;
        if let Some(soon) = backlog::expiring(view, domain, self.now)? {
            state.add(None, Kind::Expiring(soon));
        }
        if let Some(first) = query::oldest_on_hold(view, domain)? {
            state.add(Some(first.message.at()), Kind::OnHold);
        }
        if let Some(refusals) = real_mail.spf_only_refusals()? {
            state.keep_commands.extend(refusals.keep_command);
            if !state.has(|kind| matches!(kind, Kind::RefusesNodes { .. })) {
                let (demand, reply) = (Demand::SenderPolicy, refusals.reply);
                state.add(None, Kind::RefusesNodes { demand, reply });
            }
        }
        state.refused_share = real_mail.refused_share()?;
        if let Some(since) = self.refusing_since(
            domain,
            policy,
            state.refused_share.as_ref(),
            &mut state.keep_commands,
        )? {
            let is_retried = policy.probation != Probation::Endless;
            state.add(Some(since), Kind::Refused { is_retried });
        }
        Ok(())
    }

    /// Adds the size of the queue, and a problem if the queued mail is not being delivered.
    fn queue(
        &self,
        domain: &Domain,
        policy: &Policy,
        reach: Option<&Reach>,
        real_mail: &RealMail<'_>,
        state: &mut DomainState,
    ) -> Result<(), KvError> {
        let (view, now) = (self.view, self.now);
        let Some(first) = query::queued(view, domain, None, 1)?.pop() else {
            return Ok(());
        };
        (state.queued, state.oldest) = (query::pending(view, domain)?, Some(first.message.at()));
        let at_risk = real_mail.at_risk().next().transpose()?;
        state.oldest_at_risk = at_risk.as_ref().map(|it| it.row.message.at());
        if policy.stop.is_some() {
            return Ok(());
        }
        if at_risk
            .as_ref()
            .is_some_and(|it| it.holdup != Holdup::Untried)
            && let Some((demand, reply)) = explain::demand_in(real_mail, view, domain)?
            && explain::is_firm(demand, &reply)
        {
            state.add(None, Kind::RefusesNodes { demand, reply });
            return Ok(());
        }
        if reach.is_some_and(|it| it.down.is_some()) {
            return Ok(());
        }
        let health = query::health(view, domain)?;
        state.is_moving = health.taken > 0 && now.since(health.last) < MOVING_WITHIN;
        if state.is_moving {
            let last = query::outages(view, domain)?.pop();
            state.progress = last
                .filter(|it| first.seq <= it.last_seq)
                .and_then(|outage| {
                    Some(Progress {
                        since: outage.until?,
                        delivered: outage.delivered,
                        all: outage.messages(),
                    })
                });
        }
        // A short interruption does not restart this timer. Otherwise a flapping primary would never count as stalled.
        let quiet_since =
            (health.last.max(policy.resumed_at)).max(real_mail.back_at.unwrap_or_default());
        if now.since(quiet_since) >= STALLED_AFTER
            && health::leaves(policy) == Leaves::Delivered
            && let Some(stall) = stall::evidence(real_mail, now)?
        {
            state.add(
                Some(stall.since.max(quiet_since)),
                Kind::Stalled { reply: stall.reply },
            );
        } else if let Some(mail) = at_risk.filter(|it| self.is_waiting(it, state)) {
            let reply = mail.row.last_reply;
            state.add(Some(mail.row.message.at()), Kind::Waiting { reply });
        }
        Ok(())
    }

    fn is_waiting(&self, mail: &WaitingMessage, state: &DomainState) -> bool {
        let age = self.now.since(mail.row.message.at());
        match mail.holdup {
            Holdup::Untried => !state.is_moving && age >= QUEUED_AFTER,
            // It may be greylisted, also after a refusal.
            Holdup::Deferred(_) if age < STALLED_AFTER || mail.row.was_refused => false,
            // Other mail may move while the oldest is deferred. That is normal for a moment after an outage.
            _ => state
                .progress
                .is_none_or(|it| self.now.since(it.since) >= STALLED_AFTER),
        }
    }

    /// Since when people should look at the mail that the primary refuses. Adds the command that keeps this mail.
    fn refusing_since(
        &self,
        domain: &Domain,
        policy: &Policy,
        share: Option<&RefusedShare>,
        keep_commands: &mut Vec<Command>,
    ) -> Result<Option<Timestamp>, KvError> {
        keep_commands.extend(share.and_then(|it| it.keep_command.clone()));
        if !(policy.probation == Probation::Endless || mutant("each-refusal-is-an-alarm")) {
            return Ok(share.map(|it| it.backlog_ended_at.unwrap_or(it.since)));
        }
        let refused = query::refused(self.view, domain, 1)?.pop();
        // All of it may be queued for its next try.
        let queued = query::queued(self.view, domain, None, 1)?.pop();
        Ok(refused
            .or(queued.filter(|row| row.is_refused))
            .map(|row| row.message.at()))
    }

    /// Adds the problems of mail for subdomains, each of which has its own queue.
    pub(super) fn mail_of_hosts(
        &mut self,
        domain: &Domain,
        policy: &Policy,
        state: &mut DomainState,
    ) -> Result<(), KvError> {
        let mut waiting = Vec::new();
        let mut expiring = None;
        for host in self.hosts.below(self.view, domain)?.to_vec() {
            expiring = expiring
                .into_iter()
                .chain(backlog::expiring(self.view, &host, self.now)?)
                .min_by_key(|it: &Expiring| it.first);
            let real_mail = RealMail::read(self.view, &host, self.now)?;
            let queued = real_mail.at_risk().next().transpose()?;
            let queued = queued.map(|it| it.row.message.at());
            state.oldest_at_risk = state.oldest_at_risk.into_iter().chain(queued).min();
            let share = real_mail.refused_share()?;
            let spf_only = real_mail.spf_only_refusals()?;
            let refused =
                self.refusing_since(&host, policy, share.as_ref(), &mut state.keep_commands)?;
            let on_hold = query::oldest_on_hold(self.view, &host)?;
            let first = (queued.or(refused))
                .or(spf_only.as_ref().map(|it| it.since))
                .or(on_hold.map(|row| row.message.at()));
            (state.keep_commands).extend(spf_only.and_then(|it| it.keep_command));
            waiting.extend(first.map(|since| (since, host)));
        }
        if let Some(soon) = expiring.filter(|_| state.expiring().is_none()) {
            state.add(None, Kind::Expiring(soon));
        }
        let oldest = waiting.into_iter().min();
        if let Some((since, host)) =
            oldest.filter(|(since, _)| self.now.since(*since) >= QUEUED_AFTER)
        {
            state.add(Some(since), Kind::HostWaiting { host });
        }
        Ok(())
    }
}
