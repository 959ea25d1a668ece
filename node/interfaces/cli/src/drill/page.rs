//! A drill's report as one HTML page without scripts, fonts and links to other files.

use std::time::Duration;

use askama::Template;
use holdfast_admin_proto::Drill;
use holdfast_proto::ledger::DrillReport;

use super::{figures, seconds, state_word};
use crate::output;

#[derive(Template)]
#[template(path = "drill.html")]
struct DrillPage<'a> {
    drill: &'a Drill,
    title: String,
    began: String,
    lasted: String,
}

pub(super) fn page(drill: &Drill) -> String {
    let place = match (drill.region.as_str(), drill.nodes.as_slice()) {
        ("", []) => String::new(),
        ("", nodes) => format!(" of {}", nodes.join(", ")),
        (region, nodes) => format!(" of {region} ({})", nodes.join(", ")),
    };
    let page = DrillPage {
        drill,
        title: format!("Drill: {}{place}", drill.kind),
        began: output::rfc3339(drill.began_at_ms / 1000 * 1000).unwrap_or_default(),
        lasted: output::span(Duration::from_millis(drill.duration_ms)),
    };
    String::from_iter(
        page.to_string()
            .lines()
            .map(|line| output::plain(line) + "\n"),
    )
}

/// Converts times and counts to the units of the template's SVG. The plot is 920 by 200, with its origin at 40, 226.
struct Chart {
    seconds: u64,
    /// The highest count.
    most: u32,
}

impl Chart {
    fn new(drill: &Drill, report: &DrillReport) -> Self {
        let series = [&report.accepted_per_s, &report.delivered_per_s];
        let events = drill.events.iter().map(|event| event.at_ms / 1000 + 1);
        let ends = series.iter().map(|it| it.len() as u64).chain(events);
        Self {
            seconds: ends.fold(1, u64::max),
            most: series.into_iter().flatten().copied().fold(1, u32::max),
        }
    }

    fn width(&self, ms: u64) -> f32 {
        ms as f32 * 920.0 / (self.seconds * 1000) as f32
    }

    fn x(&self, ms: u64) -> f32 {
        40.0 + self.width(ms)
    }

    fn height(&self, count: u32) -> f32 {
        count as f32 * 200.0 / self.most as f32
    }

    fn y(&self, count: u32) -> f32 {
        226.0 - self.height(count)
    }

    fn labelled_counts(&self) -> [u32; 3] {
        [0, self.most.div_ceil(2), self.most]
    }

    fn labelled_seconds(&self) -> impl Iterator<Item = u64> {
        (0..=self.seconds).step_by((self.seconds / 10).max(1) as usize)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::ledger::{DrillEvent, DrillVerdict};

    use super::*;

    #[test]
    fn a_report_is_one_page_without_scripts_and_says_what_was_measured() {
        let event = |at_ms, what: &str| DrillEvent {
            at_ms,
            what: what.to_owned(),
        };
        let drill = Drill {
            id: "01".to_owned(),
            kind: "leader-loss".to_owned(),
            nodes: vec!["<n1>".to_owned()],
            duration_ms: 3_000,
            events: vec![event(1_000, "n1: cut off"), event(2_100, "n2 leads")],
            report: Some(DrillReport {
                verdict: DrillVerdict::Passed.into(),
                why: "every test message arrived, once".to_owned(),
                injected_ms: 1_000,
                healed_ms: 4_000,
                leader_ms: Some(1_100),
                accepted_per_s: vec![5, 0, 5, 5],
                delivered_per_s: vec![5, 0, 0, 10],
                ..DrillReport::default()
            }),
            ..Drill::default()
        };
        let page = page(&drill);
        assert!(
            page.contains("PASSED: every test message arrived, once"),
            "{page}"
        );
        assert!(page.contains("of &#60;n1&#62;"), "{page}");
        assert!(page.contains("<dd>1.1s</dd>"), "{page}");
        assert_eq!(page.matches("<rect class=in").count(), 4);
        assert!(
            !page.contains("<script") && !page.contains("http"),
            "{page}"
        );
    }

    #[test]
    fn a_drill_that_measured_nothing_has_a_page_too() {
        let drill = Drill {
            report: Some(DrillReport::default()),
            ..Drill::default()
        };
        assert!(page(&drill).contains("UNKNOWN"));
    }
}
