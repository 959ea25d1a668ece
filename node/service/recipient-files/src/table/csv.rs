//! The one reader and writer of CSV (RFC 4180), for lists of recipients and people, domain files and exports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{Cursor, SeekFrom};

use csv::{Position, Reader, ReaderBuilder, StringRecord, Terminator, WriterBuilder};

/// The command-line clients of databases separate cells with `|`.
pub const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];

type TextReader = Reader<Cursor<String>>;

thread_local! {
    /// One reader for each separator. Lists are split row by row, and building a reader costs as much as reading many rows.
    static READERS: RefCell<BTreeMap<char, TextReader>> = RefCell::default();
}

#[derive(Debug, PartialEq, Eq)]
pub struct CsvRow {
    /// The line on which the row begins, counted from 1.
    pub line: usize,
    pub cells: Vec<String>,
    /// A quote is missing or in excess, so the row may have swallowed cells or lines.
    pub has_stray_quote: bool,
}

/// The separator that a row of titles has most often.
pub fn separator_of(titles: &str) -> char {
    let count = |separator: &char| titles.matches(*separator).count();
    // Of several, the last one wins.
    let most = SEPARATORS.into_iter().rev().max_by_key(count);
    most.unwrap_or(',')
}

/// The rows of a text whose lines end with LF, without its empty lines. `separator` is one of [`SEPARATORS`].
pub fn rows(text: &str, separator: char) -> Vec<CsvRow> {
    READERS.with_borrow_mut(|readers| {
        let reader = readers.entry(separator).or_insert_with(|| {
            ReaderBuilder::new()
                .has_headers(false)
                .flexible(true)
                .delimiter(separator as u8)
                .from_reader(Cursor::default())
        });
        reader
            .seek_raw(SeekFrom::Start(0), Position::new())
            .expect("seeking in memory cannot fail");
        *reader.get_mut() = Cursor::new(without_spaces_around_quotes(text, separator));
        let rows = read_rows(reader);
        *reader.get_mut() = Cursor::default();
        rows
    })
}

fn read_rows(reader: &mut TextReader) -> Vec<CsvRow> {
    let mut rows = Vec::new();
    let mut record = StringRecord::new();
    loop {
        let before = reader.position().clone();
        // The input is text in memory, and rows may have any length. So reading cannot fail.
        if !reader.read_record(&mut record).unwrap_or(false) {
            return rows;
        }
        let text = reader.get_ref().get_ref();
        let read = &text[before.byte() as usize..reader.position().byte() as usize];
        let written = read.trim_start_matches('\n');
        rows.push(CsvRow {
            line: before.line() as usize + read.len() - written.len(),
            cells: record.iter().map(str::to_owned).collect(),
            has_stray_quote: !is_written_as(&record, written),
        });
    }
}

/// People write `a, "b, c"`. For the library, a quote counts only at the very beginning of a cell.
fn without_spaces_around_quotes(text: &str, separator: char) -> String {
    let ends = [separator, '\n'];
    let pieces = text.split('"').enumerate().map(|(at, mut piece)| {
        let is_outside = at % 2 == 0;
        let before_quote = piece.trim_end_matches(' ');
        if is_outside && (before_quote.is_empty() || before_quote.ends_with(ends)) {
            piece = before_quote;
        }
        let after_quote = piece.trim_start_matches(' ');
        if is_outside && at > 0 && after_quote.starts_with(ends) {
            piece = after_quote;
        }
        piece
    });
    Vec::from_iter(pieces).join("\"")
}

/// Whether `written` has exactly these cells. The library reads any quotes, and reports no mistake.
fn is_written_as(cells: &StringRecord, mut written: &str) -> bool {
    cells.iter().all(|cell| {
        let rest = if written.starts_with('"') {
            written.strip_prefix(&quoted(cell))
        } else {
            written.strip_prefix(cell)
        };
        written = rest.and_then(|it| it.get(1..)).unwrap_or_default();
        rest.is_some()
    })
}

pub(crate) fn quoted(cell: &str) -> String {
    format!("\"{}\"", cell.replace('"', "\"\""))
}

/// One row with commas, and CRLF at its end. A cell that a spreadsheet would run as a formula gets a space in front.
pub fn row(cells: &[impl AsRef<str>]) -> String {
    let as_text = cells.iter().map(|cell| match cell.as_ref() {
        formula if formula.starts_with(['=', '+', '-', '@', '\t', '\r']) => format!(" {formula}"),
        text => text.to_owned(),
    });
    let mut writer = WriterBuilder::new()
        .terminator(Terminator::CRLF)
        .from_writer(Vec::new());
    writer
        .write_record(as_text)
        .expect("writing to memory cannot fail");
    let bytes = writer.into_inner().expect("writing to memory cannot fail");
    String::from_utf8(bytes).expect("the cells are text")
}

#[cfg(test)]
mod tests {
    use holdfast_fuzz::Random;

    use super::*;

    #[test]
    fn any_row_is_read_as_it_was_written_and_no_cell_is_a_formula() {
        let letters = ["a", ",", "\"", "\n", ";", "=", "@", "ü"];
        let mut random = Random::new(holdfast_fuzz::seed());
        for _ in 0..5_000 {
            let cells = [(); 3].map(|()| {
                String::from_iter(
                    (0..random.below(5)).map(|_| letters[random.below(letters.len())]),
                )
            });
            let written = format!("\n\n{}\nlast", row(&cells).trim_end_matches("\r\n"));
            let [read, last] = &rows(&written, ',')[..] else {
                panic!("{written:?}");
            };
            assert!(
                !read.cells.iter().any(|it| it.starts_with(['=', '@'])),
                "{written:?}"
            );
            assert_eq!(
                Vec::from_iter(read.cells.iter().map(|it| it.trim_start_matches(' '))),
                cells
            );
            assert_eq!((read.line, read.has_stray_quote), (3, false), "{written:?}");
            assert_eq!(last.line, written.lines().count(), "{written:?}");
        }
    }

    #[test]
    fn a_stray_quote_is_reported_but_inches_and_spaces_are_not() {
        for text in ["a,\"b\nc,d\n", "a,\"b\nc,\"d\n", "a,\"b\"c\n"] {
            assert!(rows(text, ',')[0].has_stray_quote, "{text}");
        }
        for (text, cells) in [("5\",b", ["5\"", "b"]), ("a,  \"b, c\" ", ["a", "b, c"])] {
            let [row] = &rows(text, ',')[..] else {
                panic!("{text}")
            };
            assert_eq!(
                (&row.cells[..], row.has_stray_quote),
                (&cells.map(str::to_owned)[..], false)
            );
        }
    }
}
