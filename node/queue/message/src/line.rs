//! Makes untrusted text safe to show.

/// The text on one line, without control characters and bidirectional overrides.
pub fn shown(text: &str) -> String {
    let is_gap = |c: char| c == ' ' || c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
    let mut line = String::with_capacity(text.len());
    let mut has_gap = false;
    for c in text.chars().filter(|c| !is_invisible(*c)) {
        if is_gap(c) || (line.is_empty() && c.is_whitespace()) {
            has_gap = !line.is_empty();
            continue;
        }
        if std::mem::take(&mut has_gap) {
            line.push(' ');
        }
        line.push(c);
    }
    line.truncate(line.trim_end().len());
    line
}

/// Bidirectional controls and zero-width spaces. The joiners stay: Persian and emoji need them.
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}'
        | '\u{2066}'..='\u{206f}' | '\u{feff}')
}

/// The text with `\n` between its lines, and no other control characters except tabs.
pub(crate) fn lines(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    text.replace(|c: char| c.is_control() && c != '\n' && c != '\t', "")
}

/// Truncates the text to at most `bytes`, at a character boundary.
pub(crate) fn cut(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}
