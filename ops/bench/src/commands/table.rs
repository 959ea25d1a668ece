//! The costs of the cases at both sizes.

use std::time::Duration;

use super::CaseCost;

/// A shorter CPU time counts as this one, because the kernel reports it in steps of 10 ms.
const CPU_MIN: Duration = Duration::from_millis(50);

const HEAD: &str = "| growth | ms | 10 times | CPU, ms | 10 times | peak, MB | 10 times | case |\n\
                    |--:|--:|--:|--:|--:|--:|--:|---|";

fn growth(costs: &[CaseCost; 2]) -> f64 {
    let [usual, large] = costs.each_ref().map(|cost| cost.cpu.max(CPU_MIN));
    large.div_duration_f64(usual)
}

/// A table in Markdown. Each row has a case's title, and its costs at the usual and the large size.
pub(super) fn worst_first(mut rows: Vec<(&str, [CaseCost; 2])>) -> String {
    rows.sort_by(|(_, a), (_, b)| growth(b).total_cmp(&growth(a)));
    let lines = rows.iter().map(|(title, costs)| {
        let both = |cell: fn(&CaseCost) -> String| {
            costs
                .each_ref()
                .map(|it| format!("{:>6}", cell(it)))
                .join(" | ")
        };
        let wall = both(|cost| cost.wall.as_millis().to_string());
        let cpu = both(|cost| cost.cpu.as_millis().to_string());
        let peak = both(|cost| cost.peak_mb.map_or(String::new(), |mb| format!("{mb:.0}")));
        format!(
            "\n| {:5.1} | {wall} | {cpu} | {peak} | `{title}` |",
            growth(costs)
        )
    });
    HEAD.to_owned() + &String::from_iter(lines)
}
