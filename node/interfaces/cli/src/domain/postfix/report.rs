//! The notes and problems that `domain from-postfix` prints on standard error.

use std::collections::BTreeSet;

/// Notes and problems in the order of their discovery, without duplicates.
#[derive(Default)]
pub(super) struct Report {
    notes: Vec<String>,
    problems: Vec<String>,
    seen: BTreeSet<String>,
}

impl Report {
    /// Adds a difference from Postfix by which no mail is lost or rejected.
    pub(super) fn note(&mut self, text: impl Into<String>) {
        let text = text.into();
        if self.seen.insert(text.clone()) {
            self.notes.push(text);
        }
    }

    /// Adds a difference by which mail that Postfix accepts may be rejected, or may not arrive.
    pub(super) fn problem(&mut self, text: impl Into<String>) {
        let text = text.into();
        if self.seen.insert(text.clone()) {
            self.problems.push(text);
        }
    }

    pub(super) fn problems(&self) -> usize {
        self.problems.len()
    }

    /// Problems are last, so that they stay on the screen.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let problems = self.problems.iter().map(|text| format!("problem: {text}"));
        self.notes.iter().cloned().chain(problems)
    }
}
