//! What domains used in a month.

use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::{KvError, KvRead, Month, USAGE_MONTHS, Usage, query};
use holdfast_mail::Domain;

use crate::Error;

/// Parses a month for which usage is stored, and says whether it is over. An empty text means this month.
pub fn month(view: &dyn KvRead, text: &str) -> Result<(Month, bool), Error> {
    let now = Month::containing(query::now(view)?);
    let month = match text {
        "" => now,
        text => text
            .parse()
            .map_err(|why| Error::wrong(format!("{text:?} is {why}")))?,
    };
    if month > now {
        return Err(Error::wrong(format!(
            "{month} has not begun: for the cluster it is {now}"
        )));
    }
    if month.is_over_long_ago(now) {
        return Err(Error::wrong(format!(
            "usage is kept for {USAGE_MONTHS} months, and that of {month} is gone"
        )));
    }
    Ok((month, month < now))
}

/// The next usage rows by domain name, also of removed domains. The page exceeds `limit` only to complete its last
/// domain.
pub fn page(
    view: &dyn KvRead,
    month: Month,
    mut after: Option<Domain>,
    limit: usize,
) -> Result<Vec<Usage>, KvError> {
    let mut found = Vec::new();
    while found.len() < limit {
        let mut domains = query::used_domains(view, month, after.as_ref(), limit - found.len())?;
        // The messages of drills are no customer's.
        for domain in domains.iter().filter(|it| it.as_str() != DRILL_DOMAIN) {
            found.extend(query::usage(view, domain, month)?);
            if found.len() >= limit {
                break;
            }
        }
        after = domains.pop();
        if after.is_none() {
            break;
        }
    }
    Ok(found)
}
