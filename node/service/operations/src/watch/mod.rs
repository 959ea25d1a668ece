//! Watches over all domains, so that people hear of a problem before it costs mail.
//!
//! - Every node asks the others whether they take mail. With the quorum, that is the `Service`.
//! - Every node *surveys* the states of all domains, for `status`, the metrics and the console (`survey.rs`).
//! - The leader's survey also finds what is new, and announces it as events (`news.rs`). The outbox sends them.
//!   It also finds the pauses and the changes of a primary whose time has come, and the stalls that are outages.
//!   Mail that has expired in an outage without a bounce is queued again at its end (`unanswered_mail.rs`).
//! - The nodes share the reading of the customers' zones (`zones.rs`).

mod changes;
#[cfg(test)]
mod month;
mod news;
mod outage_events;
mod survey;
pub(crate) mod unanswered_mail;
pub mod zones;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::notice::DOMAINS_PER_COMMAND_MAX;
use holdfast_ledger::{Command, KvError, query};
use holdfast_system::ticker::Ticker;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use changes::{Change, changes};
use news::News;
pub use survey::{StateFilter, Survey, Surveyed};

const ASK_EVERY: Duration = Duration::from_secs(3);

/// The delay between two surveys is so many times as long as a survey, within limits. Events wait for it.
const DELAY_FACTOR: u32 = 25;
const SURVEY_DELAY_MIN: Duration = Duration::from_secs(2);
const SURVEY_DELAY_MAX: Duration = Duration::from_secs(30);

/// If the last survey took at most this long, `status` makes a new one.
const QUICK_SURVEY_MAX: Duration = Duration::from_millis(10);

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(5);

/// The last survey of this node.
#[derive(Default)]
pub struct Surveys(ArcSwapOption<Survey>);

pub fn run(
    cluster: Cluster,
    surveys: Arc<Surveys>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let asking = async {
            let mut ticker = Ticker::for_task("reports");
            loop {
                cluster.note_reports(&cluster.reports().await);
                ticker.after(sleep(ASK_EVERY)).await;
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = asking => {}
            () = keep_surveying(&cluster, &surveys) => {}
        }
    })
}

async fn keep_surveying(cluster: &Cluster, surveys: &Surveys) {
    let mut news = None;
    let mut delay = SURVEY_DELAY_MIN;
    let mut ticker = Ticker::for_task("survey");
    loop {
        ticker.after(sleep(delay)).await;
        let announces =
            cluster.is_acting_leader() && matches!(query::is_rehearsal(&cluster.view()), Ok(false));
        let known = announces.then(|| news.take().unwrap_or_default());
        match survey(cluster, surveys, known).await {
            Ok((survey, found)) => {
                delay = (survey.took * DELAY_FACTOR).clamp(SURVEY_DELAY_MIN, SURVEY_DELAY_MAX);
                news = found;
            }
            Err(error) => tracing::error!(%error, "the states of the domains cannot be read"),
        }
        if let Some(news) = &mut news {
            announce(cluster, news).await;
            propose_due(cluster, std::mem::take(&mut news.due)).await;
        }
    }
}

async fn survey(
    cluster: &Cluster,
    surveys: &Surveys,
    mut news: Option<News>,
) -> Result<(Arc<Survey>, Option<News>), KvError> {
    let service = cluster.service();
    let now = cluster.time();
    let read = cluster
        .read_long(move |view| Ok((Survey::take(view, &service, now, news.as_mut())?, news)));
    let (survey, news) = read.await?;
    let survey = Arc::new(survey);
    surveys.0.store(Some(Arc::clone(&survey)));
    Ok((survey, news))
}

/// A failed proposal needs no retry, because the next survey finds the same work again.
async fn announce(cluster: &Cluster, news: &mut News) {
    for part in news.take().chunks(DOMAINS_PER_COMMAND_MAX) {
        let announcements = part.to_vec();
        let deadline = Instant::now() + PROPOSAL_TIME_MAX;
        if let Err(error) = cluster
            .propose(Command::Announce { announcements }, deadline)
            .await
        {
            return tracing::debug!(%error, "events were not announced");
        }
        for new in part {
            for event in &new.events {
                tracing::info!(domain = %new.domain, event = crate::notices::event_type(event), "an event was announced");
            }
        }
    }
}

/// A failed proposal needs no retry, because the next survey finds the same work again.
async fn propose_due(cluster: &Cluster, due: Vec<Command>) {
    for command in due {
        if let Err(error) = cluster
            .propose(command, Instant::now() + PROPOSAL_TIME_MAX)
            .await
        {
            return tracing::debug!(%error, "work that a survey has found was not recorded");
        }
    }
}

impl Surveys {
    /// `None`: this node has just started.
    pub fn last(&self) -> Option<Arc<Survey>> {
        self.0.load_full()
    }

    /// A new survey if the domains are few, and else the last one.
    pub fn recent<'a>(
        &'a self,
        cluster: &'a Cluster,
    ) -> BoxFuture<'a, Result<Option<Arc<Survey>>, KvError>> {
        Box::pin(async move {
            let is_quick = match self.last() {
                Some(last) => last.took <= QUICK_SURVEY_MAX,
                None => survey::is_small(&cluster.view())?,
            };
            if is_quick {
                survey(cluster, self, None).await?;
            }
            Ok(self.last())
        })
    }
}
