//! A value in valid JSON, as a piece of its text. A tree would take 16 times the file's size.

use std::borrow::Cow;

use crate::clean;

#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    pub(super) raw: &'a str,
    /// The line on which the value begins, counted from 1.
    pub(super) line: usize,
}

impl<'a> Value<'a> {
    pub(super) fn is_object(self) -> bool {
        self.raw.starts_with('{')
    }

    pub(super) fn is_array(self) -> bool {
        self.raw.starts_with('[')
    }

    pub(super) fn is_string(self) -> bool {
        self.raw.starts_with('"')
    }

    pub(super) fn is_scalar(self) -> bool {
        !self.is_object() && !self.is_array()
    }

    /// The unescaped content of a string, or the raw text of any other value.
    pub(super) fn text(self) -> Cow<'a, str> {
        if !self.is_string() {
            return self.raw.into();
        }
        let inside = &self.raw[1..self.raw.len() - 1];
        if inside.is_ascii() && !inside.contains('\\') {
            return inside.into();
        }
        // Only half of a surrogate pair fails here.
        serde_json::from_str::<String>(self.raw).map_or(inside.into(), |text| clean(&text).into())
    }

    /// The elements of an array. Any other value has none.
    pub(super) fn elements(self) -> impl Iterator<Item = Self> {
        sequence(self.raw.strip_prefix('[').unwrap_or_default(), self.line)
    }

    /// The keys and values of an object. Anything else has none.
    pub(super) fn fields(self) -> impl Iterator<Item = (Self, Self)> {
        let mut parts = sequence(self.raw.strip_prefix('{').unwrap_or_default(), self.line);
        std::iter::from_fn(move || Some((parts.next()?, parts.next()?)))
    }
}

/// The values in a text, as far as the bracket that closes it.
pub(super) fn sequence(mut rest: &str, mut line: usize) -> impl Iterator<Item = Value<'_>> {
    std::iter::from_fn(move || {
        let text = rest.trim_start_matches(|letter: char| {
            letter.is_whitespace() || matches!(letter, ',' | ':')
        });
        if text.is_empty() || text.starts_with([']', '}']) {
            return None;
        }
        let between = &rest.as_bytes()[..rest.len() - text.len()];
        line += (0..between.len())
            .filter(|at| ends_line(between, *at))
            .count();
        let extent = Extent::measure(text);
        let value = Value {
            raw: &text[..extent.bytes],
            line,
        };
        line += extent.line_ends;
        rest = &text[extent.bytes..];
        Some(value)
    })
}

/// The length and the nesting depth of the first value in a text.
#[derive(Default)]
pub(super) struct Extent {
    bytes: usize,
    line_ends: usize,
    pub(super) depth: usize,
}

impl Extent {
    pub(super) fn measure(text: &str) -> Self {
        let bytes = text.as_bytes();
        let mut extent = Self::default();
        if !text.starts_with(['"', '[', '{']) {
            let is_end = |letter: char| letter.is_whitespace() || ",\"[]{}".contains(letter);
            extent.bytes = text.find(is_end).unwrap_or(text.len());
            return extent;
        }
        let mut depth = 0;
        let mut is_in_string = false;
        while let Some(byte) = bytes.get(extent.bytes) {
            match byte {
                b'"' => is_in_string = !is_in_string,
                b'\\' => extent.bytes += 1,
                _ if is_in_string => {}
                b'[' | b'{' => {
                    depth += 1;
                    extent.depth = extent.depth.max(depth);
                }
                b']' | b'}' => depth -= 1,
                _ => extent.line_ends += usize::from(ends_line(bytes, extent.bytes)),
            }
            extent.bytes += 1;
            if depth == 0 && !is_in_string {
                break;
            }
        }
        extent
    }
}

fn ends_line(text: &[u8], at: usize) -> bool {
    text[at] == b'\n' || text[at] == b'\r' && text.get(at + 1) != Some(&b'\n')
}
