//! Messages are decoded in processes that may die.

use std::fs;
use std::process::Command;

use holdfast_cluster_tests::harness::{Sandbox, apart, wait_for};
use holdfast_cluster_tests::story::Mailbox;

use super::inbox::{fill_in, post, web};
use crate::{DOMAIN, JOE, NAME, PASSWORD, add_account};

/// The children of the node. Any of its threads may have started one.
fn decoders(sandbox: &Sandbox) -> Vec<String> {
    let parent = format!("PPid:\t{}\n", sandbox.pid("n1"));
    let pids = fs::read_dir("/proc")
        .expect("processes")
        .flatten()
        .map(|it| it.file_name().to_string_lossy().into_owned());
    let is_decoder = |pid: &String| {
        fs::read_to_string(format!("/proc/{pid}/status"))
            .is_ok_and(|it| it.contains(&parent) && !it.contains("zombie"))
    };
    pids.filter(is_decoder).collect()
}

#[test]
#[ignore = "needs ops/test"]
fn a_decoder_at_its_limit_costs_one_request_and_the_message_is_still_downloaded_and_delivered() {
    apart(|| {
        let mut primary = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        add_account(&sandbox);
        let admin = web(&sandbox, "n1").sign_in(NAME, PASSWORD);
        fill_in(&admin, &format!("/d/{DOMAIN}/inboxes"), &[("do", "on")]);
        let page = |text: &str| {
            format!(
                "/d/{DOMAIN}/mail/{}",
                post(&sandbox, &[JOE], &format!("Subject: hi\n\n{text}"))
            )
        };
        let small = page("A few words.");
        let large = page(&format!("{}\n", "word ".repeat(100)).repeat(30_000));

        assert_eq!(
            decoders(&sandbox),
            [""; 0],
            "none is started before it is needed"
        );
        assert!(admin.get(&small).body.contains("A few words."));
        let first = decoders(&sandbox);
        assert!(admin.get(&small).body.contains("A few words."));
        assert_eq!(
            (first.len(), &first),
            (1, &decoders(&sandbox)),
            "it is used again"
        );
        let limits = fs::read_to_string(format!("/proc/{}/limits", first[0])).expect("its limits");
        for name in ["Max cpu time", "Max data size"] {
            let soft = limits
                .lines()
                .find_map(|it| it.strip_prefix(name)?.split_whitespace().next());
            assert_ne!(soft.expect("a limit"), "unlimited", "{name}");
        }

        // No known message needs as much as a decoder may have, so this one gets less.
        let lowered = Command::new("prlimit")
            .args(["--pid", &first[0], "--data=4000000:"])
            .status();
        assert!(lowered.expect("prlimit").success());
        let refused = admin.get(&large);
        assert!(
            refused.code == 200
                && refused
                    .body
                    .contains("can only be downloaded: it takes too much memory"),
            "{refused:?}"
        );
        assert!(admin.get(&format!("{large}/message.eml")).body.len() > 15_000_000);
        assert!(
            admin.get(&large).body.contains("word word"),
            "the next decoder has its memory"
        );

        // One that is killed while it waits costs nothing.
        assert!(admin.get(&small).body.contains("A few words."));
        assert!(
            Command::new("kill")
                .arg("-KILL")
                .args(decoders(&sandbox))
                .status()
                .expect("kill")
                .success()
        );
        wait_for("its end", || decoders(&sandbox).is_empty().then_some(()));
        assert!(admin.get(&small).body.contains("A few words."));
        primary.come_up();
        primary.wait_for(2);
    });
}
