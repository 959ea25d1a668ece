//! Narrows a search of much open mail down to a few positions.
//!
//! The queues are sorted by domain, and the envelopes by time. So a walk through the queues looks up each envelope
//! alone, which costs much more than reading it in a scan of all envelopes. A search therefore begins with such a
//! scan. If many envelopes fit, the scan is given up, because the walk then fills its pages soon.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};

use holdfast_ledger::{KvError, KvRead, Metered, Seq, query};
use holdfast_mail::{Domain, MessageId};

use super::{LOOKED_AT_MAX, MailFilter, MailPage, Search, State};

/// The scan is given up after so many envelopes that fit.
const FITTING_MAX: usize = 1000;

/// The scan reads all envelopes of the cluster. That pays if the search is about one in so many of them.
const SHARE_MIN: u64 = 8;

/// A scan of all envelopes, which goes on in parts.
#[derive(Clone, Debug, Default)]
pub(super) struct Scan {
    after: Option<MessageId>,
    fitting: usize,
    candidates: Candidates,
    looked_at: u64,
}

pub(super) enum Progress {
    Running(Scan),
    Done(Candidates),
    GivenUp,
}

/// The only positions at which open mail can fit the search.
#[derive(Clone, Debug, Default)]
pub(super) struct Candidates(BTreeSet<(Domain, Seq)>);

impl Scan {
    pub(super) fn pays(
        view: &dyn KvRead,
        filter: &MailFilter,
        only: Option<&Domain>,
    ) -> Result<bool, KvError> {
        if !filter.has_envelope_condition() {
            return Ok(false);
        }
        let open = query::total(view)?.messages;
        let searched = only.map_or(Ok(open), |it| Ok(query::counts(view, it)?.messages))?;
        let finished = query::finished_total(view)?;
        let finished: u64 = (State::FINISHED.iter().map(|it| it.messages(&finished))).sum();
        Ok(searched > LOOKED_AT_MAX as u64 && searched * SHARE_MIN >= open + finished)
    }

    /// Reads the next part. Returns how many envelopes of open mail the scan has read so far too.
    pub(super) fn step(
        mut self,
        view: &dyn KvRead,
        search: &Search,
        only: Option<&Domain>,
    ) -> Result<(Progress, u64), KvError> {
        let (mut heads, next) = query::envelope_heads(view, self.after, LOOKED_AT_MAX)?;
        self.looked_at += heads.len() as u64;
        // The progress shows how many envelopes fit, so a hidden subject must not count here either.
        for summary in heads.iter_mut().filter_map(|head| head.summary.as_mut()) {
            search.rights.hide_subject(summary);
        }
        for head in heads.iter().filter(|head| search.filter.may_fit(head)) {
            self.fitting += 1;
            if self.fitting > FITTING_MAX {
                return Ok((Progress::GivenUp, 0));
            }
            let Some((seq, envelope)) = query::message(view, head.id)? else {
                continue;
            };
            let domains = envelope.domains().into_iter();
            let domains = domains.filter(|domain| only.is_none_or(|only| only == domain));
            (self.candidates.0).extend(domains.map(|domain| (domain, seq)));
        }
        let looked_at = self.looked_at;
        self.after = next;
        Ok(match next {
            Some(_) => (Progress::Running(self), looked_at),
            None => (Progress::Done(self.candidates), looked_at),
        })
    }
}

impl Candidates {
    pub(super) fn domain_after(&self, domain: Option<Domain>) -> Option<Domain> {
        let start = domain.map_or(Unbounded, |domain| Excluded((domain, Seq(u64::MAX))));
        let next = self.0.range((start, Unbounded)).next();
        next.map(|(domain, _)| domain.clone())
    }

    /// Does what [`Search::oldest`] does for open mail, and reads only the candidates.
    pub(super) fn page(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
        search: &Search,
        mut after: Option<Seq>,
        limit: usize,
    ) -> Result<MailPage, KvError> {
        let position = |seq| (domain.clone(), seq);
        let start = after.map_or(Included(position(Seq(0))), |it| Excluded(position(it)));
        let mut page = MailPage::default();
        let batch = Metered::new(view);
        for (_, seq) in self.0.range((start, Included(position(Seq(u64::MAX))))) {
            if page.rows.len() >= limit || batch.is_full() {
                page.next = after;
                break;
            }
            after = Some(*seq);
            let rows = search.rows_at(&batch, domain, *seq)?.into_iter();
            page.rows.extend(rows.filter(|it| !it.state.is_finished()));
        }
        Ok(page)
    }
}
