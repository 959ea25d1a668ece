//! A history as text: one JSON object a line, with the seconds since the beginning and the event.

use std::fmt;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Digest, History, View};

#[derive(Deserialize, Serialize)]
struct Line<E> {
    at: f64,
    event: E,
}

/// A line that is no part of a history.
#[derive(Debug, PartialEq, Eq)]
pub struct BadLine {
    /// The first line has the number 1.
    pub number: usize,
    pub why: String,
}

impl fmt::Display for BadLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.number, self.why)
    }
}

impl std::error::Error for BadLine {}

impl History {
    pub fn json_lines(&self) -> String {
        let line = |(at, event)| serde_json::to_string(&Line { at, event }).expect("JSON") + "\n";
        self.timed().map(line).collect()
    }
}

/// Reads what [`History::json_lines`] writes. It skips empty lines, and comments that begin with `#`.
impl FromStr for History {
    type Err = BadLine;

    fn from_str(text: &str) -> Result<Self, BadLine> {
        let mut history = Self::default();
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let Line { at, event } = serde_json::from_str(line).map_err(|error| {
                // The parser has seen only this line.
                let why = error
                    .to_string()
                    .replace(" at line 1 column ", " at column ");
                BadLine { number, why }
            })?;
            if let Some(before) = history.times.last().filter(|before| at < **before) {
                let why =
                    format!("second {at} is earlier than second {before} of the event before");
                return Err(BadLine { number, why });
            }
            history.times.push(at);
            history.events.push(event);
        }
        Ok(history)
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&blake3::Hash::from_bytes(self.0))
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let hash = blake3::Hash::from_hex(String::deserialize(from)?).map_err(D::Error::custom)?;
        Ok(Self(*hash.as_bytes()))
    }
}

pub(super) fn view<'de, D: Deserializer<'de>>(from: D) -> Result<View, D::Error> {
    const VIEWS: &[View] = &["status", "/readyz"];
    let name = String::deserialize(from)?;
    let known = VIEWS.iter().copied().find(|view| *view == name);
    known.ok_or_else(|| D::Error::unknown_variant(&name, VIEWS))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::history::Event;
    use crate::invariants;
    use crate::random::{Random, seed};

    const EVERY_EVENT: &str = include_str!("every_event.txt");
    const ALONE: &str = r#"{"at":1.5,"event":"Alone"}"#;

    #[test]
    fn every_kind_of_event_is_written_as_it_was_read() {
        let history: History = EVERY_EVENT.parse().unwrap();
        assert_eq!(history.json_lines(), EVERY_EVENT);

        // The error for an unknown kind lists all kinds.
        let error = serde_json::from_str::<Event>("\"?\"")
            .unwrap_err()
            .to_string();
        let kinds: BTreeSet<&str> = error.split('`').skip(3).step_by(2).collect();
        let kind = |event| {
            format!("{event:?}")
                .split([' ', '('])
                .next()
                .map(str::to_owned)
        };
        let read: Vec<String> = history.events.iter().filter_map(kind).collect();
        assert_eq!(BTreeSet::from_iter(read.iter().map(String::as_str)), kinds);
    }

    /// A cut leaves events without those that they refer to.
    #[test]
    fn any_choice_of_events_is_read_back_and_can_be_judged() {
        let all: History = EVERY_EVENT.parse().unwrap();
        let mut random = Random::new(seed());
        for _ in 0..200 {
            let mut events = all.events.clone();
            random.shuffle(&mut events);
            events.truncate(random.between(0, events.len() as u64) as usize);
            let mut millis = 0;
            let timed = events.into_iter().map(|event| {
                millis += random.between(0, 20_000);
                (millis as f64 / 1000.0, event)
            });
            let history: History = timed.collect();
            let read: History = history.json_lines().parse().unwrap();
            assert_eq!(read, history);
            assert_eq!(invariants::check(&read), invariants::check(&history));
        }
    }

    #[test]
    fn what_editors_add_does_no_harm() {
        let edited = format!("\u{feff}{ALONE}\r\n\r\n  # why\r\n \n{ALONE}");
        let history: History = edited.parse().unwrap();
        assert_eq!(history.json_lines(), format!("{ALONE}\n{ALONE}\n"));
    }

    #[test]
    fn a_bad_line_is_named() {
        let health = r#"{"at":2,"event":{"Health":{"node":"n1","view":"top","is_green":true}}}"#;
        for (line, why) in [
            (
                r#"{"at":2,"event":"Alo"#,
                "EOF while parsing a string at column 20",
            ),
            (r#"{"at":2,"event":"Lonely"}"#, "unknown variant `Lonely`"),
            (r#"{"event":"Alone"}"#, "missing field `at`"),
            (
                r#"{"at":1,"event":"Alone"}"#,
                "second 1 is earlier than second 1.5",
            ),
            (
                r#"{"at":2,"event":{"Attempt":{"digest":"00"}}}"#,
                "expected 64 hex",
            ),
            (health, "unknown variant `top`"),
        ] {
            let text = format!("{ALONE}\n\n{line}\n{ALONE}\n");
            let error = text.parse::<History>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("line 3: {why}")), "{error}");
        }
    }
}
