//! Long answers in pages, because gRPC clients limit the size of a message.

use holdfast_ledger::KvError;
use holdfast_operations::Error;
use holdfast_reports::ResultStream;
use holdfast_system::spawn;
use prost::Message;
use tokio::sync::mpsc;

/// How many pages are buffered for a slow client.
const PAGES_AHEAD: usize = 4;

/// Bytes of the rows of one page. By default, gRPC clients accept 4 MiB.
const PAGE_BYTES: usize = 1 << 20;

/// Sends the rows that `next` reads, until it finds none or the client disconnects.
pub(super) fn send<T, P>(
    mut next: impl FnMut() -> Result<Vec<T>, Error> + Send + 'static,
    page: impl Fn(Vec<T>) -> P + Send + 'static,
) -> ResultStream<P>
where
    T: Message + 'static,
    P: Send + 'static,
{
    let (out, pages) = mpsc::channel(PAGES_AHEAD);
    spawn(async move {
        let error = loop {
            // Reading a page of domains can take long, and must not block the threads that carry mail.
            let read;
            (read, next) = match holdfast_system::blocking(move || (next(), next)).await {
                Ok(returned) => returned,
                Err(error) => break Error::broken(error),
            };
            let rows = match read {
                Ok(rows) if rows.is_empty() => return,
                Ok(rows) => rows,
                Err(error) => break error,
            };
            for rows in paginate(rows) {
                if out.send(Ok(page(rows))).await.is_err() {
                    return;
                }
            }
        };
        let _gone = out.send(Err(error)).await;
    });
    pages
}

/// Sends at least one page. `read` gets a cursor, and returns a page and the next cursor, or `None` after the last
/// page.
pub(super) fn after<K, P>(
    mut read: impl FnMut(Option<K>) -> Result<(P, Option<K>), KvError> + Send + 'static,
) -> ResultStream<P>
where
    K: Send + 'static,
    P: Send + 'static,
{
    let (out, pages) = mpsc::channel(PAGES_AHEAD);
    spawn(async move {
        let mut next = Some(None);
        while let Some(position) = next.take() {
            let page = read(position).map(|(page, last)| {
                next = last.map(Some);
                page
            });
            if out.send(page.map_err(Error::from)).await.is_err() {
                return;
            }
        }
    });
    pages
}

/// Sends rows that are in memory.
pub(super) fn from_rows<T, P>(
    mut rows: Vec<T>,
    page: impl Fn(Vec<T>) -> P + Send + 'static,
) -> ResultStream<P>
where
    T: Message + 'static,
    P: Send + 'static,
{
    send(move || Ok(std::mem::take(&mut rows)), page)
}

/// All rows that `next` reads, for an answer in one piece.
pub(super) fn whole<T>(mut next: impl FnMut() -> Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    let mut all = Vec::new();
    loop {
        match next()? {
            rows if rows.is_empty() => return Ok(all),
            rows => all.extend(rows),
        }
    }
}

/// The rows in order, in pages of [`PAGE_BYTES`]. A longer row has a page of its own.
pub(super) fn paginate<T: Message>(rows: Vec<T>) -> Vec<Vec<T>> {
    let mut pages: Vec<Vec<T>> = Vec::new();
    let mut room = 0;
    for row in rows {
        let bytes = row.encoded_len();
        match pages.last_mut().filter(|_| bytes <= room) {
            Some(page) => page.push(row),
            None => {
                pages.push(vec![row]);
                room = PAGE_BYTES;
            }
        }
        room = room.saturating_sub(bytes);
    }
    pages
}

/// Sends pages that are in memory.
pub(super) fn ready<P>(pages: Vec<P>) -> ResultStream<P> {
    let (out, pieces) = mpsc::channel(pages.len().max(1));
    for page in pages {
        let _has_room = out.try_send(Ok(page));
    }
    pieces
}

#[cfg(test)]
mod tests {
    use holdfast_admin_proto::Account;

    use super::*;

    fn account(bytes: usize) -> Account {
        Account {
            name: "x".repeat(bytes),
            ..Account::default()
        }
    }

    fn sizes(pages: &[Vec<Account>]) -> Vec<usize> {
        pages.iter().map(Vec::len).collect()
    }

    #[test]
    fn a_page_is_as_long_as_any_client_takes_however_long_its_rows_are() {
        let third = PAGE_BYTES / 3 - 10;
        let pages = paginate([third; 7].map(account).to_vec());
        assert_eq!(sizes(&pages), [3, 3, 1]);
        let pages = paginate([1, 2 * PAGE_BYTES, 1, 1].map(account).to_vec());
        assert_eq!(sizes(&pages), [1, 1, 2]);
        assert!(paginate(Vec::<Account>::new()).is_empty());
    }

    #[tokio::test]
    async fn a_failure_ends_the_answer_and_is_told() {
        let mut reads = 0;
        let next = move || {
            reads += 1;
            match reads {
                1 => Ok(vec![account(1)]),
                _ => Err(Error::broken("the disk is on fire")),
            }
        };
        let mut pages = send(next, |rows| rows.len());
        assert_eq!(pages.recv().await.map(|page| page.ok()), Some(Some(1)));
        assert!(pages.recv().await.is_some_and(|page| page.is_err()));
        assert!(pages.recv().await.is_none());
    }
}
