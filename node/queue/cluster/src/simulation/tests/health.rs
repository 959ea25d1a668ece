//! The rule of health, in a quiet cluster: while a node calls the cluster healthy, every node accepts mail, and a node
//! that it can lose can be lost. A fault may go unnoticed for a minute, but not by a command that stops a node.

use holdfast_ledger::{Command, Refusal};
use holdfast_mail::{Address, MessageId, NodeId};
use holdfast_system::simulated::mix;

use crate::acceptor::{NotAccepted, Outcome};
use crate::membership::{Fitness, may_go};
use crate::simulation::faults::Kind;
use crate::simulation::quiet::{DOMAIN, undelivered};
use crate::simulation::senders::{Mail, propose};
use crate::simulation::template::{Template, template, template_of};
use crate::simulation::{HOSTS, Simulation};

const NOTICED_MS: u64 = 60_000;

/// After the loss of a node or of its disk, the others accept mail within this time.
const FAILOVER_MS: u64 = 30_000;

const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Copy, Debug)]
enum Trouble {
    None,
    DiskHangs,
    DiskIsSlow,
    ClockIsSlow,
    /// The node restarts, and its firewall lacks the rule for the next node.
    RebootWithoutLink,
    LosesLargePackets,
}

const TROUBLES: [Trouble; 6] = [
    Trouble::None,
    Trouble::DiskHangs,
    Trouble::DiskIsSlow,
    Trouble::ClockIsSlow,
    Trouble::RebootWithoutLink,
    Trouble::LosesLargePackets,
];

impl Simulation {
    /// No delivery asks for leases, so only the self-tests write.
    fn without_work(template: &Template, seed: u64) -> Self {
        Self::begin(template, seed, |_, _| {}).settle()
    }

    fn idle(&mut self, ms: u64) {
        self.until(ms, |_| false);
    }

    /// A cluster in which the trouble has just begun, at the leader (`role` 0) or at a follower. Returns its host too.
    fn troubled(template: &Template, seed: u64, role: usize, trouble: Trouble) -> (Self, usize) {
        let mut simulation = Self::without_work(template, seed);
        simulation.idle(2_000 + mix(seed) % 5_000);
        let host = simulation.roles(template)[role];
        let next = (host + 1) % HOSTS;
        match trouble {
            Trouble::None => {}
            Trouble::DiskHangs => simulation.machine_of(host).unwrap().delay_flushes(u64::MAX),
            Trouble::DiskIsSlow => simulation.machine_of(host).unwrap().delay_flushes(700),
            Trouble::ClockIsSlow => simulation.machine_of(host).unwrap().set_skew(-2 * DAY_MS),
            Trouble::LosesLargePackets => simulation.switch.pass_only_small(host, next),
            Trouble::RebootWithoutLink => {
                simulation.crash(host, 8_000, false);
                simulation.switch.cut(host, next);
                simulation.switch.cut(next, host);
                simulation.idle(9_000);
            }
        }
        (simulation, host)
    }

    /// Whether a sender that tries again and again gets a message accepted in time.
    fn accepts(&mut self, host: usize) -> bool {
        let sent = self.on(host, FAILOVER_MS, |replica| async move {
            while !replica.commits() || undelivered(replica.clone(), 5_000).await.is_none() {
                tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            }
        });
        sent.is_some()
    }

    fn survives_loss_of(&mut self, lost: usize) -> bool {
        self.crash(lost, 3_600_000, false);
        (0..HOSTS).all(|host| host == lost || self.accepts(host))
    }

    fn is_called_healthy(&mut self) -> bool {
        (0..HOSTS).any(|host| {
            let reports = self.on(host, 5_000, |it| async move { it.reports().await });
            Fitness::of_all(&reports.unwrap()).all(|(_, it)| it.is_spare())
        })
    }

