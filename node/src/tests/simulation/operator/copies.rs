//! Machines are restored from a snapshot or cloned, and a disk damages a body.
//!
//! The manual (`reference/membership.md`) lists the cases in which an older disk or a copy can cost mail. Only those are
//! left out here.

use holdfast_admin_proto::Empty;
use holdfast_admin_proto::admin_server::Admin as _;
use holdfast_cluster::Replica;
use holdfast_cluster::simulation::HostFault;

use super::super::faults::cut_between;
use super::super::plan::FaultKind;
use super::{Operator, request};

/// A node has refused a copy within this time.
const REFUSAL_MS_MAX: u64 = 60_000;

impl Operator<'_> {
    pub(super) async fn restore(&mut self, host: usize) {
        let world = self.world;
        let image = world.machines.borrow().disk_image(host);
        world.sleep(self.dice.below(15_000)).await;
        world.machines.borrow_mut().power_off(host);
        self.await_others_ahead_of(host).await;
        world.machines.borrow_mut().replace_disk(host, &image);
        world.machines.borrow_mut().power_on(host);
        world.busy.set(host);
    }

    /// Waits until all other nodes have applied an entry that was made after this host went off. Then they have all
    /// that it had acknowledged, and its last vote no longer counts.
    async fn await_others_ahead_of(&mut self, host: usize) {
        let world = self.world;
        let replicas = || {
            Option::<Vec<_>>::from_iter(world.others(host).into_iter().map(|it| world.replica(it)))
        };
        world.sleep(1_000).await;
        self.wait_for("all other nodes", || replicas().is_some())
            .await;
        let last = |it: &Replica| it.status().last_log.unwrap_or_default().index;
        let last = replicas().unwrap().iter().map(last).max().unwrap();
        let is_ahead = |it: &Replica| it.status().applied.unwrap_or_default().index > last;
        let are_ahead = || replicas().is_some_and(|all| all.iter().all(is_ahead));
        self.wait_for("a new entry on all other nodes", are_ahead)
            .await;
    }

    /// A copy of a running node starts, and the node's name may point at it. Then all nodes but one lose their contact
    /// with the original. In the end the operator turns one of the two machines off.
    pub(super) async fn clone_node(&mut self, original: usize) {
        let world = self.world;
        let image = world.machines.borrow().disk_image(original);
        world.sleep(self.dice.pick(&[0, 0, 3_000])).await;
        let witness = self.dice.pick(&world.others(original));
        let thirds = Vec::from_iter(
            world
                .others(original)
                .into_iter()
                .filter(|it| *it != witness),
        );
        self.await_contact(original, witness).await;
        let install = world.installs.borrow()[&original].clone();
        let copy = world.install(&install.name, install.level);
        tracing::info!(original, copy, witness, "a copy starts");
        world.machines.borrow_mut().replace_disk(copy, &image);
        world.machines.borrow_mut().power_on(copy);
        world.faults.borrow_mut().witnessed = Some((original, witness));
        world.publish(copy);

        let is_refused = || world.replica(copy).is_some_and(|it| it.stray_nodes() > 0);
        let refusal = world.within(REFUSAL_MS_MAX, world.until(is_refused));
        let refusal = world.with_links(cut_between(&[copy], &thirds), refusal);
        world.expect(refusal.await.is_some(), || {
            format!("host {witness} does not refuse the copy on host {copy}")
        });

        let mut links = Vec::new();
        if !self.dice.one_in(3) {
            links.extend(cut_between(&thirds, &[original, witness]));
        }
        if self.dice.one_in(3) {
            links.extend(cut_between(&[copy], &[witness]));
        }
        let trouble = async {
            if !self.dice.one_in(3) {
                for third in &thirds {
                    world
                        .strike(FaultKind::Crash, *third, 500, &mut self.dice)
                        .await;
                }
            }
            world.sleep(10_000 + self.dice.below(25_000)).await;
        };
        world.with_links(links, trouble).await;
        world.faults.borrow_mut().witnessed = None;
        if self.dice.one_in(2) {
            self.keep_the_copy(original, copy).await;
        } else {
            tracing::info!(copy, "the copy is turned off");
            world.scrap(copy);
            world.publish(original);
        }
    }

    /// Waits until the witness has a working connection to the original.
    async fn await_contact(&mut self, original: usize, witness: usize) {
        let name = self.world.name(original);
        self.repeat(async |world, _| {
            let faults = world.faults.borrow().begun;
            let is_hindered = || {
                world.faults.borrow().separate(original, witness)
                    || world.replica(original).is_none()
            };
            if !is_hindered() {
                // A connection without answers shows after five seconds.
                world.sleep(6_000).await;
                let status = world.status(witness).await?;
                let own = status.nodes.iter().find(|it| it.id == status.node_id);
                let is_reached = own
                    .is_some_and(|it| it.broken_links.iter().all(|link| link.to != name))
                    && status
                        .nodes
                        .iter()
                        .any(|it| it.name == name && it.reachable);
                if is_reached && world.faults.borrow().begun == faults && !is_hindered() {
                    return Ok(());
                }
            }
            Err("the witness has no contact with the original".into())
        })
        .await;
    }

    /// From now on the copy is a node with an older disk, so it waits as a restored one does.
    async fn keep_the_copy(&mut self, original: usize, copy: usize) {
        let world = self.world;
        tracing::info!(original, "the original is turned off");
        world.scrap(original);
        world.nodes.borrow_mut().push(copy);
        let apart = cut_between(&[copy], &world.others(copy));
        world
            .with_links(apart, self.await_others_ahead_of(copy))
            .await;
    }

    pub(super) async fn repair_body(&mut self, host: usize) {
        self.world
            .machines
            .borrow_mut()
            .strike(HostFault::Rot { host });
        self.world.sleep(self.dice.below(20_000)).await;
        self.repeat(async |world, _| {
            let checked = world.call(host, |admin| async move {
                admin.check_bodies(request(Empty {})).await
            });
            match checked.await?.bad {
                0 => Ok(()),
                bad => Err(format!("host {host} has {bad} bad bodies")),
            }
        })
        .await;
    }
}
