//! The figures of both, and their ratios.

use std::collections::BTreeMap;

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

    /// How many times better Holdfast is: above 1 it wins.
    fn ratio(&self) -> f64 {
        let ratio = self.median("holdfast") / self.median("postfix");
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

    pub(crate) fn table(&self) -> String {
        let width = self.rows.iter().map(|row| row.what.len()).max();
        let width = width.unwrap_or_default();
        let mut lines = vec![format!(
            "{:<width$} {:>10} {:>10} {:>8}",
            "median", "holdfast", "postfix", "better"
        )];
        lines.extend(self.rows.iter().map(|row| {
            let [ours, theirs] = ["holdfast", "postfix"].map(|of| cell(row.median(of), ""));
            let ratio = cell(row.ratio(), "x");
            format!("{:<width$} {ours:>10} {theirs:>10} {ratio:>8}", row.what)
        }));
        lines.join("\n")
    }

    pub(crate) fn json(&self) -> String {
        let rows: Vec<_> = self
            .rows
            .iter()
            .map(|row| {
                serde_json::json!({
                    "what": row.what,
                    "holdfast": row.median("holdfast"),
                    "postfix": row.median("postfix"),
                    "times_better": row.ratio(),
                    "rounds": row.figures,
                })
            })
            .collect();
        serde_json::json!({"schema": "holdfast.bench/v1", "figures": rows}).to_string()
    }
}

/// Some steps measure Holdfast alone.
fn cell(figure: f64, unit: &str) -> String {
    match figure.is_nan() {
        true => "-".to_owned(),
        false => format!("{figure:.2}{unit}"),
    }
}
