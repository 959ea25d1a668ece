//! `holdfast demo`: shows in half a minute that a cluster loses no mail.
//!
//! Senders give mail to three nodes while the primary is down. The demo kills the leader with SIGKILL, starts the
//! primary, and counts the mail that arrives. The exit code is 0 only if all acknowledged mail arrives unchanged.

pub(crate) mod connection;
mod message;
pub(crate) mod primary;
mod sender;
mod tally;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_admin_proto::StatusReply;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::dev::{Plan, Sandbox, free_ports, loopback};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};
use crate::status;

use tally::{Summary, Tally};

#[derive(Args, Debug)]
pub(crate) struct Demo {
    /// Number of messages
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    pub(crate) messages: u32,
}

const DOMAIN: &str = "example.test";
const NODES: usize = 3;
const SESSIONS: usize = 12;
/// The leader is killed when this share of the messages is acknowledged.
const KILL_AT_PERCENT: usize = 40;
/// The time limit of the demo, ten times its usual duration.
const TIME_MAX: Duration = Duration::from_secs(120);
const POLL_EVERY: Duration = Duration::from_millis(20);
/// Time between two lines about the progress.
const REPORT_EVERY: Duration = Duration::from_secs(2);

pub(crate) async fn run(args: Demo, output: Output) -> Result<Exit, Failure> {
    let folder = tempfile::Builder::new()
        .prefix("holdfast-demo-")
        .tempdir()
        .map_err(|error| Failure::new("the demo was not started", error))?;
    let story = Story::new(output);
    let tally = Arc::new(Tally::new(args.messages));
    let ended = tokio::select! {
        ended = play(&args, folder.path(), &story, &tally) => ended,
        _ = tokio::signal::ctrl_c() => Err(Failure::new("the demo did not finish", "it was interrupted")),
    };
    let summary = tally.summary();
    story.last_line(&summary)?;
    if ended.is_ok() && summary.is_good() {
        return Ok(Exit::Done);
    }
    let kept = folder.keep();
    let failure = match ended {
        Err(failure) => failure,
        Ok(()) => Failure::new("the demo has failed", "not all mail arrived as it was sent"),
    };
    Err(failure
        .because(failure_reasons(&summary))
        .fix(format!("see the nodes' logs in {}", kept.display())))
}

async fn play(
    args: &Demo,
    folder: &std::path::Path,
    story: &Story,
    tally: &Arc<Tally>,
) -> Result<(), Failure> {
    let ports = free_ports(NODES + 1)?;
    let primary = loopback(ports[NODES]);
    let plan = Plan::new(&ports[..NODES], DOMAIN, &primary.to_string())?;
    let nodes = plan
        .nodes
        .iter()
        .map(|node| {
            format!(
                "{} ({}) on {}",
                node.name,
                node.region,
                loopback(node.smtp_port)
            )
        })
        .collect::<Vec<_>>()
        .join(", ");
    story.print(format!("starting three nodes: {nodes}"))?;
    let mut scene = Scene {
        sandbox: Sandbox::start(folder, plan).await?,
        story,
        tally,
        deadline: story.begun + TIME_MAX,
    };
    let played = scene.play(args.messages, primary).await;
    story.stop_clock();
    scene.sandbox.stop().await;
    played
}

struct Scene<'a> {
    sandbox: Sandbox,
    story: &'a Story,
    tally: &'a Arc<Tally>,
    deadline: Instant,
}

