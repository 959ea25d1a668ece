//! A survey is a snapshot of the states of all domains.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::{KvError, KvRead, ReadAhead, query};
use holdfast_mail::{Domain, Timestamp};

use super::News;
use crate::domains::state::{Colour, DomainState, Kind, PROTECTED, Service, States};

/// So many domains are read in a few milliseconds.
const FEW: usize = 100;

#[derive(Debug, Default)]
pub struct Survey {
    /// Numbers of domains, by the word of their state.
    pub states: BTreeMap<&'static str, u64>,
    /// The unprotected domains, including those that have a graver problem.
    pub unprotected: u64,
    /// Of the unprotected ones, those that were protected before.
    pub lost: u64,
    pub unchecked: u64,
    /// Orders whose DNS does not prove the owner yet.
    pub unproven: u64,
    /// When the oldest queued message came, without the mail that working primaries refuse or defer as routine.
    pub oldest_at_risk: Option<Timestamp>,
    /// All domains and orders, sorted by name.
    pub domains: Vec<Surveyed>,
    /// The plans that these domains are on.
    pub plans: BTreeSet<Arc<str>>,
    pub at: Timestamp,
    pub(super) took: Duration,
}

/// What a list shows of a domain. With its name, it needs about 80 bytes.
#[derive(Debug)]
pub struct Surveyed {
    pub name: Domain,
    pub colour: Colour,
    pub plan: Option<Arc<str>>,
    pub queued: u64,
    /// Its MX records list some of its hosts, but not all.
    pub lacks_mx_hosts: bool,
    /// A bit for each of [`words`] that the state matches.
    matches: u64,
}

/// A colour, or the word of a state.
#[derive(Clone, Copy)]
pub struct StateFilter(usize);

/// All words that a state can match, the problems first.
fn words() -> impl Iterator<Item = &'static str> {
    let problems = Kind::WORDS.iter().map(|(word, _)| *word);
    problems
        .chain(Colour::ALL.map(Colour::word))
        .chain([PROTECTED])
}

impl StateFilter {
    pub fn parse(word: &str) -> Option<Self> {
        words().position(|known| known == word).map(Self)
    }
}

impl Surveyed {
    pub fn new(name: Domain, state: &DomainState, plan: Option<Arc<str>>) -> Self {
        let bits = words().enumerate();
        let bits = bits.map(|(at, word)| u64::from(state.matches(word)) << at);
        Self {
            name,
            colour: state.colour(),
            plan,
            queued: state.queued,
            lacks_mx_hosts: state.mx.is_partial(),
            matches: bits.sum(),
        }
    }

    pub fn matches(&self, filter: StateFilter) -> bool {
        self.matches & (1 << filter.0) != 0
    }

    /// The gravest first.
    pub fn problems(&self) -> impl Iterator<Item = (&'static str, Colour)> {
        let all = Kind::WORDS.into_iter().enumerate();
        all.filter_map(|(at, problem)| self.matches(StateFilter(at)).then_some(problem))
    }
}

pub(super) fn is_small(view: &dyn KvRead) -> Result<bool, KvError> {
    Ok(query::domains(view, None, FEW)?.len() < FEW)
}

impl Survey {
    pub(super) fn take(
        view: &dyn KvRead,
        service: &Service,
        now: Timestamp,
        mut news: Option<&mut News>,
    ) -> Result<Self, KvError> {
        let began = Instant::now();
        let mut survey = Self::default();
        let view = &ReadAhead::new(view);
        let mut states = States::new(view, service, now);
        for record in query::all_domains(view) {
            let domain = record?.name;
            if domain.as_str() == DRILL_DOMAIN {
                continue;
            }
            let state = states.for_domain(&domain)?;
            survey.oldest_at_risk = survey
                .oldest_at_risk
                .into_iter()
                .chain(state.oldest_at_risk)
                .min();
            for problem in &state.problems {
                match problem.kind {
                    Kind::Unprotected { was_protected, .. } => {
                        survey.unprotected += 1;
                        survey.lost += u64::from(was_protected);
                    }
                    Kind::Unchecked { .. } | Kind::PrimaryUnchecked => survey.unchecked += 1,
                    _ => {}
                }
            }
            if let Some(news) = &mut news {
                news.look_at(view, &domain, &state, now)?;
            }
            let plan = query::subscription(view, &domain)?.map(|(plan, _)| plan);
            survey.add(domain, &state, plan.as_deref());
        }
        survey.add_orders(view, &mut states)?;
        (survey.at, survey.took) = (now, began.elapsed());
        Ok(survey)
    }

    fn add_orders(&mut self, view: &dyn KvRead, states: &mut States<'_>) -> Result<(), KvError> {
        for order in query::all(view, query::orders, |it| it.name.clone()) {
            let order = order?;
            let state = states.for_domain(&order.name)?;
            self.unproven += 1;
            self.add(order.name, &state, Some(&order.terms.plan));
        }
        if self.unproven > 0 {
            self.domains.sort_by(|a, b| a.name.cmp(&b.name));
        }
        Ok(())
    }

    fn add(&mut self, name: Domain, state: &DomainState, plan: Option<&str>) {
        *self.states.entry(state.word()).or_default() += 1;
        let plan = plan.filter(|plan| !plan.is_empty()).map(|plan| {
            let shared = self.plans.get(plan).cloned().unwrap_or_else(|| plan.into());
            self.plans.insert(Arc::clone(&shared));
            shared
        });
        self.domains.push(Surveyed::new(name, state, plan));
    }
}
