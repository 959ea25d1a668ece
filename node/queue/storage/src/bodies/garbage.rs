//! Frees the disk space of deleted bodies, and rewrites the files that still contain them.

use std::io;
use std::sync::atomic::Ordering;

use holdfast_mail::MessageId;

use super::{BLOB_FILE_BYTES, BodyStore, END, key};
use crate::broken;
use crate::old_files::{OldFiles, rewrite_all};

/// The fraction of the blob files, oldest first, whose live bodies blob garbage collection relocates.
const BLOB_AGE_CUTOFF: &str = "0.75";

/// RocksDB collects garbage while more than one in this many bytes of the blob files is deleted.
const GARBAGE_ONE_IN: u64 = 3;

/// The blob files that one call rewrites, bytes. A node that stops waits for the call.
const REWRITE_BYTES_MAX: u64 = 512 << 20;

impl BodyStore {
    /// Frees the disk space of deleted bodies. RocksDB does this when it compacts, and it compacts when new mail
    /// arrives. But a node with a nearly full disk accepts no mail, so it would never get space back.
    ///
    /// This deletes files without remaining bodies. It rewrites no other files, because there may be no space for
    /// that either. Afterwards RocksDB knows how much is left in each file. If a third of all is deleted, it rewrites
    /// files that are half empty, one after the other.
    ///
    /// This needs some space itself. It does nothing if it may need more than `free` bytes, because a failed write ends
    /// the process.
    pub fn reclaim(&self, free: u64) -> io::Result<()> {
        self.refuse_damaged_table()?;
        let in_memory = self.0.size("rocksdb.size-all-mem-tables")?;
        let keys = self.0.size("rocksdb.total-sst-files-size")?;
        if in_memory + keys + BLOB_FILE_BYTES > free
            || !self.0.deleted.swap(false, Ordering::Relaxed)
        {
            return Ok(());
        }
        self.0.db()?.flush().map_err(|error| {
            // The deleted bodies still take space, so try again next time.
            self.0.deleted.store(true, Ordering::Relaxed);
            broken(error)
        })?;
        let mut is_on = self.0.is_blob_gc_on.lock();
        self.set_blob_gc(&mut is_on, false)?;
        self.0.db()?.compact_range(None::<&[u8]>, None::<&[u8]>);
        self.set_blob_gc(&mut is_on, self.has_much_garbage()?)
    }

    /// Replaces the write-ahead log and the table files. Returns the blob files: deleted bodies are now only in these.
    /// `free`: the free bytes of the disk.
    pub fn rewrite_keys(&self, free: u64) -> io::Result<OldFiles> {
        self.refuse_damaged_table()?;
        let dir = &self.0.dir;
        OldFiles::list(dir, ".sst")?.must_fit(free)?;
        let logs = OldFiles::list(dir, ".log")?;
        logs.must_fit(free)?;
        // RocksDB begins a new write-ahead log only if there is something to flush. No body has this id.
        self.0.write(|batch| batch.delete(key(MessageId(0), END)))?;
        self.0.db()?.flush().map_err(broken)?;
        let tables = OldFiles::list(dir, ".sst")?;
        self.rewrite_tables(0.0)?;
        logs.wait_until_gone(dir)?;
        tables.wait_until_gone(dir)?;
        OldFiles::list(dir, ".blob")
    }

    /// Moves the remaining bodies out of the oldest of these blob files, as many as the `free` bytes allow.
    pub fn rewrite_oldest(&self, old: &OldFiles, free: u64) -> io::Result<()> {
        let dir = &self.0.dir;
        let oldest = old.oldest(REWRITE_BYTES_MAX.min(free / 2));
        oldest.must_fit(free)?;
        // RocksDB rounds the number of files down.
        let all = OldFiles::list(dir, ".blob")?.count().max(1);
        self.rewrite_tables(((oldest.count() as f64 + 0.5) / all as f64).min(1.0))?;
        // Files may come and go meanwhile, so RocksDB may have taken fewer. The next call takes the others.
        old.oldest(0).wait_until_gone(dir)
    }

    /// Rewrites all table files, and this share of the blob files, the oldest ones.
    pub(super) fn rewrite_tables(&self, share: f64) -> io::Result<()> {
        let database = &self.0.database;
        let set_share = |share: f64| {
            let options = [("blob_garbage_collection_age_cutoff", &share.to_string()[..])];
            database.db()?.set_options(&options).map_err(broken)
        };
        let mut is_on = self.0.is_blob_gc_on.lock();
        set_share(share)?;
        database
            .db()?
            .compact_range_opt(None::<&[u8]>, None::<&[u8]>, &rewrite_all());
        *is_on = false;
        database.reopen_if_stopped()?;
        set_share(0.0)?;
        database.forget_broken_files()
    }

    /// Call this after all bodies are deleted for which [`Self::read_rows`] finds damage.
    pub fn resume_garbage_collection(&self, free: u64) -> io::Result<()> {
        // A compaction relocates a deleted body too, if the deletion is in a table file that it does not read.
        self.rewrite_keys(free)?;
        self.0.database.forget_damaged_blobs()
    }

    /// Enables blob garbage collection only while over a third of the blob bytes is garbage. RocksDB would otherwise
    /// rewrite a growing queue again and again. A file without any body is deleted in any case. Call this every few
    /// seconds.
    pub fn plan_garbage_collection(&self) -> io::Result<()> {
        // `reclaim` may take long, and ends with the same decision.
        let Some(mut is_on) = self.0.is_blob_gc_on.try_lock() else {
            return Ok(());
        };
        self.0.database.reopen_if_stopped()?;
        self.0.database.forget_broken_files()?;
        self.set_blob_gc(&mut is_on, self.has_much_garbage()?)
    }

    fn has_much_garbage(&self) -> io::Result<bool> {
        let garbage = self.0.size("rocksdb.live-blob-file-garbage-size")?;
        let all = self.0.size("rocksdb.live-blob-file-size")?;
        Ok(garbage * GARBAGE_ONE_IN > all)
    }

    fn set_blob_gc(&self, is_on: &mut bool, enable: bool) -> io::Result<()> {
        if *is_on != enable {
            let age = if enable { BLOB_AGE_CUTOFF } else { "0" };
            let options = [("blob_garbage_collection_age_cutoff", age)];
            self.0.db()?.set_options(&options).map_err(broken)?;
            *is_on = enable;
        }
        Ok(())
    }

    /// Makes the file system free the space of deleted files now. Btrfs counts it against a quota until it writes its
    /// next transaction, which may take half a minute.
    pub fn sync_deletions(&self) -> io::Result<()> {
        let dir = std::fs::File::open(&self.0.dir)?;
        Ok(rustix::fs::syncfs(dir)?)
    }

    fn refuse_damaged_table(&self) -> io::Result<()> {
        if self.has_damaged_table() {
            let dir = self.0.dir.display();
            return Err(io::Error::other(format!(
                "a table file in {dir} is damaged"
            )));
        }
        Ok(())
    }
}
