//! Writes all bodies in the format of release 0.6.0 again, while the node is stopped.
//!
//! Each step writes some bodies into the old database, flushes it, and then deletes their rows and frees their chunks.
//! So it needs little free space. After a crash each body is in one of the two stores, and both the node and another
//! downgrade go on from there. The column family goes last, and until then 0.6.0 refuses to start.

use std::fs::File;
use std::io;

use holdfast_mail::{MessageId, mutant, readable};
use rocksdb::{DB, Direction, WriteBatch};

use super::super::rows::{BodyRow, StoredRow};
use super::super::{BodyStore, Location, Reader, Sweep, segments};
use super::{END, key, options};
use crate::old_files::rewrite_all;
use crate::{broken, disk_space};

/// A step ends after this many bytes or rows.
const STEP_BYTES: u64 = 16 << 20;
const STEP_ROWS: usize = 4096;

/// The free bytes that a step needs beside those of its bodies, for the files of keys and for the ledger.
const SPARE_BYTES: u64 = 8 << 20;

#[derive(Debug, Default)]
pub struct Downgraded {
    pub bodies: u64,
    /// The bodies that were damaged or missing. The node fetches them after its start.
    pub unreadable: Vec<MessageId>,
}

impl BodyStore {
    /// Calls `progress` after each step, with the number of bodies so far. Nothing may use the store meanwhile or
    /// afterwards.
    ///
    /// # Errors
    /// `StorageFull`: too little space is free. No error loses a body, and the next call goes on.
    pub fn downgrade(&self, mut progress: impl FnMut(u64)) -> io::Result<Downgraded> {
        let store = &self.0;
        let dir = &store.segments.dir;
        let mut done = Downgraded::default();
        if !store.rows.exist() {
            return self.remove_segments().map(|()| done);
        }
        store.old.db.write().take();
        // A crash may have left some files of a database that was being removed.
        if !dir.join("CURRENT").try_exists()? {
            store.old.remove_files()?;
        }
        let db = DB::open(&options(), dir).map_err(broken)?;
        let mut first = MessageId(0);
        loop {
            let step = self.next_rows(first)?;
            let ids: Vec<_> = step.iter().map(|(id, _)| *id).collect();
            let Some(last) = ids.last() else {
                break;
            };
            first = *last;
            for (id, row) in step {
                self.write_old(&db, id, row, &mut done)?;
            }
            if !mutant("downgrade-frees-before-its-flush") {
                db.flush().map_err(broken)?;
            }
            store.free(store.remove(&ids, None)?)?;
            progress(done.bodies);
        }
        if store.old.has_existed {
            // RocksDB then forgets the blob files that the move has removed.
            db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &rewrite_all());
            // A compaction reports its failure only to the next write.
            db.write_without_wal(WriteBatch::default())
                .map_err(broken)?;
        }
        drop(db);
        store.rows.ledger.flush_now()?;
        self.remove_segments()?;
        store.rows.ledger.drop_bodies_family()?;
        Ok(done)
    }

    fn remove_segments(&self) -> io::Result<()> {
        let dir = &self.0.segments.dir;
        for segment in segments::numbers(dir)? {
            std::fs::remove_file(self.0.segments.path(segment))?;
        }
        File::open(dir)?.sync_all()
    }

    /// The rows of the next step. Fails if their bodies do not fit on the disk.
    fn next_rows(&self, first: MessageId) -> io::Result<Vec<(MessageId, Option<BodyRow>)>> {
        let mut step = Vec::new();
        let mut bytes = 0;
        for row in self.0.rows.scan(first, Direction::Forward).take(STEP_ROWS) {
            let (id, row) = row.map(|(id, row)| (id, StoredRow::body(row)))?;
            bytes += row.as_ref().map_or(0, |it| it.end.len);
            step.push((id, row));
            if bytes >= STEP_BYTES {
                break;
            }
        }
        let needed = bytes + SPARE_BYTES;
        let free = || disk_space(&self.0.segments.dir).map(|it| it.free);
        if free()? < needed {
            self.sweep(Sweep::Space)?;
            self.sync_deletions()?;
        }
        match free()? {
            free if free < needed => {
                let [needed, free] = [needed, free].map(readable::bytes);
                let text = format!("it needs {needed} of free disk space, and has {free}");
                Err(io::Error::new(io::ErrorKind::StorageFull, text))
            }
            _ => Ok(step),
        }
    }

    /// Writes the body, or deletes what the old database has of a body that is deleted or unreadable.
    fn write_old(
        &self,
        db: &DB,
        id: MessageId,
        row: Option<BodyRow>,
        done: &mut Downgraded,
    ) -> io::Result<()> {
        use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};

        let batch = match row.map(|row| self.old_rows(id, row)) {
            Some(Ok(batch)) => {
                done.bodies += 1;
                batch
            }
            Some(Err(error)) if matches!(error.kind(), InvalidData | NotFound | UnexpectedEof) => {
                done.unreadable.push(id);
                deletion(id)
            }
            Some(Err(error)) => return Err(error),
            None => deletion(id),
        };
        db.write_without_wal(batch).map_err(broken)
    }

    fn old_rows(&self, id: MessageId, row: BodyRow) -> io::Result<WriteBatch> {
        let mut batch = WriteBatch::default();
        batch.put(key(id, END), row.end.encode());
        let mut reader = Reader::new(&self.0.inner, id, Location::Segments(row));
        let mut number = 0;
        while let Some(chunk) = reader.next()? {
            batch.put(key(id, number), chunk);
            number += 1;
        }
        Ok(batch)
    }
}

fn deletion(id: MessageId) -> WriteBatch {
    let mut batch = WriteBatch::default();
    batch.delete_range(key(id, 0), key(id, END));
    batch.delete(key(id, END));
    batch
}
