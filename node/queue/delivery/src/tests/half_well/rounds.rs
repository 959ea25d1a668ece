//! Servers that shut one node out in words that no table has, and what rounds cost a server that refuses spam.

use std::collections::BTreeSet;

use holdfast_cluster::WanProfile;
use holdfast_cluster::simulation::stage::Stage;
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_mail::answer::NoPhrases;

use super::servers::{ANN, Barrier, SPAM, Step};
use super::stories::nothing_waits;
use super::{HOSTS, Scene, world};

const SHUT_OUT: Barrier = Barrier::Words {
    at: Step::Recipient,
    seed: 0,
};

impl Scene {
    /// The servers come back with this mail in the queue.
    fn after_outage(&mut self, backlog: &[(&'static str, &[Domain])]) {
        world(|it| it.servers.are_down = true);
        for (local, domains) in backlog {
            self.send(local, domains, 0);
        }
        world(|it| it.servers.are_down = false);
    }

    /// Waits until so many messages are kept as refused. Returns how often the servers have been asked.
    #[track_caller]
    fn tries_until_refused(&mut self, messages: usize) -> usize {
        let domains = self.domains.clone();
        let are_refused = |stage: &Stage| {
            let view = stage.replica(0).unwrap().view();
            let refused = domains
                .iter()
                .map(|domain| query::refused(&view, domain, usize::MAX).unwrap().len());
            refused.sum::<usize>() == messages
        };
        self.until(30_000, are_refused)
            .expect("the end of the round");
        self.pass(3_000);
        world(|it| it.servers.tries.len())
    }
}

#[test]
fn a_node_that_gets_nothing_through_hands_over_whatever_the_server_does() {
    let _empty = NoPhrases::in_this_thread();
    let mut scene = Scene::begin(0, WanProfile::Lan);
    scene.waits.may_need_probes = true;
    for (barrier, ms) in [
        (
            Barrier::Words {
                at: Step::Sender,
                seed: 1,
            },
            3_000,
        ),
        (
            Barrier::Words {
                at: Step::Recipient,
                seed: 2,
            },
            3_000,
        ),
        (
            Barrier::Words {
                at: Step::Content,
                seed: 3,
            },
            3_000,
        ),
        (Barrier::NoContent, 15_000),
        (Barrier::Throttled, 20_000),
        (Barrier::Tarpit, 25_000),
        (Barrier::NoGreeting, 30_000),
    ] {
        world(|it| it.servers.barriers[0] = Some(barrier));
        let domain = scene.add_domains(&[0]).remove(0);
        scene.send(ANN, &vec![domain.clone(); 10], 0);
        scene.within(
            ms,
            &format!("all letters arrive in spite of {barrier:?}"),
            nothing_waits,
        );
        let blocks: Vec<_> = (0..HOSTS).flat_map(|host| scene.blocks(host)).collect();
        let named = blocks
            .iter()
            .filter(|block| block.destination == domain.as_str());
        let named = BTreeSet::from_iter(named.map(|block| block.node));
        assert_eq!(named, [scene.stage.nodes()[0].0].into(), "{barrier:?}");
    }
    let servers = scene.end().servers;
    assert_eq!(servers.arrivals.len(), servers.arrived.len(), "duplicates");
}

#[test]
fn each_node_offers_a_spam_once_and_the_same_words_do_not_stop_real_mail() {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    let twenty = vec![scene.add_domains(&[0]).remove(0); 20];
    scene.after_outage(&[(SPAM, &twenty)]);
    assert_eq!(scene.tries_until_refused(20), 20 * HOSTS);
    scene.send(SPAM, &twenty, 0);
    assert_eq!(scene.tries_until_refused(40), 40 * HOSTS);

    for listed in 0..HOSTS {
        world(|it| {
            it.servers.barriers =
                std::array::from_fn(|host| (host == listed).then_some(Barrier::LikeSpam))
        });
        scene.send(ANN, &twenty[..3], 0);
        scene.within(5_000, "the real letters arrive", nothing_waits);
    }
    scene.end();
}

#[test]
fn a_node_on_a_blocklist_keeps_no_spam_in_the_queue() {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    for listed in 0..HOSTS {
        world(|it| {
            it.servers.barriers =
                std::array::from_fn(|host| (host == listed).then_some(Barrier::Refused))
        });
        let domains = scene.add_domains(&[0]);
        scene.send(SPAM, &domains, 0);
        scene.tries_until_refused(listed + 1);
    }
    scene.end();
}

#[test]
fn real_mail_behind_spam_finds_the_one_node_that_gets_through() {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    for allowed in 0..HOSTS {
        world(|world| {
            world.servers.barriers =
                std::array::from_fn(|host| (host != allowed).then_some(SHUT_OUT))
        });
        let domains = vec![scene.add_domains(&[0]).remove(0); 10];
        scene.after_outage(&[(SPAM, &domains), (ANN, &domains)]);
        scene.within(10_000, "the real letters arrive", nothing_waits);
    }
    scene.end();
}

#[test]
fn a_block_that_ends_in_the_middle_of_a_backlog_keeps_no_mail_back() {
    let _empty = NoPhrases::in_this_thread();
    let mut scene = Scene::begin(0, WanProfile::Lan);
    for at in [Step::Sender, Step::Recipient, Step::Content] {
        world(|it| it.servers.barriers[0] = Some(Barrier::Words { at, seed: 0 }));
        world(|it| it.servers.refusals_left = Some(10));
        let domains = vec![scene.add_domains(&[0]).remove(0); 12];
        scene.after_outage(&[(ANN, &domains)]);
        scene.within(10_000, "all letters arrive", nothing_waits);
    }
    assert_eq!(scene.end().servers.arrivals.len(), 36);
}

#[test]
fn spam_that_a_short_block_has_met_does_not_speak_for_the_real_mail_behind_it() {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    world(|it| it.servers.barriers[0] = Some(SHUT_OUT));
    world(|it| it.servers.refusals_left = Some(10));
    let domains = vec![scene.add_domains(&[0]).remove(0); 5];
    scene.after_outage(&[(SPAM, &domains), (ANN, &domains)]);
    scene.within(30_000, "the block ends", |world| {
        world.servers.refusals_left.is_none()
    });
    scene.send(ANN, &domains[..1], 0);
    scene.within(5_000, "the real letters arrive", nothing_waits);
    scene.tries_until_refused(5);
    scene.end();
}

#[test]
fn a_server_that_is_slow_for_all_nodes_gets_its_time_from_the_last() {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    let domains = vec![scene.add_domains(&[0]).remove(0); 2];
    world(|it| it.servers.barriers = [Some(Barrier::Slow); HOSTS]);
    scene.send(ANN, &domains, 0);
    scene.within(110_000, "the messages arrive", nothing_waits);
    assert_eq!(scene.end().servers.arrivals.len(), 2);
}
