//! Offline access to a stopped node's data: permission checks, file ownership, and advice for each error.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use holdfast_cluster::recovery::offline::{self, OfflineError, Stopped};
use holdfast_cluster::{Options, StartError};
use holdfast_config::Config;
use holdfast_node::offline_options;
use holdfast_storage::StoreError;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use super::owner::Owner;
use crate::cli::Global;
use crate::client;
use crate::failure::{Exit, Failure};

const STOP: &str = "stop the node first: systemctl stop 'holdfast*.socket' holdfast.service";

const AS_ROOT: &str =
    "run the command as root: the files that it makes then belong to the node's user";

/// A data directory that this command may change.
pub(crate) struct Data {
    /// The directory itself, without symbolic links.
    pub(crate) dir: PathBuf,
    pub(crate) owner: Owner,
    config: Config,
    file: PathBuf,
}

impl Data {
    /// The data of the node in `--config`. Refuses while the node runs, and if the node could not use the files
    /// that this user makes.
    pub(crate) fn open(global: &Global, failed: &str) -> Result<Self, Failure> {
        let file = global.config_file();
        let mut config = client::read_config(file)?;
        let socket = config.admin_socket();
        if UnixStream::connect(&socket).is_ok() {
            let why = format!("the node runs: it answers at {}", socket.display());
            return Err(Failure::new(failed, why).exit(Exit::Refused).fix(STOP));
        }
        let unseen = |error: io::Error| {
            let why = format!("{}: {error}", config.data_dir.display());
            Failure::new(failed, why).fix(AS_ROOT)
        };
        let (dir, is_there) = match config.data_dir.canonicalize() {
            Ok(dir) => (dir, true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let dir = std::path::absolute(&config.data_dir).map_err(unseen)?;
                (dir, false)
            }
            Err(error) => return Err(unseen(error)),
        };
        let owner = Owner::of_path(&dir).map_err(unseen)?;
        if is_there && !owner.can_create_files_for() {
            let why = format!("{} belongs to another user", dir.display());
            return Err(Failure::new(failed, why).fix(AS_ROOT));
        }
        config.data_dir.clone_from(&dir);
        Ok(Self {
            dir,
            owner,
            config,
            file: file.to_owned(),
        })
    }

    pub(crate) fn options(&self) -> Options {
        offline_options(&self.config)
    }

    pub(crate) fn read(&self, failed: &str) -> Result<Stopped, Failure> {
        offline::read(&self.options()).map_err(|error| not_done(failed, &error))
    }

    /// Chowns root's files to the node's user, also after an error. RocksDB creates files even if it only reads.
    pub(crate) fn restore_owner<T>(&self, done: Result<T, Failure>) -> Result<T, Failure> {
        let given = self.owner.chown_tree(&self.dir);
        let done = done?;
        given.map_err(|error| self.chown_failure(&self.dir, &error))?;
        Ok(done)
    }

    pub(crate) fn chown_failure(&self, dir: &Path, error: &io::Error) -> Failure {
        let what = format!("some files in {} still belong to root", dir.display());
        Failure::new(what, error).fix(format!("chown -R {} {}", self.owner, dir.display()))
    }

    /// Refuses a data directory that cannot be renamed, and says what to run instead.
    pub(crate) fn check_renamable(&self, failed: &str) -> Result<(), Failure> {
        // An old kernel does not report mount points. Then the rename itself fails later.
        let found = statx(CWD, &self.dir, AtFlags::empty(), StatxFlags::empty());
        if !found.is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)) {
            return Ok(());
        }
        let copy = with_suffix(&self.dir, ".own-copy");
        let all = ["ledger", "bodies", "identity", "snapshots", "DIVERGED"]
            .map(|name| self.dir.join(name));
        // Some of these may not exist.
        let there = all.iter().filter(|path| path.exists());
        let old: Vec<String> = there.map(|path| path.display().to_string()).collect();
        let old = old.join(" ");
        let dir = self.dir.display();
        let file = self.file.display();
        let copy = copy.display();
        let why = format!("{dir} is a mount point, so it cannot be renamed; nothing was changed");
        Err(Failure::new(failed, why).exit(Exit::Refused).fix(format!(
            "run these four commands instead; the last one takes --with and --deliver as this command does:\n    \
             holdfast snapshot save --stopped {copy} --config {file}\n    \
             mkdir {dir}/before-recovery\n    \
             mv {old} {dir}/before-recovery/\n    \
             holdfast snapshot restore {copy} --config {file}"
        )))
    }
}

/// Turns an error of an offline operation into a failure with an exit code and a fix.
pub(crate) fn not_done(failed: &str, error: &OfflineError) -> Failure {
    let (exit, fix) = match error {
        OfflineError::NoMember(_) => (
            Exit::NotFound,
            Some("name the configuration file of a node that was a member"),
        ),
        // Their texts say what to do.
        OfflineError::NotEmpty(_) | OfflineError::Further { .. } => (Exit::Refused, None),
        OfflineError::OldClusterWorks(_) => (
            Exit::Refused,
            Some(
                "to bring this machine back, start its node, or replace it: holdfast node replace. To test a backup, \
                 restore it with --rehearsal. To give up the old cluster, stop all its nodes first",
            ),
        ),
        OfflineError::Finalized => (
            Exit::Refused,
            Some("start the node with this release: systemctl start holdfast"),
        ),
        OfflineError::OtherCluster(_) => (
            Exit::Refused,
            Some(
                "leave that backup out; `holdfast snapshot inspect` shows the cluster of a backup",
            ),
        ),
        OfflineError::Start(StartError::Store(StoreError::NotOpened { .. })) => (
            Exit::Failed,
            Some(
                "if the node is still stopping, wait (systemctl status holdfast); if the disk is full, free some space",
            ),
        ),
        OfflineError::Start(StartError::Store(StoreError::Io { error, .. }))
        | OfflineError::Start(StartError::Io(error))
        | OfflineError::Io(error) => (Exit::Failed, fix_for_io(error.kind())),
        OfflineError::Start(_) | OfflineError::Rows(_) | OfflineError::Entry(_) => (
            Exit::Failed,
            Some("do not change this data: begin with another surviving node, and keep this disk"),
        ),
    };
    let failure = Failure::new(failed, error).exit(exit);
    match fix {
        Some(fix) => failure.fix(fix),
        None => failure,
    }
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn fix_for_io(kind: io::ErrorKind) -> Option<&'static str> {
    match kind {
        io::ErrorKind::PermissionDenied => Some(AS_ROOT),
        io::ErrorKind::NotFound => Some("name an existing file"),
        io::ErrorKind::AlreadyExists => Some("name a file that does not exist yet"),
        io::ErrorKind::StorageFull => {
            Some("free some space, or name a file on another disk: the file gets all mail")
        }
        // Their texts say what to do.
        _ => None,
    }
}
