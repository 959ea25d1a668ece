//! A backup gets its name only when it is complete and durable.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// A new file that only its owner can read. It is deleted on drop, unless it is finished.
pub(super) struct BackupFile {
    /// Its name is random, so that it is never another user's file or link.
    pub(super) part: NamedTempFile,
    target: PathBuf,
}

impl BackupFile {
    pub(super) fn begin(target: &Path) -> io::Result<Self> {
        must_be_free(target)?;
        let target = std::path::absolute(target)?;
        let part = tempfile::Builder::new()
            .prefix("holdfast-backup.")
            .suffix(".part")
            .tempfile_in(folder_of(&target))?;
        Ok(Self { part, target })
    }

    pub(super) fn finish(self) -> io::Result<()> {
        self.part.as_file().sync_all()?;
        // Some network file systems have neither hard links nor a rename that refuses to replace.
        must_be_free(&self.target)?;
        let file = self.part.persist(&self.target)?;
        let synced = File::open(folder_of(&self.target)).and_then(|folder| folder.sync_all());
        match synced.as_ref().map_err(io::Error::kind) {
            // The user may only write to the folder, or its file system cannot flush a single folder.
            Err(io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) => {
                Ok(rustix::fs::syncfs(&file)?)
            }
            _ => synced,
        }
    }
}

fn folder_of(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

fn must_be_free(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(_) => Err(io::Error::other("the file exists")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn a_backup_changes_no_other_file_and_leaves_no_part() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::write(path("other"), "other").unwrap();
        symlink(path("other"), path("backup.part")).unwrap();

        let mut first = BackupFile::begin(&path("backup")).unwrap();
        let second = BackupFile::begin(&path("backup")).unwrap();
        first.part.write_all(b"mail").unwrap();
        assert!(!path("backup").exists());
        first.finish().unwrap();
        assert!(second.finish().is_err());

        assert_eq!(fs::read(path("backup")).unwrap(), b"mail");
        assert_eq!(path("backup").metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read(path("other")).unwrap(), b"other");
        assert_eq!(folder.path().read_dir().unwrap().count(), 3);
    }
}
