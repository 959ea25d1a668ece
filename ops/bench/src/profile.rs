//! Profiles of the nodes, with `perf record`.

use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::child::Guard;

/// `perf`, while it samples.
pub(crate) struct Recording(Guard);

impl Recording {
    /// The file is in `dir`, and has the name of the load. It replaces that of an earlier round.
    pub(crate) fn begin(pids: &[u32], dir: &Path, load: &str) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let pids: Vec<_> = pids.iter().map(u32::to_string).collect();
        // `perf` samples while its command runs. This one says that it has begun, and ends with its input.
        let perf = Command::new("perf")
            .args(["record", "-q", "-g", "-e", "cpu-clock", "--no-buildid"])
            .args(["-p", &pids.join(","), "-o"])
            .arg(dir.join(load.replace(' ', "-") + ".data"))
            .args(["--", "sh", "-c", "echo; exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut perf = Guard(perf);
        let output = perf.0.stdout.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let begun = output.read_exact(&mut [0]);
        begun.map_err(|_| io::Error::other("perf record did not begin"))?;
        Ok(Self(perf))
    }

    pub(crate) fn finish(self) -> io::Result<()> {
        let Self(mut perf) = self;
        // Waiting closes the command's input.
        let status = perf.0.wait()?;
        if !status.success() {
            return Err(io::Error::other(format!("perf ended with {status}")));
        }
        Ok(())
    }
}
