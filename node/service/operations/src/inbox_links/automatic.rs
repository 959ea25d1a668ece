//! Mails links when a primary is down, and a message when it is back, for the domains that have chosen that.
//!
//! The ledger decides who gets which mail (`ledger/src/customers/outage_mail/`). Only the leader sends it, so its pace
//! is that of the whole cluster. Many domains can fail together, when they share a server or the nodes lose their way out.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::outage_mail::{DOWNTIMES, MAILS_PER_STEP, Step};
use holdfast_ledger::{Command, query};
use holdfast_mail::Domain;
use holdfast_system::ticker::Ticker;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::message::{Mailer, Occasion, Prepared};
use crate::{Error, Person};

/// The name of this task in the audit and the history.
const SERVICE: &str = "automatic mailing";

/// Together these allow 600 mails a minute.
const PASS_EVERY: Duration = Duration::from_secs(5);
const MAILS_PER_PASS: usize = 50;

/// The delay after a search of all domains is this many times as long as the search, up to a limit.
const SEARCH_DELAY_FACTOR: u32 = 25;
const SEARCH_DELAY_MAX: Duration = Duration::from_secs(60);

/// Chooses that links are mailed when the primary has been down for `minutes`. Zero turns that off.
pub async fn choose_automatic(
    cluster: &Cluster,
    portal_url: &str,
    person: &Person,
    domain: &Domain,
    minutes: u64,
    tells_return: bool,
) -> Result<(), Error> {
    let after_ms = minutes.saturating_mul(60_000);
    if minutes > 0 && !DOWNTIMES.contains(&Duration::from_millis(after_ms)) {
        let [least, most] = [DOWNTIMES.start().as_secs(), DOWNTIMES.end().as_secs()];
        let why = format!(
            "choose a time from {} minutes to {} hours",
            least / 60,
            most / 3600
        );
        return Err(Error::wrong(why));
    }
    let command = Command::SetAutomaticLinks {
        domain: domain.clone(),
        account: person.who.clone(),
        after_ms,
        tells_return,
        portal_url: portal_url.to_owned(),
    };
    person.execute(cluster, command).await
}

/// Declines the step of the first run that prepares the inboxes. They can still be turned on.
pub async fn decline(cluster: &Cluster, person: &Person, domain: &Domain) -> Result<(), Error> {
    let domain = domain.clone();
    person
        .execute(cluster, Command::DeclineInboxes { domain })
        .await
}

/// Returns when `stop` is cancelled.
pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        tokio::select! {
            () = stop.cancelled() => {}
            () = keep_mailing(&cluster) => {}
        }
    })
}

async fn keep_mailing(cluster: &Cluster) {
    let mut ticker = Ticker::for_task("outage mails");
    let mut turns = Turns::default();
    let mut search_at = Instant::now();
    loop {
        ticker.after(sleep(PASS_EVERY)).await;
        if !may_mail(cluster) {
            continue;
        }
        let (begun, now) = (Instant::now(), cluster.time());
        if search_at <= begun || ticker.is_awaited() {
            let search = cluster.read_long(move |view| query::domains_with_outage_mail(view, now));
            match search.await {
                Ok(due) => turns.add(due),
                Err(error) => {
                    tracing::error!(%error, "the choices of automatic links cannot be read")
                }
            }
            search_at = begun + (begun.elapsed() * SEARCH_DELAY_FACTOR).min(SEARCH_DELAY_MAX);
        }
        turns.begin_pass();
        while may_mail(cluster)
            && let Some(domain) = turns.take()
        {
            // The next search finds a domain again that has to wait, or whose step has failed.
            match take_step(cluster, &domain).await {
                Ok(Some(mails)) => turns.put_back(domain, mails),
                Ok(None) => tokio::task::yield_now().await,
                Err(error) => {
                    tracing::warn!(%error, %domain, "automatic mail about an outage was not sent");
                    turns.charge(MAILS_PER_STEP);
                }
            }
        }
    }
}

