//! A copy of all data of the cluster in one file, for a backup, or to start a new cluster from what is left of an
//! old one.
//!
//! ```text
//! "HFCOPY1\n"
//! frame*    u8 kind, u32 length, bytes   head, then rows, then bodies: each a description and chunks
//! end       u8 0, u32 32, BLAKE3 of all before
//! ```
//! Numbers are big-endian. The rows come from one applied index. The copy lacks a body if its message was
//! delivered, and the body deleted, while the copy was made.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{BodyRef, MessageId};
use holdfast_storage::View;
use prost::Message;

use crate::handle::Replica;
use crate::raft::state_machine::{APPLIED, MEMBERSHIP};

const MAGIC: &[u8; 8] = b"HFCOPY1\n";

/// The first bytes of a compressed or encrypted file, what was done to it, and the command that undoes that.
const WRAPPED: [(&[u8], &str, &str); 12] = [
    (b"\x1f\x8b", "compressed", "gzip -dc"),
    (b"\x28\xb5\x2f\xfd", "compressed", "zstd -dc"),
    (b"\xfd7zXZ", "compressed", "xz -dc"),
    (b"BZh", "compressed", "bzip2 -dc"),
    (b"age-encryption", "encrypted", "age --decrypt"),
    (b"-----BEGIN AGE", "encrypted", "age --decrypt"),
    (b"-----BEGIN PGP", "encrypted", "gpg --decrypt"),
    // The packets with a session key, in the old and the new format (RFC 9580 section 4.2).
    (b"\x84", "encrypted", "gpg --decrypt"),
    (b"\x85", "encrypted", "gpg --decrypt"),
    (b"\x8c", "encrypted", "gpg --decrypt"),
    (b"\xc1", "encrypted", "gpg --decrypt"),
    (b"\xc3", "encrypted", "gpg --decrypt"),
];

/// The length of the longest magic number in [`WRAPPED`].
const WRAPPED_BYTES: u64 = 14;

/// The longest frame, bytes. The size of a log entry limits the rows.
const FRAME_BYTES_MAX: u32 = 64 << 20;

/// The `kind` byte of a frame.
const END: u8 = 0;
const HEAD: u8 = 1;
const ROW: u8 = 2;
const BODY: u8 = 3;
const CHUNK: u8 = 4;

/// The parts of a copy, in this order.
#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    Head(wire::CopyHead),
    Row(wire::CopyRow),
    Body(wire::CopyBody),
    /// A piece of the last body.
    Chunk(Bytes),
}

pub struct Writer<W> {
    out: W,
    hasher: blake3::Hasher,
}

impl<W: Write> Writer<W> {
    pub fn begin(out: W, head: &wire::CopyHead) -> io::Result<Self> {
        let hasher = blake3::Hasher::new();
        let mut writer = Self { out, hasher };
        writer.bytes(MAGIC)?;
        writer.frame(HEAD, &head.encode_to_vec())?;
        Ok(writer)
    }

    pub fn row(&mut self, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        let row = wire::CopyRow {
            key: key.into(),
            value: value.into(),
        };
        self.frame(ROW, &row.encode_to_vec())
    }

    pub fn body(&mut self, body: &BodyRef, chunks: &[Bytes]) -> io::Result<()> {
        let header = wire::CopyBody {
            id: body.id.to_bytes().to_vec().into(),
            len: body.len,
            digest: body.digest.to_vec().into(),
        };
        self.frame(BODY, &header.encode_to_vec())?;
        for chunk in chunks {
            self.frame(CHUNK, chunk)?;
        }
        Ok(())
    }

    pub fn end(mut self) -> io::Result<W> {
        let digest = *self.hasher.finalize().as_bytes();
        self.frame(END, &digest)?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn frame(&mut self, kind: u8, bytes: &[u8]) -> io::Result<()> {
        let len = u32::try_from(bytes.len())
            .ok()
            .filter(|len| *len <= FRAME_BYTES_MAX);
        let len = len.ok_or_else(|| damaged("a row is too long"))?;
        self.bytes(&[kind])?;
        self.bytes(&len.to_be_bytes())?;
        self.bytes(bytes)
    }

    fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.out.write_all(bytes)
    }
}

/// Writes the rows of a view, and the bodies that they name. `read` reads a complete body, or says that it is gone.
/// The body is read completely before its first byte is written, because half a body would damage the copy.
pub(crate) fn write<W: Write>(
    out: W,
    head: &wire::CopyHead,
    rows: impl Iterator<Item = io::Result<(Vec<u8>, Vec<u8>)>>,
    kv: &dyn KvRead,
    mut read: impl FnMut(&BodyRef) -> io::Result<Option<Vec<Bytes>>>,
) -> io::Result<W> {
    let mut writer = Writer::begin(out, head)?;
    for row in rows {
        let (key, value) = row?;
        writer.row(key, value)?;
    }
    for body in query::all_bodies(kv) {
        let body = body.map_err(|error| io::Error::other(error.0))?;
        if let Some(chunks) = read(&body)? {
            writer.body(&body, &chunks)?;
        }
    }
    writer.end()
}

