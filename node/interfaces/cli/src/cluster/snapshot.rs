//! `holdfast snapshot …`: saves, verifies and restores backups of the whole cluster.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;

use clap::Subcommand;
use holdfast_admin_proto::Empty;
use holdfast_cluster::recovery::copy::{self, Contents};
use holdfast_cluster::recovery::offline::{self, Purpose};
use holdfast_reports::hex;
use rustix::fs::{FileType, Mode};
use rustix::io::Errno;
use serde_json::{Value, json};

use super::backup_file::BackupFile;
use super::recover::report;
use crate::cli::Global;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::node::stopped::{Data, not_done};
use crate::output::{self, Output};

const NO_BACKUP: &str = "no backup was made";

const SAVE: &str = r#"Examples:
  holdfast snapshot save /root/holdfast.backup
  holdfast snapshot save - | gpg --encrypt --recipient ops >backup.gpg
  holdfast snapshot save --stopped /root/n3.backup --config /etc/holdfast/holdfast.toml   # as root"#;

const RESTORE: &str = r#"Examples, as root, with the node stopped:
  holdfast snapshot restore holdfast.backup --config /etc/holdfast/holdfast.toml
  holdfast snapshot restore holdfast.backup --rehearsal --config /etc/holdfast/holdfast.toml
  gpg --decrypt backup.gpg | holdfast snapshot restore - --config /etc/holdfast/holdfast.toml"#;

const NOT_RESTORED: &str = "nothing was restored";

#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Write a backup of all domains, accounts, keys and mail to a file. Protect the file as you would the mail itself
    #[command(after_help = SAVE)]
    Save {
        /// The file to write, which must not exist yet; - for standard output
        file: PathBuf,
        /// Save the data of the stopped node in --config instead
        #[arg(long)]
        stopped: bool,
    },
    /// Check a backup, and show its contents (exit 3 if it is damaged)
    Inspect {
        /// The backup; - for standard input
        file: PathBuf,
    },
    /// Create a new cluster from a backup, in the empty data directory of the node in --config. Its mail is on
    /// hold until you release it, because the old cluster may have delivered it
    #[command(after_help = RESTORE)]
    Restore {
        /// The backup; - for standard input
        file: PathBuf,
        /// A backup of another node of the same cluster, for data that the first one lacks
        #[arg(long, value_name = "FILE")]
        with: Vec<PathBuf>,
        /// Deliver the mail at once; mail that was delivered after the backup is delivered twice
        #[arg(long)]
        deliver: bool,
        /// Only test the backup: the new cluster opens all data, but never accepts mail, and sends and fetches nothing
        #[arg(long, conflicts_with = "deliver")]
        rehearsal: bool,
    },
}

pub(crate) async fn run(
    global: &Global,
    command: Snapshot,
    output: Output,
) -> Result<Exit, Failure> {
    match command {
        Snapshot::Save {
            file,
            stopped: false,
        } if is_stdio(&file) => save_to_pipe(global).await?,
        Snapshot::Save { file, .. } if is_stdio(&file) => {
            let out = pipe_out()?;
            let data = Data::open(global, NO_BACKUP)?;
            let saved = data.read(NO_BACKUP).and_then(|stopped| {
                let saved = stopped.write(out);
                saved.map_err(|error| not_done(NO_BACKUP, &error))
            });
            flush(data.restore_owner(saved)?)?;
        }
        Snapshot::Save {
            file,
            stopped: false,
        } => save(global, &file, output).await?,
        Snapshot::Save {
            file,
            stopped: true,
        } => {
            let data = Data::open(global, NO_BACKUP)?;
            let backup = BackupFile::begin(&file).map_err(|error| not_written(&file, &error))?;
            let saved = data.read(NO_BACKUP).and_then(|stopped| {
                let saved = stopped.write(backup.part.as_file());
                saved.map_err(|error| not_done(NO_BACKUP, &error))
            });
            data.restore_owner(saved)?;
            show(&file, &finish(backup, &file)?, output)?;
        }
        Snapshot::Inspect { file } => show(&file, &verify(&file)?, output)?,
        Snapshot::Restore {
            file,
            with,
            deliver,
            rehearsal,
        } => {
            let purpose = if rehearsal {
                Purpose::Rehearsal
            } else {
                Purpose::Recovery
            };
            let data = Data::open(global, NOT_RESTORED)?;
            let failed = |error| not_done(NOT_RESTORED, &error);
            offline::must_be_empty(&data.dir).map_err(failed)?;
            let spooled = is_pipe(&file).then(|| spool(&file, &data.dir));
            let spooled = spooled.transpose()?;
            let file = spooled.as_ref().map_or(file, path_of);
            let restored = offline::restore(&data.options(), &file, &with, deliver, purpose).await;
            let restored = data.restore_owner(restored.map_err(failed))?;
            let missing = "Missing: all mail and all changes that came after the backup was made.";
            report(&restored, missing, deliver, output)?;
        }
    }
    Ok(Exit::Done)
}

