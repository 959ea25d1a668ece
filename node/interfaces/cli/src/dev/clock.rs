//! `holdfast dev clock`: moves the clock of a sandbox.
//!
//! All nodes read the offset from one file, so their clocks stay equal.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;

use super::layout::{Plan, clock_file};
use crate::cli::values;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

#[derive(Args, Debug)]
pub(crate) struct Clock {
    /// The sandbox's folder
    #[arg(long)]
    pub(crate) dir: PathBuf,
    #[command(subcommand)]
    pub(crate) verb: MoveClock,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MoveClock {
    /// Move the clocks of all nodes forward, to see what happens to queued mail
    Advance {
        /// How far: 5d, 12h, 30m, …
        #[arg(value_name = "TIME", value_parser = values::duration_ms)]
        time_ms: u64,
    },
}

/// After this time, every node has read the new offset.
const SETTLE_TIME: Duration = Duration::from_millis(500);

pub(crate) async fn run(clock: Clock, output: Output) -> Result<Exit, Failure> {
    let MoveClock::Advance { time_ms } = clock.verb;
    let dir = clock.dir.as_path();
    if Plan::load(dir)?.is_none() {
        return Err(failed(format!("{} has no sandbox", dir.display()))
            .exit(Exit::Refused)
            .fix("name the folder of a sandbox with --dir; other clocks cannot be moved"));
    }
    let offset_ms = read_offset_ms(dir)?.saturating_add_unsigned(time_ms);
    move_to(dir, offset_ms).await?;
    let ahead = u64::try_from(offset_ms).unwrap_or(0);
    let text = format!(
        "The clock of all nodes is {} ahead.",
        output::span(Duration::from_millis(ahead))
    );
    output.result("dev.clock/v1", &json!({ "ahead_ms": ahead }), &text)?;
    Ok(Exit::Done)
}

fn failed(why: String) -> Failure {
    Failure::new("the clock was not moved", why)
}

/// Returns when the nodes have the new time.
pub(super) async fn move_to(dir: &Path, offset_ms: i64) -> Result<(), Failure> {
    write_offset_ms(dir, offset_ms)?;
    tokio::time::sleep(SETTLE_TIME).await;
    Ok(())
}

/// With a negative offset, the nodes are in the past.
pub(super) fn write_offset_ms(dir: &Path, offset_ms: i64) -> Result<(), Failure> {
    let file = clock_file(dir);
    let new = file.with_extension("new");
    fs::create_dir_all(dir)
        .and_then(|()| fs::write(&new, offset_ms.to_string()))
        .and_then(|()| fs::rename(&new, &file))
        .map_err(|error| failed(error.to_string()))
}

pub(super) fn read_offset_ms(dir: &Path) -> Result<i64, Failure> {
    let file = clock_file(dir);
    match fs::read_to_string(&file) {
        Ok(text) => text
            .trim()
            .parse()
            .map_err(|error| failed(format!("{}: {error}", file.display()))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(failed(format!("{}: {error}", file.display()))),
    }
}
