//! A trial run of the HTML parser that builds no tree, and stops when the markup is too expensive.
//!
//! For each tag the parser may search all open elements, and it opens unclosed formatting elements again in each
//! paragraph. Its serializer searches the rest of a text for each `&` in it. So a small document can take minutes and
//! gigabytes.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

use html5ever::tendril::{StrTendril, TendrilSink};
use html5ever::tree_builder::{ElementFlags, NodeOrText, QuirksMode, TreeSink};
use html5ever::{Attribute, ParseOpts, QualName, local_name, ns, parse_fragment};

use crate::line;

/// Browsers nest no deeper either.
const OPEN_MAX: usize = 512;
const ELEMENTS_MAX: usize = 100_000;
const ATTRIBUTE_BYTES_MAX: usize = 4 << 20;
/// The open elements, added up over all tags.
const STEPS_MAX: usize = 4_000_000;
/// What the serializer may have to search for each byte of the markup. A text of this length may be all `&`.
const SEARCHES_PER_BYTE_MAX: usize = 8 << 10;
/// The limits are checked after each piece.
const PIECE_BYTES: usize = 256;

pub(super) fn is_within_limits(mut markup: &str) -> bool {
    let totals = Rc::new(Totals::default());
    let context = QualName::new(None, ns!(html), local_name!("div"));
    let counter = Counter(Rc::new(Element(context.clone(), totals.clone())));
    let mut parser = parse_fragment(counter, ParseOpts::default(), context, Vec::new(), false);
    let mut steps = 0;
    let searched_max = markup.len() * SEARCHES_PER_BYTE_MAX;
    while !markup.is_empty() {
        let piece = line::cut(markup, PIECE_BYTES);
        markup = &markup[piece.len()..];
        parser.process(piece.into());
        // Only the parser keeps elements alive, and each has a reference to the totals. So this counts the open
        // elements.
        let open = Rc::strong_count(&totals);
        steps += open * piece.matches('<').count();
        if open > OPEN_MAX
            || steps > STEPS_MAX
            || totals.elements.get() > ELEMENTS_MAX
            || totals.attribute_bytes.get() > ATTRIBUTE_BYTES_MAX
            || totals.searched_bytes() > searched_max
        {
            return false;
        }
    }
    true
}

#[derive(Default)]
struct Totals {
    elements: Cell<usize>,
    attribute_bytes: Cell<usize>,
    searched_in_attributes: Cell<usize>,
    text_bytes: Cell<usize>,
    searches_in_text: Cell<usize>,
}

impl Totals {
    fn add_attribute(&self, attribute: &Attribute) {
        let value = &attribute.value;
        self.attribute_bytes
            .update(|sum| sum + attribute.name.local.len() + value.len());
        self.searched_in_attributes
            .update(|sum| sum + searches(value) * value.len());
    }

    fn add(&self, child: &NodeOrText<Handle>) {
        if let NodeOrText::AppendText(text) = child {
            self.text_bytes.update(|sum| sum + text.len());
            self.searches_in_text.update(|sum| sum + searches(text));
        }
    }

    /// An upper bound, which assumes that all text is in one node.
    fn searched_bytes(&self) -> usize {
        self.searched_in_attributes.get() + self.searches_in_text.get() * self.text_bytes.get()
    }
}

/// The serializer stops at `&` and at the first byte of a no-break space. An escape in a style can become either.
fn searches(text: &str) -> usize {
    memchr::memchr3_iter(b'&', 0xc2, b'\\', text.as_bytes()).count()
}

struct Element(QualName, Rc<Totals>);

type Handle = Rc<Element>;

/// A tree sink that only counts. Its handle is the document, which also stands for each node that is no element.
struct Counter(Handle);

impl TreeSink for Counter {
    type Handle = Handle;
    type Output = ();
    type ElemName<'a> = &'a QualName;

    fn create_element(
        &self,
        name: QualName,
        attributes: Vec<Attribute>,
        _: ElementFlags,
    ) -> Handle {
        let Element(_, totals) = &*self.0;
        attributes.iter().for_each(|it| totals.add_attribute(it));
        totals.elements.update(|count| count + 1);
        Rc::new(Element(name, totals.clone()))
    }

    fn elem_name<'a>(&'a self, element: &'a Handle) -> &'a QualName {
        &element.0
    }

    fn same_node(&self, a: &Handle, b: &Handle) -> bool {
        Rc::ptr_eq(a, b)
    }

    fn get_document(&self) -> Handle {
        self.0.clone()
    }

    fn get_template_contents(&self, _: &Handle) -> Handle {
        self.0.clone()
    }

    fn create_comment(&self, _: StrTendril) -> Handle {
        self.0.clone()
    }

    fn create_pi(&self, _: StrTendril, _: StrTendril) -> Handle {
        self.0.clone()
    }

    fn append(&self, _: &Handle, child: NodeOrText<Handle>) {
        self.0.1.add(&child);
    }

    fn append_before_sibling(&self, sibling: &Handle, child: NodeOrText<Handle>) {
        self.append(sibling, child);
    }

    fn append_based_on_parent_node(&self, element: &Handle, _: &Handle, child: NodeOrText<Handle>) {
        self.append(element, child);
    }

    fn finish(self) {}
    fn parse_error(&self, _: Cow<'static, str>) {}
    fn set_quirks_mode(&self, _: QuirksMode) {}
    fn append_doctype_to_document(&self, _: StrTendril, _: StrTendril, _: StrTendril) {}
    fn add_attrs_if_missing(&self, _: &Handle, _: Vec<Attribute>) {}
    fn remove_from_parent(&self, _: &Handle) {}
    fn reparent_children(&self, _: &Handle, _: &Handle) {}
}
