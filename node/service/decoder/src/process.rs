//! The node's handle of one decoder process, and the protocol on its pipes.
//!
//! A job is its name on a line, and a frame. The result is a frame. A frame is a [`Head`], JSON, and raw bytes.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use crate::{ARGUMENT, Failed};

/// The wall-clock limit of a job. A stopped or starved decoder would never reach its limit of processor time.
const JOB_TIME_MAX: Duration = Duration::from_secs(60);

/// How long a decoder that has closed its pipes may take to end.
const END_TIME_MAX: Duration = Duration::from_secs(5);

/// How much of a failed decoder's standard error is logged.
const STDERR_BYTES_MAX: u64 = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// The length of the JSON in bytes. `data` is the length of the raw data after it.
    pub(crate) text: u64,
    pub(crate) data: u64,
    /// The decoder's memory has grown too much, so the node ends the process after this result.
    pub(crate) is_last: bool,
}

pub(crate) type HeadBytes = [[u8; 8]; 3];

impl Head {
    pub(crate) fn to_bytes(self) -> HeadBytes {
        [self.text, self.data, self.is_last.into()].map(u64::to_le_bytes)
    }

    pub(crate) fn decode(bytes: HeadBytes) -> Self {
        let [text, data, is_last] = bytes.map(u64::from_le_bytes);
        Self {
            text,
            data,
            is_last: is_last != 0,
        }
    }
}

/// Dropping it kills the decoder.
pub(crate) struct Process {
    child: Child,
    to: ChildStdin,
    from: ChildStdout,
}

impl Process {
    pub(crate) fn start() -> io::Result<Self> {
        // This path starts the running program, even if an upgrade has replaced its file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("holdfast").arg(ARGUMENT).kill_on_drop(true);
        let libraries = std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH");
        command.env_clear().envs(libraries);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn()?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (to, from) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { child, to, from })
    }

    pub(crate) fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends a job, and waits for the head of its result.
    pub(crate) async fn ask(
        &mut self,
        name: &str,
        question: &[u8],
        input: &[&[u8]],
    ) -> io::Result<Head> {
        let head = Head {
            text: question.len() as u64,
            data: input.iter().map(|it| it.len() as u64).sum(),
            is_last: false,
        };
        let first = [
            name.as_bytes(),
            b"\n",
            head.to_bytes().as_flattened(),
            question,
        ]
        .concat();
        let asking = async {
            self.to.write_all(&first).await?;
            for piece in input {
                self.to.write_all(piece).await?;
            }
            let mut head = HeadBytes::default();
            self.from.read_exact(head.as_flattened_mut()).await?;
            Ok(Head::decode(head))
        };
        timeout(JOB_TIME_MAX, asking).await?
    }

    pub(crate) async fn result(&mut self, head: Head) -> io::Result<(Vec<u8>, Vec<u8>)> {
        let [mut text, mut data] = [head.text, head.data].map(|bytes| vec![0; bytes as usize]);
        timeout(JOB_TIME_MAX, self.from.read_exact(&mut text)).await??;
        timeout(JOB_TIME_MAX, self.from.read_exact(&mut data)).await??;
        Ok((text, data))
    }

    /// Waits for the decoder's exit after an I/O error. Returns the cause, and the start of its standard error.
    pub(crate) async fn end(mut self, error: io::Error) -> (Failed, String) {
        let Ok(Ok(status)) = timeout(END_TIME_MAX, self.child.wait()).await else {
            return (Failed::Broken(error), String::new());
        };
        let mut words = Vec::new();
        if let Some(stderr) = self.child.stderr.take() {
            let _partial = stderr.take(STDERR_BYTES_MAX).read_to_end(&mut words).await;
        }
        // A failed allocation aborts, and so does a stack overflow.
        let limits = [Signal::XCPU, Signal::ABORT, Signal::SEGV].map(Signal::as_raw);
        let failed = match status.signal() {
            Some(signal) if limits.contains(&signal) => Failed::TooCostly,
            _ => Failed::Broken(io::Error::other(status.to_string())),
        };
        (failed, String::from_utf8_lossy(&words).trim().to_owned())
    }
}
