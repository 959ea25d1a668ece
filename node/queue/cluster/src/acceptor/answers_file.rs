//! The file in which a node notes each message before it proposes it, and again when the sender has the answer.
//!
//! The file is not synced. It survives the process, but a power cut may lose its end.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use holdfast_mail::MessageId;

/// The largest size of the file, bytes: about 60,000 messages. A full file is rotated: it replaces the one that ends
/// in `.old`.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The file's name is this prefix, followed by the content of [`BOOT_ID`].
const PREFIX: &str = "answers.";

/// The id changes at each boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Each line of the file is the sign of a note, followed by a message id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Note {
    Proposed,
    Answered,
}

impl Note {
    fn sign(self) -> char {
        match self {
            Self::Proposed => '+',
            Self::Answered => '-',
        }
    }
}

pub(super) struct AnswersFile {
    path: PathBuf,
    file: Option<File>,
    bytes: u64,
}

impl AnswersFile {
    pub(super) fn open(dir: &Path) -> Self {
        let boot = fs::read_to_string(BOOT_ID).unwrap_or_default();
        Self::open_as(dir, boot.trim())
    }

    fn open_as(dir: &Path, boot: &str) -> Self {
        let mut file = Self {
            path: dir.join(format!("{PREFIX}{boot}")),
            file: None,
            bytes: 0,
        };
        if let Err(error) = file.take_over(dir).and_then(|()| file.reopen()) {
            tracing::warn!("no file for answers to senders, so mail may arrive twice: {error}");
        }
        file
    }

    /// Renames the files of an earlier boot.
    fn take_over(&self, dir: &Path) -> io::Result<()> {
        if self.path.exists() {
            return Ok(());
        }
        for file in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
            let name = file.file_name();
            if let Some(rest) = name.as_encoded_bytes().strip_prefix(PREFIX.as_bytes()) {
                let is_old = rest.ends_with(b".old");
                let new = if is_old { &self.old() } else { &self.path };
                fs::rename(file.path(), new)?;
            }
        }
        Ok(())
    }

    fn reopen(&mut self) -> io::Result<()> {
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.path)?;
        self.bytes = file.metadata()?.len();
        self.file = Some(file);
        Ok(())
    }

    fn old(&self) -> PathBuf {
        self.path.with_added_extension("old")
    }

    pub(super) fn add(&mut self, note: Note, message: MessageId) -> io::Result<()> {
        if self.bytes >= FILE_BYTES_MAX {
            fs::rename(&self.path, self.old())?;
            self.reopen()?;
        }
        let Some(file) = &mut self.file else {
            return Ok(());
        };
        // The line end comes first, because the previous line may be torn.
        let line = format!("\n{}{:032x}", note.sign(), message.0);
        file.write_all(line.as_bytes())?;
        self.bytes += line.len() as u64;
        Ok(())
    }

    /// The last note about each message.
    pub(super) fn notes(&self) -> io::Result<BTreeMap<MessageId, Note>> {
        let mut notes = BTreeMap::new();
        for path in [self.old(), self.path.clone()] {
            let lines = match fs::read(&path) {
                Ok(lines) => lines,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            notes.extend(String::from_utf8_lossy(&lines).lines().filter_map(parse));
        }
        Ok(notes)
    }
}

fn parse(line: &str) -> Option<(MessageId, Note)> {
    let notes = [Note::Proposed, Note::Answered];
    let note = notes.into_iter().find(|it| line.starts_with(it.sign()))?;
    let id = u128::from_str_radix(line.get(1..33)?, 16).ok()?;
    Some((MessageId(id), note))
}

#[cfg(test)]
mod tests {
    use super::Note::{Answered, Proposed};
    use super::*;

    fn unanswered(file: &AnswersFile) -> Vec<u128> {
        let notes = file.notes().unwrap().into_iter();
        let open = notes.filter(|(_, note)| *note == Proposed);
        open.map(|(id, _)| id.0).collect()
    }

    #[test]
    fn answers_are_known_after_a_restart_of_the_node_and_of_the_machine() {
        let dir = tempfile::tempdir().unwrap();
        let open = |boot| AnswersFile::open_as(dir.path(), boot);
        for (note, id) in [(Proposed, 1), (Proposed, 2), (Answered, 1)] {
            open("one").add(note, MessageId(id)).unwrap();
        }
        let mut full = open("one");
        full.bytes = FILE_BYTES_MAX;
        full.add(Proposed, MessageId(3)).unwrap();
        assert_eq!(unanswered(&open("one")), [2, 3]);
        assert_eq!(unanswered(&open("two")), [2, 3]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_file_that_lost_its_end_is_wrong_only_about_the_message_that_was_open_then() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = AnswersFile::open_as(dir.path(), "one");
        for id in (1..=5).map(MessageId) {
            file.add(Proposed, id).unwrap();
            file.add(Answered, id).unwrap();
        }
        let whole = fs::read(&file.path).unwrap();
        for end in 0..whole.len() {
            for zeros in [&[][..], &[0; 50]] {
                fs::write(&file.path, [&whole[..end], zeros].concat()).unwrap();
                file.add(Proposed, MessageId(9)).unwrap();
                let found = unanswered(&file);
                assert!(matches!(found[..], [9] | [1..=5, 9]), "{end}: {found:?}");
            }
        }
    }

    #[test]
    fn the_file_does_not_grow_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = AnswersFile::open_as(dir.path(), "one");
        file.add(Proposed, MessageId(1)).unwrap();
        file.add(Proposed, MessageId(2)).unwrap();
        let mut rotate = |note, id| {
            file.bytes = FILE_BYTES_MAX;
            file.add(note, MessageId(id)).unwrap();
            unanswered(&file)
        };
        assert_eq!(rotate(Answered, 1), [2]);
        assert_eq!(rotate(Proposed, 3), [3], "what the oldest said is gone");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