/// Saves a running node's backup to a file.
async fn save(global: &Global, file: &Path, output: Output) -> Result<(), Failure> {
    let mut client = client::connect(global).await?;
    let failed = |error: io::Error| not_written(file, &error);
    let mut backup = BackupFile::begin(file).map_err(failed)?;
    let out = backup.part.as_file_mut();
    receive(&mut client, |bytes| out.write_all(bytes).map_err(failed)).await?;
    let contents = finish(backup, file)?;
    confirm(&mut client).await;
    show(file, &contents, output)
}

/// Checks the file before it gets its final name: a truncated backup has no end mark.
fn finish(backup: BackupFile, file: &Path) -> Result<Contents, Failure> {
    let contents = verify(backup.part.path())?;
    backup.finish().map_err(|error| not_written(file, &error))?;
    Ok(contents)
}

fn not_written(file: &Path, error: &io::Error) -> Failure {
    Failure::new(NO_BACKUP, format!("{}: {error}", file.display()))
        .fix("name a file that does not exist yet, on a disk with space for all mail")
}

/// Tells the cluster that it has a backup. The backup is good even if that fails.
async fn confirm(client: &mut Client) {
    let asked = client.snapshot_saved(Empty {});
    let failed = "the backup is complete, but `holdfast doctor --cluster` may not know of it";
    if let Err(failure) = client::answer(failed, asked).await {
        eprintln!("warning: {failed}: {}", failure.why());
    }
}

/// Streams a running node's backup to standard output, and checks it on the way.
async fn save_to_pipe(global: &Global) -> Result<(), Failure> {
    let mut out = pipe_out()?;
    let mut client = client::connect(global).await?;
    let (from, mut to_check) = io::pipe()?;
    let check = thread::spawn(move || copy::inspect(from));
    let received = receive(&mut client, |bytes| {
        // Writing fails only if the check has ended, and its result is read below.
        let _ended = to_check.write_all(bytes);
        Ok(out.write_all(bytes)?)
    });
    received.await?;
    flush(out)?;
    drop(to_check);
    let checked = check.join().unwrap_or_else(|panic| resume_unwind(panic));
    checked.map_err(|error| Failure::new("the output cannot be used", error))?;
    confirm(&mut client).await;
    Ok(())
}

/// Makes the output durable, if it is a file. A pipe or a socket answers EINVAL or EROFS.
fn flush(mut out: io::Stdout) -> io::Result<()> {
    out.flush()?;
    match rustix::fs::fsync(&out) {
        Err(Errno::INVAL | Errno::ROFS) => Ok(()),
        synced => Ok(synced?),
    }
}

fn pipe_out() -> Result<io::Stdout, Failure> {
    if io::stdout().is_terminal() {
        return Err(Failure::new(NO_BACKUP, "standard output is a terminal")
            .exit(Exit::Usage)
            .fix("name a file, or pipe the output into a program"));
    }
    // The shell has created the file, usually for all to read.
    let out = io::stdout();
    let is_file =
        rustix::fs::fstat(&out).is_ok_and(|it| FileType::from_raw_mode(it.st_mode).is_file());
    if is_file && let Err(error) = rustix::fs::fchmod(&out, Mode::RUSR | Mode::WUSR) {
        eprintln!(
            "warning: other users may be able to read the backup, because its mode cannot be set to 600: {error}"
        );
    }
    Ok(out)
}

