//! Tables with a row of titles, and the names without a domain in them: `local_part,domain`, and Kerio's export.

pub mod csv;

use crate::columns::{self, Cell, Survey, title};
use crate::names::Bare;
use crate::records::Record;
use crate::wanted::Wanted;

/// The most rows before the row of titles.
const ABOVE_MAX: usize = 10;

/// Cells of a row that are looked at.
const COLUMNS_MAX: usize = 1_000;

/// How the titles of passwords begin.
const SECRETS: [&str; 4] = ["password", "passwd", "passwort", "crypt"];

pub(crate) struct Titles {
    /// The index of this row among the records.
    pub(crate) at: usize,
    separator: char,
    pub(crate) words: Vec<String>,
}

impl Titles {
    /// The first row that has several cells, no address, and one of the titles that `is_wanted`.
    pub(crate) fn find(records: &[Record<'_>], is_wanted: impl Fn(&str) -> bool) -> Option<Self> {
        let rows = records.iter().enumerate();
        let rows = rows.filter(|(_, record)| !record.is_comment);
        let mut rows = rows
            .take(ABOVE_MAX + 1)
            .take_while(|(_, record)| !record.text.contains('@'));
        rows.find_map(|(at, record)| {
            let separator = csv::separator_of(&record.text);
            let cells = cells(&record.text, separator);
            let words: Vec<String> = cells.iter().map(|cell| title(cell)).collect();
            let is_table = words.iter().filter(|word| !word.is_empty()).count() > 1;
            (is_table && words.iter().any(|word| is_wanted(word))).then_some(Self {
                at,
                separator,
                words,
            })
        })
    }

    pub(crate) fn columns(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<usize> {
        let places = 0..self.words.len();
        places.filter(|at| is_wanted(&self.words[*at])).collect()
    }

    pub(crate) fn cells(&self, row: &Record<'_>) -> Vec<String> {
        cells(&row.text, self.separator)
    }

    /// A row that ends before the column of domains, such as a sum, has an empty cell there.
    fn titled_cells(&self, row: &Record<'_>, of_domain: Option<usize>) -> Vec<Cell> {
        let texts = self.cells(row);
        let missing = of_domain
            .filter(|at| *at >= texts.len())
            .map(|at| (at, String::new()));
        let cells = texts
            .into_iter()
            .enumerate()
            .chain(missing)
            .map(|(at, text)| Cell {
                title: self.words.get(at).cloned().unwrap_or_default(),
                text,
            });
        cells.collect()
    }
}

/// The names in a table, by record; `None`: the file is no such table.
pub(crate) fn read(records: &[Record<'_>], wanted: Wanted<'_>) -> Option<Bare> {
    let titles = Titles::find(records, columns::is_known)?;
    let of_domain = titles.columns(columns::is_of_domain).first().copied();
    let rows = records.iter().enumerate().skip(titles.at + 1);
    let rows = rows.filter(|(_, row)| !row.is_comment);
    let mut survey = Survey::default();
    for (_, row) in rows.clone() {
        survey.add(&titles.titled_cells(row, of_domain), wanted);
    }
    let columns = Some(survey.columns()).filter(|it| !it.is_empty())?;
    let mut bare = Bare::new();
    for (at, row) in rows {
        let cells = titles.titled_cells(row, of_domain);
        bare.extend(
            columns
                .read(&cells, wanted)
                .into_iter()
                .map(|(_, named)| (at, named)),
        );
    }
    Some(bare)
}

/// Makes reports show each row only up to its password column.
pub(crate) fn hide_passwords(records: &mut [Record<'_>]) {
    let is_secret = |word: &str| SECRETS.iter().any(|secret| word.starts_with(secret));
    let Some(titles) = Titles::find(records, is_secret) else {
        return;
    };
    let Some(first) = titles.columns(is_secret).first().copied() else {
        return;
    };
    for row in &mut records[titles.at + 1..] {
        let mut cells = titles.cells(row);
        cells.truncate(first);
        cells.push("…".to_owned());
        row.shown = Some(cells.join(&titles.separator.to_string()));
    }
}

/// Splits a row into cells, without their quotes and the spaces around them.
fn cells(row: &str, separator: char) -> Vec<String> {
    let cells = csv::rows(row, separator)
        .into_iter()
        .flat_map(|it| it.cells);
    // Quotes around the whole text are left over from an earlier export.
    let bare = |cell: String| {
        let cell = cell.trim();
        cell.strip_circumfix('"', '"')
            .unwrap_or(cell)
            .trim()
            .to_owned()
    };
    cells.take(COLUMNS_MAX).map(bare).collect()
}
