//! The pages of one domain's list, each within the time and the memory of a request.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, Seq};
use holdfast_mail::{Domain, MessageId};
use tokio::time::Instant;

use super::index::Index;
use super::{MailRow, Search};
use crate::Error;

/// A search that takes longer ends early, and the reader can continue it.
const TIME_MAX: Duration = Duration::from_secs(3);

/// A page ends early when its rows have this many bytes of recipients. Fifty messages to 1,000 colleagues fit.
const PAGE_BYTES_MAX: usize = 2 << 20;

/// Many inboxes are open at once, so their pages are smaller. An inbox joins several of them.
const INBOX_PAGE_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The search must have only open states, or only finished ones.
    OldestFirst,
    NewestFirst,
}

/// All rows of a message are on the same page.
#[derive(Debug, Default)]
pub struct MailPage {
    pub rows: Vec<MailRow>,
    /// The next page begins behind this position. `None`: this is the last page. Others may be short or empty too.
    pub next: Option<Seq>,
    /// The messages that may have the words too, because the rest of their long headers cannot be read now.
    pub unsearched: BTreeSet<MessageId>,
    /// The rows that were compared with the search.
    pub(super) looked_at: usize,
}

impl Search {
    /// About `limit` rows behind a position, with their summaries.
    pub fn page<'a>(
        &'a self,
        cluster: &'a Cluster,
        domain: &'a Domain,
        order: Order,
        behind: Option<Seq>,
        limit: usize,
    ) -> BoxFuture<'a, Result<MailPage, KvError>> {
        let until = Instant::now() + TIME_MAX;
        self.page_until(cluster, domain, order, behind, limit, until)
    }

    /// Like [`Self::page`], but begins no further batch of rows after `until`.
    pub fn page_until<'a>(
        &'a self,
        cluster: &'a Cluster,
        domain: &'a Domain,
        order: Order,
        behind: Option<Seq>,
        limit: usize,
        until: Instant,
    ) -> BoxFuture<'a, Result<MailPage, KvError>> {
        Box::pin(async move {
            let index = cluster.cache::<Index>();
            let mut page = MailPage {
                next: behind,
                ..MailPage::default()
            };
            let mut turn = None;
            loop {
                let left = limit - page.rows.len();
                let part = match order {
                    Order::OldestFirst => self.oldest(&cluster.view(), domain, page.next, left)?,
                    Order::NewestFirst => {
                        self.newest(&cluster.view(), &index, domain, page.next, left)?
                    }
                };
                drop(turn);
                self.add(cluster, &mut page, part, until + TIME_MAX).await?;
                if page.next.is_none() || self.is_full(&page, limit) || Instant::now() >= until {
                    return Ok(page);
                }
                tokio::task::yield_now().await;
                turn = Some(index.turns.wait(domain.as_str()).await);
            }
        })
    }

    /// Adds the rows that still have the words when their headers are read.
    async fn add(
        &self,
        cluster: &Cluster,
        page: &mut MailPage,
        part: MailPage,
        until: Instant,
    ) -> Result<(), KvError> {
        for mut row in part.rows {
            // With no time left for its header, a row could be passed over although it has the words.
            if !self.filter.description.is_empty()
                && Instant::now() >= until
                && page.next.is_some_and(|seq| seq != row.seq)
            {
                return Ok(());
            }
            page.next = Some(row.seq);
            row.read_summary(cluster, until).await?;
            match self.has_words(cluster, &row).await? {
                Some(true) => page.rows.push(row),
                Some(false) => {}
                None => page.unsearched.extend([row.id]),
            }
        }
        page.next = part.next;
        Ok(())
    }

    fn is_full(&self, page: &MailPage, limit: usize) -> bool {
        let bytes_max = match self.rights.only_inbox() {
            Some(_) => INBOX_PAGE_BYTES_MAX,
            None => PAGE_BYTES_MAX,
        };
        page.rows.len() >= limit || recipient_bytes(&page.rows) >= bytes_max
    }

    /// The rows of the messages that a person has selected. All messages of one page fit.
    pub fn selected_rows(
        &self,
        view: &dyn KvRead,
        ids: &[MessageId],
    ) -> Result<Vec<MailRow>, Error> {
        let mut selected = Vec::new();
        let mut bytes = 0;
        for id in ids {
            if bytes > 4 * PAGE_BYTES_MAX {
                let why = "the selected messages have too many recipients together. Select fewer";
                return Err(Error::wrong(why));
            }
            let rows = self.message_rows(view, *id)?;
            bytes += recipient_bytes(&rows);
            selected.extend(rows);
        }
        Ok(selected)
    }
}

fn recipient_bytes(rows: &[MailRow]) -> usize {
    rows.iter().map(MailRow::recipient_bytes).sum()
}
