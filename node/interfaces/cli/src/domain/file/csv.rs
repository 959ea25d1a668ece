//! Reads and writes CSV (RFC 4180): a header row with the column titles, and a row for each domain. The reader
//! accepts comma, semicolon or tab as the separator.

use super::entry::{is_ignored_column, plain_key};
use super::{Field, Mistake, Row, Value};

const SEPARATORS: [char; 3] = [',', ';', '\t'];

/// A row, with the line that it begins in.
struct Record {
    line: usize,
    cells: Vec<String>,
}

impl Record {
    /// An empty row, or a comment.
    fn is_blank(&self) -> bool {
        let mut cells = self.cells.iter().map(|cell| cell.trim());
        let first = cells.next().unwrap_or_default();
        first.starts_with('#') && !is_error(first) || first.is_empty() && cells.all(str::is_empty)
    }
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
    let records = records(&text, separator).map_err(|mistake| vec![mistake])?;
    let mut records = records.into_iter().filter(|record| !record.is_blank());
    let titles = records.next().unwrap_or(Record {
        line: at + 1,
        cells: Vec::new(),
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
    titles: &Record,
    are_own: &[bool],
    record: Record,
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

fn separator_of(titles: &str) -> char {
    let count = |separator: char| titles.matches(separator).count();
    let most = SEPARATORS
        .into_iter()
        .max_by_key(|separator| count(*separator));
    most.unwrap_or(',')
}

fn records(text: &str, separator: char) -> Result<Vec<Record>, Mistake> {
    let mut records = Vec::new();
    let mut cells = Vec::new();
    let mut cell = String::new();
    // For errors: the line of the opening quote. It moves from `quoted` to `closed` at the closing quote.
    let (mut quoted, mut closed): (Option<usize>, Option<usize>) = (None, None);
    let mut line = 1;
    let mut begin = 1;
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '"' if quoted.is_some() => {
                if letters.next_if_eq(&'"').is_some() {
                    cell.push('"');
                } else {
                    closed = quoted.take();
                }
            }
            '"' if closed.is_none() && cell.trim().is_empty() => {
                cell.clear();
                quoted = Some(line);
            }
            '\n' if quoted.is_none() => {
                cells.push(std::mem::take(&mut cell));
                let cells = std::mem::take(&mut cells);
                records.push(Record { line: begin, cells });
                closed = None;
                line += 1;
                begin = line;
            }
            letter if letter == separator && quoted.is_none() => {
                cells.push(std::mem::take(&mut cell));
                closed = None;
            }
            letter => {
                if let Some(line) = closed.filter(|_| !letter.is_whitespace()) {
                    let text = "there is text after the closing quote (\"); one quote is missing, or too many";
                    return Err(Mistake::new(line, text));
                }
                line += usize::from(letter == '\n');
                cell.push(letter);
            }
        }
    }
    if let Some(line) = quoted {
        return Err(Mistake::new(line, "the quote (\") is not closed"));
    }
    cells.push(cell);
    records.push(Record { line: begin, cells });
    Ok(records)
}

/// One record of RFC 4180, without the LF at its end.
pub(crate) fn record(fields: &[String]) -> String {
    let quoted = fields.iter().map(|field| {
        // A spreadsheet would run such a cell as a formula.
        let blank = if field.starts_with(['=', '+', '-', '@']) {
            " "
        } else {
            ""
        };
        let field = format!("{blank}{field}");
        if field.contains(['"', ',', '\r', '\n']) {
            format!("\"{}\"", field.replace('"', "\"\""))
        } else {
            field
        }
    });
    format!("{}\r", quoted.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let fields = ["a", "b,c", "d\"e", "", "f\ng"].map(str::to_owned);
        let written = record(&fields);
        assert_eq!(written, "a,\"b,c\",\"d\"\"e\",,\"f\ng\"\r");
        let text = written.trim_end_matches('\r');
        let read = records(&format!("{text}\nlast"), ',').unwrap();
        assert_eq!(read[0].cells, fields);
        assert_eq!(
            (read[1].line, &read[1].cells[..]),
            (3, &["last".to_owned()][..])
        );
        for text in ["a,\"b\nc,d\n", "a,\"b\nc,\"d\n", "a,\"b\"c\n"] {
            assert_eq!(records(text, ',').err().unwrap().line, 1, "{text}");
        }
        // Inches, not a quote.
        assert_eq!(records("5\",b", ',').unwrap()[0].cells, ["5\"", "b"]);
    }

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
