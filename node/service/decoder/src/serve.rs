//! The main function of a decoder process. It has one thread, and ends when its node has gone.

use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::process::ExitCode;
use std::time::Duration;

use rustix::process::{
    DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit,
};

use crate::process::{Head, HeadBytes};
use crate::work::Work;
use crate::{JobResult, lists, messages};

/// The hidden subcommand that starts a decoder. It keeps the name from an earlier release.
pub const ARGUMENT: &str = "worker";

/// The memory that a decoder can write to. The largest message and the largest list fit.
const MEMORY_BYTES_MAX: u64 = 320 << 20;

/// A decoder that has grown by more is replaced. That frees its memory, and each job starts with enough of it.
const GROWTH_BYTES_MAX: u64 = 48 << 20;

/// The unit of processor time in `/proc` (proc_pid_stat(5)).
const TICKS_PER_SECOND: u64 = 100;

pub fn serve() -> ExitCode {
    match serve_jobs() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn serve_jobs() -> io::Result<()> {
    // The OOM killer should choose a decoder first. The limits below do not depend on this.
    let _may_be_read_only = fs::write("/proc/self/oom_score_adj", "1000");
    // A core dump would contain a customer's mail.
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    set_limit(Resource::Data, MEMORY_BYTES_MAX)?;
    let (mut from, mut to) = (io::stdin().lock(), io::stdout().lock());
    let first_size = data_size()?;
    loop {
        let mut name = String::new();
        if from.read_line(&mut name)? == 0 {
            return Ok(());
        }
        let mut head = HeadBytes::default();
        from.read_exact(head.as_flattened_mut())?;
        let head = Head::decode(head);
        let [mut question, mut input] = [head.text, head.data].map(|bytes| vec![0; bytes as usize]);
        from.read_exact(&mut question)?;
        from.read_exact(&mut input)?;
        let JobResult { answer, output } = run_named_job(name.trim_end(), &question, &input)?;
        let head = Head {
            text: answer.len() as u64,
            data: output.len() as u64,
            is_last: data_size()? > first_size + GROWTH_BYTES_MAX,
        };
        for part in [head.to_bytes().as_flattened(), &answer, &output] {
            to.write_all(part)?;
        }
        to.flush()?;
    }
}

fn run_named_job(name: &str, question: &[u8], input: &[u8]) -> io::Result<JobResult<Vec<u8>>> {
    macro_rules! jobs {
        ($($job:ty),*) => {
            match name {
                $(<$job>::NAME => work::<$job>(question, input),)*
                _ => Err(io::Error::other(format!("there is no job {name:?}"))),
            }
        };
    }
    jobs!(
        messages::Read<messages::Show>,
        messages::Read<messages::Html>,
        messages::Read<messages::Attachment>,
        messages::Read<messages::Searched>,
        messages::Read<messages::Skim>,
        messages::Read<messages::Forward>,
        messages::Read<messages::Fill>,
        messages::Compose,
        lists::Uploaded,
        lists::People,
        lists::PageOfPeople,
        lists::DirectoryOfPeople,
        lists::Fetched,
        lists::GraphPage,
        lists::Directory
    )
}

fn work<W: Work>(question: &[u8], input: &[u8]) -> io::Result<JobResult<Vec<u8>>> {
    set_limit(
        Resource::Cpu,
        (processor_time()? + W::pool().time_max).as_secs() + 1,
    )?;
    let JobResult { answer, output } = serde_json::from_slice::<W>(question)?.work(input);
    Ok(JobResult {
        answer: serde_json::to_vec(&answer)?,
        output,
    })
}

/// Sets the soft limit, but never above the hard limit that the process has inherited.
fn set_limit(resource: Resource, most: u64) -> io::Result<()> {
    let maximum = getrlimit(resource).maximum;
    let current = Some(most.min(maximum.unwrap_or(u64::MAX)));
    Ok(setrlimit(resource, Rlimit { current, maximum })?)
}

/// The size of the data segment in bytes, which is what `RLIMIT_DATA` limits.
fn data_size() -> io::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmData:"));
    Ok(number(line.and_then(|it| it.split_whitespace().next()))? << 10)
}

fn processor_time() -> io::Result<Duration> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let mut times = after_name.split_whitespace().skip(11);
    let ticks = number(times.next())? + number(times.next())?;
    Ok(Duration::from_secs(ticks / TICKS_PER_SECOND))
}

fn number(word: Option<&str>) -> io::Result<u64> {
    word.and_then(|it| it.parse().ok())
        .ok_or_else(|| io::Error::other("/proc has an unknown format"))
}
