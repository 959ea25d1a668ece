//! Waits for an action on mail: shows its progress, and says in each error how much it has changed.

use std::error::Error as _;
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt as _};
use holdfast_admin_proto::MailActionProgress;
use holdfast_mail::readable::grouped;
use tonic::{Code, Response, Status};

use crate::client::{self, ANSWER_TIME_MAX};
use crate::failure::{Exit, Failure};
use crate::output::{self, progress};

/// A shorter action shows no progress.
const SHOW_EVERY: Duration = Duration::from_secs(2);

pub(super) struct RunningAction<'a> {
    /// The first line of an error, if nothing was changed.
    pub(super) failed: &'a str,
    /// What happens to a message, as in "5 messages put on hold".
    pub(super) done: &'a str,
    pub(super) dry_run: bool,
    /// How to finish the action.
    pub(super) repeat: &'a str,
}

/// Why an action has no result.
enum Interruption {
    Status(Status),
    /// The node has not said what became of its last changes.
    Unanswered(String),
    ByUser,
}

impl RunningAction<'_> {
    /// Makes the call, and passes each page to `take`, which returns the page's progress. The last page has none. Only
    /// the time between two pages is limited.
    pub(super) async fn follow<P>(
        &self,
        call: impl Future<
            Output = Result<Response<impl Stream<Item = Result<P, Status>> + Unpin>, Status>,
        >,
        take: impl FnMut(P) -> Option<MailActionProgress>,
    ) -> Result<(), Failure> {
        let mut changed = 0;
        let read = async {
            let pages = client::answer(self.failed, call).await?;
            Ok(self.read(pages, take, &mut changed).await)
        };
        let ended: Result<_, Failure> = tokio::select! {
            ended = read => ended,
            // The handler of the signal stays for good. After a dry run, it would ignore Ctrl-C at the question.
            _ = tokio::signal::ctrl_c(), if !self.dry_run => Ok(Err(Interruption::ByUser)),
        };
        let ended = match ended {
            Err(failure) if !self.dry_run => return Err(failure.or_perhaps(self.unfinished(0))),
            ended => ended?,
        };
        ended.map_err(|interruption| self.failure(interruption, changed))
    }

    async fn read<P>(
        &self,
        mut pages: impl Stream<Item = Result<P, Status>> + Unpin,
        mut take: impl FnMut(P) -> Option<MailActionProgress>,
        changed: &mut u64,
    ) -> Result<(), Interruption> {
        let mut shown_at = Instant::now();
        loop {
            let page = tokio::time::timeout(ANSWER_TIME_MAX, pages.next()).await;
            let seconds = ANSWER_TIME_MAX.as_secs();
            let page = page
                .map_err(|_| Interruption::Unanswered(format!("no answer within {seconds} s")))?
                .ok_or_else(|| Interruption::Unanswered("the node has stopped".to_owned()))?
                .map_err(Interruption::Status)?;
            let Some(step) = take(page) else {
                return Ok(());
            };
            *changed = step.changed;
            if shown_at.elapsed() >= SHOW_EVERY
                && let Some(line) = self.progress_line(&step)
            {
                progress::on_stderr(&line);
                shown_at = Instant::now();
            }
        }
    }

    fn progress_line(&self, step: &MailActionProgress) -> Option<String> {
        let changed = format!("{} {}", output::count(step.changed, "message"), self.done);
        let searched = format!("{} of {}", grouped(step.searched), grouped(step.total));
        // The search may end long before the changes do.
        let is_searching = step.searched < step.total;
        match step.changed {
            0 if step.total == 0 => None,
            0 => Some(format!("{searched} messages searched")),
            _ if !is_searching => Some(changed),
            _ => Some(format!("{changed}, {searched} searched")),
        }
    }

    fn failure(&self, interruption: Interruption, changed: u64) -> Failure {
        let is_certain = matches!(&interruption, Interruption::Status(status)
            if status.source().is_none() && status.code() != Code::DeadlineExceeded);
        let is_unchanged = self.dry_run || changed == 0 && is_certain;
        let what = if is_unchanged {
            self.failed.to_owned()
        } else {
            self.unfinished(changed)
        };
        let failure = match interruption {
            Interruption::Status(status) => Failure::from_status(what, &status),
            Interruption::Unanswered(why) => Failure::new(what, why).exit(Exit::Unreachable),
            Interruption::ByUser => {
                return Failure::new(what, "the command was interrupted").fix(self.repeat);
            }
        };
        if is_unchanged || is_certain && !failure.is(Exit::Unreachable) {
            return failure;
        }
        failure.fix(format!("check `holdfast status`, then {}", self.repeat))
    }

    fn unfinished(&self, changed: u64) -> String {
        let done = self.done;
        match changed {
            0 => format!("the action did not finish, and some mail may have been {done}"),
            _ => {
                let messages = output::count(changed, "message");
                format!("the action did not finish: at least {messages} {done}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: RunningAction<'_> = RunningAction {
        failed: "no mail was put on hold",
        done: "put on hold",
        dry_run: false,
        repeat: "run it again",
    };

    #[test]
    fn every_error_says_how_much_was_changed_and_how_to_finish() {
        let broken = || Status::from_error(Box::new(std::io::Error::other("reset")));
        let all = || {
            [
                Interruption::Status(Status::unavailable("there is no leader")),
                Interruption::Status(Status::deadline_exceeded("no quorum has answered")),
                Interruption::Status(broken()),
                Interruption::Unanswered("no answer within 30 s".to_owned()),
                Interruption::ByUser,
            ]
        };
        for interruption in all() {
            let text = HOLD.failure(interruption, 346).to_string();
            let first = "error: the action did not finish: at least 346 messages put on hold\n";
            assert!(text.starts_with(first), "{text}");
            assert!(text.ends_with("run it again"), "{text}");
        }
        // Only the node knows that nothing was changed.
        let is_denied = all().map(|it| HOLD.failure(it, 0).to_string().contains(HOLD.failed));
        assert_eq!(is_denied, [true, false, false, false, false]);
    }

    #[test]
    fn a_refusal_keeps_its_advice_and_gets_the_number() {
        let refused = Status::failed_precondition("a.example is retired\nfix: resume it");
        assert_eq!(
            HOLD.failure(Interruption::Status(refused), 1).to_string(),
            "error: the action did not finish: at least 1 message put on hold\n  \
             why: a.example is retired\n  fix: resume it"
        );
    }

    #[test]
    fn a_count_that_fails_has_changed_nothing() {
        let count = RunningAction {
            dry_run: true,
            ..HOLD
        };
        let silence = Interruption::Unanswered("no answer within 30 s".to_owned());
        assert!(count.failure(silence, 0).to_string().contains(HOLD.failed));
    }
}
