//! Decides whether refused bounces are a problem of the cluster. One row has the answers to the latest bounces.
//!
//! Some receivers refuse every bounce, and a stranger can run such receivers. So the row has one answer for each domain,
//! and one for each client that sent the bounced mail. The refusals must also be a share of all answers, unless they are
//! known not to be a stranger's work: then they have no client. The row changes nothing about any mail.

use std::cmp::Reverse;
use std::time::Duration;

use holdfast_mail::{Envelope, Timestamp};
use holdfast_proto::ledger::{BounceAnswer, BounceAnswersRow, ReportRow};

use super::pending_dsn::is_unproven;
use crate::row::unreadable;
use crate::{
    Kv, KvError, KvRead, REPORT_KEPT, Refusal, Reply, Seq, query, refuse, row, tables, wire,
};

const ANSWERS_MAX: usize = 64;

/// The domain and the reply codes of one answer.
const TEXT_BYTES_MAX: usize = 300;

/// There is a problem if so many receivers refuse, and at least one in [`SHARE`].
const REFUSALS_MIN: usize = 3;
const SHARE: usize = 5;

/// The problem ends after this time without a refusal. A queued bounce is tried more often.
const QUIET_TIME: Duration = Duration::from_secs(24 * 3600);

/// The refusals, if they are a problem of the cluster. That of the latest bounce is first.
pub fn refused_bounces(kv: &dyn KvRead, now: Timestamp) -> Result<Vec<BounceAnswer>, KvError> {
    let mut answers = bounce_answers(kv, now)?;
    let all = answers.len();
    answers.retain(|it| it.is_refused);
    let is_recent = |it: &BounceAnswer| now.since(Timestamp(it.at_ms)) < QUIET_TIME;
    let are_many = answers.len() >= REFUSALS_MIN.max(all.div_ceil(SHARE))
        || answers.iter().filter(|it| it.client == 0).count() >= REFUSALS_MIN;
    if !are_many || !answers.iter().any(is_recent) {
        answers.clear();
    }
    Ok(answers)
}

pub fn bounce_answers(kv: &dyn KvRead, now: Timestamp) -> Result<Vec<BounceAnswer>, KvError> {
    let BounceAnswersRow { mut answers } =
        row::get(kv, tables::BOUNCE_ANSWERS)?.unwrap_or_default();
    answers.retain(|it| now.since(Timestamp(it.at_ms)) < REPORT_KEPT);
    Ok(answers)
}

/// The message that a queued bounce is about, if it is still kept and its sender is authenticated.
pub fn authenticated_original(kv: &dyn KvRead, bounce: Seq) -> Result<Option<Envelope>, KvError> {
    let key = tables::report(bounce);
    let report: ReportRow = row::get(kv, &key)?.unwrap_or_default();
    let Some(about) = report.about.first() else {
        return Ok(None);
    };
    let id = wire::message_id(&about.message).map_err(|e| unreadable(&key, e))?;
    Ok(query::envelope(kv, id)?.filter(|it| !is_unproven(it)))
}

pub(crate) fn note(kv: &mut dyn Kv, new: BounceAnswer) -> Result<Reply, KvError> {
    if new.domain.len() + new.codes.len() > TEXT_BYTES_MAX {
        return refuse(Refusal::Malformed);
    }
    let mut answers = bounce_answers(kv, Timestamp(new.at_ms))?;
    answers.retain(|it| it.domain != new.domain && (new.client == 0 || it.client != new.client));
    answers.push(new);
    // Only refused bounces are tried again. In the order of the attempts, they would fill the row.
    answers.sort_by_key(|it| Reverse(it.bounce));
    answers.truncate(ANSWERS_MAX);
    row::put(kv, tables::BOUNCE_ANSWERS, &BounceAnswersRow { answers });
    Ok(Reply::Done)
}

pub(crate) fn sweep(kv: &mut dyn Kv, now: Timestamp) -> Result<(), KvError> {
    if row::exists(kv, tables::BOUNCE_ANSWERS)? && bounce_answers(kv, now)?.is_empty() {
        kv.delete(tables::BOUNCE_ANSWERS);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryKv;

    /// How many refusals are a problem after 1,000 bounces to different receivers, and a retry of each refused one.
    fn problem_if_refused_by_one_in(receivers: u64, has_spf: bool) -> usize {
        let mut kv = MemoryKv::new();
        let is_refused = |bounce: &u64| bounce.is_multiple_of(receivers);
        for bounce in (0..1000).chain((0..1000).filter(is_refused)) {
            let answer = BounceAnswer {
                bounce,
                domain: format!("d{bounce}.example"),
                client: if has_spf { bounce as u32 + 1 } else { 0 },
                is_refused: is_refused(&bounce),
                ..BounceAnswer::default()
            };
            note(&mut kv, answer).unwrap();
        }
        assert_eq!(
            bounce_answers(&kv, Timestamp(0)).unwrap().len(),
            ANSWERS_MAX
        );
        refused_bounces(&kv, Timestamp(0)).unwrap().len()
    }

    #[test]
    fn a_large_cluster_always_meets_some_receivers_that_refuse_bounces() {
        let problems = [10, 4, 1].map(|it| problem_if_refused_by_one_in(it, true));
        assert_eq!(problems, [0, 16, 64]);
        assert_eq!(problem_if_refused_by_one_in(10, false), 6);
    }
}
