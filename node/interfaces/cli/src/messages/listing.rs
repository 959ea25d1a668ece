//! Lays out the table of `holdfast mail list` for the width of the terminal.

use std::collections::HashMap;

use crate::output;

const NUMBERS: [&str; 3] = ["AGE", "BYTES", "TRIES"];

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
}

/// The distinct reasons in their order of appearance, each with its number of messages.
struct Footnotes<'a> {
    notes: Vec<(&'a str, u64)>,
    positions: HashMap<&'a str, usize>,
}

/// One line for each message if that fits, and else two. Reasons that repeat or do not fit follow as footnotes.
/// `columns` is `None` for a pipe or a file.
pub(super) fn lay_out(rows: &[ListedMail], columns: Option<usize>) -> String {
    let columns = columns.unwrap_or(usize::MAX);
    let fits = |text: &String| text.lines().all(|line| line.chars().count() <= columns);
    let notes = Footnotes::new(rows);
    if notes.notes.iter().all(|(_, messages)| *messages == 1) {
        let table = one_line_each(rows, |row| row.reason.clone());
        if fits(&table) {
            return table;
        }
    }
    let table = Some(one_line_each(rows, |row| notes.mark(row))).filter(fits);
    let table = table.unwrap_or_else(|| two_lines_each(rows, &notes, columns));
    [table, notes.text(columns)]
        .join("\n\n")
        .trim_end()
        .to_owned()
}

fn one_line_each(rows: &[ListedMail], reason: impl Fn(&ListedMail) -> String) -> String {
    let header = [
        "ID",
        "AGE",
        "BYTES",
        "FROM",
        "TO",
        "TRIES",
        "STATE",
        "LAST REPLY",
    ];
    let mut table = output::table(&header, &NUMBERS);
    for it in rows {
        let why = reason(it);
        table.add_row([
            &it.id, &it.age, &it.bytes, &it.from, &it.to, &it.tries, &it.state, &why,
        ]);
    }
    table.trim_fmt()
}

/// The addresses stand below each row, as in Postfix's `mailq`. An id is never cut, because other commands need it.
fn two_lines_each(rows: &[ListedMail], notes: &Footnotes<'_>, columns: usize) -> String {
    let mut table = output::table(&["ID", "AGE", "BYTES", "TRIES", "STATE"], &NUMBERS);
    for it in rows {
        table.add_row([&it.id, &it.age, &it.bytes, &it.tries, &it.state]);
    }
    let table = table.trim_fmt();
    let shortest = rows.first().map_or(0, |it| it.id.len() + 1);
    let mut firsts = table
        .lines()
        .map(|it| output::cut(it, columns.max(shortest)));
    let mut lines = Vec::from_iter(firsts.next());
    for (first, row) in firsts.zip(rows) {
        lines.push(first);
        let second = format!("{} -> {} {}", row.from, row.to, notes.mark(row));
        let second = output::wrapped(&second, columns.saturating_sub(2));
        lines.extend(second.iter().map(|it| format!("  {it}")));
    }
    lines.join("\n")
}

impl<'a> Footnotes<'a> {
    fn new(rows: &'a [ListedMail]) -> Self {
        let (mut notes, mut positions) = (Vec::new(), HashMap::new());
        for reason in rows
            .iter()
            .map(|it| &*it.reason)
            .filter(|it| !it.is_empty())
        {
            let at = *positions.entry(reason).or_insert(notes.len());
            if at == notes.len() {
                notes.push((reason, 0));
            }
            notes[at].1 += 1;
        }
        Self { notes, positions }
    }

    fn mark(&self, row: &ListedMail) -> String {
        let at = self.positions.get(&*row.reason);
        at.map_or_else(String::new, |at| format!("[{}]", at + 1))
    }

    fn text(&self, columns: usize) -> String {
        let note = |(at, (reason, messages)): (usize, &(&str, u64))| {
            let text = format!(
                "[{}] {}: {reason}",
                at + 1,
                output::count(*messages, "message")
            );
            output::wrapped(&text, columns.saturating_sub(4)).join("\n    ")
        };
        Vec::from_iter(self.notes.iter().enumerate().map(note)).join("\n")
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
        };
        reasons.iter().enumerate().map(row).collect()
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
