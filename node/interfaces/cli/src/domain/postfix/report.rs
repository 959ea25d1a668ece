//! The notes and problems that `domain from-postfix` prints on standard error.

use std::collections::BTreeMap;

use holdfast_mail::Domain;

use crate::domain::recipients::some;

/// Notes and problems in the order of their discovery, without duplicates.
#[derive(Default)]
pub(super) struct Report {
    lines: Vec<Line>,
    /// The index in `lines` of each text.
    seen: BTreeMap<String, usize>,
}

pub(super) struct Line {
    text: String,
    is_problem: bool,
    domains: Vec<String>,
}

impl Line {
    /// Names a domain before the text. Domains with the same text share one line.
    pub(super) fn about(&mut self, domain: &Domain) {
        self.domains.push(domain.to_unicode().to_string());
    }
}

impl Report {
    /// Adds a difference from Postfix by which no mail is lost or rejected.
    pub(super) fn note(&mut self, text: impl Into<String>) -> &mut Line {
        self.add(text.into(), false)
    }

    /// Adds a difference by which mail that Postfix accepts may be rejected, or may not arrive.
    pub(super) fn problem(&mut self, text: impl Into<String>) -> &mut Line {
        self.add(text.into(), true)
    }

    pub(super) fn add(&mut self, text: String, is_problem: bool) -> &mut Line {
        let at = *self.seen.entry(text.clone()).or_insert(self.lines.len());
        if at == self.lines.len() {
            self.lines.push(Line {
                text,
                is_problem,
                domains: Vec::new(),
            });
        }
        &mut self.lines[at]
    }

    pub(super) fn problems(&self) -> usize {
        self.lines.iter().filter(|line| line.is_problem).count()
    }

    /// Problems are last, so that they stay on the screen.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let mut lines: Vec<&Line> = self.lines.iter().collect();
        lines.sort_by_key(|line| line.is_problem);
        lines.into_iter().map(|line| {
            let kind = if line.is_problem { "problem: " } else { "" };
            let colon = if line.domains.is_empty() { "" } else { ": " };
            format!("{kind}{}{colon}{}", some(&line.domains), line.text)
        })
    }
}