/// Spools a backup from a pipe to a file, because a restore verifies all of it first. The file is on the
/// data disk. It is unlinked at once, so it is gone when the process ends.
fn spool(pipe: &Path, data_dir: &Path) -> Result<File, Failure> {
    let mut input = open(pipe).map_err(|error| unusable(pipe, &error))?;
    let dir = data_dir.ancestors().find(|dir| dir.is_dir());
    let path = (dir.unwrap_or(data_dir)).join(format!("arriving-copy.{}", std::process::id()));
    let mut store = || {
        let mut options = File::options();
        options.read(true).write(true).create_new(true).mode(0o600);
        let mut file = options.open(&path)?;
        fs::remove_file(&path)?;
        io::copy(&mut input, &mut file)?;
        file.rewind()?;
        Ok(file)
    };
    let file = store().map_err(|error: io::Error| {
        Failure::new(NOT_RESTORED, format!("{}: {error}", path.display()))
            .fix("run the command as root; from a pipe, it needs space for twice the backup")
    })?;
    copy::inspect(&file).map_err(|error| unusable(pipe, &error))?;
    Ok(file)
}

/// The path by which this process can reopen an unlinked file.
fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

async fn receive(
    client: &mut Client,
    mut write: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut pieces = client::untimed(NO_BACKUP, client.snapshot_save(Empty {}).await)?;
    while let Some(piece) = client::next(NO_BACKUP, &mut pieces).await? {
        write(&piece.bytes)?;
    }
    Ok(())
}

fn is_stdio(file: &Path) -> bool {
    file == Path::new("-")
}

/// Whether the file can be read only once.
fn is_pipe(file: &Path) -> bool {
    is_stdio(file) || fs::metadata(file).is_ok_and(|it| it.file_type().is_fifo())
}

pub(crate) fn is_complete(file: &Path) -> bool {
    !is_stdio(file) && file.is_file() && verify(file).is_ok()
}

fn verify(file: &Path) -> Result<Contents, Failure> {
    let read = open(file).and_then(copy::inspect);
    read.map_err(|error| unusable(file, &error))
}

fn open(file: &Path) -> io::Result<Box<dyn Read>> {
    if !is_stdio(file) {
        return Ok(Box::new(File::open(file)?));
    }
    if io::stdin().is_terminal() {
        let text = "it is a terminal; name a file, or pipe the backup in";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    Ok(Box::new(io::stdin()))
}

fn unusable(file: &Path, error: &io::Error) -> Failure {
    let exit = match error.kind() {
        io::ErrorKind::NotFound => Exit::NotFound,
        io::ErrorKind::InvalidInput => Exit::Usage,
        _ => Exit::Unhealthy,
    };
    let name = if is_stdio(file) {
        "standard input".to_owned()
    } else {
        file.display().to_string()
    };
    Failure::new(format!("{name} cannot be used"), error).exit(exit)
}

fn show(file: &Path, contents: &Contents, output: Output) -> Result<(), Failure> {
    let head = &contents.head;
    let text = format!(
        "{}: cluster {} up to entry {}, written by {} at {}; {} rows, {}, {}. The backup is complete.",
        file.display(),
        hex(&head.cluster_id),
        head.index,
        output::plain(&head.node),
        output::rfc3339(head.at_ms / 1000 * 1000).unwrap_or_default(),
        contents.rows,
        output::count(contents.bodies.len() as u64, "stored message"),
        output::bytes(contents.bytes)
    );
    output.result("snapshot/v1", &as_json(file, contents), &text)
}

fn as_json(file: &Path, contents: &Contents) -> Value {
    let head = &contents.head;
    json!({
        "file": file,
        "cluster_id": hex(&head.cluster_id),
        "node": head.node,
        "at": output::rfc3339(head.at_ms),
        "entry": head.index,
        "rows": contents.rows,
        "bodies": contents.bodies.len(),
        "bytes": contents.bytes,
    })
}