fn may_mail(cluster: &Cluster) -> bool {
    cluster.is_acting_leader() && cluster.has_room()
}

/// Returns the number of mails. `None`: the domain has no step now.
async fn take_step(cluster: &Cluster, domain: &Domain) -> Result<Option<usize>, Error> {
    let Some(step) = Step::next(&cluster.view(), domain, cluster.time())? else {
        return Ok(None);
    };
    let person = Person::service(SERVICE, cluster);
    let portal_url = crate::maintenance::shared_settings::portal_url(cluster);
    let mailer = Mailer {
        cluster,
        portal_url: portal_url.as_deref().unwrap_or(&step.portal_url),
        domain,
        account: &step.account,
        person: &person,
        occasion: if step.tells_return {
            Occasion::ServerBack
        } else {
            Occasion::ServerDown
        },
    };
    let command = |prepared: Prepared| {
        let command = Command::StepOutageMails {
            domain: domain.clone(),
            names: prepared.names,
            addresses: prepared.addresses,
            messages: prepared.messages,
            hashes: prepared.hashes,
        };
        // An entry for each step would push people's actions out of the audit.
        if step.is_first {
            person.gives(command)
        } else {
            command
        }
    };
    let results = mailer.send(&step.to, command).await?;
    results.into_iter().collect::<Result<(), _>>()?;
    // The next step must see that these mails are accepted.
    cluster.read_barrier().await;
    Ok(Some(step.to.len()))
}

/// The domains with work take one step each in turn, so that a small company does not wait for a large one.
#[derive(Default)]
struct Turns {
    waiting: VecDeque<Domain>,
    /// How many mails this pass may still send.
    mails_left: usize,
}

impl Turns {
    fn add(&mut self, mut due: Vec<Domain>) {
        let known: HashSet<&Domain> = self.waiting.iter().collect();
        due.retain(|domain| !known.contains(domain));
        self.waiting.extend(due);
    }

    fn begin_pass(&mut self) {
        self.mails_left = MAILS_PER_PASS;
    }

    fn take(&mut self) -> Option<Domain> {
        if self.mails_left < MAILS_PER_STEP {
            return None;
        }
        self.waiting.pop_front()
    }

    fn put_back(&mut self, domain: Domain, mails: usize) {
        self.charge(mails);
        self.waiting.push_back(domain);
    }

    /// A step without mail counts as one, because it costs an entry in the log.
    fn charge(&mut self, mails: usize) {
        self.mails_left = self.mails_left.saturating_sub(mails.max(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a domain that always has another step with so many mails. Returns the steps of one pass.
    fn pass(turns: &mut Turns, due: &str, mails: usize) -> String {
        let domain = |letter| Domain::parse(&format!("{letter}.example")).unwrap();
        turns.add(due.chars().map(domain).collect());
        turns.begin_pass();
        let mut steps = String::new();
        while let Some(domain) = turns.take() {
            steps.push_str(&domain.as_str()[..1]);
            turns.put_back(domain, mails);
        }
        steps
    }

    #[test]
    fn one_domain_gets_the_whole_pace_and_many_share_it_in_turn() {
        let mut turns = Turns::default();
        assert_eq!(pass(&mut turns, "a", MAILS_PER_STEP), "aaaaa");
        assert_eq!(pass(&mut turns, "abcdefg", MAILS_PER_STEP), "abcde");
        assert_eq!(pass(&mut turns, "abcdefg", MAILS_PER_STEP), "fgabc");
    }

    #[test]
    fn a_pass_is_bounded_whatever_the_size_of_its_steps() {
        for mails in 0..=MAILS_PER_STEP {
            let steps = pass(&mut Turns::default(), "ab", mails).len();
            assert!(steps * mails.max(1) <= MAILS_PER_PASS, "{mails}");
        }
    }
}
