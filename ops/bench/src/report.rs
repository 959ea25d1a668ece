//! The figures of both, and their ratios.

use std::collections::BTreeMap;

pub(crate) const HOLDFAST: &str = "holdfast";
pub(crate) const BEFORE: &str = "before";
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
}

struct Row {
    what: String,
    better: Better,
    figures: BTreeMap<String, Vec<f64>>,
}

impl Row {
    fn median(&self, of: &str) -> f64 {
        let mut figures = self.figures.get(of).cloned().unwrap_or_default();
        figures.sort_by(f64::total_cmp);
        figures.get(figures.len() / 2).copied().unwrap_or(f64::NAN)
    }

    fn ratio(&self) -> f64 {
        self.ratio_to(POSTFIX)
    }

    /// How many times better Holdfast is: above 1 it wins.
    fn ratio_to(&self, other: &str) -> f64 {
        let ratio = self.median(HOLDFAST) / self.median(other);
        match self.better {
            Better::More => ratio,
            Better::Less => 1.0 / ratio,
        }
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

    /// A table in Markdown.
    pub(crate) fn table(&self) -> String {
        let width = self.rows.iter().map(|row| row.what.len()).max();
        let width = width.unwrap_or_default();
        let has_before = self.rows.iter().any(|row| row.figures.contains_key(BEFORE));
        let line = |what: &str, cells: [&str; 5]| {
            let shown = &cells[..if has_before { 5 } else { 3 }];
            let cells: Vec<_> = shown.iter().map(|cell| format!("{cell:>8}")).collect();
            format!("| {what:<width$} | {} |", cells.join(" | "))
        };
        let mut lines = vec![
            line(
                "median",
                ["Holdfast", "Postfix", "better", "before", "better"],
            ),
            line(&"-".repeat(width), ["-------:"; 5]),
        ];
        lines.extend(self.rows.iter().map(|row| {
            let [ours, theirs, before] = [HOLDFAST, POSTFIX, BEFORE].map(|of| row.median(of));
            let cells = [ours, theirs, row.ratio(), before, row.ratio_to(BEFORE)].map(cell);
            line(&row.what, cells.each_ref().map(String::as_str))
        }));
        lines.join("\n")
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
                    "holdfast": row.median(HOLDFAST),
                    "postfix": row.median(POSTFIX),
                    "times_better": row.ratio(),
                    "rounds": row.figures,
                })
            })
            .collect();
        serde_json::json!({"schema": "holdfast.bench/v1", "figures": rows}).to_string()
    }
}

/// Some steps measure Holdfast alone.
fn cell(figure: f64) -> String {
    match figure {
        100.0.. => format!("{figure:.0}"),
        10.0.. => format!("{figure:.1}"),
        _ if figure.is_nan() => String::new(),
        _ => format!("{figure:.2}"),
    }
}
