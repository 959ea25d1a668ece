//! Running totals of what one command changes in the mail of one domain. [`Books::close`] writes them to the counts,
//! the usage and the fates, once for all messages.

use holdfast_mail::{Domain, Timestamp};

use super::counts::{self, Change};
use crate::customers::notice::announce::{self, Undelivered};
use crate::customers::usage;
use crate::customers::usage::apply::Movement;
use crate::mail::domain::host;
use crate::mail::{fate, outage};
use crate::{FateCounts, KvError, Policy, Seq, Tx, query, row, tables};

pub(crate) struct Books<'a> {
    pub(crate) domain: &'a Domain,
    /// The domain whose finished mail and usage include this one's: itself, or the parent of a host.
    pub(crate) owner: Domain,
    pub(crate) now: Timestamp,
    pub(crate) level: u32,
    pub(crate) policy: Policy,
    /// The host of the primary, for notifications.
    pub(crate) remote: String,
    pub(crate) in_domain: Change,
    pub(crate) total: Change,
    /// Messages that entered or left the domain's queues, each with its length.
    pub(crate) messages: Vec<(Movement, u64)>,
    /// Messages that left the queues, each with the position of the command that had accepted or redelivered it.
    pub(crate) left: Vec<(Seq, Movement)>,
    pub(crate) fates: FateCounts,
    pub(crate) undelivered: Undelivered,
}

impl<'a> Books<'a> {
    pub(crate) fn open(tx: &Tx<'_>, domain: &'a Domain) -> Result<Self, KvError> {
        Ok(Self {
            domain,
            owner: host::parent_domain(tx.kv, domain)?.unwrap_or_else(|| domain.clone()),
            now: tx.now,
            level: query::level(tx.kv)?,
            policy: query::policy(tx.kv, domain)?,
            remote: query::domain(tx.kv, domain)?.map_or(String::new(), |it| it.primary.host),
            in_domain: Change::default(),
            total: Change::default(),
            messages: Vec::new(),
            left: Vec::new(),
            fates: FateCounts::default(),
            undelivered: Undelivered::default(),
        })
    }

    pub(crate) fn close(self, tx: &mut Tx<'_>) -> Result<(), KvError> {
        counts::change_domain(tx, self.domain, self.in_domain, &self.messages)?;
        counts::change(tx.kv, tables::TOTAL, self.total)?;
        count_fates(tx, &self.owner, self.fates)?;
        outage::apply::count(tx, self.domain, &self.left)?;
        // A delivery has ended any stall already.
        if self.fates.delivered == 0 {
            outage::stall::end_if_empty(tx, self.domain)?;
        }
        announce::count(tx, &self.owner, self.undelivered)
    }
}

/// Adds to the fates of the domain's month, and to those of the cluster.
pub(crate) fn count_fates(
    tx: &mut Tx<'_>,
    owner: &Domain,
    fates: FateCounts,
) -> Result<(), KvError> {
    if fates == FateCounts::default() {
        return Ok(());
    }
    let all = fate::sum(query::fates(tx.kv)?, fates);
    row::put(tx.kv, tables::FATES, &all);
    usage::apply::count_fates(tx, owner, fates)
}
