//! Reads Postfix's files. A Postfix that is installed on this machine is asked instead: `postconf` knows its defaults,
//! and `postmap` can list its compiled tables.

use std::cell::{Cell, LazyCell};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use holdfast_net::dns::{Memory, Resolver};
use holdfast_recipient_files::{Unusable, decoded};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::main_cf::Parameters;
use super::master_cf::services;
use super::table::{self, Entries, Tables};
use super::{LookUp, Postfix};
use crate::domain::recipients::bytes_of;

/// Postfix's default configuration directory.
pub(super) const FOLDER: &str = "/etc/postfix";

/// Prefixes for Postfix's programs. The PATH of an ordinary user often lacks the sbin folders.
const PROGRAM_DIRS: [&str; 3] = ["", "/usr/sbin/", "/usr/local/sbin/"];

/// The file extension of each compiled table, and its type (postmap(1)).
const DATABASES: [(&str, &str); 3] = [("db", "hash"), ("lmdb", "lmdb"), ("cdb", "cdb")];

/// After so many failed look-ups in a row the DNS is not asked again, because each one can take seconds.
const FAILURES_MAX: u32 = 5;

pub(super) struct Machine<'a> {
    /// main.cf, or what `postconf -n` has printed.
    file: PathBuf,
    /// The folder of main.cf.
    folder: Option<PathBuf>,
    is_installed: bool,
    /// The exports that `--table TABLE=FILE` names.
    exports: &'a [(String, PathBuf)],
}

impl<'a> Machine<'a> {
    pub(super) fn new(from: &Path, exports: &'a [(String, PathBuf)]) -> Self {
        let file = if from.is_dir() {
            from.join("main.cf")
        } else {
            from.to_owned()
        };
        let whole = std::path::absolute(&file).ok();
        let whole = whole.filter(|file| file.ends_with("main.cf"));
        let folder = whole.and_then(|file| Some(file.parent()?.to_owned()));
        Self {
            is_installed: folder.as_deref().is_some_and(is_installed),
            file,
            folder,
            exports,
        }
    }

    pub(super) fn postfix(&self) -> Result<Postfix<'_>, String> {
        let (parameters, master_cf) = match &self.folder {
            Some(folder) if self.is_installed => {
                let postconf = |option| output_of("postconf", Some(folder), &[option]);
                // `postconf -n` would leave out the parameters that Postfix does not know.
                let mut parameters = Parameters::answered(&text_of(&self.file)?, &postconf("-x")?);
                // On Debian, `myorigin` can be the path of a file with the name: /etc/mailname.
                let origin = parameters.value("myorigin");
                if let Some(Ok(name)) = origin.starts_with('/').then(|| self.text(&origin)) {
                    parameters.answer("myorigin", name.trim());
                }
                (parameters, postconf("-M")?)
            }
            folder => {
                let master_cf = folder.as_ref().map(|folder| folder.join("master.cf"));
                let master_cf = master_cf.filter(|file| file.exists());
                let master_cf = master_cf.map(|file| text_of(&file)).transpose()?;
                let parameters = Parameters::parse(&text_of(&self.file)?);
                (parameters, master_cf.unwrap_or_default())
            }
        };
        Ok(Postfix {
            parameters,
            services: services(&master_cf),
            exchangers: look_up(),
            tables: self,
        })
    }
}

impl Tables for Machine<'_> {
    fn text(&self, file: &str) -> Result<String, String> {
        match &self.folder {
            Some(copy) if !self.is_installed => text_of(&in_copy(copy, Path::new(file))),
            _ => text_of(Path::new(file)),
        }
    }

    fn listed(&self, name: &str) -> Option<Result<Entries, String>> {
        if let Some((_, file)) = self.exports.iter().find(|(table, _)| table == name) {
            return Some(text_of(file).and_then(|text| table::exported(&text)));
        }
        let can_list = self.is_installed && table::is_compiled(name);
        let listed =
            can_list.then(|| output_of("postmap", self.folder.as_deref(), &["-s", name]))?;
        Some(listed.map(|text| table::dumped(&text)))
    }
}

/// Asks the name servers of this machine.
fn look_up() -> LookUp<'static> {
    let resolver = LazyCell::new(|| Resolver::new(&[], Memory::Kept));
    let failures = Cell::new(0);
    Box::new(move |name: &str| {
        let resolver = resolver.as_ref().map_err(ToString::to_string)?;
        if failures.get() == FAILURES_MAX {
            return Err("the DNS does not answer".to_owned());
        }
        let found = block_in_place(|| Handle::current().block_on(resolver.exchangers(name)));
        failures.set(if found.is_ok() { 0 } else { failures.get() + 1 });
        found.map_err(|error| error.to_string())
    })
}

