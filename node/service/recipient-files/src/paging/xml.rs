//! The records of an answer in XML, and the elements and attributes outside them.

use std::collections::BTreeMap;
use std::ops::Range;

use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

use super::signs::{Field, Signs};
use super::tally::Tally;

/// Deeper elements are within a record.
const DEPTH_MAX: usize = 8;

pub(super) struct Document<'a> {
    text: &'a str,
    /// In the order in which they begin.
    elements: Vec<Element<'a>>,
    pub(super) is_cut_off: bool,
}

struct Element<'a> {
    tag: BytesStart<'a>,
    depth: usize,
    /// The element's range in the text, including its tags.
    span: Range<usize>,
}

impl<'a> Document<'a> {
    /// `None`: the text is no XML. A list may begin with `<ann@shop.example>`.
    pub(super) fn read(text: &'a str) -> Option<Self> {
        let text = text.trim();
        if !text.starts_with('<') || !text.contains("</") && !text.contains("/>") {
            return None;
        }
        let mut reader = Reader::from_str(text);
        let mut elements = Vec::new();
        let mut open = Vec::new();
        let is_cut_off = loop {
            let begin = reader.buffer_position() as usize;
            let event = reader.read_event();
            let span = begin..reader.buffer_position() as usize;
            let depth = open.len();
            if matches!(event, Ok(Event::Start(_))) {
                open.push(elements.len());
            }
            match event {
                Ok(Event::Start(tag) | Event::Empty(tag)) => {
                    elements.push(Element { tag, depth, span })
                }
                Ok(Event::End(_)) => elements[open.pop()?].span.end = span.end,
                Ok(Event::Eof) => break depth > 0,
                Ok(_) => {}
                Err(_) => break true,
            }
        };
        elements.retain(|it| it.depth <= DEPTH_MAX);
        Some(Self {
            text,
            elements,
            is_cut_off,
        })
    }

    /// The name of the outermost element that comes several times with an address.
    pub(super) fn record_name(&self) -> Option<String> {
        let mut times = BTreeMap::new();
        for element in self
            .elements
            .iter()
            .filter(|it| self.text_of(it).contains('@'))
        {
            *times.entry((element.depth, element.name())).or_insert(0) += 1;
        }
        times
            .into_iter()
            .find(|(_, times)| *times > 1)
            .map(|((_, name), _)| name)
    }

    pub(super) fn outline(&self, record_name: &str, signs: &mut Signs) -> Tally {
        let mut tally = Tally::default();
        let mut record_end = 0;
        for element in &self.elements {
            if element.span.start < record_end {
                continue;
            }
            if element.name() == record_name {
                tally.add_text(self.text_of(element));
                record_end = element.span.end;
            } else {
                element.note(self.text_of(element), signs);
            }
        }
        tally
    }

    fn text_of(&self, element: &Element<'_>) -> &'a str {
        self.text.get(element.span.clone()).unwrap_or_default()
    }
}

impl Element<'_> {
    fn name(&self) -> String {
        self.tag.local_name().into_inner().to_owned()
    }

    fn note(&self, text: &str, signs: &mut Signs) {
        let attributes = Vec::from_iter(
            self.tag
                .attributes()
                .with_checks(false)
                .map_while(Result::ok)
                .map(|attribute| Field {
                    name: attribute.key.local_name().into_inner().to_owned(),
                    value: unescaped(&attribute.value),
                }),
        );
        let value_of = |name: &str| {
            attributes
                .iter()
                .find(|it| it.name == name)
                .map(|it| it.value.as_str())
        };
        if let Some(target) = value_of("href") {
            return signs.note_link(value_of("rel").unwrap_or(&self.name()), target);
        }
        for Field { name, value } in &attributes {
            signs.note(name, value);
        }
        let content = text
            .split_once('>')
            .and_then(|(_, rest)| rest.rsplit_once('<'));
        match content.map_or("", |(content, _)| content.trim()) {
            "" if attributes.is_empty() => signs.note(&self.name(), ""),
            content if content.is_empty() || content.contains('<') => {
                signs.note_filled(&self.name())
            }
            content => signs.note(&self.name(), &unescaped(content)),
        }
    }
}

/// Decodes `&amp;`, the only entity that occurs in links.
fn unescaped(text: &str) -> String {
    text.replace("&amp;", "&")
}
