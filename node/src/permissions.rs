//! Checks that the node's user can use the node's files. The service cannot use files that root has written into the
//! data directory, and certbot lets only root read its keys.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::process::{getegid, geteuid};

/// The node's own folders in a data directory. The node uses no other files there, such as a copy that root has made.
const FOLDERS: [&str; 5] = ["bodies", "history", "identity", "ledger", "snapshots"];

/// This folder is at the top of a file system, and always belongs to root.
const LOST_AND_FOUND: &str = "lost+found";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    uid: u32,
    gid: u32,
}

impl User {
    /// The user that runs this process.
    pub fn me() -> Self {
        Self {
            uid: geteuid().as_raw(),
            gid: getegid().as_raw(),
        }
    }

    /// `None` if there is nothing at `path`, or if this process has no permission to stat it.
    pub fn owner_of(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok()?;
        Some(Self {
            uid: found.uid(),
            gid: found.gid(),
        })
    }

    pub fn is_root(self) -> bool {
        self.uid == 0
    }

    /// The name as commands accept it. A user without a name has a number.
    pub fn name(self) -> String {
        name_of_id("/etc/passwd", self.uid)
    }

    fn group(self) -> String {
        name_of_id("/etc/group", self.gid)
    }

    /// The first of the node's files in a data directory that belongs to another user.
    pub fn strange_file_in(self, data_dir: &Path) -> Option<PathBuf> {
        let folders = FOLDERS.iter().map(|name| data_dir.join(name));
        let mut files = folders.flat_map(|folder| {
            let inside = fs::read_dir(&folder).into_iter().flatten().flatten();
            let inside = inside.filter(|entry| entry.file_name() != LOST_AND_FOUND);
            let inside: Vec<_> = inside.map(|entry| entry.path()).collect();
            std::iter::once(folder).chain(inside)
        });
        files.find(|file| Self::owner_of(file).is_some_and(|owner| owner.uid != self.uid))
    }

    /// Whether a node that this user runs has written all of the data in a directory. Then only this user can use it.
    fn has_written(self, data_dir: &Path) -> bool {
        let has_data = FOLDERS.iter().any(|name| data_dir.join(name).exists());
        has_data && self.strange_file_in(data_dir).is_none()
    }

    /// Whether the mode allows this user to read the file at `path`, or to enter the folder.
    fn may_use(self, path: &Path) -> bool {
        let Ok(found) = fs::metadata(path) else {
            return false;
        };
        let wanted = if found.is_dir() { 0o1 } else { 0o4 };
        let bits = match () {
            () if found.uid() == self.uid => found.mode() >> 6,
            () if found.gid() == self.gid => found.mode() >> 3,
            () => found.mode(),
        };
        bits & wanted != 0
    }

    /// The command with which root lets this user read the certificate's files.
    pub fn to_read(self, cert: &Path, key: &Path) -> String {
        let mut inaccessible = BTreeSet::new();
        for file in [cert, key] {
            // The target of a link is in other folders.
            let real = fs::canonicalize(file).ok();
            for path in [Some(file.to_owned()), real].into_iter().flatten() {
                let folders = path.ancestors().skip(1);
                let folders = folders.filter(|folder| folder.exists() && !self.may_use(folder));
                inaccessible.extend(folders.map(Path::to_owned));
            }
        }
        // Certbot's links lead from `live` to `archive`.
        let live = inaccessible.iter().find(|folder| folder.ends_with("live"));
        let archive = live.map(|live| live.with_file_name("archive"));
        inaccessible.extend(archive);
        // A file in an inaccessible folder cannot be checked. Usually only root may read keys.
        inaccessible.insert(key.to_owned());
        if cert.exists() && !self.may_use(cert) {
            inaccessible.insert(cert.to_owned());
        }
        let mut paths = String::new();
        for path in inaccessible {
            let _infallible = write!(paths, " {}", path.display());
        }
        format!(
            "as root: chgrp {}{paths} && chmod g+rX{paths} (certbot keeps these rights when it renews)",
            self.group()
        )
    }
}

fn name_of_id(file: &str, number: u32) -> String {
    let text = fs::read_to_string(file).unwrap_or_default();
    let number = number.to_string();
    let mut lines = text.lines().map(|line| line.split(':'));
    let found = lines.find_map(|mut words| {
        let name = words.next()?;
        (words.nth(1)? == number).then(|| name.to_owned())
    });
    found.unwrap_or(number)
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PermissionError {
    #[error(
        "{dir} belongs to user {user}, but root runs this node: user {user} could not use the files that root writes \
         there. Nothing was started"
    )]
    Root { dir: PathBuf, user: String },
    #[error(
        "{file} belongs to user {owner}, but this node runs as user {user} and cannot use the file. No mail is lost. \
         Nothing was started"
    )]
    OtherOwner {
        dir: PathBuf,
        file: PathBuf,
        owner: String,
        user: String,
    },
    #[error("user {user} may not read {file}")]
    Unreadable {
        file: PathBuf,
        user: String,
        fix: String,
    },
}

