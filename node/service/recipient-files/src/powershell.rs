//! Detects exports that PowerShell has truncated. They look complete, and the missing aliases would get 550.

use crate::Unusable;
use crate::records::Record;
use crate::table::Titles;

/// The command that errors recommend. It prints each address of each recipient on a line of its own.
pub(crate) const EXPORT: &str = "Get-Recipient -ResultSize Unlimited | ForEach-Object { $_.EmailAddresses } | \
                                 ForEach-Object { \"$_\" } | Set-Content -Encoding UTF8 recipients.txt";

/// What `Export-Csv` writes instead of the addresses of an Exchange recipient.
const COLLECTION: &str = "Microsoft.Exchange.Data.ProxyAddressCollection";

/// Columns with several addresses, and how the name of a type begins that stands there instead.
const COLUMNS: [&str; 2] = ["emailaddresses", "proxyaddresses"];
const TYPES: [&str; 2] = ["System.", "Microsoft."];

/// What shows that a list is one of addresses.
const OF_ADDRESSES: [&str; 3] = ["@", "smtp:", "x500:"];

pub(crate) fn check(records: &[Record<'_>]) -> Result<(), Unusable> {
    if let Some(line) = with_type(records) {
        return Err(Unusable::TypeForAddresses { line });
    }
    match cut_short(records) {
        Some(line) => Err(Unusable::CutShort { line }),
        None => Ok(()),
    }
}

/// The first line that has the name of a type where addresses belong.
fn with_type(records: &[Record<'_>]) -> Option<usize> {
    let is_column = |word: &str| COLUMNS.contains(&word);
    let table = Titles::find(records, is_column).map(|titles| (titles.columns(is_column), titles));
    let is_type =
        |cell: &String| !cell.contains('@') && TYPES.iter().any(|begin| cell.starts_with(begin));
    let has_type = |row: &Record<'_>| {
        table.as_ref().is_some_and(|(columns, titles)| {
            let cells = titles.cells(row);
            columns.iter().any(|at| cells.get(*at).is_some_and(is_type))
        })
    };
    let mut rows = records.iter().filter(|row| !row.is_comment);
    let row = rows.find(|row| row.text.contains(COLLECTION) || has_type(row))?;
    Some(row.line)
}

/// The first line in which a list of addresses ends with dots: `{a, b, c, d...}`, or `{a, b...` in a narrow column.
/// A list goes on in lines that begin with a space.
fn cut_short(records: &[Record<'_>]) -> Option<usize> {
    // `Some` while a list in braces is open. The flag says whether that list has had an address.
    let mut open: Option<bool> = None;
    for record in records.iter().filter(|record| !record.is_comment) {
        if !record.text.starts_with(' ') {
            open = None;
        }
        for (at, part) in record.text.split('{').enumerate() {
            if at > 0 {
                // An object of JSON begins with a quote, or in the next line.
                open = part.starts_with(char::is_alphanumeric).then_some(false);
            }
            let Some(had_address) = open else { continue };
            let (inside, is_closed) = part
                .split_once('}')
                .map_or((part, false), |it| (it.0, true));
            // In Windows-1252, the ellipsis does not decode.
            let inside = inside
                .to_lowercase()
                .replace(['…', char::REPLACEMENT_CHARACTER], "...");
            let has_address = had_address || OF_ADDRESSES.iter().any(|it| inside.contains(it));
            if has_address && (inside.ends_with("...") || inside.contains("... ")) {
                return Some(record.line);
            }
            open = (!is_closed).then_some(has_address);
        }
    }
    None
}
