//! Reads the numbers of all views but the list: status, usage, metrics, events, trace, API and portal.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Office;
use super::customer::{count_in_portal, sign_in};
use crate::books::{Cause, Count, Counted, Row, Sender, State};
use crate::harness::DOMAINS;
use crate::history::{Event, History};

/// The rows whose traces are read.
const TRACED: usize = 20;

#[derive(Default)]
struct Counts(Vec<Count>);

impl Counts {
    fn add(&mut self, view: &str, of: Counted, number: Option<u64>) {
        self.0.push(Count {
            view: view.to_owned(),
            of,
            number,
        });
    }

    /// The recipients that ever ended, by the word of their fate.
    fn add_fates(&mut self, view: &str, number: impl Fn(&str) -> Option<u64>) {
        for state in State::FINISHED {
            self.add(view, Counted::Ended(state), number(state.word()));
        }
        self.add(view, Counted::Reopened, number("reopened"));
    }
}

impl Office {
    pub(super) fn counts(&self, rows: &[Row]) -> Vec<Count> {
        let mut counts = Counts::default();
        self.status(&mut counts);
        self.usage(&mut counts, rows);
        self.metrics(&mut counts);
        self.events(&mut counts);
        self.trace(&mut counts, rows);
        self.portal_and_api(&mut counts);
        counts.0
    }

    fn status(&self, counts: &mut Counts) {
        let status = self.desk.must(&["status"]);
        counts.add("status", Counted::Open, status["held_messages"].as_u64());
        for state in State::FINISHED {
            counts.add(
                "status",
                Counted::Messages(None, state),
                status["finished"][state.word()].as_u64(),
            );
        }
        counts.add_fates("status", |word| status["fates"][word].as_u64());
        let missed = status["missed"]
            .as_array()
            .map(|domains| domains.len() as u64);
        counts.add("status", Counted::DomainsWithMissedMail, missed);
    }

    fn usage(&self, counts: &mut Counts, rows: &[Row]) {
        let of_month = |month: &String| {
            self.desk
                .ask(&["usage", "--month", month])
                .unwrap_or_default()
        };
        let used: Vec<Value> = self.months.iter().flat_map(of_month).collect();
        let history = self.desk.recorder.history();
        counts.add_fates("usage", |word| {
            let state = State::FINISHED.into_iter().find(|it| it.word() == word);
            let outside = state.map(|state| Some(ended_outside(&history, rows, state)));
            used.iter()
                .map(|it| it["recipients"][word].as_u64())
                .chain(outside)
                .sum()
        });
    }

    fn metrics(&self, counts: &mut Counts) {
        for node in &self.desk.nodes {
            let text = node
                .get("/metrics")
                .map(|page| page.text)
                .unwrap_or_default();
            let number = |name: &str| {
                let mut lines = text.lines();
                let value = lines.find_map(|line| {
                    line.strip_prefix("holdfast_")?
                        .strip_prefix(name)?
                        .strip_prefix(' ')
                });
                Some(value?.parse::<f64>().ok()? as u64)
            };
            let view = format!("the metrics of {}", node.name);
            counts.add(&view, Counted::Open, number("held_messages"));
            for state in State::FINISHED {
                let name = format!("finished_messages{{fate=\"{}\"}}", state.word());
                counts.add(&view, Counted::Messages(None, state), number(&name));
            }
            counts.add_fates(&view, |word| match word {
                "reopened" => number("recipients_reopened_total"),
                fate => number(&format!("recipients_finished_total{{fate=\"{fate}\"}}")),
            });
        }
    }

    fn events(&self, counts: &mut Counts) {
        let events = self.desk.ask(&["events"]);
        let missed = events.map(|all| {
            all.iter()
                .filter(|event| event["kind"] == "mail_missed")
                .count() as u64
        });
        counts.add("events", Counted::DomainsWithMissedMail, missed);
    }

