//! Splits a text into records: single lines, or CSV rows that span several lines.

use std::borrow::Cow;

use crate::Unusable;

/// Lines of a file that are not empty: five times as many as a domain may have recipients. Each costs some
/// hundred bytes of memory, however short it is.
pub(crate) const RECORDS_MAX: usize = 500_000;

/// The most continuation lines of a quoted cell. A quote that is not closed within them is an ordinary character.
const CELL_LINES_MAX: usize = 50;

/// A line, a row of a table whose cells have line ends, or an entry of a directory.
#[derive(Clone, Debug)]
pub(crate) struct Record<'a> {
    /// The number of its first line, counted from 1.
    pub(crate) line: usize,
    pub(crate) text: Cow<'a, str>,
    pub(crate) is_comment: bool,
    /// The text to show in reports instead of `text`, for example without a password.
    pub(crate) shown: Option<String>,
}

/// The lines of a text, with any line ends.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = &str> + Clone {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let Some(end) = text.find(['\n', '\r']) else {
            rest = None;
            return Some(text);
        };
        let length = if text[end..].starts_with("\r\n") {
            2
        } else {
            1
        };
        rest = Some(&text[end + length..]);
        Some(&text[..end])
    })
}

/// Splits a text into records. Skips empty lines, Markdown fences and Excel's `sep=` line.
pub(crate) fn parse(text: &str) -> Result<Vec<Record<'_>>, Unusable> {
    let has_semicolons = lines(text).any(|line| !line.starts_with(';') && line.contains(';'));
    let mut records: Vec<Record<'_>> = Vec::new();
    let mut lines = (1..).zip(lines(text));
    while let Some((number, line)) = lines.next() {
        let is_for_excel = records.is_empty() && line.to_ascii_lowercase().starts_with("sep=");
        if line.trim().is_empty() || line.trim_start().starts_with("```") || is_for_excel {
            continue;
        }
        let is_comment = is_comment(line, has_semicolons);
        let further = if is_comment {
            0
        } else {
            continuation_lines(line, lines.clone().map(|(_, line)| line))
        };
        let text = match further {
            0 if is_comment => Cow::Borrowed(line),
            0 => Cow::Borrowed(without_remark(line)),
            _ => {
                let further = lines.by_ref().take(further).map(|(_, line)| line);
                let all: Vec<&str> = std::iter::once(line).chain(further).collect();
                Cow::Owned(all.join("\n"))
            }
        };
        if records.len() == RECORDS_MAX {
            return Err(Unusable::TooLong);
        }
        records.push(Record {
            line: number,
            text,
            is_comment,
            shown: None,
        });
    }
    Ok(records)
}

/// The number of following lines in which a quoted cell of this line continues.
fn continuation_lines<'a>(line: &str, mut behind: impl Iterator<Item = &'a str>) -> usize {
    let is_odd = |line: &str| line.bytes().filter(|byte| *byte == b'"').count() % 2 == 1;
    if !is_odd(line) {
        return 0;
    }
    let end = behind.by_ref().take(CELL_LINES_MAX).position(is_odd);
    end.map_or(0, |end| end + 1)
}

fn is_comment(line: &str, has_semicolons: bool) -> bool {
    let line = line.trim_start();
    match line.strip_prefix('#') {
        // In `#1,Ann,…`, the `#` marks a row number and no comment.
        Some(rest) => !rest.split_once([',', ';', '\t']).is_some_and(|(first, _)| {
            !first.is_empty() && first.bytes().all(|b| b.is_ascii_digit())
        }),
        None => line.starts_with("//") || line.starts_with(';') && !has_semicolons,
    }
}

/// Removes a trailing ` # comment`, except in a table, where it is part of a cell.
fn without_remark(line: &str) -> &str {
    let remark = line.find(" #").or_else(|| line.find("\t#"));
    match remark.map(|at| &line[..at]) {
        Some(before) if !before.contains([',', ';', '"', '\t']) => before,
        _ => line,
    }
}
