//! Writes messages to one file, in the format mboxrd. The file gets its name only when the export is complete.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use holdfast_admin_proto::MailExportEnvelope;
use tempfile::TempPath;

use super::{Destination, envelope};

const SEPARATOR: &[u8] = b"From ";

pub(super) struct Mbox {
    file: File,
    /// The file's present name.
    path: PathBuf,
    target: PathBuf,
    len: u64,
    /// The end of the last whole message.
    kept_len: u64,
    encoder: MboxEncoder,
}

impl Mbox {
    pub(super) fn create(target: &Path) -> io::Result<Self> {
        if target.symlink_metadata().is_ok() {
            return Err(io::Error::other("the file exists"));
        }
        let target = std::path::absolute(target)?;
        let name = target.file_name();
        let (Some(folder), Some(name)) = (target.parent(), name) else {
            return Err(io::Error::other("this is not the name of a file"));
        };
        let part = tempfile::Builder::new()
            .prefix(&format!("{}.", name.display()))
            .suffix(".part")
            .tempfile_in(folder)?;
        let (file, path) = part.keep()?;
        Ok(Self {
            file,
            path,
            target,
            len: 0,
            kept_len: 0,
            encoder: MboxEncoder::default(),
        })
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let at = self.len;
        self.len += bytes.len() as u64;
        self.file.write_all_at(bytes, at)
    }
}

impl Destination for Mbox {
    fn begin(&mut self, envelope: &MailExportEnvelope) -> io::Result<()> {
        self.encoder = MboxEncoder::default();
        let lines = envelope::from_line(envelope) + &envelope::fields(envelope, "\n");
        self.append(lines.as_bytes())
    }

    fn write(&mut self, content: &[u8]) -> io::Result<()> {
        let encoded = self.encoder.encode(content);
        self.append(&encoded)
    }

    fn keep(&mut self) -> io::Result<()> {
        let end = std::mem::take(&mut self.encoder).finish();
        self.append(&end)?;
        self.kept_len = self.len;
        Ok(())
    }

    fn discard(&mut self) -> io::Result<()> {
        self.len = self.kept_len;
        self.file.set_len(self.len)
    }

    fn close(&mut self, is_complete: bool) -> io::Result<()> {
        self.file.sync_all()?;
        if is_complete {
            let mut part = TempPath::try_from_path(&self.path)?;
            part.disable_cleanup(true);
            part.persist_noclobber(&self.target)?;
            self.path.clone_from(&self.target);
        }
        // This makes the name durable, also in a folder that the user may not read.
        Ok(rustix::fs::syncfs(&self.file)?)
    }

    fn remove(&mut self) -> io::Result<()> {
        fs::remove_file(&self.path)
    }

    fn path(&self) -> Option<&Path> {
        Some(&self.path)
    }
}

/// Turns CRLF into LF, and adds a `>` to each line that begins with any number of `>` and then `From `.
#[derive(Default)]
pub(super) struct MboxEncoder {
    position: LinePosition,
    /// The last byte was a CR, which is held back.
    has_cr: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum LinePosition {
    #[default]
    Start,
    /// After any `>`, the line has so many bytes of [`SEPARATOR`]. They are held back.
    Matching(usize),
    Rest,
}

impl MboxEncoder {
    pub(super) fn encode(&mut self, content: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(content.len());
        for &byte in content {
            if self.has_cr && byte != b'\n' {
                self.push(b'\r', &mut out);
            }
            self.has_cr = byte == b'\r';
            if !self.has_cr {
                self.push(byte, &mut out);
            }
        }
        out
    }

    /// The bytes that were held back, and the empty line that ends a message.
    pub(super) fn finish(mut self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.has_cr {
            self.push(b'\r', &mut out);
        }
        if self.position != LinePosition::Start {
            self.push(b'\n', &mut out);
        }
        out.push(b'\n');
        out
    }

    fn push(&mut self, byte: u8, out: &mut Vec<u8>) {
        let matched = match self.position {
            LinePosition::Start => Some(0),
            LinePosition::Matching(matched) => Some(matched),
            LinePosition::Rest => None,
        };
        self.position = match matched {
            Some(0) if byte == b'>' => {
                out.push(byte);
                LinePosition::Matching(0)
            }
            Some(matched) if byte == SEPARATOR[matched] && matched + 1 < SEPARATOR.len() => {
                LinePosition::Matching(matched + 1)
            }
            Some(matched) if byte == SEPARATOR[matched] => {
                out.push(b'>');
                out.extend_from_slice(SEPARATOR);
                LinePosition::Rest
            }
            _ => {
                out.extend_from_slice(&SEPARATOR[..matched.unwrap_or(0)]);
                out.push(byte);
                match byte {
                    b'\n' => LinePosition::Start,
                    _ => LinePosition::Rest,
                }
            }
        };
    }
}
