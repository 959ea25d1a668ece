//! One look at the states of all domains.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_ledger::drill::DRILL_DOMAIN;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Timestamp;

use super::News;
use crate::domains;
use crate::domains::state::{Kind, Service, States};

/// So many domains are read in a few milliseconds.
const FEW: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// Numbers of domains, by the word of their state.
    pub(crate) states: BTreeMap<&'static str, u64>,
    /// These count also if the domain has a graver problem.
    pub(crate) unprotected: u64,
    /// Of the unprotected ones, those that were protected before.
    pub(crate) lost: u64,
    pub(crate) unchecked: u64,
    pub(super) took: Duration,
}

pub(super) fn is_small(view: &dyn KvRead) -> Result<bool, KvError> {
    Ok(query::domains(view, None, FEW)?.len() < FEW)
}

impl Survey {
    pub(super) fn of(
        view: &dyn KvRead,
        service: &Service,
        now: Timestamp,
        mut news: Option<&mut News>,
    ) -> Result<Self, KvError> {
        let (began, mut survey) = (Instant::now(), Self::default());
        let mut states = States::new(view, service, now);
        for record in domains::all(view) {
            let domain = record?.name;
            if domain.as_str() == DRILL_DOMAIN {
                continue;
            }
            let state = states.of(&domain)?;
            *survey.states.entry(state.word()).or_default() += 1;
            for problem in &state.problems {
                match problem.kind {
                    Kind::Unprotected { was_protected, .. } => {
                        survey.unprotected += 1;
                        survey.lost += u64::from(was_protected);
                    }
                    Kind::Unchecked { .. } => survey.unchecked += 1,
                    _ => {}
                }
            }
            if let Some(news) = &mut news {
                news.look_at(view, &domain, &state, now)?;
            }
        }
        survey.took = began.elapsed();
        Ok(survey)
    }
}