/// The voters, as of a view. `None` on a node that has applied nothing.
pub(crate) fn membership(view: &View) -> io::Result<Option<wire::Membership>> {
    let Some(bytes) = view.meta(MEMBERSHIP)? else {
        return Ok(None);
    };
    let stored = wire::StoredMembership::decode(&bytes[..]).map_err(io::Error::other)?;
    Ok(stored.membership)
}

/// Whether a copy is incomplete without this body. A damaged message does not prevent a copy: the new cluster lists it
/// as lost.
fn must_have_body(view: &View, id: MessageId) -> Result<bool, KvError> {
    Ok(query::envelope(view, id)?.is_some() && !query::is_damaged(view, id)?)
}

impl Replica {
    /// Writes a copy of all current rows and of the bodies that they name. This call blocks.
    ///
    /// # Errors
    /// This node lacks a body, its data cannot be read, or `out` fails.
    pub fn copy<W: Write>(&self, out: W) -> io::Result<()> {
        let view = self.view();
        let applied = match view.meta(APPLIED)? {
            Some(bytes) => wire::LogId::decode(&bytes[..]).map_err(io::Error::other)?,
            None => wire::LogId::default(),
        };
        let head = wire::CopyHead {
            cluster_id: self.cluster_id().to_vec().into(),
            node: self.me().name.clone(),
            at_ms: crate::now().0,
            index: applied.index,
            applied: applied.index,
            term: applied.term,
            membership: membership(&view)?,
        };
        let bodies = self.bodies().store();
        let read = |body: &BodyRef| {
            let found = crate::recovery::offline::body_of(bodies, body)?;
            if found.is_none() && must_have_body(&self.view(), body.id).map_err(io::Error::other)? {
                return Err(io::Error::other(format!(
                    "the body of {} is not on this node, or damaged here; ask another node",
                    body.id
                )));
            }
            Ok(found)
        };
        write(out, &head, view.rows(), &view, read)?;
        Ok(())
    }
}

/// Reads a copy. The last item is an error if the copy is incomplete or its digest does not match.
pub struct Reader<R> {
    input: R,
    hasher: blake3::Hasher,
    has_ended: bool,
}

impl<R: Read> Reader<R> {
    pub fn open(mut input: R) -> io::Result<Self> {
        let mut magic = [0; MAGIC.len()];
        input
            .read_exact(&mut magic)
            .map_err(|_| damaged("it is too short"))?;
        if magic != *MAGIC {
            let mut first = Vec::new();
            let mut whole = magic.chain(input).take(WRAPPED_BYTES);
            whole.read_to_end(&mut first)?;
            return Err(not_a_backup(&first));
        }
        let mut hasher = blake3::Hasher::new();
        hasher.update(&magic);
        Ok(Self {
            input,
            hasher,
            has_ended: false,
        })
    }

    fn item(&mut self) -> io::Result<Option<Item>> {
        let before = self.hasher.clone();
        let [kind, a, b, c, d] = self.exactly::<5>()?;
        let len = u32::from_be_bytes([a, b, c, d]);
        if len > FRAME_BYTES_MAX {
            return Err(damaged("a length in it is impossible"));
        }
        let mut bytes = vec![0; len as usize];
        self.input.read_exact(&mut bytes).map_err(explain_eof)?;
        self.hasher.update(&bytes);
        let bytes = Bytes::from(bytes);
        let unreadable = |error: prost::DecodeError| damaged(&error.to_string());
        Ok(Some(match kind {
            END if bytes[..] == before.finalize().as_bytes()[..] => return Ok(None),
            END => return Err(damaged("its digest does not match")),
            HEAD => Item::Head(wire::CopyHead::decode(bytes).map_err(unreadable)?),
            ROW => Item::Row(wire::CopyRow::decode(bytes).map_err(unreadable)?),
            BODY => Item::Body(wire::CopyBody::decode(bytes).map_err(unreadable)?),
            CHUNK => Item::Chunk(bytes),
            _ => return Err(damaged("a newer version wrote it")),
        }))
    }

    fn exactly<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.input.read_exact(&mut bytes).map_err(explain_eof)?;
        self.hasher.update(&bytes);
        Ok(bytes)
    }
}

impl<R: Read> Iterator for Reader<R> {
    type Item = io::Result<Item>;

