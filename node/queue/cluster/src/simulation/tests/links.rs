//! Links that are refused in one direction, or pass only small packets, between nodes on different continents.
//!
//! A state has a letter for each link: `.` good, `r` refused, `s` only small packets. The links of the leader come
//! first: with three nodes L>1, L>2, 1>L, 1>2, 2>L, 2>1.
//!
//! **Rules**: a majority that can talk accepts mail within 30 seconds. A node that cannot says so. If a node says that
//! others may fail, the cluster survives their failure. Nodes that talk with each other name the same links.

use std::collections::BTreeSet;

use futures::FutureExt;
use holdfast_cluster_proto::PullRequest;
use holdfast_mail::NodeId;
use holdfast_system::simulated::mix;

use crate::membership::{Fitness, hand_over};
use crate::rpc::peers::Purpose;
use crate::simulation::Simulation;
use crate::simulation::quiet::undelivered;
use crate::simulation::template::{Template, template, template_of};
use crate::{NodeReport, Replica, broken_links};

/// After a change, senders come so many milliseconds later, and wait so many for their answer.
const SENDERS_COME_MS: u64 = 27_000;
const SENDERS_WAIT_MS: u64 = 3_000;

type Hosts = BTreeSet<usize>;

struct Play<'a> {
    template: &'a Template,
    simulation: Simulation,
    /// From, to.
    bad: BTreeSet<(usize, usize)>,
    running: Hosts,
}

impl<'a> Play<'a> {
    fn begin(template: &'a Template, state: &str) -> Self {
        let seed = state.bytes().fold(0, |seed, it| mix(seed ^ u64::from(it)));
        let simulation = Simulation::on_three_continents(template, seed);
        let ([leader, ..], count) = (simulation.roles(template), template.identities.len());
        let hosts = || (0..count).map(|at| (leader + at) % count);
        let links = hosts().flat_map(|from| hosts().map(move |to| (from, to)));
        let mut bad = BTreeSet::new();
        for ((from, to), letter) in links.filter(|(from, to)| from != to).zip(state.chars()) {
            match letter {
                'r' => simulation.switch.refuse(from, to),
                's' => simulation.switch.pass_only_small(from, to),
                _ => continue,
            }
            bad.insert((from, to));
        }
        let running = hosts().collect();
        Self {
            template,
            simulation,
            bad,
            running,
        }
    }

    fn majority(&self) -> usize {
        self.template.identities.len() / 2 + 1
    }

    fn node(&self, host: usize) -> NodeId {
        self.template.identities[host].node_id
    }

    /// By the network itself, not by what the nodes have measured.
    fn all_talk(&self, hosts: &Hosts) -> bool {
        !self
            .bad
            .iter()
            .any(|(from, to)| hosts.contains(from) && hosts.contains(to))
    }

    fn has_talking_majority(&self, hosts: &Hosts) -> bool {
        subsets(hosts, self.majority())
            .iter()
            .any(|it| self.all_talk(it))
    }

