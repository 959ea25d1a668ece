//! Writes one message to standard output, when all of it has arrived. A program such as `sendmail` would take a part
//! for the whole.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use holdfast_admin_proto::MailExportEnvelope;
use tempfile::SpooledTempFile;

use super::Destination;
use crate::output::plain;

/// A larger message waits in a temporary file without a name.
const MEMORY_BYTES_MAX: usize = 4 << 20;

pub(super) struct StandardOutput(SpooledTempFile);

impl Default for StandardOutput {
    fn default() -> Self {
        Self(SpooledTempFile::new(MEMORY_BYTES_MAX))
    }
}

impl Destination for StandardOutput {
    fn begin(&mut self, _: &MailExportEnvelope) -> io::Result<()> {
        Ok(())
    }

    fn write(&mut self, content: &[u8]) -> io::Result<()> {
        self.0.write_all(content)
    }

    fn keep(&mut self) -> io::Result<()> {
        self.0.rewind()?;
        let mut out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let written = if out.is_terminal() {
            show(&mut self.0, &mut out)
        } else if out.metadata()?.is_file() {
            save(&mut self.0, &mut out)
        } else {
            io::copy(&mut self.0, &mut out).map(drop)
        };
        match written {
            // The reader has closed the pipe, as `head` does.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written,
        }
    }

    fn discard(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn close(&mut self, _is_complete: bool) -> io::Result<()> {
        Ok(())
    }

    fn remove(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn path(&self) -> Option<&Path> {
        None
    }
}

/// The sender has chosen the bytes, so a terminal gets no control characters.
pub(super) fn show(message: impl Read, terminal: &mut impl Write) -> io::Result<()> {
    for line in BufReader::new(message).split(b'\n') {
        let line = plain(&String::from_utf8_lossy(&line?));
        writeln!(terminal, "{}", line.trim_end())?;
    }
    Ok(())
}

/// The shell has created the file, usually for all to read. After an error it has no part of the message.
fn save(message: &mut impl Read, file: &mut File) -> io::Result<()> {
    if let Err(error) = file.set_permissions(PermissionsExt::from_mode(0o600)) {
        eprintln!(
            "warning: other users may be able to read the message, because its mode cannot be set to 600: {error}"
        );
    }
    let len = file.metadata()?.len();
    let saved = io::copy(message, file).and_then(|_| file.sync_all());
    if saved.is_err() {
        file.set_len(len)?;
    }
    saved
}
