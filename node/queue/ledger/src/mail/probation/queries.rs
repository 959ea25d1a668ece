//! What is known about a primary's answers.

use holdfast_mail::Domain;

use super::health;
use crate::{AnswerLog, KvError, KvRead, PrimaryHealth, query};

/// How the domain's primary has accepted mail recently.
pub fn health(kv: &dyn KvRead, domain: &Domain) -> Result<PrimaryHealth, KvError> {
    Ok(PrimaryHealth::from(&health::read(kv, domain)?))
}

pub fn answer_log(kv: &dyn KvRead, domain: &Domain) -> Result<AnswerLog, KvError> {
    Ok(AnswerLog::from_row(
        health::read(kv, domain)?,
        query::now(kv)?,
    ))
}