impl Scene<'_> {
    async fn play(&mut self, messages: u32, primary: SocketAddr) -> Result<(), Failure> {
        let status = self.sandbox.status().await?;
        let leader = leader_name(&status)
            .ok_or_else(|| Failure::new("no node was killed", "the cluster has no leader"))?;
        self.story.print(format!(
            "the cluster is ready: {leader} is the leader, and {} can fail",
            output::count(status.nodes_may_fail.into(), "node")
        ))?;
        self.story.print(format!(
            "the primary of {DOMAIN} is down, so senders use the backup MX"
        ))?;

        let mut senders = self.send(messages)?;
        let enough = self.tally.summary().sent * KILL_AT_PERCENT / 100;
        self.until("the first messages", |summary| {
            summary.accepted >= enough || summary.all_answered()
        })
        .await?;
        self.sandbox.kill(&leader).await?;
        let killed_at = Instant::now();
        self.story.print(format!(
            "kill -9 {leader}, the leader, after {} of {messages} messages are acknowledged",
            self.tally.summary().accepted
        ))?;
        let successor = self.await_leader_other_than(&leader).await?;
        self.story.print(format!(
            "{successor} is the new leader after {:.1} s",
            killed_at.elapsed().as_secs_f64()
        ))?;

        self.until("the acknowledgements", Summary::all_answered)
            .await?;
        while senders.join_next().await.is_some() {}
        let summary = self.tally.summary();
        self.story.print(format!(
            "{} of {messages} acknowledged, {} repeated",
            summary.accepted,
            output::count(summary.tried_again, "attempt")
        ))?;

        // The primary's task is aborted when this function returns, after the last delivery.
        let mut open = JoinSet::new();
        open.spawn(primary::serve(self.bind(primary).await?, self.counter()));
        self.sandbox.restart(&leader)?;
        self.story.print(format!(
            "the primary is back, and {leader} starts again with its data"
        ))?;
        let delivered = self
            .until("the deliveries", |summary| summary.lost == 0)
            .await;
        let caught_up = self.await_return_of(&leader).await;
        delivered?;
        caught_up
    }

    fn send(&self, messages: u32) -> Result<JoinSet<()>, Failure> {
        let exchangers: Vec<SocketAddr> = self
            .sandbox
            .plan()
            .nodes
            .iter()
            .map(|node| loopback(node.smtp_port))
            .collect();
        self.story.print(format!(
            "{SESSIONS} senders send {messages} messages of {} KiB to {} MiB to the three nodes",
            message::BYTES_MIN >> 10,
            message::BYTES_MAX >> 20
        ))?;
        let outbox = Arc::new(sender::Outbox::new(messages, DOMAIN, exchangers));
        let mut senders = JoinSet::new();
        for at in 0..SESSIONS {
            senders.spawn(sender::run(
                Arc::clone(&outbox),
                Arc::clone(self.tally),
                at % NODES,
            ));
        }
        Ok(senders)
    }

    fn counter(&self) -> primary::OnArrival {
        let tally = Arc::clone(self.tally);
        Arc::new(move |recipient, text| {
            let number = message::number(recipient);
            let intact = number.is_some_and(|number| message::is_intact(number, DOMAIN, text));
            tally.delivered(number, intact);
        })
    }

    async fn bind(&self, primary: SocketAddr) -> Result<TcpListener, Failure> {
        TcpListener::bind(primary)
            .await
            .map_err(|error| Failure::new("the primary could not start", error))
    }

    /// Waits until `done`, and reports the progress.
    async fn until(&mut self, what: &str, done: impl Fn(&Summary) -> bool) -> Result<(), Failure> {
        let mut reported_at = Instant::now();
        loop {
            let summary = self.tally.summary();
            if done(&summary) {
                return Ok(());
            }
            if reported_at.elapsed() >= REPORT_EVERY {
                reported_at = Instant::now();
                self.story.print(format!(
                    "{} acknowledged, {} delivered",
                    summary.accepted, summary.delivered
                ))?;
            }
            self.pause(what).await?;
        }
    }

    async fn await_leader_other_than(&mut self, old: &str) -> Result<String, Failure> {
        loop {
            if let Ok(status) = self.sandbox.status().await
                && let Some(leader) = leader_name(&status)
                && leader != old
                && status.quorum
            {
                return Ok(leader);
            }
            self.pause("a new leader").await?;
        }
    }

    /// Waits until every node answers and has caught up, and no mail is queued.
    async fn await_return_of(&mut self, node: &str) -> Result<(), Failure> {
        loop {
            if let Ok(status) = self.sandbox.status().await
                && status::is_healthy(&status)
                && status.stored_messages == 0
                && status
                    .nodes
                    .iter()
                    .all(|node| node.lag == 0 && node.bodies_missing == 0)
            {
                return self
                    .story
                    .print(format!("{node} has caught up, and no mail is queued"));
            }
            self.pause("the killed node's return").await?;
        }
    }

    async fn pause(&mut self, what: &str) -> Result<(), Failure> {
        for (name, how) in self.sandbox.newly_dead() {
            self.story
                .print(format!("{name} exited unexpectedly ({how})"))?;
        }
        if Instant::now() > self.deadline {
            return Err(Failure::new(
                "the demo took too long",
                format!(
                    "waited for {what}, until {} s after the start",
                    TIME_MAX.as_secs()
                ),
            ));
        }
        sleep(POLL_EVERY).await;
        Ok(())
    }
}

