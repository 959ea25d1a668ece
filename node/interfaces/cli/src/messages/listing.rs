//! Lays out the table of `holdfast mail list` for the width of the terminal.
//!
//! The list may not fit into memory. So its first rows decide the layout, and the others are printed as they come.

use std::collections::{HashMap, HashSet};

use textwrap::core::display_width;

use crate::output;

/// The rows that decide the layout.
const SAMPLE_ROWS: usize = 1000;

/// Each message can have a reply of its own. Further reasons are printed in their rows.
const FOOTNOTES_MAX: usize = 1000;

const NUMBERS: [&str; 3] = ["AGE", "BYTES", "TRIES"];

#[derive(Clone)]
pub(super) struct ListedMail {
    pub(super) id: String,
    pub(super) age: String,
    pub(super) bytes: String,
    pub(super) from: String,
    pub(super) to: String,
    pub(super) tries: String,
    pub(super) state: String,
    /// Why it waits or has ended. Empty: nothing is known.
    pub(super) reason: String,
    /// The From header. Only a search for words shows it.
    pub(super) author: Option<String>,
    /// `None`: the operator may not see subjects.
    pub(super) subject: Option<String>,
}

pub(super) struct MailTable {
    columns: usize,
    /// The rows that wait for the layout.
    sample: Vec<ListedMail>,
    layout: Option<Layout>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// One line for each message, with its reason.
    Inline,
    /// One line for each message. The reasons follow as footnotes.
    Footnotes,
    /// The addresses stand below each row, as in Postfix's `mailq`.
    Stacked,
}

struct Layout {
    style: Style,
    columns: usize,
    /// The name and the width of each column.
    header: Vec<(&'static str, usize)>,
    notes: Footnotes,
}

/// The distinct reasons in their order of appearance, each with its number of messages.
#[derive(Default)]
struct Footnotes {
    notes: Vec<(String, u64)>,
    positions: HashMap<String, usize>,
}

impl MailTable {
    /// `columns` is `None` for a pipe or a file.
    pub(super) fn new(columns: Option<usize>) -> Self {
        Self {
            columns: columns.unwrap_or(usize::MAX),
            sample: Vec::new(),
            layout: None,
        }
    }

    /// Returns the lines that can be printed now.
    pub(super) fn add(&mut self, row: ListedMail) -> Vec<String> {
        if let Some(layout) = &mut self.layout {
            return layout.lines(&row);
        }
        self.sample.push(row);
        if self.sample.len() < SAMPLE_ROWS {
            return Vec::new();
        }
        self.lay_out_sample()
    }

    /// Returns the remaining lines. A table without rows has no lines.
    pub(super) fn finish(mut self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.sample.is_empty() {
            lines = self.lay_out_sample();
        }
        if let Some(layout) = self.layout.filter(|it| !it.notes.notes.is_empty()) {
            lines.push(String::new());
            lines.extend(layout.notes.lines(self.columns));
        }
        lines
    }

    /// Takes the first style that fits. Reasons that repeat always become footnotes.
    fn lay_out_sample(&mut self) -> Vec<String> {
        let rows = std::mem::take(&mut self.sample);
        let mut seen = HashSet::new();
        let mut reasons = rows.iter().map(|it| &it.reason);
        let has_repeats = reasons.any(|it| !it.is_empty() && !seen.insert(it));
        let (layout, lines) = [Style::Inline, Style::Footnotes]
            .into_iter()
            .filter(|style| *style != Style::Inline || !has_repeats)
            .map(|style| Layout::of(&rows, style, self.columns))
            .find(|(_, lines)| lines.iter().all(|it| display_width(it) <= self.columns))
            .unwrap_or_else(|| Layout::of(&rows, Style::Stacked, self.columns));
        self.layout = Some(layout);
        lines
    }
}

impl Layout {
    /// The layout whose columns are as wide as these rows need, and the lines of its header and these rows.
    fn of(rows: &[ListedMail], style: Style, columns: usize) -> (Self, Vec<String>) {
        let mut header = Vec::new();
        let mut notes = Footnotes::default();
        for row in rows {
            let reason = notes.shown(&row.reason, style);
            for (at, (name, cell)) in cells(row, &reason, style).into_iter().enumerate() {
                if at == header.len() {
                    header.push((name, name.len()));
                }
                header[at].1 = header[at].1.max(display_width(cell));
            }
        }
        let mut layout = Self {
            style,
            columns,
            header,
            notes: Footnotes::default(),
        };
        let mut lines = vec![layout.aligned(layout.header.iter().map(|(name, _)| *name))];
        lines.extend(rows.iter().flat_map(|row| layout.lines(row)));
        (layout, lines)
    }

