//! Iterators over lists that come in pages. They read one state, and an error is their last item.

use holdfast_mail::BodyRef;

use crate::query::{self, DomainRecord, QueueEntry};
use crate::{KvError, KvRead, Seq};

/// Rows that are read at once.
const PAGE_MAX: usize = 256;

/// All rows of the list that `read` gives in pages. `position` says where a row is in the list.
pub fn all<T, P>(
    kv: &dyn KvRead,
    read: impl Fn(&dyn KvRead, Option<&P>, usize) -> Result<Vec<T>, KvError>,
    position: impl Fn(&T) -> P,
) -> impl Iterator<Item = Result<T, KvError>> {
    let read = move |after: Option<P>, limit| read(kv, after.as_ref(), limit);
    rows(None, PAGE_MAX, read, position)
}

/// All configured domains, by name.
pub fn all_domains(kv: &dyn KvRead) -> impl Iterator<Item = Result<DomainRecord, KvError>> {
    all(kv, query::domains, |record| record.name.clone())
}

/// The bodies of all messages, by id.
pub fn all_bodies(kv: &dyn KvRead) -> impl Iterator<Item = Result<BodyRef, KvError>> {
    let read = move |after, limit| query::bodies(kv, after, limit);
    rows(None, PAGE_MAX, read, |body| body.id)
}

/// The rows of a queue after `after`, for a reader that may stop early. `read` gets a position and a limit, as
/// [`query::queued`] does. The first page has one row, and the pages grow.
pub fn in_order(
    after: Option<Seq>,
    read: impl Fn(Option<Seq>, usize) -> Result<Vec<QueueEntry>, KvError>,
) -> impl Iterator<Item = Result<QueueEntry, KvError>> {
    rows(after, 1, read, |row| row.seq)
}

/// A page with fewer rows than its limit is the last one.
fn rows<T, P>(
    mut after: Option<P>,
    first_limit: usize,
    read: impl Fn(Option<P>, usize) -> Result<Vec<T>, KvError>,
    position: impl Fn(&T) -> P,
) -> impl Iterator<Item = Result<T, KvError>> {
    let mut next_limit = Some(first_limit);
    let pages = std::iter::from_fn(move || {
        let limit = next_limit.take()?;
        Some(match read(after.take(), limit) {
            Ok(page) => {
                after = page.last().map(&position);
                next_limit = (page.len() >= limit).then_some(PAGE_MAX.min(4 * limit));
                page.into_iter().map(Ok).collect()
            }
            Err(error) => vec![Err(error)],
        })
    });
    pages.flatten()
}
