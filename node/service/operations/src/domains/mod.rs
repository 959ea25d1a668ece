//! Operations on customers' domains: settings, recipients, state, DNS checks, and the set-up of their servers.

pub(crate) mod awaited;
pub mod change;
pub mod check;
pub mod contract;
pub mod explain;
pub mod lifetime;
pub mod names;
pub mod recipient_source;
pub mod recipients;
pub mod route;
pub mod settings;
pub mod setup;
pub mod state;
pub mod summary;
pub mod test_message;

use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead};

const PAGE: usize = 256;

/// All configured domains by name. The iterator ends with the first error.
pub fn all(view: &dyn KvRead) -> impl Iterator<Item = Result<DomainRecord, KvError>> {
    let mut next = Some(None);
    let pages = std::iter::from_fn(move || {
        let page = query::domains(view, next.take()?.as_ref(), PAGE);
        let last = page.as_ref().ok().and_then(|page| page.get(PAGE - 1));
        next = last.map(|record| Some(record.name.clone()));
        Some(page)
    });
    pages.flat_map(|page| match page {
        Ok(page) => page.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    })
}
