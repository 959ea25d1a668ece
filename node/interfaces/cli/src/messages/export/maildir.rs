//! Writes messages to a new Maildir. A message moves from `tmp` to `new` when it is whole.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use holdfast_admin_proto::MailExportEnvelope;
use holdfast_mail::MessageId;

use super::{Destination, envelope};

const FOLDERS: [&str; 3] = ["tmp", "new", "cur"];

pub(super) struct Maildir {
    dir: PathBuf,
    begun: Option<BegunMessage>,
}

struct BegunMessage {
    file: File,
    name: String,
    arrival: SystemTime,
}

impl Maildir {
    pub(super) fn create(dir: &Path) -> io::Result<Self> {
        let mut builder = DirBuilder::new();
        builder.mode(0o700).create(dir)?;
        for folder in FOLDERS {
            builder.create(dir.join(folder))?;
        }
        Ok(Self {
            dir: dir.to_owned(),
            begun: None,
        })
    }

    fn begun(&self) -> io::Result<&BegunMessage> {
        let no_envelope = || io::Error::other("the node sent content without an envelope");
        self.begun.as_ref().ok_or_else(no_envelope)
    }

    fn unfinished(&self, name: &str) -> PathBuf {
        self.dir.join("tmp").join(name)
    }
}

impl Destination for Maildir {
    fn begin(&mut self, envelope: &MailExportEnvelope) -> io::Result<()> {
        // The id becomes a file's name, so the node's text is not used unchecked.
        let id = envelope.id.parse::<MessageId>();
        let id = id.map_err(|_| io::Error::other("the node sent a malformed id"))?;
        let arrival = Duration::from_millis(envelope.received_at_ms);
        let name = format!("{}.{id}.holdfast", arrival.as_secs());
        let mut options = File::options();
        options.write(true).create_new(true).mode(0o600);
        self.begun = Some(BegunMessage {
            file: options.open(self.unfinished(&name))?,
            name,
            arrival: SystemTime::UNIX_EPOCH + arrival,
        });
        self.write(envelope::fields(envelope, "\r\n").as_bytes())
    }

    fn write(&mut self, content: &[u8]) -> io::Result<()> {
        (&self.begun()?.file).write_all(content)
    }

    fn keep(&mut self) -> io::Result<()> {
        let message = self.begun()?;
        // Mail servers take a file's time for the time of arrival, and check its length against `S=`.
        message.file.set_modified(message.arrival)?;
        let name = format!("{},S={}", message.name, message.file.metadata()?.len());
        let target = self.dir.join("new").join(name);
        fs::rename(self.unfinished(&message.name), target)?;
        self.begun = None;
        Ok(())
    }

    fn discard(&mut self) -> io::Result<()> {
        match self.begun.take() {
            Some(message) => fs::remove_file(self.unfinished(&message.name)),
            None => Ok(()),
        }
    }

    /// One flush for all messages is much quicker than one for each.
    fn close(&mut self, _is_complete: bool) -> io::Result<()> {
        Ok(rustix::fs::syncfs(File::open(&self.dir)?)?)
    }

    fn remove(&mut self) -> io::Result<()> {
        for folder in FOLDERS {
            fs::remove_dir(self.dir.join(folder))?;
        }
        fs::remove_dir(&self.dir)
    }

    fn path(&self) -> Option<&Path> {
        Some(&self.dir)
    }
}
