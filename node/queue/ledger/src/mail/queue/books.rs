//! What one command changes in the mail of one domain. Counts, usage and fates are written once, at its end.

use holdfast_mail::Domain;

use super::counts::{self, Change};
use crate::apply::Logged;
use crate::customers::notice::announce::{self, Undelivered};
use crate::customers::usage;
use crate::customers::usage::apply::Movement;
use crate::mail::domain::host;
use crate::mail::{fate, outage};
use crate::{FateCounts, Kv, KvError, KvRead, Policy, Seq, level, query, row, tables};

pub(crate) struct Books<'a> {
    pub(crate) domain: &'a Domain,
    /// The domain whose finished mail and usage include this one's: itself, or the parent of a host.
    pub(crate) owner: Domain,
    pub(crate) when: Logged,
    /// The position of the command.
    pub(crate) seq: Seq,
    /// The feature level of the cluster.
    pub(crate) level: u32,
    pub(crate) policy: Policy,
    /// The host of the primary, for notifications.
    pub(crate) remote: String,
    pub(crate) in_domain: Change,
    pub(crate) total: Change,
    /// Messages that came or went, each with its length.
    pub(crate) messages: Vec<(Movement, u64)>,
    /// Messages that went, each with the position of the command that brought it, or brought it back.
    pub(crate) left: Vec<(Seq, Movement)>,
    pub(crate) fates: FateCounts,
    pub(crate) undelivered: Undelivered,
}

impl<'a> Books<'a> {
    pub(crate) fn open(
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

    pub(crate) fn has_fates(&self) -> bool {
        self.level >= level::FATES
    }

    pub(crate) fn close(self, kv: &mut dyn Kv) -> Result<(), KvError> {
        counts::change_domain(kv, self.when, self.domain, self.in_domain, &self.messages)?;
        counts::change(kv, tables::TOTAL, self.total)?;
        if self.has_fates() {
            count_fates(kv, self.when, &self.owner, self.fates)?;
        }
        if self.level >= level::EVENTS {
            outage::apply::count(kv, self.domain, &self.left)?;
            announce::count(kv, self.when, &self.owner, self.undelivered)?;
        }
        Ok(())
    }
}

/// Adds to the fates of the domain's month, and to those of the cluster.
pub(crate) fn count_fates(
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
    usage::apply::count_fates(kv, when, owner, fates)
}
