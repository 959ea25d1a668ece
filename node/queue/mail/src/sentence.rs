//! A text for people that names times.

use std::fmt;
use std::ops::Add;

use crate::Timestamp;

/// A page shows its times on the reader's clock. Everywhere else they are in UTC.
///
/// It is built with `+`: `Sentence::from("Down since ") + since + "."`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sentence(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Text(String),
    Time(Timestamp),
    /// From one time until another.
    Period(Timestamp, Timestamp),
}

impl Sentence {
    pub fn parts(&self) -> &[Part] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Joins sentences, with a space between them.
    pub fn paragraph(sentences: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        let sentences = sentences.into_iter().map(Into::into);
        let joined = sentences.reduce(|text: Self, next| text + " " + next);
        joined.unwrap_or_default()
    }
}

impl From<Part> for Sentence {
    fn from(part: Part) -> Self {
        match part {
            Part::Text(text) if text.is_empty() => Self::default(),
            part => Self(vec![part]),
        }
    }
}

impl From<String> for Sentence {
    fn from(text: String) -> Self {
        Part::Text(text).into()
    }
}

impl From<&str> for Sentence {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<Timestamp> for Sentence {
    fn from(at: Timestamp) -> Self {
        Part::Time(at).into()
    }
}

impl<T: Into<Self>> Add<T> for Sentence {
    type Output = Self;

    /// Joins adjacent texts, so that equal sentences have equal parts.
    fn add(mut self, more: T) -> Self {
        for part in more.into().0 {
            match (self.0.last_mut(), part) {
                (Some(Part::Text(text)), Part::Text(more)) => text.push_str(&more),
                (_, part) => self.0.push(part),
            }
        }
        self
    }
}

impl fmt::Display for Sentence {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|part| match part {
            Part::Text(text) => out.write_str(text),
            Part::Time(at) => out.write_str(&at.minute()),
            Part::Period(from, until) => write!(out, "{}–{}", from.minute(), until.minute()),
        })
    }
}