    fn lines(&mut self, row: &ListedMail) -> Vec<String> {
        let reason = self.notes.shown(&row.reason, self.style);
        let cells = cells(row, &reason, self.style).into_iter();
        let mut lines = vec![self.aligned(cells.map(|(_, cell)| cell))];
        if self.style == Style::Stacked {
            let addresses = format!("{} -> {} {reason}", row.from, row.to);
            let fields = [("From", &row.author), ("Subject", &row.subject)];
            let fields = fields.into_iter().filter_map(|(name, value)| {
                let value = value.as_deref().filter(|it| !it.is_empty())?;
                Some(format!("{name}: {value}"))
            });
            for text in [addresses].into_iter().chain(fields) {
                let wrapped = output::wrapped(&text, self.columns.saturating_sub(2));
                lines.extend(wrapped.iter().map(|it| format!("  {it}")));
            }
        }
        lines
    }

    /// A cell that is wider than its column moves the rest of its line.
    fn aligned<'a>(&self, cells: impl Iterator<Item = &'a str>) -> String {
        let padded = cells.zip(&self.header).map(|(cell, (name, width))| {
            let padding = " ".repeat(width.saturating_sub(display_width(cell)));
            if NUMBERS.contains(name) {
                padding + cell
            } else {
                format!("{cell}{padding}")
            }
        });
        let line = Vec::from_iter(padded).join("  ");
        // An id is never cut, because other commands need it.
        let id_width = self.header.first().map_or(0, |(_, width)| *width);
        match self.style {
            Style::Stacked => output::cut(line.trim_end(), self.columns.max(id_width + 1)),
            Style::Inline | Style::Footnotes => line.trim_end().to_owned(),
        }
    }
}

/// The row's first line, with the name of each column.
fn cells<'a>(row: &'a ListedMail, reason: &'a str, style: Style) -> Vec<(&'static str, &'a str)> {
    let if_wide = |cell: &'a str| (style != Style::Stacked).then_some(cell);
    let all = [
        ("ID", Some(row.id.as_str())),
        ("AGE", Some(row.age.as_str())),
        ("BYTES", Some(row.bytes.as_str())),
        ("FROM", if_wide(&row.from)),
        ("TO", if_wide(&row.to)),
        ("TRIES", Some(row.tries.as_str())),
        ("STATE", Some(row.state.as_str())),
        ("LAST REPLY", if_wide(reason)),
        ("AUTHOR", row.author.as_deref().and_then(if_wide)),
        ("SUBJECT", row.subject.as_deref().and_then(if_wide)),
    ];
    let shown = all.into_iter();
    shown
        .filter_map(|(name, cell)| Some((name, cell?)))
        .collect()
}

impl Footnotes {
    /// Counts a message. Returns the mark of its reason's footnote, or else the reason.
    fn shown(&mut self, reason: &str, style: Style) -> String {
        if reason.is_empty() || style == Style::Inline {
            return reason.to_owned();
        }
        let at = match self.positions.get(reason) {
            Some(at) => *at,
            None if self.notes.len() == FOOTNOTES_MAX => return reason.to_owned(),
            None => {
                self.positions.insert(reason.to_owned(), self.notes.len());
                self.notes.push((reason.to_owned(), 0));
                self.notes.len() - 1
            }
        };
        self.notes[at].1 += 1;
        format!("[{}]", at + 1)
    }

