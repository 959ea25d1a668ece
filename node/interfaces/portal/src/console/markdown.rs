//! Parses the subset of Markdown that the runbooks use. The templates escape all text.
//!
//! `pulldown-cmark` would save nothing: turning its events into the console's elements and links takes as many lines.

use askama::Template;
use holdfast_mail::Sentence;
use holdfast_mail::sentence::Part;

use super::page::plain_words;
use crate::web::filters;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Block {
    Heading(String),
    Paragraph(Prose),
    Commands(String),
    List(Vec<Prose>),
    /// The head, and the rows.
    Table(Vec<Prose>, Vec<Vec<Prose>>),
}

/// Text with inline markup: code, bold, and links to runbooks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Template)]
#[template(path = "console/prose.html")]
pub(super) struct Prose {
    spans: Vec<Span>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Span {
    Text(String),
    Code(String),
    Strong(String),
    /// A time, or a period.
    Time(Sentence),
    /// The text, and the name of the runbook.
    Runbook(String, String),
}

impl Prose {
    /// Parses only code spans. The text can quote another server, which must not be able to insert a link.
    pub(super) fn with_commands(text: impl Into<Sentence>) -> Self {
        let mut prose = Self::default();
        for part in text.into().parts() {
            match part {
                Part::Text(text) => prose.add_text(&plain_words(text)),
                time => prose.spans.push(Span::Time(time.clone().into())),
            }
        }
        prose
    }

    fn add_text(&mut self, mut rest: &str) {
        while let Some((before, after)) = rest.split_once('`')
            && let Some((code, after)) = after.split_once('`')
        {
            self.spans
                .extend([Span::Text(before.to_owned()), Span::Code(code.to_owned())]);
            rest = after;
        }
        self.spans.push(Span::Text(rest.to_owned()));
    }

    fn read(text: &str) -> Self {
        let mut spans = Vec::new();
        let mut rest = text;
        while let Some(at) = rest.find(['`', '*', '[']) {
            let (before, marked) = rest.split_at(at);
            let unmarked = || (Span::Text(marked[..1].to_owned()), &marked[1..]);
            let (span, after) = parse_span(marked).unwrap_or_else(unmarked);
            spans.extend([Span::Text(before.to_owned()), span]);
            rest = after;
        }
        spans.push(Span::Text(rest.to_owned()));
        Self { spans }
    }
}

/// Parses the inline markup at the start of `text`, and returns it with the remaining text.
fn parse_span(text: &str) -> Option<(Span, &str)> {
    let between = |open: &str, close: &str| text.strip_prefix(open)?.split_once(close);
    if let Some((code, rest)) = between("`", "`") {
        return Some((Span::Code(code.to_owned()), rest));
    }
    if let Some((strong, rest)) = between("**", "**") {
        return Some((Span::Strong(strong.to_owned()), rest));
    }
    let (words, rest) = between("[", "]")?;
    let (target, rest) = rest.strip_prefix('(')?.split_once(')')?;
    let file = target.split('#').next().unwrap_or_default();
    let span = match file.strip_suffix(".md").filter(|name| !name.contains('/')) {
        Some(name) => Span::Runbook(words.to_owned(), name.to_owned()),
        // The console does not have the manual.
        None => Span::Text(format!("{words} ({})", file.trim_start_matches("../"))),
    };
    Some((span, rest))
}

/// The blocks of a page, without its title.
pub(super) fn blocks(text: &str) -> Vec<Block> {
    let parts = text.split("\n\n").map(|part| part.trim_matches('\n'));
    let parts = parts.filter(|part| !part.is_empty() && !part.starts_with("# "));
    parts.map(block).collect()
}

fn block(text: &str) -> Block {
    let prose = |text: &str| Prose::read(&Vec::from_iter(text.lines().map(str::trim)).join(" "));
    if let Some(heading) = text.strip_prefix("## ") {
        Block::Heading(heading.to_owned())
    } else if text.starts_with("    ") {
        let lines = text
            .lines()
            .map(|line| line.strip_prefix("    ").unwrap_or(line));
        Block::Commands(Vec::from_iter(lines).join("\n"))
    } else if let Some(items) = text.strip_prefix("- ") {
        Block::List(items.split("\n- ").map(prose).collect())
    } else if text.starts_with('|') {
        let cells = |row: &str| Vec::from_iter(row.trim_matches('|').split('|').map(prose));
        let mut rows = text.lines().filter(|row| !row.starts_with("|-")).map(cells);
        Block::Table(rows.next().unwrap_or_default(), rows.collect())
    } else {
        Block::Paragraph(prose(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_become_elements_and_all_else_stays_text() {
        let text = "**Only** `a <b>`, [full](HoldfastDiskFull.md), [why](../manual/guides/spam.md#x), 2 * [3]";
        assert_eq!(
            Prose::read(text).to_string(),
            "<strong>Only</strong> <code>a &#60;b&#62;</code>, <a href=\"/runbooks/HoldfastDiskFull\">full</a>, \
             why (manual/guides/spam.md), 2 * [3]"
        );
    }

    #[test]
    fn the_answer_of_a_server_makes_no_link_and_no_element() {
        let text = Prose::with_commands("550 [a](B.md) <i>\u{202e} `holdfast status` `");
        let expected = "550 [a](B.md) &#60;i&#62;  <code>holdfast status</code> `";
        assert_eq!(text.to_string(), expected);
    }

    #[test]
    fn a_time_gets_its_element_and_an_error_loses_its_number() {
        let text = Sentence::from("Refused (os error 111) since ") + holdfast_mail::Timestamp(0);
        let html = Prose::with_commands(text).to_string();
        assert!(html.starts_with("Refused since <time "), "{html}");
    }

    #[test]
    fn a_page_has_blocks() {
        let text = "# Title\n\n## Head\n\none\ntwo\n\n    a\n    b\n\n- c\n  d\n- e\n\n| f |\n|---|\n| g |\n";
        let expected = [
            Block::Heading("Head".to_owned()),
            Block::Paragraph(Prose::read("one two")),
            Block::Commands("a\nb".to_owned()),
            Block::List(vec![Prose::read("c d"), Prose::read("e")]),
            Block::Table(vec![Prose::read("f")], vec![vec![Prose::read("g")]]),
        ];
        assert_eq!(blocks(text), expected);
    }
}
