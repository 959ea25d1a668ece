//! The pages about mail that has ended unseen, and about mistakes.

use std::fs;

use holdfast_cluster_tests::harness::wait_for;
use holdfast_cluster_tests::story::pass;
use serde_json::Value;

use super::acts::{all_is_delivered, hold_mail, primary_returns};
use super::{DOMAIN, PAGES, Stage};

/// These pages break no node, so they need not wait for the soak.
#[test]
#[ignore = "needs ops/test"]
fn the_pages_about_missed_mail_and_slips_end_what_they_are_about() {
    let mut stage = Stage::new();
    for name in [
        "HoldfastMailMissed",
        "HoldfastMailGivenBack",
        "HoldfastLifetimeShortened",
        "HoldfastRecipientsLost",
        "HoldfastDomainsUnprotected",
    ] {
        stage.play(PAGES.iter().find(|page| page.name == name).expect(name));
    }
}

#[test]
#[ignore = "needs ops/test"]
fn at_a_terminal_a_bounce_and_a_purge_ask_first_also_for_a_named_message() {
    let mut stage = Stage::new();
    hold_mail(&mut stage);
    let id = stage.lines(&["mail", "list"])[0]["id"].clone();
    stage.words.insert("ID", id.as_str().expect("an id").into());
    for line in ["holdfast mail bounce ID --queued", "holdfast mail purge ID"] {
        stage.enter("no page", line);
        assert!(stage.said.contains("Type yes"), "{line}: {}", stage.said);
        // The refused notification changes the message's fate, and a command spares what has changed since its question.
        wait_for("the end of the notification", || {
            let bounced = stage.lines(&["mail", "list", "--bounced"]);
            bounced.is_empty().then_some(())
        });
    }
    assert!(stage.lines(&["mail", "list", "--finished"]).is_empty());
}

impl Stage {
    fn metrics(&self, node: &str) -> String {
        self.sandbox
            .node(node)
            .get("/metrics")
            .expect("a page")
            .text
    }

    fn must(&self, command: &[&str]) -> Value {
        self.sandbox.must(&self.member(), command)
    }

    fn lines(&self, command: &[&str]) -> Vec<Value> {
        let said = self.sandbox.ask(&self.member(), command).stdout;
        let said = String::from_utf8_lossy(&said).into_owned();
        let lines = said.lines().map(serde_json::from_str);
        lines.collect::<Result<_, _>>().expect("JSON")
    }

    /// `events` has the problem, and every node has the metric of its alert.
    fn wait_for_the_alert(&self, kind: &str, series: &str) {
        wait_for(kind, || {
            let events = self.lines(&["events"]);
            let mut events = events.iter().filter(|event| event["good"] == false);
            events.any(|event| event["kind"] == kind).then_some(())
        });
        for node in self.sandbox.alive() {
            wait_for(series, || {
                self.metrics(&node).contains(series).then_some(())
            });
        }
    }
}

/// Two messages expire, and their sender's server refuses the notifications.
pub(super) fn miss_mail(stage: &mut Stage) {
    // An earlier page may have bounced mail of the same sender.
    let dropped = stage.must(&["status"])["finished"]["dropped"].as_u64();
    let dropped = dropped.expect("a number") + 2;
    stage.must(&["domain", "set", DOMAIN, "--lifetime", "10m", "--yes"]);
    hold_mail(stage);
    stage.post(&stage.member());
    // Until the cluster has recorded the outage, it queues expired mail again by itself.
    wait_for("the outage", || {
        let outages = stage.lines(&["domain", "outages", DOMAIN]);
        outages.iter().any(|it| it["until"].is_null()).then_some(())
    });
    let missed = wait_for("missed mail", || {
        pass(&stage.sandbox, "11m");
        stage.sandbox.settle();
        let missed = stage.lines(&["mail", "list", "--missed"]);
        (missed.len() == 2).then_some(missed)
    });
    stage.must(&["domain", "set", DOMAIN, "--lifetime", "5d"]);
    stage.wait_for_the_alert("mail_missed", "holdfast_missed_messages 2.0");
    assert_eq!(missed[0]["fates"][0]["silence"], "unreachable");
    assert_eq!(missed[0]["can_redeliver"], true);

    // All views have the same numbers.
    let status = stage.must(&["status"]);
    let health = status["health"].as_str().expect("a sentence");
    assert!(
        health.starts_with("Needs attention: 2 messages"),
        "{health}"
    );
    assert_eq!(status["finished"]["dropped"], dropped);
    assert_eq!(status["fates"]["missed"], 2);
    let usage = stage.lines(&["usage", "--domain", DOMAIN]);
    assert_eq!(usage[0]["recipients"]["missed"], 2, "{usage:?}");
    let page = stage.metrics(&stage.member());
    let series = format!("holdfast_recipients_finished_total{{fate=\"dropped\"}} {dropped}\n");
    assert!(page.contains(&series), "{page}");

    let unwanted = missed[0]["id"].as_str().expect("an id");
    stage.words.insert("ID", unwanted.to_owned());
    stage.sent -= 1;
}

pub(super) fn nothing_is_missed(stage: &mut Stage) {
    all_is_delivered(stage);
    stage.wait_for_the_end_of("mail_missed");
    let listed = stage.lines(&["mail", "list", "--finished"]);
    let expired = listed
        .iter()
        .filter(|mail| mail["fates"][0]["cause"] == "expired");
    let ids: Vec<&Value> = expired.map(|mail| &mail["id"]).collect();
    assert_eq!(ids, [stage.words["ID"].as_str()]);
}

pub(super) fn shorten_the_lifetime(stage: &mut Stage) {
    stage.must(&["domain", "set", DOMAIN, "--lifetime", "30d"]);
    hold_mail(stage);
    stage.must(&["domain", "set", DOMAIN, "--lifetime", "10m", "--yes"]);
    let series = format!("holdfast_grace_messages{{domain=\"{DOMAIN}\"}} 1.0");
    stage.wait_for_the_alert("lifetime_shortened", &series);
    pass(&stage.sandbox, "11m");
    stage.words.insert("TIME", "30d".to_owned());
}

pub(super) fn lifetime_is_back(stage: &mut Stage) {
    stage.wait_for_the_end_of("lifetime_shortened");
    primary_returns(stage);
    stage.must(&["mail", "deliver", "--domain", DOMAIN]);
    all_is_delivered(stage);
}

/// The list has 30 names, the failed export one, and the mended export 29.
pub(super) fn fail_an_export(stage: &mut Stage) {
    let file = stage.folder().join("recipients").display().to_string();
    let write = |count: usize| {
        let names: String = (0..count).map(|n| format!("user{n}@{DOMAIN}\n")).collect();
        fs::write(&file, names).expect("a file");
    };
    for count in [30, 1] {
        write(count);
        stage.must(&["domain", "recipients", DOMAIN, "--clear", "--import", &file]);
    }
    let series = format!("holdfast_lost_recipient_names{{domain=\"{DOMAIN}\"}} 29.0");
    stage.wait_for_the_alert("recipients_lost", &series);
    write(29);
    stage.words.insert("FILE", file);
}

pub(super) fn list_is_back(stage: &mut Stage) {
    stage.wait_for_the_end_of("recipients_lost");
    let page = stage.metrics(&stage.member());
    assert!(!page.contains("holdfast_lost_recipient_names{"), "{page}");
    stage.must(&[
        "domain",
        "recipients",
        DOMAIN,
        "--clear",
        "--confirm-removal",
    ]);
}
