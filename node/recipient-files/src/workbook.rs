//! Workbooks of Excel (`.xlsx`), as the text that each sheet has when it is saved as CSV.

use std::io::{self, Cursor, Read};

use calamine::{Data, DataRef, Reader, Xlsx, XlsxError};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipArchive, ZipWriter};

use crate::{FILE_OCTETS_MAX, Unusable};

/// Octets of a workbook's parts once they are unpacked, without its pictures and styles.
pub(crate) const UNPACKED_OCTETS_MAX: u64 = 64 * 1024 * 1024;

/// Sheets of a workbook. All of them may name the same large part.
pub(crate) const SHEETS_MAX: usize = 20;

/// Files in the archive.
const PARTS_MAX: usize = 10_000;

/// An archive that is something else, or damaged.
const NO_WORKBOOK: Unusable = Unusable::NotText("an archive, or a damaged workbook");

type Workbook = Xlsx<Cursor<Vec<u8>>>;

pub(crate) fn is_one(file: &[u8]) -> bool {
    file.starts_with(b"PK\x03\x04")
}

/// The sheets that are not empty. A line has the number of its row.
pub(crate) fn sheets(file: &[u8]) -> Result<Vec<String>, Unusable> {
    if file.len() > FILE_OCTETS_MAX {
        return Err(Unusable::TooLarge);
    }
    let mut workbook = Workbook::new(unpacked(file)?).map_err(|_| NO_WORKBOOK)?;
    let names = workbook.sheet_names();
    if names.len() > SHEETS_MAX {
        return Err(Unusable::TooManySheets);
    }
    let mut left = FILE_OCTETS_MAX;
    let mut sheets = Vec::new();
    for name in names {
        let text = sheet(&mut workbook, &name, left)?;
        left -= text.len();
        sheets.extend((!text.is_empty()).then_some(text));
    }
    if sheets.is_empty() {
        Err(Unusable::Empty)
    } else {
        Ok(sheets)
    }
}

/// The same archive without compression, so that its size is known before it is read. The sizes that an archive
/// states may be wrong. Styles stay out: the reader copies a font for each style that names it.
fn unpacked(file: &[u8]) -> Result<Cursor<Vec<u8>>, Unusable> {
    let mut archive = ZipArchive::new(Cursor::new(file)).map_err(|_| NO_WORKBOOK)?;
    if archive.len() > PARTS_MAX {
        return Err(NO_WORKBOOK);
    }
    let mut copy = ZipWriter::new(Cursor::new(Vec::new()));
    let stored = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    let mut left = UNPACKED_OCTETS_MAX;
    for at in 0..archive.len() {
        let part = archive.by_index(at).map_err(|_| NO_WORKBOOK)?;
        let name = String::from_utf8_lossy(part.name_raw()).into_owned();
        if !is_needed(&name.to_lowercase()) {
            continue;
        }
        copy.start_file(name, stored).map_err(|_| NO_WORKBOOK)?;
        let octets = io::copy(&mut part.take(left + 1), &mut copy).map_err(|_| NO_WORKBOOK)?;
        left = left.checked_sub(octets).ok_or(Unusable::TooLargeUnpacked)?;
    }
    copy.finish().map_err(|_| NO_WORKBOOK)
}

fn is_needed(name: &str) -> bool {
    let is_xml = [".xml", ".rels"].iter().any(|end| name.ends_with(end));
    is_xml && !["style", "theme"].iter().any(|word| name.contains(word))
}

/// Cell by cell: as a whole, a sheet takes memory for every empty cell between its corners.
fn sheet(workbook: &mut Workbook, name: &str, octets_max: usize) -> Result<String, Unusable> {
    let mut cells = match workbook.worksheet_cells_reader(name) {
        Ok(cells) => cells,
        // A chart.
        Err(XlsxError::NotAWorksheet(_)) => return Ok(String::new()),
        Err(_) => return Err(NO_WORKBOOK),
    };
    let mut text = String::new();
    let mut last = (0, 0);
    while let Some(cell) = cells.next_cell().map_err(|_| NO_WORKBOOK)? {
        let value = as_text(cell.get_value());
        if value.is_empty() {
            continue;
        }
        let (row, column) = cell.get_position();
        // A cell that is out of order begins a line.
        let (lines, commas) = if row == last.0 && (column > last.1 || text.is_empty()) {
            (0, column - last.1)
        } else {
            (row.saturating_sub(last.0).max(1), column)
        };
        text.extend((0..lines).map(|_| '\n'));
        text.extend((0..commas).map(|_| ','));
        text.push_str(&value);
        last = (row, column);
        if text.len() > octets_max {
            return Err(Unusable::TooLarge);
        }
    }
    Ok(text)
}

/// In one line, and in quotes if it needs them.
fn as_text(value: &DataRef<'_>) -> String {
    let text = Data::from(value.clone()).to_string();
    let text = text.replace(['\r', '\n', '\t'], " ");
    if text.contains([',', ';', '"']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}