    /// Does the work on all running hosts at once. Returns the results that came in time.
    fn on_all<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        work: fn(Replica) -> F,
    ) -> Vec<(usize, T)> {
        let begin = move |replica| async move { Some(tokio::spawn(work(replica))) };
        let begun = |host: &usize| {
            (
                *host,
                self.simulation.on(*host, 10, begin).flatten().unwrap(),
            )
        };
        let tasks = Vec::from_iter(self.running.iter().map(begun));
        self.simulation.until(SENDERS_WAIT_MS, |_| {
            tasks.iter().all(|(_, it)| it.is_finished())
        });
        let done = tasks
            .into_iter()
            .filter_map(|(host, it)| Some((host, it.now_or_never()?.unwrap())));
        done.collect()
    }

    fn a_majority_that_can_talk_accepts_mail(&mut self) -> Result<(), String> {
        self.simulation.until(SENDERS_COME_MS, |_| false);
        // As port 25 does.
        let answers =
            self.on_all(|it| async move { it.commits() && undelivered(it, 5_000).await.is_some() });
        let accepting = answers.iter().filter(|(_, accepts)| *accepts).count();
        if self.has_talking_majority(&self.running) && accepting < self.majority() {
            return Err(format!(
                "a majority can talk, and does not accept mail: {answers:?}"
            ));
        }
        if answers.len() < self.running.len() {
            return Err(format!(
                "a node takes the content, and gets nothing committed: {answers:?}"
            ));
        }
        Ok(())
    }

    /// The sets of hosts that `status` or `node drain` would let fail, by these reports.
    fn said_to_be_spare(&self, reports: &[NodeReport]) -> Vec<Hosts> {
        let spares = Fitness::of_all(reports)
            .filter(|(_, it)| it.is_spare())
            .count();
        let mut sets = subsets(&self.running, spares.saturating_sub(self.majority()));
        for host in &self.running {
            let left = Fitness::without(reports, self.node(*host));
            let left =
                left.filter(|(report, it)| report.member.id != self.node(*host) && it.is_spare());
            sets.extend((left.count() >= self.majority()).then(|| Hosts::from([*host])));
        }
        sets.retain(|it| !it.is_empty());
        sets
    }

    fn check(&mut self) -> Result<(), String> {
        self.a_majority_that_can_talk_accepts_mail()?;
        let views = self.on_all(|it| async move { it.reports().await });
        assert_eq!(views.len(), self.running.len());
        let mut may_fail = BTreeSet::new();
        for (host, reports) in &views {
            may_fail.extend(self.said_to_be_spare(reports));
            for (other, its) in &views {
                let (ours, its) = (broken_links(reports), broken_links(its));
                if self.all_talk(&Hosts::from([*host, *other])) && ours != its {
                    return Err(format!(
                        "hosts {host} and {other} name other links: {ours:?}, {its:?}"
                    ));
                }
            }
        }
        if let Some(lost) = may_fail
            .iter()
            .find(|it| !self.has_talking_majority(&(&self.running - it)))
        {
            return Err(format!(
                "{lost:?} is said to be spare, and the others are no majority that can talk"
            ));
        }
        // The loss of a node that accepts no mail would show little.
        let said = self.on_all(|it| async move { it.commits() });
        let commits = |host: &usize| said.contains(&(*host, true));
        let Some(lost) = may_fail
            .iter()
            .filter(|it| it.iter().any(commits))
            .max_by_key(|it| it.len())
        else {
            return Ok(());
        };
        for host in lost {
            self.simulation.crash(*host, 3_600_000, false);
            self.running.remove(host);
        }
        (self.a_majority_that_can_talk_accepts_mail())
            .map_err(|why| format!("without {lost:?}: {why}"))
    }
}

fn subsets(hosts: &Hosts, size: usize) -> Vec<Hosts> {
    let of = |bits: usize| {
        hosts
            .iter()
            .copied()
            .enumerate()
            .filter(|(at, _)| bits >> at & 1 == 1)
            .map(|(_, host)| host)
            .collect()
    };
    (0..1 << hosts.len())
        .map(of)
        .filter(|it: &Hosts| it.len() == size)
        .collect()
}

