//! Workbooks of Excel, made here part by part.

use std::io::{Cursor, Write};

use holdfast_fuzz::Random;
use holdfast_mail::Domain;
use holdfast_recipient_files::{RecipientFile, Unusable, Why, read, texts};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

const KINDS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";

fn link(id: usize, kind: &str, target: &str) -> String {
    format!(r#"<Relationship Id="r{id}" Type="{KINDS}/{kind}" Target="{target}"/>"#)
}

/// The parts of a workbook whose sheets have these rows, and whose cells share these texts.
fn parts(sheets: &[&str], shared: &[&str]) -> Vec<(String, String)> {
    let mut parts = Vec::new();
    let mut names = String::new();
    let mut links = String::new();
    for (at, rows) in sheets.iter().enumerate() {
        let name = format!("worksheets/sheet{at}.xml");
        names.push_str(&format!(r#"<sheet name="S{at}" r:id="r{at}"/>"#));
        links.push_str(&link(at, "worksheet", &name));
        let sheet = format!("<worksheet><sheetData>{rows}</sheetData></worksheet>");
        parts.push((format!("xl/{name}"), sheet));
    }
    let shared = shared.iter().map(|it| format!("<si><t>{it}</t></si>"));
    let shared: String = shared.collect();
    let related = |links: &str| format!("<Relationships>{links}</Relationships>");
    let book = format!(r#"<workbook xmlns:r="{KINDS}"><sheets>{names}</sheets></workbook>"#);
    let root = link(0, "officeDocument", "xl/workbook.xml");
    let others = [
        ("_rels/.rels", related(&root)),
        ("xl/_rels/workbook.xml.rels", related(&links)),
        ("xl/workbook.xml", book),
        ("xl/sharedStrings.xml", format!("<sst>{shared}</sst>")),
    ];
    parts.extend(others.map(|(name, text)| (name.to_owned(), text)));
    parts
}

fn packed(parts: &[(String, impl AsRef<[u8]>)]) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default()
        .compression_method(CompressionMethod::Deflated)
        .compression_level(Some(1));
    for (name, bytes) in parts {
        archive.start_file(name, options).unwrap();
        archive.write_all(bytes.as_ref()).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

fn workbook(sheets: &[&str], shared: &[&str]) -> Vec<u8> {
    packed(&parts(sheets, shared))
}

/// Rows from `A1=text|B1=text`.
fn cells(cells: &str) -> String {
    let cells = cells.split('|').map(|cell| {
        let (place, text) = cell.split_once('=').unwrap();
        format!(r#"<row><c r="{place}" s="1" t="inlineStr"><is><t>{text}</t></is></c></row>"#)
    });
    cells.collect()
}

fn found(file: &[u8]) -> Result<RecipientFile, Unusable> {
    read(file, &Domain::parse("shop.example").unwrap())
}

fn names(file: &[u8]) -> String {
    Vec::from_iter(found(file).unwrap().names).join(" ")
}

#[test]
fn every_sheet_is_read_and_a_line_is_a_row() {
    let users =
        cells("B3=Name|C3=Email|B4=Berg, \"A\"|C4=anna@shop.example\na@shop.example|B7=Sum");
    let aliases = cells("A1=local_part|C1=domain|A2=info|C2=shop.example");
    let file = workbook(&[&users, "", &aliases], &[]);
    assert_eq!(names(&file), "a anna info");
    let left_out = found(&workbook(&[&users], &[])).unwrap().left_out;
    let lines = left_out.iter().map(|(why, it)| (why, it.numbers.clone()));
    let expected = [(Why::NoAddress, vec![3]), (Why::NameOnly, vec![7])];
    assert_eq!(Vec::from_iter(lines), expected);
    assert!(texts(&file).unwrap().len() > 1);
    assert_eq!(
        texts(&workbook(&["", &aliases], &[])).unwrap().concat(),
        "local_part,,domain\ninfo,,shop.example"
    );
}

#[test]
fn shared_texts_numbers_and_results_of_formulas_are_names() {
    let rows = r#"<row><c t="s"><v>0</v></c></row><row><c t="s"><v>1</v></c></row><row><c><v>4711</v></c></row>
        <row><c t="str"><f>LOWER(B4)</f><v>bob</v></c></row>"#;
    let file = workbook(&[rows], &["Username", "r&amp;d"]);
    assert_eq!(names(&file), "4711 bob r&d");
}

#[test]
fn a_text_in_cdata_is_a_name_in_every_kind_of_cell() {
    let rows = r#"<row><c t="str"><v><![CDATA[anna@shop.example]]></v></c></row>
        <row><c t="inlineStr"><is><t><![CDATA[bob@shop.example]]></t></is></c></row>
        <row><c t="s"><v>0</v></c></row>"#;
    let file = workbook(&[rows], &["<![CDATA[r&d@shop.example]]>"]);
    assert_eq!(names(&file), "anna bob r&d");
}

#[test]
fn an_export_that_is_cut_short_is_refused_in_a_workbook_too() {
    let rows = cells("A1=EmailAddresses|A2={SMTP:anna@shop.example, smtp:a@shop.example...}");
    let refused = found(&workbook(&[&rows], &[]));
    assert_eq!(refused, Err(Unusable::CutShort { line: 2 }));
}

#[test]
fn a_small_file_cannot_take_much_memory() {
    let corners = cells("A1=anna@shop.example|XFD1048576=bob@shop.example");
    assert_eq!(names(&workbook(&[&corners], &[])), "anna bob");
    let spaces = " ".repeat(33 << 20);
    let refused = found(&workbook(&[&spaces, &spaces], &[])).unwrap_err();
    assert!(refused.to_string().contains("64 MiB once it is unpacked"));
    let again = r#"<row><c t="s"><v>0</v></c></row>"#.repeat(100_000);
    let refused = found(&workbook(&[&again], &[&"a".repeat(1 << 20)]));
    assert_eq!(refused, Err(Unusable::TooLarge));
    let refused = found(&workbook(&[""; 21], &[]));
    assert_eq!(refused, Err(Unusable::TooManySheets));
    // Styles are not read at all.
    let mut parts = parts(&[&cells("A1=anna")], &[]);
    parts.push(("xl/Styles.xml".to_owned(), "<styleSheet><fonts".to_owned()));
    assert_eq!(names(&packed(&parts)), "anna");
}

/// A workbook that has `anna` as a shared text, with `added` before `place`.
fn with_added(added: &str, place: &str) -> Vec<u8> {
    let mut parts = parts(&[r#"<row><c t="s"><v>0</v></c></row>"#], &["anna"]);
    for (_, text) in &mut parts {
        *text = text.replace(place, &format!("{added}{place}"));
    }
    packed(&parts)
}

#[test]
fn sheets_are_counted_before_the_workbook_is_opened() {
    // These sheets have no link, so calamine would call the workbook damaged.
    for (sheet, part) in [
        ("<sheet/>", "workbook.xml"),
        ("<x:sheet\n></x:sheet>", "Other.RELS"),
    ] {
        let root = link(0, "officeDocument", part);
        let root = format!("<Relationships>{root}</Relationships>");
        let book = format!("\u{feff}<workbook>{}</workbook>", sheet.repeat(21));
        let file = packed(&[
            ("_rels/.rels".to_owned(), root),
            (format!("_rels/{part}.rels"), "<Relationships/>".to_owned()),
            (part.to_owned(), book),
        ]);
        assert_eq!(found(&file), Err(Unusable::TooManySheets), "{part}");
    }
}

#[test]
fn what_the_reader_would_multiply_has_a_limit() {
    let long_link = link(9, "worksheet", &"x".repeat(64 << 10));
    let defined_names = r#"<definedName name=""/>"#.repeat(200_001);
    for (added, place) in [
        (long_link, "</Relationships>"),
        ("<Relationship/>".repeat(200_000), "</Relationships>"),
        (defined_names, "</workbook>"),
        ("<si/>".repeat(2_000_000), "</sst>"),
        ("<a>".repeat(256), "</sheetData>"),
        (format!(r#"<c s="{}"/>"#, "0".repeat(256)), "</row>"),
        ("a".repeat(1 << 20), "</t>"),
        ("<!DOCTYPE sst>".to_owned(), "<sst>"),
    ] {
        assert_eq!(names(&with_added("", place)), "anna");
        let refused = found(&with_added(&added, place));
        assert!(matches!(refused, Err(Unusable::NotText(_))), "{added:.30}");
    }
}

#[test]
fn a_part_that_is_not_read_may_be_anything() {
    let parts = parts(&[&cells("A1=anna")], &[]).into_iter();
    let mut parts = Vec::from_iter(parts.map(|(name, text)| (name, text.into_bytes())));
    let links = link(0, "hyperlink", &"x".repeat(64 << 10)).into_bytes();
    let utf16 = b"\xff\xfe<\0\xe4\0/\0>\0".to_vec();
    parts.push(("xl/worksheets/_rels/sheet0.xml.rels".to_owned(), links));
    parts.push(("customXml/item1.xml".to_owned(), utf16));
    assert_eq!(names(&packed(&parts)), "anna");
}

#[test]
fn other_archives_and_empty_workbooks_are_refused() {
    let archive = packed(&[("users.csv".to_owned(), "anna@shop.example")]);
    assert!(matches!(found(&archive), Err(Unusable::NotText(_))));
    assert_eq!(found(&workbook(&[""], &[])), Err(Unusable::Empty));
}

#[test]
fn damaged_workbooks_are_read_or_refused() {
    let rows = cells("A1=Email|A2=anna@shop.example") + r#"<row r="3"><c t="s"><v>0</v></c></row>"#;
    let parts = parts(&[&rows], &["bob@shop.example"]);
    let whole = packed(&parts);
    let words: [&[u8]; 6] = [
        b"<",
        b"\"",
        b"99999999999",
        b"</c>",
        b"&#0;",
        b"<row r=\"0\">",
    ];
    for seed in 0..2_000 {
        let mut random = Random::new(seed);
        let _any = found(&random.mutated(&whole, &[], &words));
        let damaged = random.below(parts.len());
        let parts = parts.iter().enumerate().map(|(at, (name, text))| {
            let bytes = if at == damaged {
                random.mutated(text.as_bytes(), &[], &words)
            } else {
                text.clone().into_bytes()
            };
            (name.clone(), bytes)
        });
        let _any = found(&packed(&Vec::from_iter(parts)));
    }
}
