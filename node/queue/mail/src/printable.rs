//! Cleans text that comes from another machine. It is cleaned where it enters, because it leaves in many places:
//! terminals, pages, webhooks and mail.

/// Whether a character can act on a terminal, begin a line, or change the direction of the text around it.
pub fn controls(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{206f}')
}

/// The text on one line. Each character that [`controls`] names becomes a space.
pub fn plain(text: &str) -> String {
    text.replace(controls, " ")
}

/// Like [`controls`], for text that may have lines and tabs.
pub fn controls_more_than_spacing(c: char) -> bool {
    controls(c) && !matches!(c, '\t' | '\r' | '\n')
}