fn play(template: &Template, states: impl IntoIterator<Item = impl AsRef<str>>) {
    let mut failed = Vec::new();
    for state in states {
        let mut play = Play::begin(template, state.as_ref());
        let broken = play.check().err();
        failed.extend(broken.map(|why| format!("{}: {why}", state.as_ref())));
        play.simulation.ends_well();
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// About every fifth link is bad.
fn state_of_five(seed: u64) -> String {
    let letter = |link| match mix(seed << 8 | link) % 10 {
        0 => 'r',
        1 => 's',
        _ => '.',
    };
    (0..20).map(letter).collect()
}

#[test]
fn a_leader_with_bad_links_lets_the_others_accept_mail() {
    play(
        &template(),
        ["..r.r.", "sss.s.", "s...r.", "r.r...", "ss.s.."],
    );
}

#[test]
fn the_node_between_two_others_is_no_spare() {
    play(&template(), ["...r.r", "...s.."]);
}

/// The leader hands over just before the senders come, to a node that cannot reach one of the others.
#[test]
fn a_node_that_a_late_transfer_leaves_out_takes_no_content() {
    play(&template_of(5), ["s..s.....s.r..r....."]);
}

#[test]
fn five_nodes_go_round_bad_links() {
    play(
        &template_of(5),
        ["sss.................".to_owned(), state_of_five(1)],
    );
}

/// `HOLDFAST_LINK_PART`, from 0 to 26, chooses 27 of the 729 states. Each part also plays two states of five nodes.
#[test]
#[ignore = "only ops/soak runs it: it plays 729 clusters"]
fn every_state_of_the_links_of_three_nodes() {
    let part = std::env::var("HOLDFAST_LINK_PART")
        .ok()
        .map(|it| it.parse::<usize>().unwrap());
    let chosen = |count| (0..count).filter(move |it| part.is_none_or(|part| it % 27 == part));
    let state = |number: usize| -> String {
        (0..6)
            .map(|link| ['.', 'r', 's'][number / 3_usize.pow(link) % 3])
            .collect()
    };
    play(&template(), chosen(729).map(state));
    play(
        &template_of(5),
        chosen(54).map(|seed| state_of_five(seed as u64)),
    );
}

#[test]
fn a_link_that_is_only_busy_is_not_broken() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let [leader, _, far] = simulation.roles(&template);
    // The body takes 12 seconds.
    simulation.switch.slow(leader, far, 250);
    simulation.on(leader, 0, |it| undelivered(it, 3_000_000));
    let is_broken = simulation.until(20_000, |it| {
        let replica = it.replica(leader).unwrap();
        !replica.0.links.broken(replica.me().id.0, false).is_empty()
    });
    simulation.ends_well();
    assert!(!is_broken);
}

/// Small mail would still pass, but the answers to large bodies wait behind the lost packet.
#[test]
fn a_leader_whose_large_messages_stand_behind_a_lost_answer_says_that_it_accepts_no_mail() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let [leader, other, third] = simulation.roles(&template);
    let message = simulation.on(leader, 5_000, |it| undelivered(it, 5_000));
    let body = message.flatten().unwrap().id.to_bytes().to_vec().into();
    simulation.crash(third, 3_600_000, false);
    simulation.switch.pass_only_small(other, leader);
    let says_no = |it: &Simulation| !it.replica(leader).unwrap().commits();
    assert!(!simulation.until(12_000, says_no));

    let other = template.identities[other].node_id.0;
    simulation.on(leader, 0, move |it| async move {
        let request = PullRequest {
            envelope: it.0.peers.envelope(other),
            body,
            index: u64::MAX,
            ..PullRequest::default()
        };
        let mut client = it.0.peers.bodies(other, Purpose::Bulk).unwrap();
        client.pull(request).await.is_ok()
    });
    assert!(simulation.until(15_000, says_no));
    simulation.ends_well();
}

#[test]
fn an_operators_leader_stays_while_a_majority_accepts_mail_and_the_third_node_says_that_it_does_not()
 {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let [first, chosen, third] = simulation.roles(&template);
    let node = Some(template.identities[chosen].node_id);
    let handed_over = simulation.on(first, 30_000, move |it| async move {
        hand_over(&it, node).await
    });
    assert!(matches!(handed_over, Some(Ok(()))));
    simulation.switch.refuse(third, chosen);
    assert!(!simulation.until(30_000, |it| it.replica(first).unwrap().leader() != node));
    let says = simulation.on(third, 10, |it| async move {
        (it.has_quorum(), it.commits(), it.is_cut_off())
    });
    assert_eq!(says, Some((true, false, true)));
    simulation.ends_well();
}

/// No election tells that node of the new leader. It would accept mail until it misses the old leader's heartbeats.
#[test]
fn a_node_that_the_next_leader_cannot_reach_stops_accepting_mail_at_the_transfer() {
    let template = template();
    let mut simulation = Simulation::on_three_continents(&template, 2);
    let [first, chosen, third] = simulation.roles(&template);
    let node = template.identities[chosen].node_id;
    simulation.switch.refuse(chosen, third);
    assert!(simulation.until(15_000, |it| !it.replica(third).unwrap().talks_with(node)));
    assert!(simulation.replica(third).unwrap().commits());
    let handed_over = simulation.on(first, 30_000, move |it| async move {
        hand_over(&it, Some(node)).await
    });
    assert!(matches!(handed_over, Some(Ok(()))));
    let commits = simulation.on(third, 10, |it| async move { it.commits() });
    assert_eq!(commits, Some(false));
    simulation.ends_well();
}
