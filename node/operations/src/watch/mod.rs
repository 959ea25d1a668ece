//! Watches over all domains, so that people hear of a problem before it costs mail.
//!
//! - Every node asks the others whether they take mail. With the quorum, that is the [`Service`].
//! - Every node *surveys* the states of all domains, for `status`, the metrics and the console (`survey.rs`).
//! - The leader's survey also finds what is new, and announces it as events (`news.rs`). The outbox sends them.
//!   It finds the pauses and the changes of a primary whose time has come, too.
//! - The nodes share the reading of the customers' zones (`zones.rs`).

mod news;
mod survey;
pub(crate) mod zones;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use holdfast_cluster::NodeReport;
use holdfast_ledger::notice::DOMAINS_PER_COMMAND_MAX;
use holdfast_ledger::{Command, KvError, Member, level, query};
use holdfast_net::dns::ascii;
use holdfast_system::rounds::Rounds;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::domains::state::{Obstacle, Service};
use news::News;
pub(crate) use survey::{StateFilter, Survey, Surveyed};

/// How often the other nodes are asked.
const ASK_EVERY: Duration = Duration::from_secs(3);

/// The pause between two surveys is so many times as long as a survey, within limits. Events wait for it.
const SURVEY_SHARE: u32 = 25;
const SURVEY_PAUSE_MIN: Duration = Duration::from_secs(2);
const SURVEY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// If a survey takes no longer, `status` makes one of its own.
const QUICK: Duration = Duration::from_millis(10);

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(5);

/// What this node has found out last.
#[derive(Default)]
pub(crate) struct Watched {
    live: ArcSwapOption<BTreeSet<String>>,
    survey: ArcSwapOption<Survey>,
}

/// Returns when `stop` is cancelled.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let asking = async {
        let mut rounds = Rounds::of("reports");
        loop {
            cluster.note_reports(&cluster.reports().await);
            rounds.after(sleep(ASK_EVERY)).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = asking => {}
        () = keep_surveying(&cluster) => {}
    }
}

async fn keep_surveying(cluster: &Cluster) {
    let (mut news, mut pause) = (None, SURVEY_PAUSE_MIN);
    let mut rounds = Rounds::of("survey");
    loop {
        rounds.after(sleep(pause)).await;
        let announces = cluster.is_acting_leader()
            && cluster.level() >= level::EVENTS
            && matches!(query::is_rehearsal(&cluster.view()), Ok(false));
        match survey(cluster, announces.then(|| news.take().unwrap_or_default())).await {
            Ok((survey, found)) => {
                pause = (survey.took * SURVEY_SHARE).clamp(SURVEY_PAUSE_MIN, SURVEY_PAUSE_MAX);
                news = found;
            }
            Err(error) => tracing::error!(%error, "the states of the domains cannot be read"),
        }
        if let Some(news) = &mut news {
            announce(cluster, news).await;
            review(cluster, std::mem::take(&mut news.due)).await;
        }
    }
}

async fn survey(
    cluster: &Cluster,
    mut news: Option<News>,
) -> Result<(Arc<Survey>, Option<News>), KvError> {
    let (service, now) = (cluster.service(), cluster.time());
    let read =
        cluster.read_long(move |view| Ok((Survey::of(view, &service, now, news.as_mut())?, news)));
    let (survey, news) = read.await?;
    let survey = Arc::new(survey);
    cluster.watched().survey.store(Some(Arc::clone(&survey)));
    Ok((survey, news))
}

/// What is not committed, the next survey finds again.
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

/// What is not committed, the next survey finds again.
async fn review(cluster: &Cluster, due: Vec<Command>) {
    for command in due {
        if let Err(error) = cluster
            .propose(command, Instant::now() + PROPOSAL_TIME_MAX)
            .await
        {
            return tracing::debug!(%error, "a pause or a change of a primary was not reviewed");
        }
    }
}

impl Cluster {
    /// What the cluster does for all domains now.
    pub fn service(&self) -> Service {
        let obstacles = [
            (
                matches!(query::is_rehearsal(&self.view()), Ok(true)),
                Obstacle::Rehearsal,
            ),
            (!self.has_quorum(), Obstacle::NoQuorum),
            (self.is_stalled(), Obstacle::Stalled),
            (self.is_quorum_full(), Obstacle::NoRoom),
        ];
        Service {
            obstacle: obstacles
                .into_iter()
                .find_map(|(is, obstacle)| is.then_some(obstacle)),
            live: self.watched().live.load_full(),
        }
    }

    /// Returns the members that answer, and that take mail.
    pub(crate) fn note_reports(&self, reports: &[NodeReport]) -> Vec<Member> {
        let takes_mail = |member: &Member| {
            let its = reports.iter().find(|report| report.member.id == member.id);
            matches!(its, Some(NodeReport { status: Ok(it), .. }) if !it.drained && !it.closed && !it.disk_low)
        };
        let live: Vec<Member> = self.members().into_iter().filter(takes_mail).collect();
        let names = live
            .iter()
            .map(|it| ascii(&it.smtp_name).to_ascii_lowercase());
        self.watched().live.store(Some(Arc::new(names.collect())));
        live
    }

    /// `None`: this node has just started.
    pub(crate) fn last_survey(&self) -> Option<Arc<Survey>> {
        self.watched().survey.load_full()
    }

    /// A new survey if the domains are few, and else the last one.
    pub(crate) async fn recent_survey(&self) -> Result<Option<Arc<Survey>>, KvError> {
        let is_quick = match self.last_survey() {
            Some(last) => last.took <= QUICK,
            None => survey::is_small(&self.view())?,
        };
        if is_quick {
            survey(self, None).await?;
        }
        Ok(self.last_survey())
    }
}
