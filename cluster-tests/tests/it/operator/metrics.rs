//! The page of metrics, as Prometheus reads it.

use std::collections::BTreeMap;

use holdfast_cluster_tests::harness::{Sandbox, apart};
use holdfast_cluster_tests::story::Mailbox;

#[test]
#[ignore = "needs ops/test"]
fn every_series_is_explained_and_its_name_says_what_it_is() {
    apart(|| {
        let sandbox = Sandbox::start(1, "example.test", Mailbox::new().address());
        let drill = [
            "drill",
            "run",
            "--kind",
            "primary-outage",
            "--duration",
            "1s",
        ];
        sandbox.must("n1", &drill);
        let page = sandbox.node("n1").get("/metrics").expect("a page").text;
        for line in [
            "holdfast_drained 0.0",
            "holdfast_drill_pretends 0.0",
            // The drill has left no finished mail.
            "holdfast_finished_messages{fate=\"discarded\"} 0.0",
            "holdfast_finished_bytes 0.0",
            "holdfast_drill_last_passed{kind=\"primary-outage\"} 1.0",
        ] {
            assert!(page.contains(line), "{line}\n{page}");
        }
        let help: BTreeMap<&str, &str> = page
            .lines()
            .filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' '))
            .collect();
        let kinds = page.lines();
        let kinds = kinds.filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let mut seen = 0;
        for (name, kind) in kinds {
            seen += 1;
            let reported = help.get(name).copied().unwrap_or_default();
            assert!(reported.len() > 10, "{name} is not explained: {reported:?}");
            assert!(name.starts_with("holdfast_"), "{name}");
            // Here OpenMetrics omits `_total` from the names of counters.
            let misleads = ["_total", "_sum", "_count", "_bucket"];
            assert!(!misleads.iter().any(|end| name.ends_with(end)), "{name}");
            let series: Vec<&str> = page
                .lines()
                .filter(|line| line.starts_with(name))
                .filter_map(|line| line[name.len()..].split([' ', '{']).next())
                .collect();
            match kind {
                "counter" => assert!(!series.contains(&""), "{name}: {series:?}"),
                "gauge" => assert!(!series.contains(&"_total"), "{name}: {series:?}"),
                "histogram" => assert!(
                    name.ends_with("_seconds") || name.ends_with("_bytes"),
                    "{name} says no unit"
                ),
                _ => panic!("{name} is a {kind}"),
            }
        }
        assert!(seen > 30, "{seen} series\n{page}");
    });
}
