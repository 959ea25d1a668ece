//! Disks without free space.

use holdfast_ledger::{AttemptResult, AttemptStatus, Command, PolicyChange, Reply, query};
use holdfast_mail::{BodyRef, Domain, MessageId};

use crate::Replica;
use crate::simulation::quiet::DOMAIN;
use crate::simulation::senders::propose;
use crate::simulation::template::template;
use crate::simulation::{HOSTS, Simulation};

const BYTES: usize = 1_000;

impl Simulation {
    /// Fills a host's disk, or frees it again.
    fn fill(&self, host: usize, full: bool) {
        let replica = self.replica(host).unwrap();
        replica.set_disk_free_min(if full { u64::MAX } else { 0 });
    }

    fn enter(&mut self, command: Command) -> Reply {
        let proposed = move |replica| async move { propose(&replica, command).await };
        self.on(0, 30_000, proposed).unwrap().unwrap()
    }

    /// A message that has ended with this answer of the primary. Its sender gets no notification.
    fn finished_as(&mut self, verdict: AttemptStatus, reply: &str) -> BodyRef {
        let body = self.offer(0, BYTES).unwrap();
        let domain = Domain::parse(DOMAIN).unwrap();
        let node = self.replica(0).unwrap().me().id;
        let acquire = Command::AcquireLease {
            domain: domain.clone(),
            node,
            ttl_ms: 10_000,
        };
        let Reply::Lease { epoch, .. } = self.enter(acquire) else {
            panic!("no lease");
        };
        let outcomes = vec![AttemptResult {
            message: body.id,
            recipient: 0,
            verdict,
            reply: reply.into(),
            is_by_filter: false,
            is_client_named: false,
        }];
        assert_eq!(
            self.enter(Command::Settle {
                domain,
                node,
                epoch,
                outcomes
            }),
            Reply::Done
        );
        body
    }

    fn has_evicted(&self, body: &BodyRef) -> bool {
        let rows = query::finished_message(&self.replica(0).unwrap().view(), body.id);
        rows.unwrap().iter().any(|(_, row)| !row.has_content())
    }

    fn no_node_accepts_mail(&self) -> bool {
        (0..HOSTS).all(|host| self.replica(host).is_some_and(|it| !it.has_room()))
    }
}

#[test]
fn full_disks_stop_mail_where_no_quorum_has_room_and_stop_no_node() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let leader = simulation.replica(0).unwrap().leader().unwrap();
    let mut nodes = template.identities.iter().map(|it| it.node_id);
    let full = nodes.position(|node| node == leader).unwrap();
    let [other, third] = [(full + 1) % HOSTS, (full + 2) % HOSTS];

    // The leader's disk is full: another node becomes leader, and the two others continue without it.
    simulation.fill(full, true);
    let moved = |simulation: &Simulation| {
        let led = |it: Replica| it.leader().is_some_and(|now| now != leader);
        (0..HOSTS).all(|host| simulation.replica(host).is_some_and(led))
    };
    assert!(simulation.until(30_000, moved));
    let first = simulation.offer(other, BYTES).unwrap();
    assert!(!simulation.until(20_000, |it| it.has(full, &first)));
    assert!(simulation.has(third, &first));
    assert!(simulation.replica(other).unwrap().has_room());

    // Now no quorum has space, and every node knows it.
    simulation.fill(other, true);
    assert!(simulation.until(5_000, Simulation::no_node_accepts_mail));

    // There is space again: the node that was behind gets what it lacks.
    simulation.fill(full, false);
    assert!(simulation.until(60_000, |it| it.has(full, &first)));
    assert!(simulation.until(30_000, |it| !it.no_node_accepts_mail()));
    let second = simulation.offer(third, BYTES).unwrap();
    assert!(simulation.until(30_000, |it| it.has(full, &second)));
    simulation.end();
}

#[test]
fn a_large_body_that_both_peers_refuse_fails_at_once() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    simulation.fill(1, true);
    simulation.fill(2, true);
    assert!(simulation.until(5_000, Simulation::no_node_accepts_mail));
    let ended = simulation.on(0, 2_000, |replica| async move {
        let id = MessageId::new(crate::now(), crate::random_id());
        let mut writer = replica.bodies().begin(id);
        writer.write(vec![b'x'; 300_000].into()).unwrap();
        writer.finish().await.map_err(|error| error.to_string())
    });
    simulation.end();
    let why = ended.expect("an answer within two seconds").unwrap_err();
    assert!(why.contains("refused"), "{why}");
}

#[test]
fn one_full_disk_evicts_no_dropped_mail_even_while_another_node_is_down() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    simulation.enter(Command::SetPolicy {
        domain: Domain::parse(DOMAIN).unwrap(),
        change: PolicyChange {
            probation_ms: Some(0),
            keep_delivered_ms: Some(86_400_000),
            ..PolicyChange::default()
        },
    });
    let copy = simulation.finished_as(AttemptStatus::Delivered, "250 ok");
    let dropped = simulation.finished_as(AttemptStatus::RefusedAsSpam, "550 spam");
    assert!(simulation.until(30_000, |it| it.has(1, &dropped)));

    simulation.fill(1, true);
    assert!(simulation.until(30_000, |it| it.has_evicted(&copy)));
    simulation.crash(2, 600_000, false);
    assert!(!simulation.until(40_000, |it| it.has_evicted(&dropped)));
    assert!(
        simulation
            .replica(1)
            .unwrap()
            .0
            .disk_space
            .quorum_room()
            .is_some()
    );

    simulation.fill(0, true);
    assert!(simulation.until(60_000, |it| it.has_evicted(&dropped)));
    simulation.end();
}
