//! Converts HTML to plain text, with its paragraphs, lists, quotations and links.

use super::allowed::is_link;
use super::tokens::{Tag, Token, Tokens, unescaped};

/// Deeper quotations get no further mark.
const QUOTE_DEPTH_MAX: usize = 10;

/// Stops soon after `bytes_max`.
pub(crate) fn as_text(html: &str, bytes_max: usize) -> String {
    let mut writer = Writer::default();
    for token in Tokens(html) {
        match token {
            Token::Text(text) => writer.words(&unescaped(text)),
            Token::Start(tag) => writer.start(&tag),
            Token::End(name) => writer.end(&name),
            Token::StyleSheet(_) => {}
        }
        if writer.text.len() > bytes_max {
            break;
        }
    }
    writer.text
}

#[derive(Default)]
struct Writer {
    text: String,
    /// The line ends to write before the next word.
    line_ends: usize,
    has_gap: bool,
    quote_depth: usize,
    is_preformatted: bool,
    /// The target of the open link, and where its words begin.
    link: Option<(String, usize)>,
}

impl Writer {
    fn start(&mut self, tag: &Tag<'_>) {
        self.separate(&tag.name);
        match tag.name.as_str() {
            "br" => self.line_end(),
            "li" => self.words("- "),
            "pre" => self.is_preformatted = true,
            "blockquote" => self.quote_depth += 1,
            "img" => self.words(&unescaped(tag.get("alt").unwrap_or_default())),
            "a" => {
                let target = tag.get("href").map(unescaped).filter(|it| is_link(it));
                self.link = target.map(|target| (target, self.text.len()));
            }
            _ => {}
        }
    }

    fn end(&mut self, name: &str) {
        self.separate(name);
        match name {
            "pre" => self.is_preformatted = false,
            "blockquote" => self.quote_depth = self.quote_depth.saturating_sub(1),
            "a" => self.end_link(),
            _ => {}
        }
    }

    fn end_link(&mut self) {
        let Some((target, start)) = self.link.take() else {
            return;
        };
        let target = target
            .trim()
            .trim_start_matches("mailto:")
            .trim_start_matches("tel:");
        let words = self.text[start..].trim();
        if !words.is_empty() && words.trim_end_matches('/') != target.trim_end_matches('/') {
            self.words(&format!(" <{target}>"));
        }
    }

    fn separate(&mut self, element: &str) {
        let line_ends = match element {
            "p" | "h1" | "h2" | "h3" | "h4" | "h5" | "h6" | "blockquote" | "pre" | "hr" | "ul"
            | "ol" => 2,
            "div" | "table" | "tr" | "li" | "dt" | "dd" | "center" | "address" | "section"
            | "article" | "header" | "footer" | "caption" => 1,
            _ => 0,
        };
        self.line_ends = self.line_ends.max(line_ends);
        self.has_gap |= matches!(element, "td" | "th");
    }

    fn line_end(&mut self) {
        self.line_ends = (self.line_ends + 1).min(2);
    }

    fn words(&mut self, words: &str) {
        for c in words.chars() {
            match c {
                '\n' if self.is_preformatted => self.line_end(),
                // Newsletters fill their previews with these.
                '\u{200b}' | '\u{34f}' | '\u{ad}' | '\u{feff}' => {}
                _ if c.is_whitespace() && !self.is_preformatted => self.has_gap = true,
                _ => self.push(c),
            }
        }
    }

    fn push(&mut self, c: char) {
        if self.line_ends > 0 || self.text.is_empty() {
            let line_ends = if self.text.is_empty() {
                0
            } else {
                self.line_ends
            };
            self.text.extend(std::iter::repeat_n('\n', line_ends));
            self.text.extend(std::iter::repeat_n(
                '>',
                self.quote_depth.min(QUOTE_DEPTH_MAX),
            ));
            self.has_gap = self.quote_depth > 0;
        }
        self.text.extend(self.has_gap.then_some(' '));
        self.text.push(c);
        (self.line_ends, self.has_gap) = (0, false);
    }
}
