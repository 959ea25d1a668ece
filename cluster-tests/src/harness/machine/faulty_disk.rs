//! A library between a node and its disk. It lets one call fail, or many calls be slow, from a chosen call on. A
//! disk that fails completely cannot test that. It also plays file systems without `O_DIRECT` or holes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::harness::world::must;

const SOURCE: &str = include_str!("faulty_disk.c");
const ORDER_VARIABLE: &str = "FAULTY_DISK";
const QUIRK_VARIABLE: &str = "FAULTY_DISK_QUIRK";

/// The calls of the node that are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Calls {
    Syncs,
    Writes,
    /// Calls that open a file for writing.
    Opens,
}

/// What happens at the chosen call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lapse {
    /// The call fails with EIO, and the next one succeeds, because disks forget data that they could not write.
    Broken,
    /// The call fails with this temporary error: ENOSPC, EDQUOT, EMFILE, ENFILE or ENOMEM.
    Passing(&'static str),
    /// This call and all later ones take this long.
    Slow(Duration),
    /// No call returns between [`FaultyDisk::hang`] and [`FaultyDisk::go_on`].
    Hang,
}

/// How the file system differs from the real one, for all files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quirk {
    /// `O_DIRECT` has no effect. So a power cut takes what was not synced, as from a disk with a write cache.
    CachesDirectWrites,
    /// It refuses `O_DIRECT` and `fallocate`, and so cannot punch holes.
    Plain,
}

/// The library, and the file in which it reports what it did.
#[derive(Debug)]
pub struct FaultyDisk {
    library: PathBuf,
    word: PathBuf,
}

impl FaultyDisk {
    /// Compiles the library into `folder`.
    pub fn new(folder: &Path) -> Self {
        let disk = Self {
            library: folder.join("faulty_disk.so"),
            word: folder.join("faulty_disk.word"),
        };
        let source = folder.join("faulty_disk.c");
        fs::write(&source, SOURCE).expect("a library's source");
        let options = ["-O2", "-shared", "-fPIC", "-o"].map(AsRef::as_ref);
        let files = [
            disk.library.as_os_str(),
            source.as_os_str(),
            "-ldl".as_ref(),
        ];
        must("cc", &[&options[..], &files].concat());
        disk
    }

    /// The environment for a node. The `nth` of these calls on a file below `folder` has the fault. The report of
    /// an earlier node is deleted.
    pub fn environment(
        &self,
        folder: &Path,
        calls: Calls,
        nth: u64,
        lapse: Lapse,
    ) -> [(&'static str, String); 2] {
        // The file may not exist.
        drop(fs::remove_file(&self.word));
        let calls = match calls {
            Calls::Syncs => "syncs",
            Calls::Writes => "writes",
            Calls::Opens => "opens",
        };
        let lapse = match lapse {
            Lapse::Broken => "EIO".to_owned(),
            Lapse::Passing(error) => error.to_owned(),
            Lapse::Slow(time) => time.as_millis().to_string(),
            Lapse::Hang => "hang".to_owned(),
        };
        let (folder, word) = (folder.display(), self.word.display());
        let order = format!("{calls} {nth} {lapse} {folder} {word}");
        [self.preload(), (ORDER_VARIABLE, order)]
    }

    /// The environment for a process whose file system has this quirk. It can be joined with [`Self::environment`].
    pub fn environment_with(&self, quirk: Quirk) -> [(&'static str, String); 2] {
        let name = match quirk {
            Quirk::CachesDirectWrites => "cached",
            Quirk::Plain => "plain",
        };
        [self.preload(), (QUIRK_VARIABLE, name.to_owned())]
    }

    fn preload(&self) -> (&'static str, String) {
        ("LD_PRELOAD", self.library.display().to_string())
    }

    pub fn hang(&self) {
        fs::write(&self.word, "").expect("a file");
    }

    pub fn go_on(&self) {
        fs::remove_file(&self.word).expect("the disk hangs");
    }

    /// The report, after the fault has happened.
    pub fn word(&self) -> Option<String> {
        fs::read_to_string(&self.word).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// A program that writes three letters to a file one by one, and prints which write failed and how.
    const WRITER: &str =
        "open(F, '>', $ARGV[0]); for (1, 2, 3) { syswrite(F, $_) or print \"$_ $!\" }";

    #[test]
    fn the_call_that_is_named_lapses_and_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let (inside, outside) = (folder.path().join("in"), folder.path().join("out"));
        fs::create_dir_all(&inside).unwrap();
        fs::create_dir_all(&outside).unwrap();
        let write = |at: &Path, calls, nth, lapse| {
            let file = at.join("file");
            let ran = Command::new("perl")
                .args(["-e", WRITER])
                .arg(&file)
                .envs(disk.environment(&inside, calls, nth, lapse))
                .output()
                .unwrap();
            let said = String::from_utf8(ran.stdout).unwrap();
            (said, fs::read_to_string(file).unwrap(), disk.word())
        };
        let (said, written, word) = write(&inside, Calls::Writes, 2, Lapse::Broken);
        assert_eq!(said, "2 Input/output error");
        assert_eq!(written, "13");
        assert!(word.unwrap().ends_with("in/file: EIO\n"));
        let (said, _, word) = write(&inside, Calls::Writes, 3, Lapse::Passing("ENOSPC"));
        assert_eq!(said, "3 No space left on device");
        assert!(word.unwrap().starts_with("write of "));
        for (at, calls, nth) in [
            (&outside, Calls::Writes, 1),
            (&inside, Calls::Syncs, 1),
            (&inside, Calls::Writes, 4),
            (&inside, Calls::Opens, 2),
        ] {
            let found = write(at, calls, nth, Lapse::Broken);
            assert_eq!(found, (String::new(), "123".to_owned(), None));
        }
    }

    /// A program that asks for `O_DIRECT` as a node does, and prints the answer and the effect.
    const DIRECT: &str = "use Fcntl; open(F, '>', $ARGV[0]); print fcntl(F, F_SETFL, O_DIRECT) ? 'taken' : $!; \
        print fcntl(F, F_GETFL, 0) & O_DIRECT ? ', direct' : ', cached'";

    #[test]
    fn a_quirk_keeps_writes_in_the_cache_and_a_plain_file_system_has_no_holes() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let file = folder.path().join("file");
        for (quirk, expected, has_holes) in [
            (Quirk::CachesDirectWrites, "taken, cached", true),
            (Quirk::Plain, "Invalid argument, cached", false),
        ] {
            let run = |program, options: &[&str]| {
                let mut command = Command::new(program);
                command.args(options).arg(&file);
                command.envs(disk.environment_with(quirk)).output().unwrap()
            };
            assert_eq!(
                String::from_utf8_lossy(&run("perl", &["-e", DIRECT]).stdout),
                expected
            );
            let punched = run("fallocate", &["--punch-hole", "--length=4096"]);
            assert_eq!(punched.status.success(), has_holes, "{punched:?}");
        }
    }

    #[test]
    fn calls_can_be_slow() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let slow = Lapse::Slow(Duration::from_millis(200));
        let begun = std::time::Instant::now();
        let ran = Command::new("perl")
            .args(["-e", WRITER])
            .arg(folder.path().join("file"))
            .envs(disk.environment(folder.path(), Calls::Writes, 2, slow))
            .output()
            .unwrap();
        assert_eq!(ran.stdout, b"");
        assert!(begun.elapsed() >= Duration::from_millis(400));
        assert!(disk.word().is_some());
    }
}
