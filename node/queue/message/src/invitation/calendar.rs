//! Splits a calendar into components (RFC 5545 section 3.1).
//!
//! The `icalendar` crate reads each line. Its reader of whole files recurses without a limit, and fails for one bad line.

use icalendar::parser::Property;

/// A component, without those in it.
pub(super) struct Component<'a> {
    name: &'a str,
    /// The index of the component around this one.
    pub(super) parent: Option<usize>,
    properties: Vec<Property<'a>>,
}

/// Joins folded lines. This precedes decoding, because a fold may be inside a character.
pub(super) fn unfolded(bytes: &[u8]) -> Vec<u8> {
    let mut joined: Vec<u8> = Vec::with_capacity(bytes.len());
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        if let [b' ' | b'\t', rest @ ..] = line {
            joined.pop();
            joined.pop_if(|byte| *byte == b'\r');
            joined.extend_from_slice(rest);
        } else {
            joined.extend_from_slice(line);
        }
    }
    joined
}

pub(super) fn components(text: &str) -> Vec<Component<'_>> {
    let mut all = Vec::<Component<'_>>::new();
    let mut open: Option<usize> = None;
    for line in text.lines().map(str::trim) {
        let Some((key, name)) = line.split_once(':') else {
            continue;
        };
        if key.eq_ignore_ascii_case("BEGIN") {
            let parent = open.replace(all.len());
            all.push(Component {
                name,
                parent,
                properties: Vec::new(),
            });
        } else if key.eq_ignore_ascii_case("END") {
            open = open.and_then(|at| all[at].parent);
        } else if let Some(at) = open {
            all[at].properties.extend(Property::try_from(line).ok());
        }
    }
    all
}

impl<'a> Component<'a> {
    pub(super) fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &Property<'a>> {
        self.properties
            .iter()
            .filter(move |it| it.name.as_str().eq_ignore_ascii_case(name))
    }

    pub(super) fn get(&self, name: &'static str) -> Option<&Property<'a>> {
        self.all(name).next()
    }

    pub(super) fn value(&self, name: &'static str) -> Option<&str> {
        Some(self.get(name)?.val.as_str().trim())
    }
}

pub(super) fn parameter<'p>(of: &'p Property<'_>, name: &str) -> Option<&'p str> {
    let found = of
        .params
        .iter()
        .find(|it| it.key.as_str().eq_ignore_ascii_case(name))?;
    Some(found.val.as_ref()?.as_str().trim_matches('"'))
}
