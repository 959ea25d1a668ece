//! What one command changes in the mail of one domain. Counts, usage and fates are written once, at its end.

use holdfast_mail::Domain;

use super::announce::{self, Undelivered};
use super::counts::{self, Change};
use super::usage::{self, Movement};
use super::{Logged, outage};
use crate::{FateCounts, Kv, KvError, KvRead, Policy, Seq, fate, host, level, query, row, tables};

pub(super) struct Books<'a> {
    pub(super) domain: &'a Domain,
    /// The domain whose finished mail and usage include this one's: itself, or the parent of a host.
    pub(super) owner: Domain,
    pub(super) when: Logged,
    /// The position of the command.
    pub(super) seq: Seq,
    /// The feature level of the cluster.
    pub(super) level: u32,
    pub(super) policy: Policy,
    /// The host of the primary, for notifications.
    pub(super) remote: String,
    pub(super) in_domain: Change,
    pub(super) total: Change,
    /// Messages that came or went, each with its length.
    pub(super) messages: Vec<(Movement, u64)>,
    /// Messages that went, each with the position of the command that brought it, or brought it back.
    pub(super) left: Vec<(Seq, Movement)>,
    pub(super) fates: FateCounts,
    pub(super) undelivered: Undelivered,
}

impl<'a> Books<'a> {
    pub(super) fn open(
        kv: &dyn KvRead,
        when: Logged,
        seq: Seq,
        domain: &'a Domain,
    ) -> Result<Self, KvError> {
        Ok(Self {
            domain,
            owner: host::parent_domain(kv, domain)?.unwrap_or_else(|| domain.clone()),
            when,
            seq,
            level: query::level(kv)?,
            policy: query::policy(kv, domain)?,
            remote: query::domain(kv, domain)?.map_or(String::new(), |it| it.primary.host),
            in_domain: Change::default(),
            total: Change::default(),
            messages: Vec::new(),
            left: Vec::new(),
            fates: FateCounts::default(),
            undelivered: Undelivered::default(),
        })
    }

    pub(super) fn has_fates(&self) -> bool {
        self.level >= level::FATES
    }

    pub(super) fn close(self, kv: &mut dyn Kv) -> Result<(), KvError> {
        counts::change_domain(kv, self.when, self.domain, self.in_domain, &self.messages)?;
        counts::change(kv, tables::TOTAL, self.total)?;
        if self.has_fates() {
            count_fates(kv, self.when, &self.owner, self.fates)?;
        }
        if self.level >= level::EVENTS {
            outage::count(kv, self.domain, &self.left)?;
            announce::count(kv, self.when, &self.owner, self.undelivered)?;
        }
        Ok(())
    }
}

/// Adds to the fates of the domain's month, and to those of the cluster.
pub(super) fn count_fates(
    kv: &mut dyn Kv,
    when: Logged,
    owner: &Domain,
    fates: FateCounts,
) -> Result<(), KvError> {
    if fates == FateCounts::default() {
        return Ok(());
    }
    let all = fate::sum(query::fates(kv)?, fates);
    row::put(kv, tables::FATES, &all);
    usage::count_fates(kv, when, owner, fates)
}
