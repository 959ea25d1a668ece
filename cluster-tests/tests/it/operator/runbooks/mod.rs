//! Follows every page of `ops/runbooks`: causes the problem, types each line at its place in the page, and checks
//! that the problem is solved.
//!
//! `holdfast` is the real program. The programs of the machine (systemctl, journalctl, timedatectl) are scripts
//! that are found first in the path. They report on the nodes of the sandbox, and record the commands.

mod acts;
mod copies;
mod fates;
mod greylister;
mod stage;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use holdfast_cluster_tests::harness::be_alone;
use stage::Stage;

const DOMAIN: &str = "example.test";
const JOE: &str = "joe@example.test";
const BOB: &str = "bob@sender.test";

type Act = fn(&mut Stage);

/// A page of the runbooks, and the functions that it needs.
struct Page {
    name: &'static str,
    /// Causes the problem.
    begin: Act,
    /// Actions that the page describes in words, right before a line that begins with this text.
    before: &'static [(&'static str, Act)],
    /// Waits until the problem is solved.
    end: Act,
}

const PAGES: [Page; 38] = [
    // The nodes of this sandbox share one network. So this page drains a node whose links work.
    Page {
        name: "HoldfastLinkBroken",
        begin: acts::nothing,
        before: &[],
        end: acts::it_takes_mail,
    },
    // `release/firewalls.rs` closes the port, and opens it again.
    Page {
        name: "HoldfastPortUnreachable",
        begin: acts::nothing,
        before: &[],
        end: acts::it_takes_mail,
    },
    // `recovery.rs` has logs that differ, and a node of a former cluster.
    Page {
        name: "HoldfastStatesDiffer",
        begin: acts::nothing,
        before: &[],
        end: acts::all_are_back,
    },
    Page {
        name: "HoldfastStrayNode",
        begin: acts::nothing,
        before: &[],
        end: acts::all_are_back,
    },
    // `cluster/src/simulation/tests/copies.rs` has the stalled log.
    Page {
        name: "HoldfastStalled",
        begin: acts::nothing,
        before: &[],
        end: acts::wait_until_healthy,
    },
    Page {
        name: "HoldfastCopiesMissing",
        begin: copies::lose_one_copy,
        before: &[("holdfast status --check-bodies", acts::wait_until_healthy)],
        end: copies::it_is_delivered,
    },
    Page {
        name: "HoldfastMailDamaged",
        begin: copies::lose_all_copies,
        before: &[],
        end: acts::wait_until_healthy,
    },
    Page {
        name: "HoldfastApplyLag",
        begin: acts::lag,
        before: &[],
        end: acts::wait_until_caught_up,
    },
    // A test cannot make a body unreadable on every disk. So this page replaces a healthy node.
    Page {
        name: "HoldfastBodiesUnreadable",
        begin: acts::nothing,
        before: &[("holdfast node drain", acts::let_another_join)],
        end: acts::it_was_replaced,
    },
    Page {
        name: "HoldfastClockWrong",
        begin: acts::put_a_clock_wrong,
        before: &[],
        end: acts::clock_is_right,
    },
    Page {
        name: "HoldfastDeliveryStalled",
        begin: acts::greylist,
        before: &[("holdfast mail deliver", acts::exempt)],
        end: acts::all_is_delivered,
    },
    // This sandbox has no DNS. `stories/customer/protection.rs` loses and regains the protection.
    Page {
        name: "HoldfastDomainsUnprotected",
        begin: acts::nothing,
        before: &[],
        end: acts::wait_until_healthy,
    },
    // The nodes of this sandbox have one address, so no server can tell them apart.
    Page {
        name: "HoldfastNodeBlocked",
        begin: acts::nothing,
        before: &[],
        end: acts::wait_until_healthy,
    },
    // `node/tests/notified_senders.rs` has receivers that refuse bounces.
    Page {
        name: "HoldfastBouncesRefused",
        begin: acts::nothing,
        before: &[],
        end: acts::wait_until_healthy,
    },
    Page {
        name: "HoldfastDiskFilling",
        begin: acts::nothing,
        before: &[],
        end: acts::wait_until_healthy,
    },
    Page {
        name: "HoldfastDiskFull",
        begin: acts::fill_the_disk,
        before: &[("holdfast mail deliver", acts::primary_returns)],
        end: acts::disk_is_enlarged,
    },
    Page {
        name: "HoldfastFlushSlow",
        begin: acts::leader_is_slow,
        before: &[
            ("holdfast cluster invite", acts::another_leads),
            ("holdfast node drain", acts::let_another_join),
        ],
        end: acts::it_was_replaced,
    },
    Page {
        name: "HoldfastLeaderFlapping",
        begin: acts::leader_is_sick,
        before: &[],
        end: acts::the_named_one_leads,
    },
    Page {
        name: "HoldfastMailHeldLong",
        begin: acts::hold_mail,
        before: &[("holdfast mail deliver", acts::primary_returns)],
        end: acts::all_is_delivered,
    },
    Page {
        name: "HoldfastMailGivenBackSoon",
        begin: acts::hold_mail,
        before: &[("holdfast mail deliver", acts::primary_returns)],
        end: acts::all_is_delivered,
    },
    Page {
        name: "HoldfastMailGivenBack",
        begin: acts::nothing,
        before: &[],
        end: acts::wait_until_healthy,
    },
    Page {
        name: "HoldfastMailMissed",
        begin: fates::miss_mail,
        before: &[("holdfast mail redeliver", acts::primary_returns)],
        end: fates::nothing_is_missed,
    },
    Page {
        name: "HoldfastLifetimeShortened",
        begin: fates::shorten_the_lifetime,
        before: &[],
        end: fates::lifetime_is_back,
    },
    Page {
        name: "HoldfastRecipientsLost",
        begin: fates::fail_an_export,
        before: &[],
        end: fates::list_is_back,
    },
    Page {
        name: "HoldfastMayArriveTwice",
        begin: acts::nothing,
        before: &[],
        end: acts::wait_until_healthy,
    },
    Page {
        name: "HoldfastNotAccepting",
        begin: acts::cut_one_off,
        before: &[
            ("holdfast node drain", acts::end_the_drill),
            ("systemctl start", acts::others_take_mail),
        ],
        end: acts::it_takes_mail,
    },
    Page {
        name: "HoldfastPrimaryRefuses",
        begin: acts::refuse,
        before: &[("holdfast mail release", acts::restore_the_users)],
        end: acts::all_is_delivered,
    },
    Page {
        name: "HoldfastTurnedAway",
        begin: acts::leave_no_room,
        before: &[("holdfast config check", acts::make_room)],
        end: acts::there_is_room,
    },
    Page {
        name: "HoldfastDrained",
        begin: acts::forget_a_drain,
        before: &[],
        end: acts::it_takes_mail,
    },
    Page {
        name: "HoldfastDrillFailed",
        begin: acts::fail_a_drill,
        before: &[],
        end: acts::last_drill_passed,
    },
    Page {
        name: "HoldfastDrillOverdue",
        begin: acts::forget_drills,
        before: &[],
        end: acts::drills_go_on,
    },
    Page {
        name: "HoldfastClusterDown",
        begin: acts::kill_all,
        before: &[("holdfast cluster status", acts::all_are_back)],
        end: acts::it_takes_mail,
    },
    Page {
        name: "HoldfastNoQuorum",
        begin: acts::kill_two,
        before: &[("systemctl stop", acts::lose_them_for_good)],
        end: acts::all_are_back,
    },
    Page {
        name: "HoldfastNoFailureTolerance",
        begin: acts::kill_one,
        before: &[
            ("holdfast cluster invite", acts::lose_it_for_good),
            ("holdfast node replace", acts::let_another_join),
        ],
        end: acts::it_was_replaced,
    },
    Page {
        name: "HoldfastNodeDown",
        begin: acts::kill_one,
        before: &[
            ("holdfast cluster leave", acts::rebuild_it),
            ("holdfast setup", acts::nothing),
            ("holdfast cluster invite", acts::lose_it_and_bring_another),
        ],
        end: acts::it_was_replaced,
    },
    Page {
        name: "HoldfastCertificateEnds",
        begin: acts::kill_one,
        before: &[("holdfast cluster invite", acts::bring_another)],
        end: acts::it_was_replaced,
    },
    Page {
        name: "HoldfastAuthorityEnds",
        begin: acts::four_of_them,
        before: &[("holdfast cluster leave", acts::kill_the_fourth)],
        end: acts::authority_was_replaced,
    },
    Page {
        name: "HoldfastCertificateNotRenewed",
        begin: acts::nothing,
        before: &[],
        end: acts::wait_until_healthy,
    },
];

fn pages() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops/runbooks")
}

#[test]
#[ignore = "only ops/soak runs it: it takes 3 minutes"]
fn every_page_ends_what_it_is_about() {
    be_alone();
    let there: BTreeSet<String> = fs::read_dir(pages())
        .expect("the pages")
        .map(|page| {
            let name = page.expect("a page").file_name();
            let name = name.into_string().expect("a name");
            name.trim_end_matches(".md").to_owned()
        })
        .collect();
    let tried: BTreeSet<String> = PAGES.iter().map(|page| page.name.to_owned()).collect();
    assert_eq!(tried, there);

    let mut stage = Stage::new();
    for page in &PAGES {
        let begun = Instant::now();
        stage.play(page);
        eprintln!("{:<32} {:>5.1} s", page.name, begun.elapsed().as_secs_f64());
    }
}
