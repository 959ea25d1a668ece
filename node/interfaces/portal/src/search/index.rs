//! Caches the searchable texts of a long list of mail, so that a search need not read every envelope again.
//!
//! A block has the messages of one range of queue positions. New mail gets later positions, and a message's text never
//! changes, so a block is never invalidated. It only selects candidates, which the search then reads from the ledger.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_ledger::{KvError, KvRead, Seq, State, query};
use holdfast_mail::Domain;
use parking_lot::{Mutex, MutexGuard};

use super::words::Text;

const BLOCK_MAX: usize = 2_048;
/// A block with fewer messages is not cached, because reading it again is quick.
const CACHED_MIN: usize = 256;

/// The memory of all blocks together. It is enough for about 200,000 messages.
const OCTETS_MAX: usize = 48 << 20;

/// A domain's blocks are dropped after this time, so the texts of removed mail do not stay in memory.
const AGE_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Default)]
pub(crate) struct Index(Mutex<HashMap<Domain, Blocks>>);

struct Blocks {
    /// Keyed by the last position of each block.
    all: BTreeMap<Seq, Arc<Block>>,
    octets: usize,
    made_at: Instant,
    used_at: Instant,
}

pub(crate) struct Block {
    /// The first position of the block's range.
    pub(crate) first: Seq,
    /// Sorted by position.
    texts: Vec<(Seq, Text)>,
}

impl Index {
    /// The block with the message at this position.
    pub(crate) fn block(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
        at: Seq,
    ) -> Result<Arc<Block>, KvError> {
        let mut lowest = Seq(0);
        if let Some(blocks) = self.domains().get_mut(domain) {
            blocks.used_at = Instant::now();
            let above = blocks.all.range(at..).next();
            if let Some((_, block)) = above.filter(|(_, block)| block.first <= at) {
                return Ok(block.clone());
            }
            let below = blocks.all.range(..at).next_back();
            lowest = below.map_or(lowest, |(last, _)| Seq(last.0 + 1));
        }
        let block = Arc::new(Block::read(view, domain, lowest, at)?);
        if block.texts.len() >= CACHED_MIN {
            self.insert(domain, at, block.clone());
        }
        Ok(block)
    }

    pub(crate) fn has(&self, domain: &Domain) -> bool {
        self.domains().contains_key(domain)
    }

    /// Caches `block`, and evicts the least recently used other domains to make room. If this domain alone fills the
    /// index, the block is not cached.
    fn insert(&self, domain: &Domain, last: Seq, block: Arc<Block>) {
        let octets: usize = block
            .texts
            .iter()
            .map(|(_, text)| size_of::<Seq>() + text.octets())
            .sum();
        let mut domains = self.domains();
        while domains.values().map(|it| it.octets).sum::<usize>() + octets > OCTETS_MAX {
            let others = domains.iter().filter(|(name, _)| *name != domain);
            let Some(unused) = others
                .min_by_key(|(_, it)| it.used_at)
                .map(|(name, _)| name.clone())
            else {
                return;
            };
            domains.remove(&unused);
        }
        let now = Instant::now();
        let blocks = domains.entry(domain.clone()).or_insert_with(|| Blocks {
            all: BTreeMap::new(),
            octets: 0,
            made_at: now,
            used_at: now,
        });
        // Another request may have read this range meanwhile.
        let next = blocks.all.range(block.first..).next();
        if next.is_none_or(|(_, next)| last < next.first) {
            blocks.octets += octets;
            blocks.all.insert(last, block);
        }
    }

    /// Frees the blocks that are too old. Never returns.
    pub(crate) async fn expire_blocks(self: Arc<Self>) {
        loop {
            tokio::time::sleep(AGE_MAX / 30).await;
            self.domains()
                .retain(|_, it| it.made_at.elapsed() < AGE_MAX);
        }
    }

    fn domains(&self) -> MutexGuard<'_, HashMap<Domain, Blocks>> {
        self.0.lock()
    }
}

impl Block {
    /// Reads the messages from `last` down to `lowest`, at most [`BLOCK_MAX`].
    fn read(view: &dyn KvRead, domain: &Domain, lowest: Seq, last: Seq) -> Result<Self, KvError> {
        let states = [State::OPEN, State::FINISHED].concat();
        let positions = query::positions(view, domain, &states, Seq(last.0 + 1), BLOCK_MAX)?;
        let first = positions
            .get(BLOCK_MAX - 1)
            .map_or(lowest, |it| lowest.max(*it));
        let after = first.0.checked_sub(1).map(Seq);
        let rows = positions.iter().filter(|it| first <= **it).count();

        let mut messages = BTreeMap::new();
        for mail in query::finished(view, domain, after, rows)? {
            messages.insert(mail.seq, (mail.message, Some(mail)));
        }
        for read in [query::queued, query::refused_after, query::on_hold] {
            for row in read(view, domain, after, rows)? {
                messages.entry(row.seq).or_insert((row.message, None));
            }
        }
        let mut texts = Vec::with_capacity(rows);
        for (seq, (id, finished)) in messages.into_iter().take_while(|(seq, _)| *seq <= last) {
            if let Some(envelope) = query::envelope(view, id)? {
                let to = envelope.recipients.iter().map(|to| to.address.as_str());
                let addresses = to.chain([envelope.reverse_path.as_str()]);
                texts.push((seq, Text::of(envelope.summary.as_deref(), addresses)));
            } else if let Some(mail) = finished {
                let to = mail.recipients.iter().map(|to| to.address.as_str());
                texts.push((
                    seq,
                    Text::of(mail.summary.as_deref(), to.chain([&*mail.reverse_path])),
                ));
            }
        }
        Ok(Self { first, texts })
    }

    /// Whether the message at `seq` is a candidate. A message that the block does not know is one.
    pub(crate) fn may_match(&self, seq: Seq, matches: impl Fn(&Text) -> bool) -> bool {
        let found = self.texts.binary_search_by_key(&seq, |(seq, _)| *seq);
        found.ok().is_none_or(|at| matches(&self.texts[at].1))
    }

    /// Skips the messages below `before` that do not match, and returns the new exclusive upper bound of the search.
    pub(crate) fn skip(&self, before: Seq, matches: impl Fn(&Text) -> bool) -> Seq {
        let earlier = &self.texts[..self.texts.partition_point(|(seq, _)| *seq < before)];
        let next = earlier.iter().rfind(|(_, text)| matches(text));
        next.map_or(self.first, |(seq, _)| Seq(seq.0 + 1))
    }
}
