//! Divides a table into pages.

use crate::page::{grouped, with_parameter};

pub(super) const PAGE_ROWS: usize = 25;

#[derive(Default)]
pub(super) struct Pager {
    /// The rows before this page.
    pub(super) skipped: usize,
    /// `26–50 of 400`. Empty: all rows are on this page.
    pub(super) range: String,
    pub(super) previous: Option<String>,
    pub(super) next: Option<String>,
}

/// The rows before the page `number`. The first page is 1.
pub(super) fn rows_before(number: usize) -> usize {
    number.saturating_sub(1).saturating_mul(PAGE_ROWS)
}

impl Pager {
    /// A `number` beyond the end selects the last page, since rows leave a filter while the page is open.
    pub(super) fn new(path: &str, number: usize, rows: usize) -> Self {
        if rows <= PAGE_ROWS {
            return Self::default();
        }
        let last = rows.div_ceil(PAGE_ROWS);
        let number = number.clamp(1, last);
        let skipped = rows_before(number);
        let link = |number: usize| with_parameter(path, "page", &number.to_string());
        let [from, to, all] =
            [skipped + 1, rows.min(skipped + PAGE_ROWS), rows].map(|it| grouped(it as u64));
        Self {
            skipped,
            range: format!("{from}–{to} of {all}"),
            previous: (number > 1).then(|| link(number - 1)),
            next: (number < last).then(|| link(number + 1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_keep_the_filter_and_end_with_the_last_row() {
        for (number, rows, range, previous, next) in [
            (3, 0, "", None, None),
            (1, 25, "", None, None),
            (0, 26, "1–25 of 26", None, Some("/?q=a&page=2")),
            (2, 50, "26–50 of 50", Some("/?q=a&page=1"), None),
            (usize::MAX, 51, "51–51 of 51", Some("/?q=a&page=2"), None),
        ] {
            let pager = Pager::new("/?q=a", number, rows);
            assert_eq!(pager.range, range);
            assert_eq!(pager.previous.as_deref(), previous);
            assert_eq!(pager.next.as_deref(), next);
        }
    }
}
