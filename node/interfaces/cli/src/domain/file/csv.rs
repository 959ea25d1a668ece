//! Reads domains from a table: a row of titles, and a row for each domain.

use holdfast_recipient_files::csv::{self, CsvRow, SEPARATORS, separator_of};

use super::entry::{is_ignored_column, plain_key};
use super::{Field, Mistake, Row, Value};

/// An empty row, or a comment.
fn is_blank(row: &CsvRow) -> bool {
    let mut cells = row.cells.iter().map(|cell| cell.trim());
    let first = cells.next().unwrap_or_default();
    first.starts_with('#') && !is_error(first) || first.is_empty() && cells.all(str::is_empty)
}

/// The number of lines that are searched for the header row. Comments and empty lines do not count.
const TITLE_SEARCH_LINES: usize = 20;

pub(super) struct Table {
    pub(super) rows: Vec<Row>,
    /// The titles of the user's own columns, which are not settings and are ignored.
    pub(super) own_columns: Vec<String>,
}

/// Finds the row of titles by the title of the domains' column. Lines count from 0.
pub(super) fn title_line(text: &str) -> Option<usize> {
    let has_title = |line: &str| {
        line.split(SEPARATORS)
            .any(|cell| plain_key(cell.trim().trim_matches('"')) == "name")
    };
    let mut lines = text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
    lines
        .by_ref()
        .take(TITLE_SEARCH_LINES)
        .find(|(_, line)| has_title(line))
        .map(|(at, _)| at)
}

pub(super) fn table(text: &str) -> Result<Table, Vec<Mistake>> {
    let mut lines = text.lines().map(str::trim_start).enumerate();
    let Some((first, line)) = lines.find(|(_, line)| !line.is_empty() && !line.starts_with('#'))
    else {
        return Ok(Table {
            rows: Vec::new(),
            own_columns: Vec::new(),
        });
    };
    let Some(at) = title_line(text) else {
        let separator = separator_of(line);
        let text = format!(
            "no row has the title `name`; begin the table with: name{separator}primary{separator}quota"
        );
        return Err(vec![Mistake::new(first + 1, text)]);
    };
    // Blank the lines above the titles, so that errors still name the right lines.
    let text = "\n".repeat(at) + text.splitn(at + 1, '\n').last().unwrap_or_default();
    let separator = separator_line(line)
        .unwrap_or_else(|| separator_of(text.lines().nth(at).unwrap_or_default()));
    let records = csv::rows(&text, separator);
    if let Some(row) = records.iter().find(|it| it.has_stray_quote) {
        let text = "the quote (\") is not closed, or text follows the closing quote";
        return Err(vec![Mistake::new(row.line, text)]);
    }
    let mut records = records.into_iter().filter(|row| !is_blank(row));
    let titles = records.next().unwrap_or(CsvRow {
        line: at + 1,
        cells: Vec::new(),
        has_stray_quote: false,
    });
    // In a table with a column `Domain`, a column `Name` has the customer's name.
    let has_domain = titles
        .cells
        .iter()
        .any(|it| it.trim().eq_ignore_ascii_case("domain"));
    let is_own = |title: &String| {
        is_ignored_column(title) || has_domain && title.trim().eq_ignore_ascii_case("name")
    };
    let are_own = Vec::from_iter(titles.cells.iter().map(is_own));
    let mut rows = Vec::new();
    let mut mistakes = Vec::new();
    for record in records {
        let line = record.line;
        match fields(&titles, &are_own, record, separator) {
            Ok(fields) => rows.push(Row { line, fields }),
            Err(text) => mistakes.push(Mistake::new(line, text)),
        }
    }
    if mistakes.is_empty() {
        let own = titles
            .cells
            .iter()
            .zip(are_own)
            .filter(|(_, is_own)| *is_own);
        Ok(Table {
            rows,
            own_columns: own.map(|(title, _)| title.trim().to_owned()).collect(),
        })
    } else {
        Err(mistakes)
    }
}

/// Pairs the non-empty cells of a row with their titles. `are_own` marks the columns to ignore.
fn fields(
    titles: &CsvRow,
    are_own: &[bool],
    record: CsvRow,
    separator: char,
) -> Result<Vec<Field>, String> {
    let mut fields = Vec::new();
    for (at, cell) in record.cells.into_iter().enumerate() {
        if cell.trim().is_empty() || are_own.get(at) == Some(&true) {
            continue;
        }
        let title = titles.cells.get(at).map_or("", |title| title.trim());
        if title.is_empty() {
            return Err(format!(
                "the row has more cells than there are titles; a value with {separator:?} in it needs quotes"
            ));
        }
        if is_error(cell.trim()) {
            let cell = cell.trim();
            return Err(format!(
                "{title}: the spreadsheet has no value there, but an error ({cell})"
            ));
        }
        fields.push(Field {
            key: title.to_owned(),
            key_line: titles.line,
            value: Value::Text(cell),
            line: record.line,
        });
    }
    Ok(fields)
}

/// Whether a cell has a spreadsheet's error instead of a value: `#NAME?`, `#REF!`, `#N/A`, `####`.
fn is_error(cell: &str) -> bool {
    let is_word = !cell.contains(|c: char| c.is_lowercase() || c.is_whitespace());
    let ends = ["!", "?", "#N/A", "#NV", "##"];
    cell.starts_with('#') && is_word && ends.iter().any(|end| cell.ends_with(end))
}

/// Reads Excel's optional first line `sep=;`.
pub(super) fn separator_line(line: &str) -> Option<char> {
    let separator = line.trim_start_matches([' ', '"']).to_lowercase();
    let separator = separator.strip_prefix("sep=")?.chars().next()?;
    SEPARATORS.contains(&separator).then_some(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_a_spreadsheet_is_no_comment() {
        for (cell, is) in [
            ("#NAME?", true),
            ("#DIV/0!", true),
            ("#N/A", true),
            ("#####", true),
            ("#", false),
            ("# north", false),
            ("#old.example", false),
        ] {
            assert_eq!(is_error(cell), is, "{cell}");
        }
    }
}
