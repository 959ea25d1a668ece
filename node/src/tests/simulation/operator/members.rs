//! Nodes join, leave, are replaced, move and are upgraded.

use holdfast_admin_proto::admin_server::Admin as _;
use holdfast_admin_proto::{
    FinalizeRequest, InitRequest, InviteRequest, JoinRequest, LeaveRequest, NodeReplaceRequest,
    NodeRequest,
};
use holdfast_cluster::simulation::DOMAIN;
use holdfast_ledger::level;

use super::{Operator, finished, request};

impl Operator<'_> {
    pub(crate) async fn found_cluster(&mut self) {
        self.start_new_node(self.world.plan.level);
        self.command(|admin| async move { admin.init(request(InitRequest {})).await })
            .await;
        for _ in 1..self.world.plan.nodes {
            self.join().await;
        }
        // The senders know only the nodes.
        let policy = holdfast_ledger::PolicyChange {
            defer: Some(false),
            ..Default::default()
        };
        self.add_domain(DOMAIN, policy).await;
        self.await_whole_cluster().await;
    }

    fn start_new_node(&self, level: u32) -> usize {
        let world = self.world;
        let name = format!("n{}", world.installs.borrow().len() + 2);
        let host = world.install(&name, level);
        world.publish(host);
        world.machines.borrow_mut().power_on(host);
        world.nodes.borrow_mut().push(host);
        world.busy.set(host);
        host
    }

    /// Returns the host of the new node when it is a member. It then becomes a voter by itself.
    pub(super) async fn join(&mut self) -> usize {
        let level = self.world.installs.borrow()[&self.world.nodes()[0]].level;
        let new = self.start_new_node(level);
        self.repeat(async |world, host| {
            if world.replica(new).is_some() {
                return Ok(());
            }
            let invitation = request(InviteRequest::default());
            let token = world.call(host, |admin| async move { admin.invite(invitation).await });
            let join = request(JoinRequest {
                token: token.await?.token,
            });
            world
                .call(new, |admin| async move {
                    finished(admin.join(join).await).await
                })
                .await
        })
        .await;
        new
    }

    pub(super) async fn leave(&mut self, host: usize) {
        if self.world.nodes().len() <= 3 {
            self.join().await;
        }
        let node = self.world.name(host);
        self.world.busy.set(host);
        self.world.may_end.borrow_mut().insert(host);
        self.remove(host, async |world, at| {
            let leave = request(LeaveRequest {
                node: node.clone(),
                dry_run: false,
            });
            world
                .call(at, |admin| async move {
                    finished(admin.leave(leave).await).await
                })
                .await
        })
        .await;
    }

    /// The machine is destroyed, or its disk fails. The operator acts at the alarm.
    pub(super) async fn replace(&mut self, host: usize) {
        let world = self.world;
        world.may_end.borrow_mut().insert(host);
        if self.dice.one_in(2) {
            if let Some(machine) = world.machines.borrow().machine_of(host) {
                machine.fail_disk();
            }
            world
                .within(10_000, world.until(|| !world.is_running(host)))
                .await;
        }
        world.scrap(host);
        let dead = world.name(host);
        let is_any_node_up = world
            .nodes()
            .into_iter()
            .any(|it| world.replica(it).is_some());
        if is_any_node_up && self.dice.one_in(2) {
            world.check_that_loss_shows(host).await;
            let is_raised = |at| {
                world
                    .node_alarms(at)
                    .iter()
                    .any(|text| text.contains(&dead))
            };
            self.wait_for("an alarm", || world.nodes().into_iter().any(is_raised))
                .await;
        }
        let with = world.name(self.join().await);
        self.remove(host, async |world, at| {
            let replace = request(NodeReplaceRequest {
                dead: dead.clone(),
                with: with.clone(),
                dry_run: false,
            });
            world
                .call(at, |admin| async move {
                    finished(admin.node_replace(replace).await).await
                })
                .await
        })
        .await;
    }

    /// Repeats a command until it succeeds, or the leader shows that an interrupted one has removed the node.
    async fn remove(
        &mut self,
        host: usize,
        command: impl AsyncFn(&super::World, usize) -> Result<(), String>,
    ) {
        let name = self.world.name(host);
        self.repeat(async |world, at| {
            let Err(why) = command(world, at).await else {
                return Ok(());
            };
            let status = world.status(world.leader().ok_or(why.clone())?).await?;
            let is_gone = status.quorum && status.nodes.iter().all(|it| it.name != name);
            is_gone.then_some(()).ok_or(why)
        })
        .await;
        self.world.scrap(host);
    }

    /// The node is stopped, and starts with its data on a host with another address.
    pub(super) async fn move_node(&mut self, old: usize) {
        let world = self.world;
        let (name, is_drained) = (world.name(old), self.dice.one_in(2));
        let node = || {
            request(NodeRequest {
                node: name.clone(),
                dry_run: false,
            })
        };
        world.busy.set(old);
        if is_drained {
            self.command(|admin| {
                let node = node();
                async move { finished(admin.node_drain(node).await).await }
            })
            .await;
        }
        self.stop_node(old).await;
        world.scrap(old);
        let level = world.installs.borrow()[&old].level;
        let new = world.install(&name, level);
        let disk = world.machines.borrow().disk_image(old);
        world.machines.borrow_mut().replace_disk(new, &disk);
        world.publish(new);
        world.machines.borrow_mut().power_on(new);
        world.nodes.borrow_mut().push(new);
        world.busy.set(new);
        if is_drained {
            self.command(|admin| {
                let node = node();
                async move { finished(admin.node_undrain(node).await).await }
            })
            .await;
        }
    }

    pub(super) async fn upgrade(&mut self) {
        let world = self.world;
        for host in world.nodes() {
            world.busy.set(host);
            self.stop_node(host).await;
            world.installs.borrow_mut().get_mut(&host).unwrap().level = level::NEWEST;
            world.machines.borrow_mut().power_on(host);
            self.await_whole_cluster().await;
        }
        let finalize = || request(FinalizeRequest::default());
        let reply = self.command(|admin| async move { admin.finalize_upgrade(finalize()).await });
        let level = reply.await.level;
        world.expect(level == level::NEWEST, || {
            format!("the upgrade has ended at level {level}")
        });
    }

    /// The host then stays off.
    pub(super) async fn stop_node(&mut self, host: usize) {
        let world = self.world;
        if let Some(process) = world.process(host) {
            process.stop.cancel();
        }
        self.wait_for("the end of a process", || !world.is_running(host))
            .await;
        world.machines.borrow_mut().power_off(host);
    }
}