impl PermissionError {
    pub fn fix(&self) -> String {
        match self {
            Self::Root { user, .. } => format!(
                "start the service: systemctl start holdfast; or run it in this terminal: runuser -u {user} -- holdfast \
                 serve --config FILE"
            ),
            Self::OtherOwner { dir, user, .. } => {
                format!("as root: chown -R {user}: {}", dir.display())
            }
            Self::Unreadable { fix, .. } => fix.clone(),
        }
    }
}

/// Checks that this process can use a data directory, and that its owner still can afterwards.
pub fn check_data(dir: &Path) -> Result<(), PermissionError> {
    let me = User::me();
    let Some(owner) = User::owner_of(dir) else {
        return Ok(());
    };
    if me.is_root() {
        // In a container, root may run a node whose directory belongs to a user of the host.
        return if owner.is_root() || me.has_written(dir) {
            Ok(())
        } else {
            Err(PermissionError::Root {
                dir: dir.to_owned(),
                user: owner.name(),
            })
        };
    }
    match me.strange_file_in(dir) {
        None => Ok(()),
        Some(file) => Err(PermissionError::OtherOwner {
            owner: User::owner_of(&file).map_or_else(|| "root".into(), User::name),
            dir: dir.to_owned(),
            file,
            user: me.name(),
        }),
    }
}

pub fn check_writable(dir: &Path) -> io::Result<()> {
    let wanted = Access::WRITE_OK | Access::EXEC_OK;
    Ok(access(dir, wanted)?)
}

/// Checks that this process may read the certificate's files. The caller finds all other faults when it reads them.
pub fn check_certificate(cert: &Path, key: &Path) -> Result<(), PermissionError> {
    let is_unreadable = |file: &&Path| {
        File::open(file).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    };
    let Some(file) = [cert, key].into_iter().find(is_unreadable) else {
        return Ok(());
    };
    let me = User::me();
    Err(PermissionError::Unreadable {
        file: file.to_owned(),
        user: me.name(),
        fix: me.to_read(cert, key),
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    /// A user that no machine has.
    const OTHER: User = User {
        uid: 64_123,
        gid: 64_123,
    };

    fn make(path: &Path, mode: u32) {
        match path.extension() {
            Some(_) => fs::write(path, "it").unwrap(),
            None => fs::create_dir(path).unwrap(),
        }
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn what_certbot_leaves_to_root_is_opened_to_the_group_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let at = |name: &str| dir.path().canonicalize().unwrap().join(name);
        make(&at("archive"), 0o700);
        make(&at("live"), 0o700);
        make(&at("archive/mx1"), 0o755);
        make(&at("live/mx1"), 0o755);
        for (name, mode) in [("fullchain", 0o644), ("privkey", 0o600)] {
            make(&at(&format!("archive/mx1/{name}1.pem")), mode);
            let link = at(&format!("live/mx1/{name}.pem"));
            symlink(format!("../../archive/mx1/{name}1.pem"), link).unwrap();
        }
        let cert = at("live/mx1/fullchain.pem");
        let key = at("live/mx1/privkey.pem");
        let fix = OTHER.to_read(&cert, &key);
        let paths = ["archive", "live", "live/mx1/privkey.pem"].map(at);
        let paths = paths.map(|path| path.display().to_string()).join(" ");
        assert_eq!(
            fix,
            format!(
                "as root: chgrp 64123 {paths} && chmod g+rX {paths} (certbot keeps these rights when it renews)"
            )
        );
    }

    #[test]
    fn what_belongs_to_another_is_found_but_not_what_the_node_never_uses() {
        let dir = tempfile::tempdir().unwrap();
        let me = User::me();
        make(&dir.path().join(LOST_AND_FOUND), 0o700);
        make(&dir.path().join("holdfast.copy"), 0o600);
        assert_eq!(OTHER.strange_file_in(dir.path()), None);
        assert!(!me.has_written(dir.path()), "there is no data yet");
        make(&dir.path().join("identity"), 0o700);
        make(&dir.path().join("identity/a.seal"), 0o600);
        assert_eq!(me.strange_file_in(dir.path()), None);
        assert!(me.has_written(dir.path()) && !OTHER.has_written(dir.path()));
        let found = OTHER.strange_file_in(dir.path());
        assert_eq!(found, Some(dir.path().join("identity")));
        assert_eq!(check_data(dir.path()), Ok(()));
        assert_eq!(User { uid: 0, gid: 0 }.name(), "root");
        assert_eq!(OTHER.name(), "64123");
    }
}
