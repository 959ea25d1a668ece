//! Mail programs as Debian ships them.
//!
//! A machine can have only one mail server installed, and the tests need two. So `ops/set-up stories` unpacks the
//! packages into a folder. Each test sees them where they belong, and nothing else on the machine does.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::{NamedTempFile, TempDir};

use crate::harness::wait_while_moving;

/// The accounts and groups that the packages would create.
const ACCOUNTS: [&str; 4] = ["postfix", "postdrop", "Debian-exim", "_rspamd"];

/// Debian gives no account these numbers (Debian Policy section 9.2.2).
const FIRST_ID: u32 = 59_900;

/// Shows Debian's packages to this test. It needs separate namespaces.
pub fn need_programs(programs: &[&str]) {
    if let Err(why) = show_packages() {
        panic!("{why}");
    }
    for program in programs {
        let mut folders = ["/usr/sbin", "/usr/bin"].into_iter();
        assert!(
            folders.any(|folder| Path::new(folder).join(program).exists()),
            "{program} is missing; `ops/set-up stories` unpacks it"
        );
    }
}

fn show_packages() -> Result<(), String> {
    let packages = unpacked();
    if !packages.exists() {
        return Ok(());
    }
    for folder in ["usr", "etc"] {
        let ours = packages.join(folder);
        let whole = format!("/{folder}");
        let layers = format!("lowerdir={}:{whole}", ours.display());
        run("mount", &["-t", "overlay", "none", "-o", &layers, &whole])?;
    }
    add_accounts().map_err(|error| format!("there are no accounts for Debian's packages: {error}"))
}

/// Where `ops/set-up stories` unpacks the packages.
fn unpacked() -> PathBuf {
    cache().join("mail-programs")
}

/// Where `ops/set-up stories` puts what it fetches.
pub fn cache() -> PathBuf {
    let folder = |name| std::env::var_os(name).filter(|folder| !folder.is_empty());
    let cache = match folder("XDG_CACHE_HOME") {
        Some(cache) => PathBuf::from(cache),
        None => PathBuf::from(folder("HOME").unwrap_or_default()).join(".cache"),
    };
    cache.join("holdfast")
}

/// Adds the accounts that the machine does not have. The mounts end with the test, and keep their files until then.
fn add_accounts() -> io::Result<()> {
    let folder = tempfile::tempdir()?;
    for file in ["passwd", "group"] {
        let whole = format!("/etc/{file}");
        let mut text = fs::read_to_string(&whole)?;
        for (id, name) in (FIRST_ID..).zip(ACCOUNTS) {
            let begin = format!("{name}:");
            if text.lines().any(|line| line.starts_with(&begin)) {
                continue;
            }
            text += &match file {
                "passwd" => format!("{name}:x:{id}:{id}::/nonexistent:/usr/sbin/nologin\n"),
                _ => format!("{name}:x:{id}:\n"),
            };
        }
        let ours = folder.path().join(file);
        fs::write(&ours, text)?;
        let bind = ["--bind".as_ref(), ours.as_os_str(), whole.as_ref()];
        run("mount", &bind).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Runs a command. Returns its output; the error has it too.
pub(crate) fn run<S: AsRef<OsStr>>(program: &str, arguments: &[S]) -> Result<String, String> {
    let ran = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    let said = String::from_utf8_lossy(&ran.stdout).into_owned();
    if ran.status.success() {
        return Ok(said);
    }
    let arguments: Vec<_> = arguments.iter().map(AsRef::as_ref).collect();
    let errors = String::from_utf8_lossy(&ran.stderr);
    Err(format!("{program} {arguments:?}: {said}{errors}"))
}

/// Runs a command that must succeed.
pub(crate) fn must<S: AsRef<OsStr>>(program: &str, arguments: &[S]) -> String {
    run(program, arguments).unwrap_or_else(|why| panic!("{why}"))
}

/// Fetches a page from a server of the test. An HTTP error, or a certificate that is not valid, is an error.
pub fn curl(arguments: &[&str]) -> Result<String, String> {
    let options = "--silent --show-error --fail --location --noproxy * --max-time 90";
    let mut all = Vec::from_iter(options.split(' '));
    all.extend(arguments);
    run("curl", &all)
}

/// A folder for a program. The program's account can read it.
pub(crate) fn folder(program: &str) -> TempDir {
    let folder = tempfile::Builder::new()
        .prefix(&format!("holdfast-{program}-"))
        .tempdir()
        .expect("a temporary folder");
    fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).expect("its mode");
    folder
}

/// A program with all the processes that it starts. They are killed when this is dropped.
pub(crate) struct Running {
    name: String,
    first: Child,
    output: NamedTempFile,
}

impl Running {
    /// Starts a program, and waits until it listens at all these addresses.
    pub(crate) fn start(command: &mut Command, listens: &[SocketAddr]) -> Self {
        let name = command.get_program().to_string_lossy().into_owned();
        let output = NamedTempFile::new().expect("a temporary file");
        let to_output = || output.as_file().try_clone().expect("a file");
        let first = command
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(to_output())
            .stderr(to_output())
            .spawn()
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        let running = Self {
            name,
            first,
            output,
        };
        for address in listens {
            // rspamd computes for some seconds before it listens.
            wait_while_moving(&format!("{} at {address}", running.name), || {
                TcpStream::connect(address).map_err(|_| running.processor_time())
            });
        }
        running
    }

    /// How long the program's first process has computed, in whole seconds.
    fn processor_time(&self) -> Option<u64> {
        let times = fs::read_to_string(format!("/proc/{}/schedstat", self.first.id())).ok()?;
        let nanoseconds = times.split(' ').next()?.parse().ok()?;
        Some(Duration::from_nanos(nanoseconds).as_secs())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The processes may have ended already.
        drop(run(
            "sh",
            &["-c", &format!("kill -KILL -{}", self.first.id())],
        ));
        drop(self.first.wait());
        let output = fs::read_to_string(self.output.path()).unwrap_or_default();
        explain(&self.name, &output);
    }
}

/// Prints a program's log if the test fails.
pub(crate) fn explain(program: &str, log: &str) {
    if std::thread::panicking() {
        eprintln!("the log of {program}:\n{log}");
    }
}

/// A message in a mailbox.
#[derive(Clone, Debug)]
pub struct Delivered(String);

impl Delivered {
    /// The value of the first header field with this name, on one line. Empty: there is none.
    pub fn field(&self, name: &str) -> String {
        let (header, _) = self.0.split_once("\n\n").unwrap_or((&self.0, ""));
        let header = header.replace("\n\t", " ").replace("\n ", " ");
        let mut lines = header.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.unwrap_or_default().to_owned()
    }

    /// The whole message, with the lines joined that quoted-printable has broken.
    pub fn text(&self) -> String {
        crate::story::unquoted(&self.0)
    }

    pub fn subject(&self) -> String {
        self.field("Subject")
    }
}

/// The new messages of a Maildir.
pub(crate) fn messages_in(maildir: &Path) -> Vec<Delivered> {
    let Ok(files) = fs::read_dir(maildir.join("new")) else {
        return Vec::new();
    };
    let texts = files
        .flatten()
        .filter_map(|file| fs::read_to_string(file.path()).ok());
    texts.map(Delivered).collect()
}
