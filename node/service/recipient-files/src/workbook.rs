//! Workbooks of Excel (`.xlsx`), as the text that each sheet has when it is saved as CSV.

use std::io::{Cursor, Read, Write};

use calamine::{Data, DataRef, Reader, Xlsx, XlsxError};
use quick_xml::events::Event;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipArchive, ZipWriter};

use crate::{FILE_BYTES_MAX, Unusable, csv};

/// Bytes of a workbook's parts once they are unpacked, without its pictures and styles.
pub(crate) const UNPACKED_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Sheets of a workbook. All of them may name the same large part.
pub(crate) const SHEETS_MAX: usize = 20;

/// Files in the archive.
const PARTS_MAX: usize = 10_000;

/// The most shared strings. Each takes memory, also an empty one.
const SHARED_TEXTS_MAX: usize = 2_000_000;

/// Defined names and links in one part. Each takes memory too.
const NAMES_MAX: usize = 200_000;

/// Elements that are open at a time.
const DEPTH_MAX: usize = 256;

/// Bytes of the attributes of a sheet or a link. calamine copies the target of a link for each sheet.
const LINK_BYTES_MAX: usize = 64 * 1024;

/// Bytes of the attributes of a cell. calamine reads the number of its style again for each value in the cell.
const CELL_ATTRIBUTES_BYTES_MAX: usize = 256;

/// Bytes of the text of a cell. Excel allows 32,767 characters.
const CELL_BYTES_MAX: usize = 1024 * 1024;

/// An archive that is something else, or damaged.
const NO_WORKBOOK: Unusable = Unusable::NotText("an archive, or a damaged workbook");

type Workbook = Xlsx<Cursor<Vec<u8>>>;

pub(crate) fn is_one(file: &[u8]) -> bool {
    file.starts_with(b"PK\x03\x04")
}

/// The sheets that are not empty. Each is CSV, with line numbers equal to row numbers.
pub(crate) fn sheets(file: &[u8]) -> Result<Vec<String>, Unusable> {
    if file.len() > FILE_BYTES_MAX {
        return Err(Unusable::TooLarge);
    }
    // An OpenDocument archive begins with its media type, uncompressed.
    if file
        .get(30..)
        .is_some_and(|it| it.starts_with(b"mimetypeapplication/vnd.oasis.opendocument"))
    {
        return Err(Unusable::NotText("in the format of OpenDocument"));
    }
    let mut workbook = Workbook::new(unpacked(file)?).map_err(|_| NO_WORKBOOK)?;
    let names = workbook.sheet_names();
    if names.is_empty() {
        return Err(NO_WORKBOOK);
    }
    let mut left = FILE_BYTES_MAX;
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
///
/// An invalid or oversized part is omitted too. The workbook is then refused only if calamine needs that part.
fn unpacked(file: &[u8]) -> Result<Cursor<Vec<u8>>, Unusable> {
    let mut archive = ZipArchive::new(Cursor::new(file)).map_err(|_| NO_WORKBOOK)?;
    if archive.len() > PARTS_MAX {
        return Err(NO_WORKBOOK);
    }
    let mut copy = ZipWriter::new(Cursor::new(Vec::new()));
    let stored = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    let mut left = UNPACKED_BYTES_MAX;
    for at in 0..archive.len() {
        let part = archive.by_index(at).map_err(|_| NO_WORKBOOK)?;
        let name = String::from_utf8_lossy(part.name_raw()).into_owned();
        if !is_needed(&name.to_lowercase()) {
            continue;
        }
        let mut xml = Vec::new();
        let read = part.take(left + 1).read_to_end(&mut xml);
        let bytes = read.map_err(|_| NO_WORKBOOK)? as u64;
        left = left.checked_sub(bytes).ok_or(Unusable::TooLargeUnpacked)?;
        if is_within_limits(&xml)? {
            copy.start_file(name, stored).map_err(|_| NO_WORKBOOK)?;
            copy.write_all(&xml).map_err(|_| NO_WORKBOOK)?;
        }
    }
    copy.finish().map_err(|_| NO_WORKBOOK)
}

fn is_needed(name: &str) -> bool {
    let is_xml = [".xml", ".rels"].iter().any(|end| name.ends_with(end));
    is_xml && !["style", "theme"].iter().any(|word| name.contains(word))
}

/// Whether the part is XML within the limits. The file chooses the role of a part, so each part has all limits.
/// This is calamine's parser with calamine's settings, so both see the same elements.
fn is_within_limits(xml: &[u8]) -> Result<bool, Unusable> {
    let mut reader = quick_xml::Reader::from_reader(xml);
    reader.config_mut().check_end_names = false;
    reader.config_mut().expand_empty_elements = true;
    let (mut sheets, mut texts, mut names, mut depth) = (0, 0, 0, 0_usize);
    loop {
        let element = match reader.read_event() {
            Ok(Event::Start(element)) => element,
            Ok(Event::End(_)) => {
                depth = depth.saturating_sub(1);
                continue;
            }
            Ok(Event::Eof) => return Ok(true),
            Ok(Event::DocType(_)) | Err(_) => return Ok(false),
            Ok(_) => continue,
        };
        let name = element.local_name().into_inner();
        depth += 1;
        sheets += usize::from(name == "sheet");
        texts += usize::from(name == "si");
        names += usize::from(matches!(name, "definedName" | "Relationship"));
        if sheets > SHEETS_MAX {
            return Err(Unusable::TooManySheets);
        }
        let bytes_max = match name {
            "sheet" | "Relationship" => LINK_BYTES_MAX,
            "c" => CELL_ATTRIBUTES_BYTES_MAX,
            _ => usize::MAX,
        };
        let is_long = element.attributes_raw().len() > bytes_max;
        if is_long || texts > SHARED_TEXTS_MAX || names > NAMES_MAX || depth > DEPTH_MAX {
            return Ok(false);
        }
    }
}

/// Writes a sheet as CSV. It is read cell by cell, because a whole range takes memory for every empty cell.
fn sheet(workbook: &mut Workbook, name: &str, bytes_max: usize) -> Result<String, Unusable> {
    let mut cells = match workbook.worksheet_cells_reader(name) {
        Ok(cells) => cells,
        // The sheet is a chart.
        Err(XlsxError::NotAWorksheet(_)) => return Ok(String::new()),
        Err(_) => return Err(NO_WORKBOOK),
    };
    let mut text = String::new();
    let mut last = (0, 0);
    while let Some(cell) = cells.next_cell().map_err(|_| NO_WORKBOOK)? {
        let value = as_text(cell.get_value())?;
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
        if text.len() > bytes_max {
            return Err(Unusable::TooLarge);
        }
    }
    Ok(text)
}

/// A cell as a CSV field on one line, quoted if necessary.
fn as_text(value: &DataRef<'_>) -> Result<String, Unusable> {
    let text = Data::from(value.clone()).to_string();
    if text.len() > CELL_BYTES_MAX {
        return Err(NO_WORKBOOK);
    }
    let text = text.replace(['\r', '\n', '\t'], " ");
    if text.contains([',', ';', '"']) {
        Ok(csv::quoted(&text))
    } else {
        Ok(text)
    }
}
