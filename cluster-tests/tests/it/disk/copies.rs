//! Nodes lose bodies that they have acknowledged. They say so and fetch them, and one message stops no other mail.

use holdfast_cluster_tests::harness::{
    DISK_BYTES, Loss, Run, Sandbox, apart, in_its_own_world, wait_for,
};
use holdfast_cluster_tests::random::Random;
use holdfast_cluster_tests::story::{Mailbox, send};
use serde_json::Value;

use crate::ALWAYS_TRIED;

const DOMAIN: &str = "example.test";

#[test]
#[ignore = "needs root"]
fn one_node_after_the_other_loses_tails_and_files_of_its_bodies_and_all_mail_arrives() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let mut losses = Loss::ALL;
        Random::new(run.seed).shuffle(&mut losses);
        run.send(2);
        run.wait_for_acknowledged(40);
        for (loss, node) in losses
            .into_iter()
            .zip(run.sandbox.names().into_iter().cycle())
        {
            run.kill(&node);
            assert!(run.lose_bodies(&node, loss), "{node} has no segment");
            run.restart(&node);
            run.compare_bodies();
            run.wait_for_acknowledged(10);
        }
        run.stop_sending();
        run.compare_replicas();
        run.compare_bodies();
        run.primaries_come_up();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["replicas disagree", "copies missing"]].concat());
        for node in run.sandbox.names() {
            let log = run.sandbox.log(&node);
            assert!(log.contains("bodies are missing on this disk"), "{node}");
            assert!(!log.contains("no acknowledged data"), "{node}");
        }
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_message_without_a_readable_copy_waits_for_one_or_for_an_operator_and_other_mail_goes_on() {
    apart(|| {
        let mut primary = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, primary.address());
        let post = |sandbox: &Sandbox, subject: &str| {
            let node = sandbox.node("n1").smtp;
            let answer = wait_for("250", || {
                Some(send(node, "bob@sender.test", "joe@example.test", subject))
                    .filter(|it| it.code == 250)
            });
            let mut words = answer
                .text
                .split(|letter: char| !letter.is_ascii_alphanumeric());
            words
                .find(|word| word.len() == 26)
                .expect("an id")
                .to_owned()
        };
        let text = |sandbox: &Sandbox, command: &[&str]| {
            let said = sandbox.ask("n1", command);
            let text = [said.stdout, said.stderr].concat();
            (
                said.status.code(),
                String::from_utf8_lossy(&text).into_owned(),
            )
        };

        // n3 misses two messages. Then n2 is lost, and the copies on n1 vanish.
        sandbox.kill("n3");
        let [returns, given_up] = ["returns", "given up"].map(|subject| post(&sandbox, subject));
        sandbox.must("n1", &["domain", "set", DOMAIN, "--lifetime", "4d"]);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--lifetime", "5d"]);
        sandbox.kill("n2");
        sandbox.kill("n1");
        assert!(Loss::SegmentIsGone.strike(&sandbox.node("n1").data_dir));
        sandbox.restart("n1");
        sandbox.restart("n3");
        let status = wait_for("two damaged messages", || {
            sandbox
                .status_of("n1")
                .filter(|it| it["copies"]["damaged_messages"] == 2)
        });
        assert_eq!(
            (&status["healthy"], &status["copies"]["min"]),
            (&Value::from(false), &Value::from(0))
        );
        for id in [&returns, &given_up] {
            for command in [
                &["status"][..],
                &["events"],
                &["mail", "list", "--on-hold", "--reply", "damaged"],
            ] {
                let (_, said) = text(&sandbox, command);
                assert!(said.contains(id), "{command:?}: {said}");
            }
            assert!(sandbox.log("n1").contains(id));
        }
        wait_for("the metric", || {
            let page = sandbox.node("n1").get("/metrics").ok()?.text;
            (page.contains("holdfast_body_copies_min 0")
                && page.contains("holdfast_damaged_messages 2"))
            .then_some(())
        });

        post(&sandbox, "other");
        primary.come_up();
        sandbox.must("n1", &["mail", "deliver", "--domain", DOMAIN]);
        assert_eq!(primary.wait_for(1)[0].subject(), "other");
        let (code, said) = text(&sandbox, &["cluster", "leave", "n2"]);
        assert!(
            code != Some(0) && said.contains("may have the only copy"),
            "{said}"
        );
        let copy = sandbox.folder().expect("a folder").join("copy");
        sandbox.must("n1", &["snapshot", "save", &copy.to_string_lossy()]);

        sandbox.must("n1", &["mail", "discard", "--on-hold", &given_up, "--yes"]);
        let (_, checked) = text(&sandbox, &["status", "--check-bodies"]);
        assert!(
            checked.contains(&returns) && !checked.contains(&given_up),
            "{checked}"
        );
        sandbox.restart("n2");
        assert_eq!(primary.wait_for(2)[1].subject(), "returns");
        sandbox.wait_until_healthy();
        sandbox.wait_until_empty();
        assert_eq!(primary.received().len(), 2);
    });
}
