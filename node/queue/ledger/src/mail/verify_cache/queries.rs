//! What the cached answers say about recipients.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::query::{listed_name, policy};
use crate::{
    CachedAnswer, KvError, KvRead, RecipientStatus, SWEEP_ANSWERS_MAX, query, row, tables,
};

/// The primary's answer about a name, if it was asked. The empty name has the answer about a name that does not
/// exist.
pub fn cached_answer(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
) -> Result<Option<CachedAnswer>, KvError> {
    let key = tables::cached_answer(domain, &listed_name(name));
    let all = of_domain(kv, domain)?;
    let row = if name.is_empty() {
        all.anyone
    } else {
        row::get(kv, &key)?.filter(|answer| is_valid(answer, &all))
    };
    Ok(row.map(CachedAnswer::from_row))
}

/// All names that the primary was asked about, with its answers.
pub fn cached_answers(
    kv: &dyn KvRead,
    domain: &Domain,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<(String, CachedAnswer)>, KvError> {
    let prefix = tables::of_domain(tables::VERIFY_CACHE, domain);
    let from = tables::after(tables::cached_answer(domain, after.unwrap_or_default()));
    let all = of_domain(kv, domain)?;
    let mut found = Vec::new();
    for stored in row::stream(kv, prefix, from, usize::MAX) {
        if found.len() >= limit {
            break;
        }
        let (key, value) = stored?;
        let answer = row::decode(&key, &value)?;
        if is_valid(&answer, &all) {
            let (_, name) = tables::domain_and_name(&key)?;
            found.push((name.to_owned(), CachedAnswer::from_row(answer)));
        }
    }
    Ok(found)
}

/// Whether one ForgetAnswers deletes only a part of the domain's answers.
pub fn has_many_cached_answers(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(of_domain(kv, domain)?.names > SWEEP_ANSWERS_MAX as u64)
}

fn of_domain(kv: &dyn KvRead, domain: &Domain) -> Result<proto::VerifyCacheRow, KvError> {
    Ok(row::get(kv, &tables::cached_answer(domain, ""))?.unwrap_or_default())
}

/// A negative answer of a former primary does not count.
fn is_valid(answer: &proto::CachedAnswerRow, all: &proto::VerifyCacheRow) -> bool {
    answer.takes || answer.at_ms >= all.negative_from_ms
}

/// What to do with a recipient of a domain with address verification. If the primary accepts a name that does not
/// exist, it accepts all names, so its positive answers mean nothing. It is never asked about postmaster, nor during a
/// pause, when it may lack mailboxes.
pub fn recipient_status(
    kv: &dyn KvRead,
    domain: &Domain,
    local: &str,
    now: Timestamp,
) -> Result<RecipientStatus, KvError> {
    let policy = policy(kv, domain)?;
    if !policy.verify || policy.stop.is_some() || local.eq_ignore_ascii_case("postmaster") {
        return Ok(RecipientStatus::Taken);
    }
    let anyone = cached_answer(kv, domain, "")?.filter(|anyone| anyone.takes);
    let of_name = cached_answer(kv, domain, local)?;
    let status = |answer: Option<CachedAnswer>| {
        answer.map_or(RecipientStatus::Unknown, |answer| {
            answer.status(&policy, now)
        })
    };
    Ok(match (status(anyone), status(of_name)) {
        (RecipientStatus::Taken, _) => RecipientStatus::Taken,
        (RecipientStatus::TakenUnlessRefused, RecipientStatus::Unknown) => {
            RecipientStatus::TakenUnlessRefused
        }
        (_, of_name) => of_name,
    })
}

/// Whether Sweep has checked only a part of the cached answers. The next one goes on there.
pub fn is_sweeping_answers(kv: &dyn KvRead) -> Result<bool, KvError> {
    Ok(row::exists(kv, tables::VERIFY_CACHE)? && !query::is_rehearsal(kv)?)
}