    fn lines(&self, columns: usize) -> impl Iterator<Item = String> {
        (1..).zip(&self.notes).map(move |(mark, (reason, count))| {
            let text = format!("[{mark}] {}: {reason}", output::count(*count, "message"));
            output::wrapped(&text, columns.saturating_sub(4)).join("\n    ")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOWN: &str = "mail.example.org:25: the connection was refused, so the message waits until the server is back";

    fn rows(reasons: &[&str]) -> Vec<ListedMail> {
        let row = |(at, reason): (usize, &&str)| ListedMail {
            id: format!("01J8ZQ4T6V0W8X2Y4Z6A8B0C2{at}"),
            age: "2h14m".into(),
            bytes: "3.1 kB".into(),
            from: "accounts.payable@supplier.example".into(),
            to: "ann@example.org and 2 more".into(),
            tries: "12".into(),
            state: "queued, next try in 4s".into(),
            reason: (*reason).to_owned(),
            author: None,
            subject: Some("Invoice 17 for the ferry".into()),
        };
        reasons.iter().enumerate().map(row).collect()
    }

    fn lay_out(rows: &[ListedMail], columns: Option<usize>) -> String {
        let mut table = MailTable::new(columns);
        let mut lines = Vec::from_iter(rows.iter().flat_map(|row| table.add(row.clone())));
        lines.extend(table.finish());
        lines.join("\n")
    }

    #[test]
    fn a_long_list_is_printed_as_it_comes_and_keeps_few_reasons() {
        for columns in [Some(80), None] {
            let mut table = MailTable::new(columns);
            for _ in 0..SAMPLE_ROWS {
                table.add(rows(&[DOWN]).remove(0));
            }
            for number in 1..3 * FOOTNOTES_MAX {
                let reason = format!("451 try again, ticket {number}");
                let lines = table.add(rows(&[&reason]).remove(0)).join(" ");
                let words = Vec::from_iter(lines.split_whitespace()).join(" ");
                let mark = format!("[{}]", number + 1);
                let shown = if number < FOOTNOTES_MAX { mark } else { reason };
                assert!(words.contains(&shown), "{words}");
            }
            assert_eq!(table.finish().len(), 1 + FOOTNOTES_MAX);
        }
    }

    #[test]
    fn only_a_list_with_subjects_has_their_column() {
        let mut rows = rows(&[""]);
        assert!(lay_out(&rows, None).contains("LAST REPLY  SUBJECT\n"));
        rows[0].subject = None;
        assert!(lay_out(&rows, None).contains("LAST REPLY\n"));
        assert_eq!(lay_out(&[], None), "");
    }

    #[test]
    fn the_list_fits_the_terminal_and_loses_no_id_address_or_reason() {
        let rows = rows(&[DOWN, "450 greylisted", ""]);
        for columns in 40..300 {
            let text = lay_out(&rows, Some(columns));
            assert!(
                text.lines().all(|it| it.chars().count() <= columns),
                "{columns}:\n{text}"
            );
            let words = Vec::from_iter(text.split_whitespace()).join(" ");
            for row in &rows {
                for part in [&row.id, &row.from, &row.to, &row.reason] {
                    assert!(words.contains(part), "{columns}:\n{text}");
                }
                assert!(words.contains("Invoice 17 for the ferry"), "{text}");
            }
        }
    }

    #[test]
    fn a_common_reason_is_given_once() {
        for columns in [Some(80), Some(200), None] {
            let text = lay_out(&rows(&["refused", "450 later", "refused"]), columns);
            let end = "\n\n[1] 2 messages: refused\n[2] 1 message: 450 later";
            assert!(text.ends_with(end), "{text}");
            assert_eq!(text.matches("refused").count(), 1);
            assert_eq!(text.matches("[1]").count(), 3);
        }
    }

    #[test]
    fn a_pipe_gets_one_line_for_each_message() {
        let text = lay_out(&rows(&[DOWN, "450 greylisted"]), None);
        assert_eq!(text.lines().count(), 3, "{text}");
    }
}
