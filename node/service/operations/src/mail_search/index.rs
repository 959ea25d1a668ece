//! Caches the searchable texts of a long list of mail, so that a search need not read every envelope again.
//!
//! A block has the messages of one range of queue positions. New mail gets later positions, and a message's text never
//! changes, so a block is never invalidated. It only selects candidates, which the search then reads from the ledger.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_context::Cluster;
use holdfast_ledger::customers::inbox::CATCH_ALL;
use holdfast_ledger::{BATCH_BYTES, KvError, KvRead, Metered, Seq, State, query};
use holdfast_mail::{Domain, MessageId, Summary};
use holdfast_system::turns::Turns;
use parking_lot::Mutex;

use super::whole_header::may_be_incomplete;
use super::words::{Text, Words};

/// A block ends with this many messages, or when [`BATCH_BYTES`] were read for it.
const BLOCK_MAX: usize = 2_048;
/// A block that is filled to less than this part is small. It is read again with the next new mail, and replaced.
const SMALL_PART: usize = 8;
/// Rows of a queue that are read at a time.
const ROWS_AT_ONCE: usize = 64;

/// Of an envelope with more bytes of addresses, the index keeps only hashes.
const ADDRESS_BYTES_MAX: usize = 2 << 10;

/// The memory of all blocks together. It is enough for about 200,000 messages.
const BYTES_MAX: usize = 48 << 20;

/// A domain's blocks are dropped after this time, so the texts of removed mail do not stay in memory.
const AGE_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Default)]
pub(super) struct Index {
    domains: Mutex<HashMap<Domain, Blocks>>,
    /// A domain's long searches take turns, so that they share new blocks and occupy only one thread.
    pub(super) turns: Turns,
    /// Lets one domain at a time be indexed in the background.
    preparing: Mutex<()>,
}

struct Blocks {
    /// Keyed by the last position of each block.
    all: BTreeMap<Seq, Arc<Block>>,
    bytes: usize,
    made_at: Instant,
    used_at: Instant,
}

pub(super) struct Block {
    /// The first position of the block's range.
    pub(super) first: Seq,
    /// Sorted by position.
    texts: Vec<(Seq, Entry)>,
    is_small: bool,
    bytes: usize,
}

/// What the index knows of one message.
pub(super) struct Entry {
    text: Text,
    /// The sorted hashes of the mailboxes of a large envelope. Then `text` has none of its addresses.
    mailboxes: Option<Box<[u32]>>,
    /// The content may have words that `text` lacks.
    has_longer_header: bool,
}

