//! Caches the searchable texts of a long list of mail, so that a search need not read every envelope again.
//!
//! A block has the messages of one range of queue positions. New mail gets later positions, and a message's text never
//! changes, so a block is never invalidated. It only selects candidates, which the search then reads from the ledger.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_ledger::customers::inbox::CATCH_ALL;
use holdfast_ledger::{BATCH_OCTETS, KvError, KvRead, Metered, Seq, State, query};
use holdfast_mail::{Domain, MessageId, Summary};
use parking_lot::{Mutex, MutexGuard};

use super::words::{Text, Words};
use crate::inbox::turns::Turns;

/// A block ends with this many messages, or when [`BATCH_OCTETS`] were read for it.
const BLOCK_MAX: usize = 2_048;
/// A block that is filled to less than this part is small. It is read again with the next new mail, and replaced.
const SMALL_PART: usize = 8;
/// Rows of a queue that are read at a time.
const ROWS_AT_ONCE: usize = 64;

/// Of an envelope with more bytes of addresses, the index keeps only hashes.
const ADDRESS_OCTETS_MAX: usize = 2 << 10;

/// The memory of all blocks together. It is enough for about 200,000 messages.
const OCTETS_MAX: usize = 48 << 20;

/// A domain's blocks are dropped after this time, so the texts of removed mail do not stay in memory.
const AGE_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Default)]
pub(crate) struct Index {
    domains: Mutex<HashMap<Domain, Blocks>>,
    /// A domain's long searches take turns, so that they share new blocks and occupy only one thread.
    pub(super) turns: Turns,
}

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
    texts: Vec<(Seq, Entry)>,
    is_small: bool,
    octets: usize,
}

/// What the index knows of one message.
pub(crate) struct Entry {
    text: Text,
    /// The sorted hashes of the mailboxes of a large envelope. Then `text` has none of its addresses.
    mailboxes: Option<Box<[u32]>>,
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
            lowest = match below {
                Some((_, block)) if block.is_small => block.first,
                Some((last, _)) => Seq(last.0 + 1),
                None => lowest,
            };
        }
        let block = Arc::new(Block::read(view, domain, lowest, at)?);
        self.insert(domain, at, block.clone());
        Ok(block)
    }

    /// Whether a long part of the domain's mail is cached.
    pub(crate) fn has(&self, domain: &Domain) -> bool {
        let domains = self.domains();
        let blocks = domains.get(domain);
        blocks.is_some_and(|it| it.all.values().any(|block| !block.is_small))
    }

    /// Caches `block`, and evicts the least recently used other domains to make room. If this domain alone fills the
    /// index, the block is not cached.
    fn insert(&self, domain: &Domain, last: Seq, block: Arc<Block>) {
        let octets = block.octets;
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
        while let Some((&end, old)) = blocks.all.range(block.first..).next()
            && end < last
            && old.is_small
        {
            blocks.octets -= old.octets;
            blocks.all.remove(&end);
        }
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
        self.domains.lock()
    }
}

impl Block {
    /// Reads the messages from `last` down to `lowest`, or until the block is full.
    fn read(view: &dyn KvRead, domain: &Domain, lowest: Seq, last: Seq) -> Result<Self, KvError> {
        let states = [State::OPEN, State::FINISHED].concat();
        let batch = Metered::new(view);
        let mut texts = Vec::<(Seq, Entry)>::new();
        let mut first = Seq(last.0 + 1);
        while texts.len() < BLOCK_MAX && !batch.is_full() {
            let mut positions = query::positions(view, domain, &states, first, ROWS_AT_ONCE)?;
            positions.retain(|seq| lowest <= *seq);
            let Some(oldest) = positions.last() else {
                first = lowest;
                break;
            };
            let after = oldest.0.checked_sub(1).map(Seq);
            let mut open = BTreeMap::new();
            for read in [query::queued, query::refused_after, query::on_hold] {
                let rows = read(view, domain, after, positions.len())?;
                open.extend(rows.iter().map(|row| (row.seq, row.message)));
            }
            for seq in positions.into_iter().take_while(|_| !batch.is_full()) {
                let entry = Entry::read(&batch, domain, seq, open.get(&seq).copied())?;
                texts.extend(entry.map(|entry| (seq, entry)));
                first = seq;
            }
        }
        texts.reverse();
        texts.shrink_to_fit();
        let is_small =
            texts.len() < BLOCK_MAX / SMALL_PART && batch.octets() < BATCH_OCTETS / SMALL_PART;
        let entries = texts.iter().map(|(_, it)| size_of::<Seq>() + it.octets());
        let octets = size_of::<Self>() + entries.sum::<usize>();
        Ok(Self {
            first,
            texts,
            is_small,
            octets,
        })
    }