/// Whether the folder is that of a Postfix on this machine. A copy from another machine must not get this machine's
/// name and tables. A second instance has a queue of its own.
fn is_installed(folder: &Path) -> bool {
    let path = |of: Option<&Path>, name: &str| {
        let value = output_of("postconf", of, &["-hx", name]).ok()?;
        Path::new(value.trim()).canonicalize().ok()
    };
    if !folder.join("master.cf").exists() {
        return false;
    }
    let Some(queue) = path(Some(folder), "queue_directory") else {
        return false;
    };
    path(None, "config_directory") == folder.canonicalize().ok()
        || path(None, "queue_directory") != Some(queue)
}

/// Runs a Postfix program, and returns its standard output.
fn output_of(program: &str, folder: Option<&Path>, arguments: &[&str]) -> Result<String, String> {
    let run = |place: &&str| {
        let mut command = Command::new(format!("{place}{program}"));
        if let Some(folder) = folder {
            command.arg("-c").arg(folder);
        }
        command.args(arguments).stdin(Stdio::null()).output().ok()
    };
    let ran = PROGRAM_DIRS.iter().find_map(run);
    let ran = ran.ok_or_else(|| format!("{program} cannot be started"))?;
    let errors = String::from_utf8_lossy(&ran.stderr);
    match (ran.status.success(), errors.lines().last()) {
        (true, _) => Ok(String::from_utf8_lossy(&ran.stdout).into_owned()),
        (false, Some(why)) => Err(why.to_owned()),
        (false, None) => Err(format!("{program} has failed ({})", ran.status)),
    }
}

/// Maps a path below `/etc/postfix`, `/usr/local/etc/postfix` or `/etc/postfix-in` into the copied folder.
fn in_copy(copy: &Path, file: &Path) -> PathBuf {
    let is_of_postfix = |folder: &&Path| {
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("postfix") && folder.parent().is_some_and(|it| it.ends_with("etc"))
    };
    let folder = file.ancestors().skip(1).find(is_of_postfix);
    let within = folder.and_then(|folder| file.strip_prefix(folder).ok());
    copy.join(within.unwrap_or(file))
}

fn text_of(file: &Path) -> Result<String, String> {
    let bytes = bytes_of(file).map_err(|error| {
        let name = file.display();
        let mut databases = DATABASES.into_iter();
        let database = databases.find(|(end, _)| Path::new(&format!("{name}.{end}")).exists());
        match database {
            Some((end, kind)) if error.kind() == io::ErrorKind::NotFound => {
                format!("only {name}.{end} is there; first run: postmap -s {kind}:{name} >{name}")
            }
            _ => format!("{name}: {error}"),
        }
    })?;
    // Only the first word of a line can become a name.
    let is_undecoded = |line: &str| {
        let key = line.split([' ', '\t']).next().unwrap_or_default();
        !key.starts_with('#') && key.contains(char::REPLACEMENT_CHARACTER)
    };
    let checked = decoded(&bytes).and_then(|text| match text.lines().position(is_undecoded) {
        Some(at) => Err(Unusable::NotUtf8 { line: at + 1 }),
        None => Ok(text),
    });
    match checked {
        Err(Unusable::Empty) => Ok(String::new()),
        Ok(text) if text.lines().any(|line| line.trim().contains('\r')) => Err(format!(
            "{}: lines end with CR alone, which is no line end for Postfix; convert the file with: tr '\\r' '\\n'",
            file.display()
        )),
        decoded => decoded.map_err(|why| format!("{}: {why}", file.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_folder_has_the_tables_too() {
        let copy = tempfile::tempdir().unwrap();
        let machine = Machine::new(copy.path(), &[]);
        std::fs::write(copy.path().join("transport"), "a.example x\n").unwrap();
        std::fs::write(copy.path().join("domains.db"), "x").unwrap();
        for folder in ["/etc/postfix", "/usr/local/etc/postfix", "/etc/postfix-in"] {
            let read = machine.text(&format!("{folder}/transport"));
            assert_eq!(read, Ok("a.example x\n".to_owned()));
        }
        let why = machine.text("/etc/postfix/domains").unwrap_err();
        assert!(why.contains("first run: postmap -s hash:"), "{why}");
        assert!(machine.text("/etc/postfix/main.cf").is_err());
        std::fs::write(copy.path().join("mac"), "a.example x\rb.example x\r").unwrap();
        let why = machine.text("/etc/postfix/mac").unwrap_err();
        assert!(why.contains("CR alone"), "{why}");
    }

    #[test]
    fn an_export_stands_for_its_table_unless_it_is_empty() {
        let copy = tempfile::tempdir().unwrap();
        let file = copy.path().join("domains.txt");
        let exports =
            [super::super::export(&format!("proxy:mysql:/d.cf={}", file.display())).unwrap()];
        let machine = Machine::new(copy.path(), &exports);
        std::fs::write(&file, "A.example\r\nb.example\tsmtp:[b]\r\n").unwrap();
        let entries = [("a.example", ""), ("b.example", "smtp:[b]")];
        let entries = entries.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let read = || table::entries("proxy:mysql:/d.cf", &machine);
        assert_eq!(read(), Ok(entries.into()));
        std::fs::write(&file, "").unwrap();
        assert!(read().is_err());
    }
}