    fn next(&mut self) -> Option<io::Result<Item>> {
        if self.has_ended {
            return None;
        }
        let item = self.item().transpose();
        self.has_ended = !matches!(item, Some(Ok(_)));
        item
    }
}

/// What is wrong with a file that begins with these bytes.
fn not_a_backup(first: &[u8]) -> io::Error {
    let Some((_, how, command)) = WRAPPED.iter().find(|(start, ..)| first.starts_with(start))
    else {
        return damaged("it does not begin like a backup of a cluster");
    };
    let text = format!(
        "it is {how}; nothing was changed; give - as its name, and pipe it in: {command} FILE | holdfast …"
    );
    io::Error::new(io::ErrorKind::InvalidData, text)
}

fn damaged(why: &str) -> io::Error {
    let text = format!("the backup is damaged: {why}; nothing was changed; use another backup");
    io::Error::new(io::ErrorKind::InvalidData, text)
}

fn explain_eof(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged("it is incomplete"),
        _ => error,
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Contents {
    pub head: wire::CopyHead,
    pub rows: u64,
    pub bodies: BTreeSet<MessageId>,
    /// The total size of the bodies.
    pub bytes: u64,
}

/// Reads and checks a whole copy. Returns what it contains.
pub fn inspect(file: impl Read) -> io::Result<Contents> {
    let mut contents = Contents::default();
    let mut body: Option<(wire::CopyBody, u64, blake3::Hasher)> = None;
    let whole = |body: &mut Option<(wire::CopyBody, u64, blake3::Hasher)>| match body.take() {
        Some((header, len, hasher))
            if header.len != len || header.digest[..] != hasher.finalize().as_bytes()[..] =>
        {
            Err(damaged("a body in it does not match its description"))
        }
        _ => Ok(()),
    };
    for item in Reader::open(io::BufReader::new(file))? {
        match item? {
            Item::Head(head) => contents.head = head,
            Item::Row(_) => contents.rows += 1,
            Item::Body(header) => {
                whole(&mut body)?;
                let id = MessageId::from_bytes(&header.id);
                contents
                    .bodies
                    .insert(id.ok_or_else(|| damaged("a body has no id"))?);
                contents.bytes += header.len;
                body = Some((header, 0, blake3::Hasher::new()));
            }
            Item::Chunk(chunk) => {
                let (_, len, hasher) = body.as_mut().ok_or_else(|| damaged("of no body"))?;
                *len += chunk.len() as u64;
                hasher.update(&chunk);
            }
        }
    }
    whole(&mut body)?;
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use holdfast_mail::Timestamp;

    use super::*;

    fn copy() -> Vec<u8> {
        let head = wire::CopyHead {
            cluster_id: vec![1; 16].into(),
            index: 42,
            ..wire::CopyHead::default()
        };
        let mut writer = Writer::begin(Vec::new(), &head).unwrap();
        writer.row(b"key".to_vec(), b"value".to_vec()).unwrap();
        let content = Bytes::from_static(b"mail");
        let body = BodyRef {
            id: MessageId::new(Timestamp(1), 1),
            len: 4,
            digest: *blake3::hash(&content).as_bytes(),
        };
        writer.body(&body, &[content]).unwrap();
        writer.end().unwrap()
    }

    fn inspected(bytes: &[u8]) -> io::Result<Contents> {
        inspect(bytes)
    }

    #[test]
    fn a_compressed_or_encrypted_copy_is_not_called_damaged() {
        for (first, how, command) in [
            (&b"\x1f\x8b\x08\0\0\0\0\0"[..], "compressed", "gzip -dc"),
            (b"age-encryption.org/v1\n", "encrypted", "age --decrypt"),
            (b"-----BEGIN PGP MESSAGE-----", "encrypted", "gpg --decrypt"),
            (
                b"\x8c\x0d\x04\x09\x03\x02\0\0",
                "encrypted",
                "gpg --decrypt",
            ),
        ] {
            let reported = inspected(first).unwrap_err().to_string();
            assert!(
                reported.contains(how) && reported.contains(command),
                "{reported}"
            );
        }
    }

    #[test]
    fn a_copy_says_what_is_in_it() {
        let contents = inspected(&copy()).unwrap();
        assert_eq!(contents.head.index, 42);
        assert_eq!(
            (contents.rows, contents.bodies.len(), contents.bytes),
            (1, 1, 4)
        );
    }

    #[test]
    fn a_copy_that_is_cut_short_or_changed_anywhere_is_refused() {
        let whole = copy();
        for place in 0..whole.len() {
            assert!(inspected(&whole[..place]).is_err(), "cut at {place}");
            let mut flipped = whole.clone();
            flipped[place] ^= 1;
            assert!(inspected(&flipped).is_err(), "byte {place}");
        }
    }
}