    /// A power cut may lose a part of the traces. So this reads those of the mail that has expired last.
    fn trace(&self, counts: &mut Counts, rows: &[Row]) {
        let has_expired = |row: &&Row| {
            !row.fates.is_empty()
                && row
                    .fates
                    .iter()
                    .all(|fate| fate.cause == Some(Cause::Expired))
        };
        let mut sample: Vec<&Row> = rows.iter().filter(has_expired).collect();
        sample.sort_by_key(|row| row.age_ms);
        sample.truncate(TRACED);
        let ids: BTreeSet<&str> = sample.iter().map(|row| row.id.as_str()).collect();
        if ids.is_empty() {
            return;
        }
        let command: Vec<&str> = ["mail", "trace"].into_iter().chain(ids).collect();
        let events = self.desk.ask(&command).unwrap_or_default();
        let mut fates = BTreeMap::new();
        for event in events.iter().filter(|event| event["fate"].is_string()) {
            for to in event["to"].as_array().into_iter().flatten() {
                fates.insert((event["id"].as_str(), to.as_str()), &event["fate"]);
            }
        }
        for row in sample {
            let has_the_fate = |to: &&String| {
                let fate = fates.get(&(Some(row.id.as_str()), Some(to.as_str())));
                fate.is_some_and(|fate| *fate == row.status.word())
            };
            let of = Counted::Recipients {
                id: row.id.clone(),
                domain: row.domain.clone(),
                state: row.status,
            };
            counts.add(
                "trace",
                of,
                Some(row.to.iter().filter(has_the_fate).count() as u64),
            );
        }
    }

    fn portal_and_api(&self, counts: &mut Counts) {
        let browser = sign_in(&self.desk);
        for domain in DOMAINS {
            let shown = self.customer.domain(&self.desk, domain);
            for state in State::OPEN.into_iter().chain(State::FINISHED) {
                let of = || Counted::Messages(Some(domain.to_owned()), state);
                counts.add("the API's domain", of(), shown[state.word()].as_u64());
                counts.add(
                    "the API's list",
                    of(),
                    self.customer.count_in_api(&self.desk, domain, state),
                );
                counts.add("the portal", of(), count_in_portal(&browser, domain, state));
            }
        }
    }
}

/// The answers and links to the outside that ended in this state. No customer's usage has them.
fn ended_outside(history: &History, rows: &[Row], state: State) -> u64 {
    if state == State::Delivered {
        let mut deliveries = history.deliveries();
        deliveries.retain(|it| !DOMAINS.contains(&it.primary));
        let answers = BTreeSet::from_iter(deliveries.iter().map(|it| &it.id));
        let links = history.events.iter().filter_map(|event| match event {
            Event::PersonMailed { id, .. } => Some(id),
            _ => None,
        });
        return (answers.len() + BTreeSet::from_iter(links).len()) as u64;
    }
    // A row leaves the list after some days.
    let earlier = history.events.iter().flat_map(|event| match event {
        Event::Read(books) => books.rows.as_slice(),
        _ => &[],
    });
    let ended = earlier
        .chain(rows)
        .filter(|row| row.status == state && row.domain == Sender::Authenticated.domain());
    BTreeSet::from_iter(ended.map(|row| &row.id)).len() as u64
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::books::Books;
    use crate::history::sketch::history;

    fn discarded(id: &str, domain: &str) -> Row {
        let to = [format!("ann@{domain}")];
        let row = json!({"id": id, "domain": domain, "status": "discarded", "to": to});
        serde_json::from_value(row).expect("a row")
    }

    #[test]
    fn a_discarded_answer_counts_once_also_after_it_has_left_the_list() {
        let outside = Sender::Authenticated.domain();
        let history = history(&[Event::Read(Books {
            rows: vec![discarded("old", outside), discarded("new", outside)],
            is_at_rest: false,
            counts: Vec::new(),
        })]);
        let rows = [discarded("new", outside), discarded("own", DOMAINS[0])];
        assert_eq!(ended_outside(&history, &rows, State::Discarded), 2);
        assert_eq!(ended_outside(&history, &rows, State::Bounced), 0);
    }
}
