//! The output: tables for people, and JSON with a named schema for programs.
//!
//! Standard output has only data. Progress and advice go to standard error.

pub(crate) mod confirm;
pub(crate) mod progress;

use std::io::{self, IsTerminal as _, Write};
use std::time::Duration;

use comfy_table::{CellAlignment, Row, Table};
pub(crate) use holdfast_mail::readable::{bytes, count, span};
use holdfast_reports::controls;
pub(crate) use holdfast_reports::plain;
use serde_json::Value;

use crate::failure::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Table,
    Json,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    format: Format,
}

impl Output {
    pub(crate) fn new(format: Format) -> Self {
        Self { format }
    }

    pub(crate) fn is_json(self) -> bool {
        self.format == Format::Json
    }

    pub(crate) fn line(self, text: impl AsRef<str>) -> Result<(), Failure> {
        // An earlier version may have stored a server's answer with marks that change the direction of the line.
        let text = (text.as_ref()).replace(|c: char| !c.is_ascii() && controls(c), " ");
        let mut out = io::stdout().lock();
        let written = out
            .write_all(text.as_bytes())
            .and_then(|()| out.write_all(b"\n"))
            .and_then(|()| out.flush());
        match written {
            // The reader has closed the pipe, as `head` does.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => Ok(written?),
        }
    }

    /// One JSON object on one line, with the name and version of its schema in front.
    pub(crate) fn json(self, schema: &str, value: &Value) -> Result<(), Failure> {
        self.line(with_schema(schema, value))
    }

    pub(crate) fn table(self, table: &Table) -> Result<(), Failure> {
        self.line(table.trim_fmt())
    }

    pub(crate) fn lines(self, lines: &[String]) -> Result<(), Failure> {
        lines.iter().try_for_each(|line| self.line(line))
    }

    /// Prints the result of a command: `value` as JSON, or else `text`.
    pub(crate) fn result(self, schema: &str, value: &Value, text: &str) -> Result<(), Failure> {
        match self.format {
            Format::Json => self.json(schema, value),
            Format::Table => self.line(text),
        }
    }

    /// Prints each warning on standard error, also with JSON output.
    pub(crate) fn warn(self, warnings: impl IntoIterator<Item = String>) {
        for warning in warnings {
            eprintln!("warning: {warning}");
        }
    }

    /// Prints a remark for people on standard error. JSON output has no remarks.
    pub(crate) fn remark(self, text: &str) {
        if !self.is_json() {
            eprintln!("{text}");
        }
    }

    /// Begins a list. The columns named in `numbers` are aligned to the right.
    pub(crate) fn list(self, schema: &'static str, header: &[&str], numbers: &[&str]) -> List {
        List {
            output: self,
            schema,
            table: table(header, numbers),
        }
    }
}

/// The result of a command that lists items: a JSON object for each, or one table.
pub(crate) struct List {
    output: Output,
    schema: &'static str,
    table: Table,
}

impl List {
    /// JSON is printed at once, because a whole list may not fit into memory.
    pub(crate) fn add(
        &mut self,
        value: impl FnOnce() -> Value,
        row: impl Into<Row>,
    ) -> Result<(), Failure> {
        if self.output.is_json() {
            return self.output.json(self.schema, &value());
        }
        self.table.add_row(row);
        Ok(())
    }

    /// Prints the table, or the remark `if_empty`.
    pub(crate) fn end(self, if_empty: &str) -> Result<(), Failure> {
        if self.table.is_empty() {
            self.output.remark(if_empty);
            return Ok(());
        }
        self.output.table(&self.table)
    }
}

fn with_schema(schema: &str, value: &Value) -> String {
    // serde_json escapes only the controls below U+0020. Escape the others too, because terminals interpret them.
    let mut rest = String::new();
    for c in value.to_string().chars() {
        if controls(c) {
            rest.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            rest.push(c);
        }
    }
    let rest = rest.strip_prefix('{').unwrap_or(&rest);
    let comma = if rest == "}" { "" } else { "," };
    format!("{{\"schema\":\"holdfast.{schema}\"{comma}{rest}")
}