impl Index {
    /// The block with the message at this position.
    pub(super) fn block(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
        at: Seq,
    ) -> Result<Arc<Block>, KvError> {
        let mut lowest = Seq(0);
        if let Some(blocks) = self.domains.lock().get_mut(domain) {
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
    pub(super) fn has(&self, domain: &Domain) -> bool {
        let domains = self.domains.lock();
        let blocks = domains.get(domain);
        blocks.is_some_and(|it| it.all.values().any(|block| !block.is_small))
    }

    /// Caches `block`, and evicts the least recently used other domains to make room. If this domain alone fills the
    /// index, the block is not cached.
    fn insert(&self, domain: &Domain, last: Seq, block: Arc<Block>) {
        let bytes = block.bytes;
        let mut domains = self.domains.lock();
        while domains.values().map(|it| it.bytes).sum::<usize>() + bytes > BYTES_MAX {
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
            bytes: 0,
            made_at: now,
            used_at: now,
        });
        while let Some((&end, old)) = blocks.all.range(block.first..).next()
            && end < last
            && old.is_small
        {
            blocks.bytes -= old.bytes;
            blocks.all.remove(&end);
        }
        // Another request may have read this range meanwhile.
        let next = blocks.all.range(block.first..).next();
        if next.is_none_or(|(_, next)| last < next.first) {
            blocks.bytes += bytes;
            blocks.all.insert(last, block);
        }
    }
}

/// Frees the blocks that are too old. Never returns.
pub async fn expire_index(cluster: Cluster) {
    let index = cluster.cache::<Index>();
    loop {
        tokio::time::sleep(AGE_MAX / 30).await;
        let mut domains = index.domains.lock();
        domains.retain(|_, it| it.made_at.elapsed() < AGE_MAX);
    }
}

/// Fills the index for a long list in the background, because the person who looks at it will search next.
pub fn prepare_index(cluster: &Cluster, domain: &Domain, messages: u64) {
    /// A search through fewer messages is quick without the index.
    const LONG: u64 = 5_000;
    /// About this many blocks fit into the index.
    const BLOCKS_MAX: usize = 150;
    let index = cluster.cache::<Index>();
    if messages < LONG || index.has(domain) {
        return;
    }
    let (cluster, domain) = (cluster.clone(), domain.clone());
    tokio::task::spawn_blocking(move || {
        let Some(_alone) = index.preparing.try_lock() else {
            return Ok(());
        };
        let states = [State::OPEN, State::FINISHED].concat();
        let mut before = Seq(u64::MAX);
        for _ in 0..BLOCKS_MAX {
            let view = cluster.view();
            let Some(newest) = query::positions(&view, &domain, &states, before, 1)?.pop() else {
                break;
            };
            before = index.block(&view, &domain, newest)?.first;
        }
        // An error is dropped here: a search reads the same rows, and reports it.
        Ok::<_, KvError>(())
    });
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
            texts.len() < BLOCK_MAX / SMALL_PART && batch.bytes() < BATCH_BYTES / SMALL_PART;
        let entries = texts.iter().map(|(_, it)| size_of::<Seq>() + it.bytes());
        let bytes = size_of::<Self>() + entries.sum::<usize>();
        Ok(Self {
            first,
            texts,
            is_small,
            bytes,
        })
    }

    /// Whether the message at `seq` is a candidate. A message that the block does not know is one.
    pub(super) fn may_match(&self, seq: Seq, matches: impl Fn(&Entry) -> bool) -> bool {
        let found = self.texts.binary_search_by_key(&seq, |(seq, _)| *seq);
        found.ok().is_none_or(|at| matches(&self.texts[at].1))
    }

    /// Skips the messages below `before` that do not match, and returns the new exclusive upper bound of the search.
    pub(super) fn skip(&self, before: Seq, matches: impl Fn(&Entry) -> bool) -> Seq {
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
            return Ok(Some(Self::new(envelope.summary.as_deref(), addresses)));
        }
        Ok(finished.map(|mail| {
            let to = mail.recipients.iter().map(|to| to.address.as_str());
            let addresses = to.chain([mail.reverse_path.as_str()]).collect();
            Self::new(mail.summary.as_deref(), addresses)
        }))
    }

    fn new(summary: Option<&Summary>, mut addresses: Vec<&str>) -> Self {
        let bytes: usize = addresses.iter().map(|address| address.len()).sum();
        let mailboxes = (bytes > ADDRESS_BYTES_MAX).then(|| {
            let mut hashes: Box<[u32]> = addresses.drain(..).map(mailbox_hash).collect();
            hashes.sort_unstable();
            hashes
        });
        Self {
            text: Text::new(summary, addresses),
            mailboxes,
            has_longer_header: summary.is_some_and(may_be_incomplete),
        }
    }

    /// If this returns false, no address of the envelope has the local part `name`, with or without an extension.
    pub(super) fn may_be_for(&self, name: &str) -> bool {
        match &self.mailboxes {
            Some(all) => name == CATCH_ALL || all.binary_search(&mailbox_hash(name)).is_ok(),
            None => self.text.may_be_for(name),
        }
    }

    pub(super) fn may_have(&self, words: &Words) -> bool {
        self.mailboxes.is_some() || self.has_longer_header || words.are_in(&self.text)
    }

    fn bytes(&self) -> usize {
        let hashes = self.mailboxes.as_deref().map_or(0, size_of_val);
        self.text.bytes() + size_of_val(&self.mailboxes) + hashes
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