    /// Whether the message at `seq` is a candidate. A message that the block does not know is one.
    pub(crate) fn may_match(&self, seq: Seq, matches: impl Fn(&Entry) -> bool) -> bool {
        let found = self.texts.binary_search_by_key(&seq, |(seq, _)| *seq);
        found.ok().is_none_or(|at| matches(&self.texts[at].1))
    }

    /// Skips the messages below `before` that do not match, and returns the new exclusive upper bound of the search.
    pub(crate) fn skip(&self, before: Seq, matches: impl Fn(&Entry) -> bool) -> Seq {
        let earlier = &self.texts[..self.texts.partition_point(|(seq, _)| *seq < before)];
        let next = earlier.iter().rfind(|(_, text)| matches(text));
        next.map_or(self.first, |(seq, _)| Seq(seq.0 + 1))
    }
}

impl Entry {
    /// `open`: the message at `seq`, if it has open recipients.
    fn read(
        view: &dyn KvRead,
        domain: &Domain,
        seq: Seq,
        open: Option<MessageId>,
    ) -> Result<Option<Self>, KvError> {
        let finished = match open {
            Some(_) => None,
            None => query::finished_at(view, domain, seq)?,
        };
        if let Some(id) = open.or(finished.as_ref().map(|mail| mail.message))
            && let Some(envelope) = query::envelope_texts(view, id)?
        {
            let addresses = envelope.addresses.iter().map(String::as_str).collect();
            return Ok(Some(Self::of(envelope.summary.as_deref(), addresses)));
        }
        Ok(finished.map(|mail| {
            let to = mail.recipients.iter().map(|to| to.address.as_str());
            let addresses = to.chain([mail.reverse_path.as_str()]).collect();
            Self::of(mail.summary.as_deref(), addresses)
        }))
    }

    fn of(summary: Option<&Summary>, mut addresses: Vec<&str>) -> Self {
        let octets: usize = addresses.iter().map(|address| address.len()).sum();
        let mailboxes = (octets > ADDRESS_OCTETS_MAX).then(|| {
            let mut hashes: Box<[u32]> = addresses.drain(..).map(mailbox_hash).collect();
            hashes.sort_unstable();
            hashes
        });
        Self {
            text: Text::of(summary, addresses),
            mailboxes,
        }
    }

    /// If this returns false, no address of the envelope has the local part `name`, with or without an extension.
    pub(crate) fn may_be_for(&self, name: &str) -> bool {
        match &self.mailboxes {
            Some(all) => name == CATCH_ALL || all.binary_search(&mailbox_hash(name)).is_ok(),
            None => self.text.may_be_for(name),
        }
    }

    pub(crate) fn may_have(&self, words: &Words, with_envelope: bool) -> bool {
        with_envelope && self.mailboxes.is_some() || words.are_in(&self.text, with_envelope)
    }

    fn octets(&self) -> usize {
        let hashes = self.mailboxes.as_deref().map_or(0, size_of_val);
        self.text.octets() + size_of_val(&self.mailboxes) + hashes
    }
}

/// The hash does not depend on case, quoting, extension and domain.
fn mailbox_hash(address: &str) -> u32 {
    let local = address.split_once('@').map_or(address, |(local, _)| local);
    let mut name = local
        .split_once('+')
        .map_or(local, |(name, _)| name)
        .to_lowercase();
    if name.starts_with('"') {
        name.retain(|c| !matches!(c, '"' | '\\'));
    }
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name) as u32
}
