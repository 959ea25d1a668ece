//! The texts of a long list, in memory, so that a search need not read every envelope again.
//!
//! A block has the messages of one range of positions. New mail gets later positions, and a message's text never
//! changes, so a block stays true. It only says which positions are worth a look: the state decides.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_ledger::{KvError, KvRead, Seq, State, query};
use holdfast_mail::Domain;
use parking_lot::{Mutex, MutexGuard};

use super::words::Text;

/// Messages of a block. Fewer than the second number are quickly read again.
const BLOCK_MAX: usize = 2_048;
const KEPT_MIN: usize = 256;

/// All blocks together. That is enough for about 200,000 messages.
const OCTETS_MAX: usize = 48 << 20;

/// A domain's blocks go after this time, with the mail that has left since.
const AGE_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Default)]
pub(crate) struct Index(Mutex<HashMap<Domain, Blocks>>);

struct Blocks {
    /// By their last position.
    all: BTreeMap<Seq, Arc<Block>>,
    octets: usize,
    made_at: Instant,
    used_at: Instant,
}

pub(crate) struct Block {
    /// The beginning of its range.
    pub(crate) first: Seq,
    /// By position.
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
        if block.texts.len() >= KEPT_MIN {
            self.keep(domain, at, block.clone());
        }
        Ok(block)
    }

    pub(crate) fn has(&self, domain: &Domain) -> bool {
        self.domains().contains_key(domain)
    }

    /// Other domains make room, the longest unused first. A domain that fills the index keeps the blocks that it has.
    fn keep(&self, domain: &Domain, last: Seq, block: Arc<Block>) {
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
    pub(crate) async fn keep_tidy(self: Arc<Self>) {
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
    /// The messages from `last` down, as far as `lowest` or as one block has.
    fn read(view: &dyn KvRead, domain: &Domain, lowest: Seq, last: Seq) -> Result<Self, KvError> {
        let states = [State::OPEN, State::FINISHED].concat();
        let positions = query::positions(view, domain, &states, Seq(last.0 + 1), BLOCK_MAX)?;
        let first = positions
            .get(BLOCK_MAX - 1)
            .map_or(lowest, |it| lowest.max(*it));
        let (after, rows) = (
            first.0.checked_sub(1).map(Seq),
            positions.iter().filter(|it| first <= **it).count(),
        );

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

    /// Whether the message at this position may be wanted.
    pub(crate) fn may_fit(&self, seq: Seq, fits: impl Fn(&Text) -> bool) -> bool {
        let found = self.texts.binary_search_by_key(&seq, |(seq, _)| *seq);
        found.ok().is_none_or(|at| fits(&self.texts[at].1))
    }

    /// The position before which a search goes on, if it has looked at all from `before` on.
    pub(crate) fn skip(&self, before: Seq, fits: impl Fn(&Text) -> bool) -> Seq {
        let earlier = &self.texts[..self.texts.partition_point(|(seq, _)| *seq < before)];
        let next = earlier.iter().rfind(|(_, text)| fits(text));
        next.map_or(self.first, |(seq, _)| Seq(seq.0 + 1))
    }
}
