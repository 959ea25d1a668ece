//! A snapshot of the state as bytes: the ledger's rows at one log index.
//!
//! ```text
//! "HFSNAP1\n"  u32 length, SnapshotPart (log id and membership)
//! row*         u32 key length, u32 value length, key, value
//! end          u32 0xFFFF_FFFF, 32 bytes BLAKE3 of all before
//! ```
//! Numbers are big-endian. The form is logical (rows, not RocksDB files), so that nodes of different versions
//! can read each other's snapshots.
//!
//! Only the node that receives a snapshot writes it to a file, and deletes the file after the installation.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use prost::Message;

use super::codec;
use crate::raft::types::SnapshotMeta;

const FOLDER: &str = "snapshots";

const MAGIC: &[u8; 8] = b"HFSNAP1\n";
const END: u32 = u32::MAX;
/// The longest row, bytes. A larger length in a file is damage, and no memory is allocated for it.
const ROW_BYTES_MAX: u32 = 64 << 20;

/// The size at which a piece of a snapshot ends, bytes.
const PIECE_BYTES: usize = 1 << 20;

pub(crate) type Row = (Vec<u8>, Vec<u8>);

/// Durably deletes the snapshot files in a data directory.
pub(crate) fn forget(data_dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(data_dir.join(FOLDER)) {
        Ok(()) => File::open(data_dir)?.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// The folder for arriving snapshots.
#[derive(Clone)]
pub(crate) struct Snapshots(PathBuf);

impl Snapshots {
    /// Empties the folder. A snapshot that was not installed is sent again.
    pub(crate) fn open(data_dir: &Path) -> io::Result<Self> {
        forget(data_dir)?;
        let dir = data_dir.join(FOLDER);
        std::fs::create_dir_all(&dir)?;
        Ok(Self(dir))
    }

    /// An empty file. It is unlinked, so its space is free when its last clone is dropped, also by a crash.
    pub(crate) fn new_file(&self, name: &str) -> io::Result<SnapshotFile> {
        let path = self.0.join(name);
        let file = File::create_new(&path)?;
        std::fs::remove_file(&path)?;
        Ok(file.into())
    }
}

/// The bytes of a snapshot, in pieces. Reads the rows of a piece when it is asked for. An error is the last item.
pub(crate) fn pieces<R: Iterator<Item = io::Result<Row>>>(
    meta: &SnapshotMeta,
    mut rows: R,
) -> impl Iterator<Item = io::Result<Bytes>> + use<R> {
    let mut head = Some(wire::SnapshotPart {
        last: meta.last_log_id.as_ref().map(codec::log_id_to_wire),
        membership: Some(codec::stored_membership_to_wire(&meta.last_membership)),
        ..wire::SnapshotPart::default()
    });
    let mut hasher = blake3::Hasher::new();
    // `fill` returns whether the piece is the last one.
    let mut fill = move |piece: &mut Vec<u8>| -> io::Result<bool> {
        if let Some(head) = head.take() {
            piece.extend(MAGIC);
            piece.extend(length(head.encoded_len())?);
            piece.extend(head.encode_to_vec());
        }
        while piece.len() < PIECE_BYTES {
            let Some((key, value)) = rows.next().transpose()? else {
                piece.extend(END.to_be_bytes());
                let digest = hasher.update(piece).finalize();
                piece.extend(digest.as_bytes());
                return Ok(true);
            };
            piece.extend(length(key.len())?);
            piece.extend(length(value.len())?);
            piece.extend(key);
            piece.extend(value);
        }
        hasher.update(piece);
        Ok(false)
    };
    let mut has_ended = false;
    std::iter::from_fn(move || {
        if has_ended {
            return None;
        }
        let mut piece = Vec::new();
        let is_last = fill(&mut piece);
        has_ended = !matches!(is_last, Ok(false));
        Some(is_last.map(|_| piece.into()))
    })
}

fn length(len: usize) -> io::Result<[u8; 4]> {
    let len = u32::try_from(len).ok().filter(|len| *len <= ROW_BYTES_MAX);
    let len = len.ok_or_else(|| io::Error::other("a row is too long for a snapshot"))?;
    Ok(len.to_be_bytes())
}

/// A snapshot that another node has sent. All its functions block.
#[derive(Clone)]
pub(crate) struct SnapshotFile(Arc<File>);

impl From<File> for SnapshotFile {
    fn from(file: File) -> Self {
        Self(Arc::new(file))
    }
}

impl SnapshotFile {
    pub(crate) fn append(&self, bytes: &[u8]) -> io::Result<()> {
        (&*self.0).write_all(bytes)
    }

    /// The metadata and the rows of the snapshot. The last item is an error if the file is incomplete or its digest
    /// does not match.
    pub(crate) fn rows(&self) -> io::Result<(SnapshotMeta, Rows)> {
        let mut rows = Rows {
            input: BufReader::with_capacity(
                1 << 18,
                OffsetReader {
                    file: self.clone(),
                    offset: 0,
                },
            ),
            hasher: blake3::Hasher::new(),
            done: false,
        };
        let magic = rows.bytes(MAGIC.len() as u32)?;
        if magic != MAGIC {
            return Err(damaged("it does not begin like a snapshot"));
        }
        let len = rows.length()?;
        let head = rows.bytes(len)?;
        let head = wire::SnapshotPart::decode(&head[..]).map_err(|e| damaged(&e.to_string()))?;
        let meta = SnapshotMeta {
            last_log_id: head.last.as_ref().map(codec::log_id),
            last_membership: codec::stored_membership(head.membership.unwrap_or_default())?,
        };
        Ok((meta, rows))
    }
}

fn damaged(why: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the snapshot file is damaged: {why}; the state is untouched"),
    )
}

struct OffsetReader {
    file: SnapshotFile,
    offset: u64,
}

impl Read for OffsetReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = std::os::unix::fs::FileExt::read_at(&*self.file.0, buffer, self.offset)?;
        self.offset += n as u64;
        Ok(n)
    }
}

