//! Compares a list of recipients with a change to it, before the change is made.

use std::collections::BTreeSet;

/// A new list of names, compared with the current one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    pub added: Vec<String>,
    pub removed: Vec<String>,
    /// Names that stay on the list.
    pub kept: usize,
}

impl Difference {
    /// `clear`: of the old list, only what is in `add` stays. What is to be added is never removed.
    pub fn between(
        listed: &BTreeSet<String>,
        add: &BTreeSet<String>,
        remove: &BTreeSet<String>,
        clear: bool,
    ) -> Self {
        let goes = |name: &&String| !add.contains(*name) && (clear || remove.contains(*name));
        let removed: Vec<String> = listed.iter().filter(goes).cloned().collect();
        Self {
            added: add.difference(listed).cloned().collect(),
            kept: listed.len() - removed.len(),
            removed,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_told_by_what_it_does_and_not_by_what_was_asked() {
        let names = |names: &str| -> BTreeSet<String> {
            names.split_whitespace().map(str::to_owned).collect()
        };
        for (add, remove, clear, added, removed, kept) in [
            ("bob zoe", "", false, "zoe", "", 2),
            ("bob zoe", "", true, "zoe", "ann", 1),
            ("zoe", "ann zoe nobody", false, "zoe", "ann", 1),
            ("ann bob", "ann", true, "", "", 2),
        ] {
            let difference =
                Difference::between(&names("ann bob"), &names(add), &names(remove), clear);
            let reported = (difference.added.join(" "), difference.removed.join(" "));
            assert_eq!(reported, (added.to_owned(), removed.to_owned()));
            assert_eq!(difference.kept, kept);
        }
    }
}
