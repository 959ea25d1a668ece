//! One domain by its name, or all domains of a primary; and the same work for each of the latter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use holdfast_admin_proto::{Domain as Shown, DomainFilter};
use holdfast_mail::readable::{grouped, some_of};
use holdfast_operations::domains::by_primary::PrimarySelector;
use tokio::sync::Semaphore;

use super::apply::concurrent::Concurrent;
use super::show;
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::{self, progress};

/// The changes that run at a time. Each waits for a quorum, and simultaneous ones share a log entry.
pub(super) const CHANGES_AT_A_TIME: usize = 128;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The names, or the reasons, that one sentence lists.
pub(super) const NAMED_MAX: usize = 5;

#[derive(Args, Debug)]
pub(crate) struct NameOrPrimary {
    /// The domain
    #[arg(required_unless_present = "primary")]
    pub(super) name: Option<String>,
    /// Instead of one domain, all domains with this primary. Without a port: at any port
    #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_primary, conflicts_with = "name")]
    pub(super) primary: Option<PrimarySelector>,
}

impl NameOrPrimary {
    /// Empty with `--primary`.
    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }
}

pub(super) fn parse_primary(text: &str) -> Result<PrimarySelector, String> {
    PrimarySelector::parse(text).map_err(|error| error.why)
}

fn no_such_primary(failed: &str, primary: &PrimarySelector) -> Failure {
    Failure::new(failed, primary.unknown())
        .exit(Exit::NotFound)
        .fix("`holdfast domain list` shows each domain's primary")
}

/// The names of the domains and orders with this primary that are `wanted`. It fails if none has the primary.
pub(super) async fn names(
    client: &Client,
    primary: &PrimarySelector,
    failed: &str,
    wanted: fn(&Shown) -> bool,
) -> Result<Vec<String>, Failure> {
    let filter = DomainFilter {
        brief: true,
        ..DomainFilter::default()
    };
    let mut pages = show::FoundDomains::ask(client, filter, Some(primary), failed).await?;
    let (mut names, mut is_known) = (Vec::new(), false);
    while let Some(page) = pages.next(failed).await? {
        is_known |= !page.is_empty();
        names.extend(page.into_iter().filter(wanted).map(|it| it.name));
    }
    if !is_known {
        return Err(no_such_primary(failed, primary));
    }
    Ok(names)
}

/// Whether it is a domain, and not only an order.
pub(super) fn is_proven(domain: &Shown) -> bool {
    domain.proof.is_none()
}

/// What has become of the same work for many domains.
pub(super) struct BulkRun {
    /// What is done to a domain: `paused`.
    verb: &'static str,
    all: usize,
    done: usize,
    /// The domains that have failed, by the reason.
    failed: BTreeMap<String, Vec<String>>,
    is_unreachable: bool,
}

