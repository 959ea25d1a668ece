//! The figures of both, and their ratios.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) const HOLDFAST: &str = "holdfast";
pub(crate) const BEFORE: &str = "before";
pub(crate) const ONE_NODE: &str = "one-node";
pub(crate) const POSTFIX: &str = "postfix";

/// Which way a figure is good.
#[derive(Clone, Copy)]
pub(crate) enum Better {
    More,
    Less,
}

#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<Row>,
    notes: BTreeSet<String>,
}

struct Row {
    what: String,
    better: Better,
    figures: BTreeMap<String, Vec<f64>>,
}

/// One figure of each round, sorted. Empty if a server was not measured.
struct Rounds(Vec<f64>);

impl Rounds {
    fn new(figures: impl Iterator<Item = f64>) -> Self {
        let mut figures: Vec<_> = figures.filter(|figure| !figure.is_nan()).collect();
        figures.sort_by(f64::total_cmp);
        Self(figures)
    }

    fn median(&self) -> f64 {
        match self.0.len() {
            0 => f64::NAN,
            count => self.0[(count - 1) / 2].midpoint(self.0[count / 2]),
        }
    }

    fn cell(&self) -> String {
        match self.0[..] {
            [] => String::new(),
            [only] => rounded(only),
            [least, .., most] => {
                let [median, least, most] = [self.median(), least, most].map(rounded);
                format!("{median} ({least} to {most})")
            }
        }
    }
}

impl Row {
    fn figures(&self, of: &str) -> impl Iterator<Item = f64> {
        self.figures.get(of).into_iter().flatten().copied()
    }

    fn rounds(&self, of: &str) -> Rounds {
        Rounds::new(self.figures(of))
    }

    fn ratio(&self) -> f64 {
        self.ratios(HOLDFAST, POSTFIX).median()
    }

    /// How many times better a server is than the other: above 1 it wins. Each ratio is within one round, because the
    /// machine's speed drifts.
    fn ratios(&self, of: &str, other: &str) -> Rounds {
        let pairs = self.figures(of).zip(self.figures(other));
        Rounds::new(pairs.map(|(ours, theirs)| match self.better {
            Better::More => ours / theirs,
            Better::Less => theirs / ours,
        }))
    }
}

impl Report {
    pub(crate) fn add(&mut self, what: &str, better: Better, of: &str, figure: f64) {
        eprintln!("  {of}: {what}: {figure:.2}");
        let at = self.rows.iter().position(|row| row.what == what);
        let at = at.unwrap_or_else(|| {
            self.rows.push(Row {
                what: what.into(),
                better,
                figures: BTreeMap::new(),
            });
            self.rows.len() - 1
        });
        self.rows[at]
            .figures
            .entry(of.into())
            .or_default()
            .push(figure);
    }

    /// Records which congestion control a version has had between its nodes.
    pub(crate) fn note(&mut self, of: &str, place: &str, algorithm: String) {
        self.notes.insert(format!("TCP {place}, {of}: {algorithm}"));
    }

    /// Adds a table that has columns of its own.
    pub(crate) fn append(&mut self, table: String) {
        self.notes.insert(table);
    }

    /// A table in Markdown, and the notes.
    pub(crate) fn table(&self) -> String {
        let mut columns = vec![
            self.column("median (range)", |row| row.what.clone()),
            self.column("Holdfast", |row| row.rounds(HOLDFAST).cell()),
        ];
        let has = |server: &str| self.rows.iter().any(|row| row.figures.contains_key(server));
        for (server, title, comparison, (of, other)) in [
            (POSTFIX, "Postfix", "better", (HOLDFAST, POSTFIX)),
            (
                ONE_NODE,
                "one node",
                "one node is better",
                (ONE_NODE, POSTFIX),
            ),
            (BEFORE, "before", "better than before", (HOLDFAST, BEFORE)),
        ] {
            if has(server) {
                columns.push(self.column(title, |row| row.rounds(server).cell()));
            }
            if has(of) && has(other) {
                columns.push(self.column(comparison, |row| row.ratios(of, other).cell()));
            }
        }
        let line = |at: usize| {
            let cells: Vec<_> = columns.iter().map(|column| column[at].as_str()).collect();
            format!("| {} |", cells.join(" | "))
        };
        let height = if self.rows.is_empty() {
            0
        } else {
            columns[0].len()
        };
        let mut lines: Vec<_> = (0..height).map(line).collect();
        lines.extend(self.notes.iter().map(|note| format!("\n{note}")));
        lines.join("\n")
    }

    /// The title, the rule below it, and a cell for each row, all of one width.
    fn column(&self, title: &str, cell: impl Fn(&Row) -> String) -> Vec<String> {
        let mut cells = vec![title.to_owned()];
        cells.extend(self.rows.iter().map(cell));
        let width = cells.iter().map(String::len).max().unwrap_or_default();
        cells.insert(1, "-".repeat(width));
        cells.iter().map(|cell| format!("{cell:width$}")).collect()
    }

    /// Each rate that both have, and its ratio.
    pub(crate) fn rates(&self) -> Vec<(&str, f64)> {
        let rows = self.rows.iter().filter(|row| row.ratio().is_finite());
        let rates = rows.filter_map(|row| Some((row.what.strip_suffix(", 1/s")?, row.ratio())));
        rates.collect()
    }

    pub(crate) fn json(&self) -> String {
        let rows: Vec<_> = self
            .rows
            .iter()
            .map(|row| {
                serde_json::json!({
                    "what": row.what,
                    "holdfast": row.rounds(HOLDFAST).median(),
                    "postfix": row.rounds(POSTFIX).median(),
                    "times_better": row.ratio(),
                    "rounds": row.figures,
                })
            })
            .collect();
        serde_json::json!({"schema": "holdfast.bench/v1", "figures": rows, "notes": self.notes})
            .to_string()
    }
}

fn rounded(figure: f64) -> String {
    match figure {
        100.0.. => format!("{figure:.0}"),
        10.0.. => format!("{figure:.1}"),
        ..0.1 => format!("{figure:.3}"),
        _ => format!("{figure:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_compares_the_figures_of_one_round() {
        let mut report = Report::default();
        for (ours, before) in [(1.0, 3.0), (4.0, 8.0), (2.0, 1.0)] {
            report.add("CPU", Better::Less, HOLDFAST, ours);
            report.add("CPU", Better::Less, BEFORE, before);
        }
        let cells = "| 2.00 (1.00 to 4.00) | 3.00 (1.00 to 8.00) | 2.00 (0.50 to 3.00) |";
        assert!(report.table().ends_with(cells), "{}", report.table());
    }

    #[test]
    fn the_median_of_two_rounds_is_between_them() {
        assert_eq!(Rounds::new([7.0, 2.0].into_iter()).median(), 4.5);
    }

    #[test]
    fn one_node_is_compared_with_postfix() {
        let mut report = Report::default();
        for (server, rate) in [(HOLDFAST, 4.0), (POSTFIX, 2.0), (ONE_NODE, 6.0)] {
            report.add("rate", Better::More, server, rate);
        }
        let table = report.table().replace(' ', "");
        assert!(table.ends_with("|4.00|2.00|2.00|6.00|3.00|"), "{table}");
    }
}
