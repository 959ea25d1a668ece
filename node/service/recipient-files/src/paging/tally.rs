//! Counts the records of a page, so that one which a later page repeats counts once.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// All records, as the server counts them: also those of other domains, and those without an address.
    pub(crate) records: usize,
    /// One for each record that has an address or a name.
    pub(crate) hashes: Vec<u64>,
}

impl Tally {
    /// `identity`: the record's addresses and names. Its other fields may change between two requests.
    pub(crate) fn add<'a>(&mut self, identity: impl IntoIterator<Item = &'a str>) {
        let mut hasher = None;
        for text in identity {
            text.hash(hasher.get_or_insert_with(DefaultHasher::new));
        }
        self.records += 1;
        self.hashes.extend(hasher.map(|it| it.finish()));
    }

    /// A record whose fields are not known.
    pub(super) fn add_text(&mut self, record: &str) {
        if record.contains('@') {
            let words =
                record.split(|letter: char| letter.is_whitespace() || ",;|<>\"".contains(letter));
            self.add(words.filter(|word| word.contains('@')));
        } else {
            self.add([record]);
        }
    }
}