impl BulkRun {
    /// Does `work` for each domain, and passes the results to `show` in order. A failure stops no other domain, unless
    /// the cluster does not answer: then each of the others would wait for its time limit.
    pub(super) async fn of<T, F>(
        verb: &'static str,
        names: Vec<String>,
        at_a_time: usize,
        mut work: impl FnMut(String) -> F,
        mut show: impl FnMut(&str, T) -> Result<(), Failure>,
    ) -> Result<Self, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let mut run = Self {
            verb,
            all: names.len(),
            done: 0,
            failed: BTreeMap::new(),
            is_unreachable: false,
        };
        let slots = Arc::new(Semaphore::new(at_a_time));
        let mut results = Concurrent::new(names.into_iter().map(|name| {
            let (slots, work) = (Arc::clone(&slots), work(name.clone()));
            async move {
                let Ok(_slot) = slots.acquire().await else {
                    return Ok(None);
                };
                let result = work.await;
                if result.as_ref().is_err_and(|it| it.is(Exit::Unreachable)) {
                    slots.close();
                }
                Ok(Some((name, result)))
            }
        }));
        let mut shown_at = Instant::now();
        while let Some(result) = results.next().await {
            let counted = result.and_then(|it| it.map_or(Ok(()), |it| run.count(it, &mut show)));
            counted.map_err(|failure| failure.because(vec![run.so_far()]))?;
            if shown_at.elapsed() >= PROGRESS_EVERY {
                progress::on_stderr(&run.so_far());
                shown_at = Instant::now();
            }
        }
        Ok(run)
    }

    fn count<T>(
        &mut self,
        (name, result): (String, Result<T, Failure>),
        show: &mut impl FnMut(&str, T) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        match result {
            Ok(value) => {
                self.done += 1;
                return show(&name, value);
            }
            Err(failure) => {
                self.is_unreachable |= failure.is(Exit::Unreachable);
                let reason = failure.reason().to_owned();
                self.failed.entry(reason).or_default().push(name);
            }
        }
        Ok(())
    }

    fn so_far(&self) -> String {
        let all = output::count(self.all as u64, "domain");
        format!("{} of {all} {}", grouped(self.done as u64), self.verb)
    }

    /// Continues a run in which `earlier` has taken out the domains that failed there.
    pub(super) fn after(mut self, earlier: Self) -> Self {
        self.all = earlier.all;
        self.is_unreachable |= earlier.is_unreachable;
        for (why, names) in earlier.failed {
            self.failed.entry(why).or_default().extend(names);
        }
        self
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.is_unreachable
    }

    /// `a.example, b.example: the reason`, for each reason.
    pub(super) fn reasons(&self) -> Vec<String> {
        let line = |(why, names): (&String, &Vec<String>)| {
            output::plain(&format!("{}: {why}", some_of(names, NAMED_MAX)))
        };
        self.failed.iter().map(line).collect()
    }

    /// The error of a run that has failed. `what` is its first line.
    pub(super) fn failure(&self, what: String) -> Failure {
        let mut reasons = self.reasons();
        let more = reasons.len().saturating_sub(NAMED_MAX) as u64;
        reasons.truncate(NAMED_MAX);
        reasons.extend((more > 0).then(|| format!("and {}", output::count(more, "other reason"))));
        let failure = Failure::new(what, reasons.join("\n       "));
        if self.is_unreachable {
            return failure
                .exit(Exit::Unreachable)
                .fix("see `holdfast status`, and then run the same command again");
        }
        failure.fix("for advice, run the command with the name of one of these domains")
    }

    /// Fails unless the work is done for all domains.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        if self.done == self.all {
            return Ok(());
        }
        let rest = grouped((self.all - self.done) as u64);
        Err(self.failure(format!("{}, and {rest} not", self.so_far())))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    async fn run_for_1000<F>(at_a_time: usize, work: impl FnMut(String) -> F) -> BulkRun
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let names = (0..1000).map(|number| format!("d{number}")).collect();
        let run = BulkRun::of("paused", names, at_a_time, work, |_, ()| Ok(()));
        run.await.unwrap()
    }

    #[tokio::test]
    async fn a_failing_domain_stops_no_other_and_the_error_counts_those_that_are_done() {
        let run = run_for_1000(8, |name| async move {
            match name.as_str() {
                "d3" | "d500" => Err(Failure::new("not paused", "it is cancelled")),
                _ => Ok(()),
            }
        });
        let error = run.await.finish().unwrap_err().to_string();
        let expected =
            "error: 998 of 1,000 domains paused, and 2 not\n  why: d3, d500: it is cancelled\n";
        assert!(error.starts_with(expected), "{error}");
    }

    #[tokio::test]
    async fn no_more_work_begins_when_the_cluster_does_not_answer() {
        let run = run_for_1000(1, |name| async move {
            match name.as_str() {
                "d3" => Err(Failure::unanswered("not paused", "no answer")),
                _ => Ok(()),
            }
        });
        let failure = run.await.finish().unwrap_err();
        assert!(failure.is(Exit::Unreachable));
        assert!(failure.to_string().contains("3 of 1,000 domains paused"));
    }

    #[tokio::test]
    async fn only_so_many_domains_are_in_progress_at_a_time() {
        static RUNNING: AtomicUsize = AtomicUsize::new(0);
        static MOST: AtomicUsize = AtomicUsize::new(0);
        let run = run_for_1000(4, |_| async {
            let running = RUNNING.fetch_add(1, Ordering::Relaxed) + 1;
            MOST.fetch_max(running, Ordering::Relaxed);
            tokio::task::yield_now().await;
            RUNNING.fetch_sub(1, Ordering::Relaxed);
            Ok(())
        });
        run.await.finish().unwrap();
        assert_eq!(MOST.load(Ordering::Relaxed), 4);
    }
}