    fn may_stop(&mut self, asked: usize, node: NodeId) -> bool {
        let answer = self.on(
            asked,
            20_000,
            move |it| async move { may_go(&it, node).await },
        );
        answer.unwrap().is_ok()
    }
}

/// Each trouble at the leader and at a follower, with a seed.
fn cases() -> impl Iterator<Item = (u64, (Trouble, usize))> {
    (0..).zip(
        TROUBLES
            .into_iter()
            .flat_map(|it| [(it, 0), (it, 1)])
            .skip(1),
    )
}

fn is_harmless(trouble: Trouble) -> bool {
    matches!(
        trouble,
        Trouble::None | Trouble::DiskIsSlow | Trouble::ClockIsSlow
    )
}

#[test]
fn a_cluster_that_is_called_healthy_accepts_mail_everywhere_and_can_lose_a_node() {
    let template = template();
    for (seed, case @ (trouble, role)) in cases() {
        let (mut simulation, host) = Simulation::troubled(&template, seed, role, trouble);
        simulation.idle(NOTICED_MS);
        if simulation.is_called_healthy() {
            assert!((0..HOSTS).all(|it| simulation.accepts(it)), "{case:?}");
            assert!(simulation.survives_loss_of((host + 2) % HOSTS), "{case:?}");
        } else {
            assert!(!is_harmless(trouble), "a false alarm: {case:?}");
        }
        simulation.ends_well();
    }
}

#[test]
fn a_node_that_may_stop_can_be_lost_also_just_after_a_fault() {
    let template = template();
    for (seed, case @ (trouble, role)) in cases() {
        let (mut simulation, host) = Simulation::troubled(&template, seed, role, trouble);
        let other = (host + 2) % HOSTS;
        if simulation.may_stop(other, template.identities[other].node_id) {
            assert!(simulation.survives_loss_of(other), "{case:?}");
        } else {
            assert!(!is_harmless(trouble), "a needless refusal: {case:?}");
            simulation.idle(FAILOVER_MS);
            let troubled = template.identities[host].node_id;
            assert!(simulation.may_stop(other, troubled), "{case:?}");
        }
        simulation.ends_well();
    }
}

/// A second after its last flush, a store writes its durability mark.
#[test]
fn wherever_the_leaders_disk_hangs_the_others_accept_mail() {
    let template = template();
    for after_mail_ms in [0, 200, 2_000] {
        let mut simulation = Simulation::without_work(&template, after_mail_ms);
        simulation.idle(5_000);
        let [leader, other, _] = simulation.roles(&template);
        assert!(simulation.accepts(other));
        simulation.idle(after_mail_ms);
        simulation
            .machine_of(leader)
            .unwrap()
            .delay_flushes(u64::MAX);
        simulation.idle(3_000);
        assert!(simulation.accepts(other), "{after_mail_ms}");
        simulation.ends_well();
    }
}

#[test]
fn a_sender_at_a_disk_that_hangs_gets_an_answer_and_the_node_recovers_with_its_disk() {
    let (mut simulation, host) = Simulation::troubled(&template(), 0, 1, Trouble::DiskHangs);
    let answer = simulation.on(host, 61_000, |it| undelivered(it, 1_000));
    assert_eq!(answer, Some(None));
    assert!(!simulation.is_called_healthy());
    simulation.machine_of(host).unwrap().delay_flushes(0);
    simulation.idle(15_000);
    assert!(simulation.is_called_healthy());
    simulation.ends_well();
}

