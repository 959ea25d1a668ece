//! One run: the operator founds a cluster, the episodes happen while mail flows, and then all must come right by itself.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::pin::pin;
use std::task::{Context, Waker};

use futures::StreamExt;
use futures::future::select;
use futures::lock::Mutex;
use futures::stream::FuturesUnordered;
use holdfast_cluster::simulation::Run;
use holdfast_net::simulated::{ZoneRecord, ip, switch};
use tracing_subscriber::fmt::format::Writer;

use super::operator::Operator;
use super::plan::{Dice, Episode, EpisodeKind, RunPlan};
use super::primary::PRIMARY_NAME;
use super::process::{NOT_REMOVED, PRIMARY, REMOVED, SENDERS, STOPPED};
use super::senders::SENDER_DOMAIN;
use super::world::World;
use super::{books, search};

/// Mail flows at least for this time, also without an episode.
const MAIL_MS_MIN: u64 = 10_000;

/// How long all may take to come right after the last episode.
const RECOVERY_MS_MAX: u64 = 180_000;

pub(super) fn run(plan: &RunPlan, folder: &Path) -> Run {
    // The log has hash maps, and each new one changes the keys of the next on its thread.
    std::thread::spawn(start_log).join().unwrap();
    let world = World::new(plan, folder);
    {
        let (play, watch) = (pin!(play(&world, plan)), pin!(world.watch_reports()));
        // This polls only what was woken.
        let mut all = FuturesUnordered::from_iter([select(play, watch)]);
        let context = &mut Context::from_waker(Waker::noop());
        while all.poll_next_unpin(context).is_pending() && !world.history.lock().has_broken_rule() {
            world.step();
            check_exits(&world);
        }
    }
    let mail = world.mail.lock();
    let both = Vec::from_iter(
        mail.rejected_attempts
            .intersection(&mail.delivered_attempts),
    );
    world.expect(both.is_empty(), || {
        format!("these attempts were rejected, and delivered: {both:?}")
    });
    drop(mail);
    world.machines.into_inner().end()
}

fn start_log() {
    let Ok(filter) = std::env::var(search::LOG) else {
        return;
    };
    let time_and_host: fn(&mut Writer<'_>) -> std::fmt::Result = |line| {
        let host = holdfast_system::simulated::here().map(|it| format!("host {}", it.host));
        let now = switch().map_or(0, |it| it.now());
        write!(line, "{now:>7} {:7}", host.unwrap_or_default())
    };
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(false);
    log.with_timer(time_and_host)
        .with_writer(std::io::stderr)
        .init();
}

fn check_exits(world: &World) {
    let exits = world.machines.borrow_mut().take_exits();
    for (host, why) in exits {
        let may_end = world.may_end.borrow().contains(&host);
        let has_cause =
            [REMOVED, NOT_REMOVED].contains(&&*why) || why.contains("Input/output error");
        world.expect(why == STOPPED || may_end && has_cause, || {
            format!("host {host} has ended: {why}")
        });
        let mut machines = world.machines.borrow_mut();
        // The machine is still there, and resets the connections.
        machines.switch().up(host);
        if why == REMOVED {
            machines.power_off(host);
        }
    }
}

async fn play(world: &World, plan: &RunPlan) {
    world.zone.set(PRIMARY_NAME, [ZoneRecord::Host(PRIMARY)]);
    let spf = ZoneRecord::Txt(format!("v=spf1 ip4:{} -all", ip(SENDERS)));
    world.zone.set(SENDER_DOMAIN, [spf]);
    books::publish(&world.zone);
    let mut operator = Operator::new(world, Dice::new(!plan.seed));
    operator
        .must("founding the cluster", async |it| it.found_cluster().await)
        .await;
    world.mail.lock().domain_known_at = world.now() + 1_000;
    world.mail.lock().is_sending = true;

    let episodes = Episodes {
        world,
        changing_members: Mutex::new(()),
        begun_works: RefCell::default(),
    };
    let all = FuturesUnordered::from_iter(plan.episodes.iter().map(|it| episodes.play(it.clone())));
    futures::join!(all.count(), world.sleep(MAIL_MS_MIN));
    tracing::info!("the last episode is over");
    world.mail.lock().is_sending = false;
    if plan.cluster.has_books {
        books::finish(world).await;
    }
    operator
        .must("checking the domains", async |it| it.check_domains().await)
        .await;
    let why = RefCell::new(String::new());
    let recovery = async || {
        while let Err(lack) = check_recovery(world).await {
            why.replace(lack);
            world.sleep(2_000).await;
        }
    };
    if world
        .within(RECOVERY_MS_MAX / 2, recovery())
        .await
        .is_some()
    {
        return;
    }
    operator
        .must("starting the delivery", async |it| {
            it.deliver_mail_in_doubt().await
        })
        .await;
    let has_recovered = world
        .within(RECOVERY_MS_MAX / 2, recovery())
        .await
        .is_some();
    world.expect(has_recovered, || {
        format!("long after the last fault: {}", why.borrow())
    });
}

async fn check_recovery(world: &World) -> Result<(), String> {
    let undelivered = world.history.lock().undelivered();
    if undelivered > 0 {
        return Err(format!(
            "{undelivered} acknowledged messages have not arrived"
        ));
    }
    if world.mail.lock().open_sessions > 0 {
        return Err("a sender has no answer".into());
    }
    world.check_all_green().await
}

struct Episodes<'a> {
    world: &'a World,
    /// As the manual asks, the operator changes one node at a time.
    changing_members: Mutex<()>,
    begun_works: RefCell<BTreeSet<usize>>,
}

impl Episodes<'_> {
    async fn play(&self, mut episode: Episode) {
        let world = self.world;
        if let Some(work) = episode.during {
            world
                .until(|| self.begun_works.borrow().contains(&work))
                .await;
        }
        world.sleep(episode.at_ms).await;
        match episode.kind {
            EpisodeKind::Fault { kind, ms } => {
                let host = world.host_of(episode.target);
                world.strike(kind, host, ms, &mut episode.dice).await;
            }
            EpisodeKind::Work(work) => {
                let _turn = match work.changes_a_node() {
                    true => Some(self.changing_members.lock().await),
                    false => None,
                };
                self.begun_works.borrow_mut().insert(episode.number);
                let host = world.host_of(episode.target);
                tracing::info!(host, "work: {work:?}");
                let mut operator = Operator::new(world, episode.dice);
                let what = format!("episode {}, {work:?}", episode.number);
                operator
                    .must(&what, async |it| it.work(work, host).await)
                    .await;
                tracing::info!("done: {work:?}");
            }
        }
    }
}
