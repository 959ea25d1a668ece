//! The operator follows the manual, with the real calls of the admin API, and repeats a command until it succeeds.

mod copies;
mod members;
mod routine;

use futures::{Stream, StreamExt};
use holdfast_admin::Admin;
use holdfast_admin_proto::Progress;
use holdfast_ledger::Role;
use holdfast_operations::Person;
use tonic::{Request, Response, Status};

use super::plan::{Dice, WorkKind};
use super::world::World;

/// Each work must be done within this time, whatever faults happen meanwhile.
const WORK_MS_MAX: u64 = 900_000;

/// The operator interrupts a command that has not ended.
const COMMAND_MS_MAX: u64 = 90_000;

const RETRY_MS: u64 = 1_000;

pub(super) struct Operator<'a> {
    world: &'a World,
    dice: Dice,
    /// The last error, or what the operator waits for.
    obstacle: String,
}

pub(super) fn request<T>(message: T) -> Request<T> {
    let person = Person {
        who: "operator".into(),
        from: "the simulation".into(),
    };
    let mut request = Request::new(message);
    request.extensions_mut().insert((person, Role::Admin));
    request
}

/// Reads the steps of a long command to its end.
async fn finished(
    begun: Result<Response<impl Stream<Item = Result<Progress, Status>> + Unpin>, Status>,
) -> Result<Response<()>, Status> {
    let mut steps = begun?.into_inner();
    while let Some(step) = steps.next().await {
        if step?.done {
            return Ok(Response::new(()));
        }
    }
    Err(Status::aborted("the command has ended without a result"))
}

impl World {
    /// Runs a command on a host. An error begins with the name of its gRPC code.
    pub(super) async fn call<T: Send + 'static, F>(
        &self,
        host: usize,
        command: impl FnOnce(Admin) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let down = || format!("host {host} is down");
        let running = self.on(host, command(self.process(host).ok_or_else(down)?.admin));
        let answer = self.within(COMMAND_MS_MAX, running).await;
        let answer = answer.ok_or("the command does not end")?.ok_or_else(down)?;
        let error = |status: Status| format!("{:?}: {}", status.code(), status.message());
        answer.map(Response::into_inner).map_err(error)
    }
}

impl WorkKind {
    pub(super) fn changes_a_node(self) -> bool {
        !matches!(self, Self::Drill(_) | Self::AddDomains)
    }
}

impl<'a> Operator<'a> {
    pub(super) fn new(world: &'a World, dice: Dice) -> Self {
        let obstacle = String::new();
        Self {
            world,
            dice,
            obstacle,
        }
    }

    /// Breaks a rule if `work` does not end.
    pub(super) async fn must(&mut self, what: &str, work: impl AsyncFnOnce(&mut Self)) {
        let world = self.world;
        let is_done = world.within(WORK_MS_MAX, work(self)).await.is_some();
        world.expect(is_done, || {
            format!("{what} does not end: {}", self.obstacle)
        });
    }

    pub(super) async fn work(&mut self, work: WorkKind, host: usize) {
        match work {
            WorkKind::Join => drop(self.join().await),
            WorkKind::Leave => self.leave(host).await,
            WorkKind::Replace => self.replace(host).await,
            WorkKind::Move => self.move_node(host).await,
            WorkKind::Upgrade => self.upgrade().await,
            WorkKind::Restore => self.restore(host).await,
            WorkKind::Clone => self.clone_node(host).await,
            WorkKind::DamagedBody => self.repair_body(host).await,
            WorkKind::Drill(kind) => self.drill(kind).await,
            WorkKind::AddDomains => self.add_domains().await,
        }
        if work.changes_a_node() {
            self.await_whole_cluster().await;
        }
    }

    /// Repeats `attempt` until it succeeds. Each attempt gets one of the nodes.
    async fn repeat<T>(
        &mut self,
        mut attempt: impl AsyncFnMut(&World, usize) -> Result<T, String>,
    ) -> T {
        loop {
            let host = self.dice.pick(&self.world.nodes());
            match attempt(self.world, host).await {
                Ok(done) => return done,
                Err(why) if why == self.obstacle => {}
                Err(why) => {
                    tracing::info!(host, "the operator tries again: {why}");
                    self.obstacle = why;
                }
            }
            self.world.sleep(RETRY_MS).await;
        }
    }

    /// Repeats a command until it succeeds at one of the nodes.
    async fn command<T: Send + 'static, F>(&mut self, command: impl Fn(Admin) -> F) -> T
    where
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        self.repeat(async |world, host| world.call(host, &command).await)
            .await
    }

    async fn wait_for(&mut self, what: &str, is_so: impl Fn() -> bool) {
        self.obstacle = format!("the operator waits for {what}");
        self.world.until(is_so).await;
    }

    /// Waits until `status` shows that each node votes and has all mail. Only then may the next disk be lost.
    async fn await_whole_cluster(&mut self) {
        self.repeat(async |world, host| {
            let status = world.status(host).await?;
            let is_whole = |it: &holdfast_admin_proto::NodeStatus| {
                it.spare && it.role != "learner" && it.bodies_missing == 0 && !it.bodies_unchecked
            };
            let is_whole =
                status.nodes.len() == world.nodes().len() && status.nodes.iter().all(is_whole);
            is_whole.then_some(()).ok_or(status.health)
        })
        .await;
    }
}