/// The rows of a snapshot file, in key order.
pub(crate) struct Rows {
    input: BufReader<OffsetReader>,
    hasher: blake3::Hasher,
    done: bool,
}

impl Rows {
    fn bytes(&mut self, len: u32) -> io::Result<Vec<u8>> {
        if len > ROW_BYTES_MAX {
            return Err(damaged("a length in it is impossible"));
        }
        let mut bytes = vec![0; len as usize];
        self.input.read_exact(&mut bytes)?;
        self.hasher.update(&bytes);
        Ok(bytes)
    }

    fn length(&mut self) -> io::Result<u32> {
        let bytes = self.bytes(4)?;
        Ok(u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    fn row(&mut self) -> io::Result<Option<Row>> {
        let key_len = self.length()?;
        if key_len == END {
            let mut digest = [0; 32];
            self.input.read_exact(&mut digest)?;
            if self.hasher.finalize() != blake3::Hash::from_bytes(digest) {
                return Err(damaged("its digest does not match"));
            }
            return Ok(None);
        }
        let value_len = self.length()?;
        Ok(Some((self.bytes(key_len)?, self.bytes(value_len)?)))
    }
}

impl Iterator for Rows {
    type Item = io::Result<Row>;

    fn next(&mut self) -> Option<io::Result<Row>> {
        if self.done {
            return None;
        }
        let row = self.row().transpose();
        self.done = !matches!(row, Some(Ok(_)));
        row
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::raft::types::LeaderId;

    fn meta() -> SnapshotMeta {
        let leader_id = LeaderId {
            term: 2,
            node_id: 1,
        };
        let index = 42;
        SnapshotMeta {
            last_log_id: Some(openraft::LogId { leader_id, index }),
            ..SnapshotMeta::default()
        }
    }

    fn bytes_of(rows: &[Row]) -> Vec<u8> {
        let pieces = pieces(&meta(), rows.iter().cloned().map(Ok));
        pieces.flat_map(Result::unwrap).collect()
    }

    fn read(bytes: &[u8]) -> io::Result<(SnapshotMeta, Vec<Row>)> {
        let file = SnapshotFile::from(tempfile::tempfile()?);
        file.append(bytes)?;
        let (meta, rows) = file.rows()?;
        Ok((meta, rows.collect::<io::Result<_>>()?))
    }

    #[test]
    fn a_snapshot_is_read_back_as_written() {
        let small = vec![(b"a".to_vec(), b"1".to_vec()), (b"b".to_vec(), vec![])];
        let large = (0..5).map(|key| (vec![key], vec![key; PIECE_BYTES / 2]));
        for rows in [Vec::new(), small, large.collect()] {
            assert!(read(&bytes_of(&rows)).unwrap() == (meta(), rows));
        }
    }

    #[test]
    fn a_sender_holds_only_the_rows_of_one_piece() {
        let rows_read = Cell::new(0);
        let rows = std::iter::repeat_with(|| {
            rows_read.set(rows_read.get() + 1);
            Ok((vec![1], vec![0; PIECE_BYTES / 4]))
        });
        let mut pieces = pieces(&meta(), rows);
        assert_eq!(rows_read.get(), 0, "a follower may not answer at all");
        pieces.next().unwrap().unwrap();
        assert_eq!(rows_read.get(), 4);
    }

    #[test]
    fn a_row_that_cannot_be_read_leaves_the_snapshot_without_its_end() {
        let rows = [Err(io::Error::other("damaged")), Ok((vec![1], vec![]))];
        let pieces: Vec<_> = pieces(&meta(), rows.into_iter()).collect();
        assert!(matches!(pieces[..], [Err(_)]));
    }

    #[test]
    fn a_damaged_or_cut_snapshot_ends_in_an_error() {
        let whole = bytes_of(&[(b"key".to_vec(), b"value".to_vec())]);
        for place in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[place] ^= 1;
            for bytes in [&flipped[..], &whole[..place]] {
                assert!(read(bytes).is_err(), "byte {place}");
            }
        }
    }

    #[test]
    fn no_file_stays_in_the_folder_neither_a_leftover_nor_an_arriving_one() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join(FOLDER);
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("current"), bytes_of(&[])).unwrap();
        let snapshots = Snapshots::open(dir.path()).unwrap();
        let file = snapshots.new_file("incoming").unwrap();
        file.append(&bytes_of(&[])).unwrap();
        assert_eq!(file.rows().unwrap().0, meta());
        assert_eq!(std::fs::read_dir(folder).unwrap().count(), 0);
    }
}