fn leader_name(status: &StatusReply) -> Option<String> {
    status::leader(status).map(|node| node.name.clone())
}

/// Says why the demo has failed, as far as the counts show it.
fn failure_reasons(summary: &Summary) -> Vec<String> {
    let mut reasons = Vec::new();
    if summary.lost > 0 {
        let some: Vec<String> = summary
            .missing
            .iter()
            .take(10)
            .map(ToString::to_string)
            .collect();
        reasons.push(format!(
            "{} acknowledged, but not delivered (numbers {} …)",
            summary.lost,
            some.join(", ")
        ));
    }
    if summary.damaged > 0 {
        reasons.push(format!("{} arrived with other content", summary.damaged));
    }
    if let Some(first) = summary.refusals.first() {
        reasons.push(format!(
            "{} refused, the first one with: {}",
            summary.refusals.len(),
            output::plain(first)
        ));
    }
    if !summary.all_answered() {
        reasons.push(format!(
            "only {} of {} acknowledged",
            summary.accepted, summary.sent
        ));
    }
    reasons
}

/// Prints what happens, with the time since the start. With --json, this goes to standard error.
struct Story {
    begun: Instant,
    ended: std::cell::Cell<Option<Instant>>,
    output: Output,
}

impl Story {
    fn new(output: Output) -> Self {
        Self {
            begun: Instant::now(),
            ended: std::cell::Cell::new(None),
            output,
        }
    }

    fn seconds(&self) -> f64 {
        let now = self.ended.get().unwrap_or_else(Instant::now);
        now.duration_since(self.begun).as_secs_f64()
    }

    /// The time for stopping the nodes does not count.
    fn stop_clock(&self) {
        self.ended.set(Some(Instant::now()));
    }

    fn print(&self, text: impl AsRef<str>) -> Result<(), Failure> {
        let line = format!("[{:5.1}s] {}", self.seconds(), text.as_ref());
        if self.output.is_json() {
            eprintln!("{line}");
            return Ok(());
        }
        self.output.line(line)
    }

    fn last_line(&self, summary: &Summary) -> Result<(), Failure> {
        let seconds = self.seconds();
        if self.output.is_json() {
            let fields = json!({
                "sent": summary.sent,
                "accepted": summary.accepted,
                "delivered": summary.delivered,
                "lost": summary.lost,
                "duplicated": summary.duplicated,
                "damaged": summary.damaged,
                "seconds": (seconds * 1000.0).round() / 1000.0,
            });
            return self.output.json("demo/v1", &fields);
        }
        self.output.line(format!(
            "{} sent, {} accepted, {} delivered, {} lost, {} delivered twice ({seconds:.1} s)",
            summary.sent, summary.accepted, summary.delivered, summary.lost, summary.duplicated
        ))
    }
}
