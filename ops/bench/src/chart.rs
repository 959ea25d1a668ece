//! A bar chart of ratios, in SVG.

/// Pixels.
const LABEL_WIDTH: f64 = 400.0;
const BAR_WIDTH_MAX: f64 = 300.0;
const WIDTH: f64 = LABEL_WIDTH + BAR_WIDTH_MAX + 60.0;
const ROW_HEIGHT: f64 = 26.0;
const TOP: f64 = 64.0;

const TITLE: &str = "Messages a second: three Holdfast nodes, divided by one Postfix";

/// The labels are the benchmark's own, and have no markup.
pub(crate) fn draw(ratios: &[(&str, f64)]) -> String {
    let largest = ratios.iter().map(|(_, ratio)| *ratio).fold(1.0, f64::max);
    let unit = BAR_WIDTH_MAX / largest;
    let bottom = TOP + ROW_HEIGHT * ratios.len() as f64;
    let height = bottom + 12.0;
    let level = LABEL_WIDTH + unit;
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" font-family="sans-serif" font-size="13" role="img">"#
        ),
        format!("<title>{TITLE}</title>"),
        r#"<rect width="100%" height="100%" fill="white"/>"#.to_owned(),
        format!(r#"<text x="12" y="26" font-size="15" font-weight="bold">{TITLE}</text>"#),
    ];
    for (row, (label, ratio)) in ratios.iter().enumerate() {
        let y = TOP + ROW_HEIGHT * row as f64;
        let width = ratio * unit;
        let left = LABEL_WIDTH - 8.0;
        let right = LABEL_WIDTH + width.max(unit) + 6.0;
        let line = y + 14.0;
        lines.extend([
            format!(r#"<text x="{left}" y="{line}" text-anchor="end">{label}</text>"#),
            format!(r#"<rect x="{LABEL_WIDTH}" y="{y}" width="{width:.0}" height="18" fill="steelblue"/>"#),
            format!(r#"<text x="{right:.0}" y="{line}">{ratio:.1} ×</text>"#),
        ]);
    }
    let top = TOP - 6.0;
    let name = TOP - 10.0;
    lines.extend([
        format!(r#"<path d="M{level:.0} {top}V{bottom}" stroke="black" stroke-dasharray="3"/>"#),
        format!(r#"<text x="{level:.0}" y="{name}" text-anchor="middle">Postfix</text>"#),
        "</svg>\n".to_owned(),
    ]);
    lines.join("\n")
}
