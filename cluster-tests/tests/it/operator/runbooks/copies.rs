//! The pages about lost copies.

use std::time::Duration;

use holdfast_cluster_tests::harness::{Loss, wait_for_timer};

use super::acts::{all_is_delivered, hold_mail, primary_returns, wait_until_healthy};
use super::{PAGES, Stage};

#[test]
#[ignore = "needs ops/test"]
fn the_pages_about_lost_copies_end_what_they_are_about() {
    let mut stage = Stage::new();
    for name in ["HoldfastCopiesMissing", "HoldfastMailDamaged"] {
        stage.play(PAGES.iter().find(|page| page.name == name).expect(name));
    }
}

impl Stage {
    fn lose_bodies(&mut self, nodes: &[String]) {
        for node in nodes {
            self.sandbox.terminate(node);
            assert!(Loss::SegmentIsGone.strike(&self.sandbox.node(node).data_dir));
        }
        for node in nodes {
            self.start(node);
        }
    }
}

pub(super) fn lose_one_copy(stage: &mut Stage) {
    hold_mail(stage);
    let affected = [stage.affected.clone()];
    stage.lose_bodies(&affected);
}

pub(super) fn it_is_delivered(stage: &mut Stage) {
    primary_returns(stage);
    stage.enter("no page", "holdfast mail deliver --domain DOMAIN");
    all_is_delivered(stage);
}

pub(super) fn lose_all_copies(stage: &mut Stage) {
    hold_mail(stage);
    stage.sent -= 1;
    wait_until_healthy(stage);
    stage.lose_bodies(&stage.sandbox.alive());
    primary_returns(stage);
    /// So long the log waits for a sender that may still have the message.
    const SENDER_WAITS: Duration = Duration::from_secs(120);
    let id = wait_for_timer("a damaged message", SENDER_WAITS, || {
        let status = stage.sandbox.status()?;
        Some(status["copies"]["damaged"][0]["id"].as_str()?.to_owned())
    });
    stage.words.insert("ID", id);
}