/// An empty table with a header; the columns named in `numbers` are aligned to the right.
pub(crate) fn table(header: &[&str], numbers: &[&str]) -> Table {
    let mut table = Table::new();
    table
        .load_style(comfy_table::presets::NOTHING)
        .set_header(header);
    for (at, name) in header.iter().enumerate() {
        if let Some(column) = table.column_mut(at) {
            column.set_padding((0, 2));
            if numbers.contains(name) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
    }
    table
}

/// The time on the clock of the node that answered, in milliseconds. This machine's clock may be wrong, and the
/// clock of a sandbox can be ahead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now(pub(crate) u64);

impl Now {
    /// The time since then, such as `2h14m`; 0s for a time in the future.
    pub(crate) fn age(self, since_ms: u64) -> String {
        span(Duration::from_millis(self.0.saturating_sub(since_ms)))
    }

    /// The time until then, such as `2h14m`; 0s for a time in the past.
    pub(crate) fn until(self, at_ms: u64) -> String {
        span(Duration::from_millis(at_ms.saturating_sub(self.0)))
    }

    /// `in 4m`, or `now` if that is less than a second away.
    pub(crate) fn when(self, at_ms: u64) -> String {
        if at_ms < self.0 + 1000 {
            "now".to_owned()
        } else {
            format!("in {}", self.until(at_ms))
        }
    }

    /// `12:34:56 UTC`.
    pub(crate) fn clock(self) -> String {
        let seconds = self.0 / 1000;
        let (hours, minutes) = (seconds / 3600 % 24, seconds / 60 % 60);
        format!("{hours:02}:{minutes:02}:{:02} UTC", seconds % 60)
    }

    pub(crate) fn is_past(self, at_ms: u64) -> bool {
        at_ms <= self.0
    }
}

/// Formats Unix milliseconds as RFC 3339 in UTC. `None` if the value is out of range.
pub(crate) fn rfc3339(ms: u64) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond(i64::try_from(ms).ok()?).ok()?;
    Some(time.to_string())
}

/// As [`rfc3339`], for a field of a reply in which zero means "not set".
pub(crate) fn time(ms: u64) -> Option<String> {
    rfc3339(ms).filter(|_| ms != 0)
}

/// A row of CSV for [`Output::line`], which adds the LF of its CRLF.
pub(crate) fn csv_line(cells: &[String]) -> String {
    let mut row = holdfast_recipient_files::csv::row(cells);
    row.pop();
    row
}

/// For a field of a reply in which an empty text means "not set". JSON then has `null`.
pub(crate) fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// The width for standard output: `COLUMNS`, or that of the terminal. `None`: it is a pipe or a file.
pub(crate) fn terminal_columns() -> Option<usize> {
    let named = std::env::var("COLUMNS").ok().and_then(|it| it.parse().ok());
    let of_terminal = || {
        let size = io::stdout()
            .is_terminal()
            .then(ratatui::crossterm::terminal::size);
        Some(usize::from(size?.ok()?.0))
    };
    named.or_else(of_terminal).filter(|columns| *columns > 0)
}

/// Breaks a text between words into lines of at most so many columns.
pub(crate) fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let options = textwrap::Options::new(columns)
        .break_words(false)
        .word_splitter(textwrap::WordSplitter::NoHyphenation);
    textwrap::wrap(&text, options)
        .into_iter()
        .map(String::from)
        .collect()
}

/// Truncates a line to `columns` characters, with an ellipsis as the last.
pub(crate) fn cut(line: &str, columns: usize) -> String {
    if line.chars().count() <= columns {
        return line.to_owned();
    }
    let kept = line.chars().take(columns.saturating_sub(1));
    kept.chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_fitted_to_a_screen() {
        assert_eq!(wrapped("a bb  ccc dddd", 6), ["a bb", "ccc", "dddd"]);
        assert_eq!(wrapped("", 6), [""]);
        assert_eq!(cut("abc", 3), "abc");
        assert_eq!(cut("abcd", 3), "ab…");
    }

    #[test]
    fn json_begins_with_its_schema() {
        assert_eq!(
            with_schema("domain/v1", &serde_json::json!({"name": "a"})),
            r#"{"schema":"holdfast.domain/v1","name":"a"}"#
        );
        assert_eq!(
            with_schema("domain/v1", &serde_json::json!({})),
            r#"{"schema":"holdfast.domain/v1"}"#
        );
    }

    #[test]
    fn times_for_programs_are_rfc_3339() {
        assert_eq!(
            rfc3339(1_709_210_096_789).as_deref(),
            Some("2024-02-29T12:34:56.789Z")
        );
        assert_eq!(rfc3339(u64::MAX), None);
    }

    #[test]
    fn a_reply_cannot_control_the_terminal() {
        assert_eq!(plain("550 \x1b[2Jno\r\n"), "550  [2Jno  ");
        assert_eq!(plain("a\u{9b}2J\u{202e}b"), "a 2J b");
        let value = serde_json::json!({"reply": "\x1b[2J\u{9b}2J\u{202e}é"});
        let line = with_schema("mail/v1", &value);
        assert!(line.ends_with(r#"{"reply":"\u001b[2J\u009b2J\u202eé"}"#.trim_start_matches('{')));
        assert!(!line.chars().any(controls), "{line}");
    }

    #[test]
    fn a_table_is_plain_columns() {
        let mut table = table(&["NAME", "QUEUED"], &["QUEUED"]);
        table.add_row(vec!["a", "3"]);
        table.add_row(vec!["example.org", "1200"]);
        assert_eq!(
            table.trim_fmt(),
            "NAME         QUEUED\na                 3\nexample.org    1200"
        );
    }
}
