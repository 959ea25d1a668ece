//! What the operator reads beside the file.

use std::collections::BTreeSet;

/// Sentences in their order, each once.
#[derive(Default)]
pub(super) struct Report {
    notes: Vec<String>,
    problems: Vec<String>,
    seen: BTreeSet<String>,
}

impl Report {
    /// The nodes do something otherwise than Postfix, but take all its mail.
    pub(super) fn note(&mut self, text: impl Into<String>) {
        let text = text.into();
        if self.seen.insert(text.clone()) {
            self.notes.push(text);
        }
    }

    /// With the file as it is, mail that Postfix accepts may be refused, or may not arrive.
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