#[test]
fn after_wrong_clocks_mail_is_accepted_and_repeats_and_cancelled_mail_are_known() {
    let template = template();
    for days in [6, 365, -6, -365] {
        let mut simulation = Simulation::quiet(&template, 0);
        for skew in [days * DAY_MS, 0] {
            simulation.idle(5_000);
            (0..HOSTS).for_each(|host| simulation.machine_of(host).unwrap().set_skew(skew));
        }
        assert!(simulation.offer(0, 1_000).is_some(), "{days} days");
        simulation.strike(Kind::Blackout { ms: 100 });
        assert!(simulation.until(5_000, |it| it.replica(1).is_some()));
        assert!(
            simulation.offer(1, 1_000).is_some(),
            "{days} days, restarted"
        );

        let known = simulation.on(2, FAILOVER_MS, |replica| async move {
            let acceptor = replica.acceptor();
            let mail = Mail::undelivered(replica.new_id());
            drop(mail.offer(acceptor.begin()).await);
            let repeat = mail.offer(acceptor.begin()).await;

            let late = acceptor.begin();
            let message = late.id();
            propose(&replica, Command::Cancel { message })
                .await
                .unwrap();
            let late = Mail::undelivered(message).offer(late).await;
            (
                matches!(repeat, Outcome::Accepted(receipt) if receipt.is_repeat()),
                matches!(
                    late,
                    Outcome::Refused(NotAccepted::ByLedger(Refusal::Cancelled))
                ),
            )
        });
        assert_eq!(known, Some((true, true)), "{days} days");
        simulation.ends_well();
    }
}

impl Mail {
    fn undelivered(id: MessageId) -> Self {
        let to = Address::parse(&format!("a@{DOMAIN}"), false).unwrap();
        Self {
            to,
            ..Self::new(id)
        }
    }
}

#[test]
fn a_link_that_allows_no_new_connection_blocks_a_stop_that_needs_it_and_stops_no_mail() {
    let template = template();
    let mut simulation = Simulation::without_work(&template, 3);
    let [leader, one, other] = simulation.roles(&template);
    let node = |host: usize| template.identities[host].node_id;
    let terms =
        |it: &Simulation| [leader, one, other].map(|host| it.replica(host).unwrap().status().term);
    simulation.idle(5_000);
    let terms_before = terms(&simulation);

    simulation.switch.pass_only_open(one, other);
    assert!(!simulation.may_stop(leader, node(leader)));
    assert!(simulation.may_stop(leader, node(other)));
    simulation.switch.heal();
    assert!(simulation.may_stop(leader, node(leader)));

    // No command asks for a test here.
    for (from, to) in [
        (leader, one),
        (leader, other),
        (one, leader),
        (other, leader),
    ] {
        simulation.switch.pass_only_open(from, to);
    }
    simulation.idle(NOTICED_MS + 15_000);
    assert!(!simulation.is_called_healthy());
    assert!((0..HOSTS).all(|host| simulation.accepts(host)));
    assert_eq!(terms(&simulation), terms_before);
    simulation.switch.heal();
    simulation.idle(12_000);
    assert!(simulation.is_called_healthy());
    simulation.ends_well();
}

/// The links work, so only the leader can know that nothing commits.
#[test]
fn a_follower_accepts_no_mail_while_its_leader_has_no_quorum() {
    let template = template_of(5);
    let mut simulation = Simulation::without_work(&template, 2);
    let old = simulation.roles(&template)[0];
    let hanging = (old + 1) % 5;
    // A node that cannot store its vote for the new leader answers no heartbeat.
    simulation
        .machine_of(hanging)
        .unwrap()
        .delay_flushes(u64::MAX);
    simulation.crash(old, 3_600_000, false);
    simulation.idle(20_000);
    let follows = |host: &usize| !simulation.replica(*host).unwrap().is_leader();
    let followers = Vec::from_iter(
        [2, 3, 4]
            .map(|next| (old + next) % 5)
            .into_iter()
            .filter(follows),
    );
    let [follower, lost] = followers.try_into().unwrap();
    assert!(simulation.accepts(follower));
    simulation.crash(lost, 3_600_000, false);
    let commits = |it: &Simulation| it.replica(follower).unwrap().commits();
    simulation.idle(10_000);
    assert!(!simulation.until(30_000, commits));
    simulation.machine_of(hanging).unwrap().delay_flushes(0);
    assert!(simulation.accepts(follower));
    simulation.ends_well();
}
