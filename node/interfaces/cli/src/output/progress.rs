//! The progress of work that takes a while: one line for each step.

use std::time::Duration;

use holdfast_admin_proto::Progress;
use holdfast_mail::readable::span_in_words;
use tonic::{Response, Status, Streaming};

use crate::client;
use crate::failure::{Exit, Failure};
use crate::output;

pub(crate) fn on_stderr(line: &str) {
    eprintln!("  {line}");
}

/// Waits for the end of the work, and passes each new line of its progress to `show`. Returns the last step.
pub(crate) async fn follow(
    failed: &str,
    begun: Result<Response<Streaming<Progress>>, Status>,
    mut show: impl FnMut(&str),
) -> Result<Progress, Failure> {
    let mut steps = client::untimed(failed, begun)?;
    let mut shown = String::new();
    loop {
        let step = client::next(failed, &mut steps).await?;
        let Some(step) = step else {
            return Err(Failure::new(
                failed,
                "the node closed the connection before the work was done",
            )
            .exit(Exit::Unreachable)
            .fix("the work may still be running: see `holdfast cluster status`"));
        };
        let line = progress_line(&step);
        if line != shown && !line.is_empty() {
            show(&line);
            shown = line;
        }
        if step.done {
            return Ok(step);
        }
    }
}

fn progress_line(step: &Progress) -> String {
    let text = output::plain(&step.step);
    let left = step.seconds_left.map(Duration::from_secs);
    let left = left.map(|time| format!(", about {} left", span_in_words(time)));
    let left = left.unwrap_or_default();
    match step.all_units {
        0 => text,
        all => format!("{text}: {} of {all} {}{left}", step.done_units, step.unit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_a_line_with_its_units() {
        let step = Progress {
            step: "copying bodies".into(),
            done_units: 3,
            all_units: 12,
            unit: "bodies".into(),
            ..Default::default()
        };
        assert_eq!(progress_line(&step), "copying bodies: 3 of 12 bodies");
        let timed = Progress {
            seconds_left: Some(250),
            ..step
        };
        assert!(progress_line(&timed).ends_with("12 bodies, about 4 minutes left"));
        let step = Progress {
            step: "voter".into(),
            ..Default::default()
        };
        assert_eq!(progress_line(&step), "voter");
    }
}
