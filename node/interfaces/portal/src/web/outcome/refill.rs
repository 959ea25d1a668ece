//! Puts what a user has typed back into the form on a newly rendered page.

use std::cell::RefCell;
use std::ops::Range;

use askama::filters::{Escaper, Html};
use html5ever::tokenizer::{
    BufferQueue, EndTag, StartTag, Token, TokenSink, TokenSinkResult, Tokenizer, TokenizerOpts,
};

use crate::web::Fields;

/// The hidden field that tells the next attempt which page the form is on.
pub(super) const PAGE_FIELD: &str = "form_page";

/// The id of the element that shows the error, in `templates/outcome.html`.
const OUTCOME_ID: &str = "outcome";

/// The id of the place to which the error links.
const FORM_ID: &str = "refused-form";

pub(super) struct PostedForm {
    /// The path that the form was posted to.
    pub(super) action: String,
    /// The URL of the page.
    pub(super) page: String,
    pub(super) fields: Fields,
}

enum Piece {
    Start(Element),
    End(String),
    Text(String),
}

struct Element {
    name: String,
    attributes: Vec<(String, String)>,
    is_self_closing: bool,
}

impl PostedForm {
    /// `None`: the page has no place for an error.
    pub(super) fn refill(&self, html: &str) -> Option<String> {
        let mut pieces = parse(html);
        let is_outcome = |piece: &Piece| piece.element().is_some_and(|it| it.is("id", OUTCOME_ID));
        let outcome = pieces.iter().position(is_outcome)?;
        let forms = posting_forms(&pieces);
        let distance =
            |form: &Range<usize>| Some((self.distance(&pieces[form.clone()])?, form.start));
        let posted = forms
            .iter()
            .filter_map(distance)
            .min()
            .map(|(_, start)| start);
        let mut additions = Vec::new();
        for form in forms {
            additions.push((form.end, self.page_field()));
            if let Piece::Start(element) = &mut pieces[form.start]
                && element.get("action").is_none()
            {
                element.set("action", &self.page);
            }
            if posted == Some(form.start) && self.fill(&mut pieces[form.clone()]) {
                open_details(&mut pieces[..form.end], form.start);
                let id = pieces[form.start].ensure_id(FORM_ID);
                // The error is one piece of text.
                additions.push((outcome + 2, link_to(&id)));
            }
        }
        // Insertions go from the end to the beginning, so that the positions stay valid.
        additions.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        for (at, added) in additions {
            pieces.splice(at..at, added);
        }
        Some(write(&pieces))
    }

    /// How many hidden fields of this form were not posted. `None`: it is another form, or is about another object.
    fn distance(&self, form: &[Piece]) -> Option<usize> {
        let elements = || form.iter().filter_map(Piece::element);
        let leads_here = |url: &str| url.split(['?', '#']).next() == Some(&self.action);
        let action = elements().next()?.get("action").unwrap_or(&self.page);
        let mut actions = elements().filter_map(|it| it.get("formaction"));
        let verb = self.fields.get("do");
        let has_verb = elements().any(|it| it.is("name", "do") && it.is("value", verb));
        if !(leads_here(action) || actions.any(leads_here)) || !(has_verb || verb.is_empty()) {
            return None;
        }
        let mut missing = 0;
        for hidden in elements().filter(|it| it.names_object()) {
            let (name, value) = (hidden.get("name")?, hidden.get("value").unwrap_or_default());
            if self.fields.all(name).next().is_none() {
                missing += 1;
            } else if self.fields.all(name).all(|posted| posted != value) {
                return None;
            }
        }
        Some(missing)
    }

    /// Returns whether the form has a field that the user can correct.
    fn fill(&self, form: &mut [Piece]) -> bool {
        let mut has_fields = false;
        let mut select = String::new();
        let mut content = None;
        for at in 0..form.len() {
            let (piece, rest) = form[at..].split_at_mut(1);
            match &mut piece[0] {
                Piece::Start(element) if element.get("disabled").is_none() => {
                    let name = element.get("name").unwrap_or_default().to_owned();
                    let typed = self.fields.all(&name).next();
                    has_fields |= !name.is_empty()
                        && element.name != "button"
                        && !element.is("type", "hidden");
                    match element.name.as_str() {
                        "input" => self.fill_input(element, &name),
                        "select" => select = name.clone(),
                        "option" => {
                            // Its text is the value of an option that has no other.
                            if let (None, [Piece::Text(text), ..]) = (element.get("value"), &*rest)
                            {
                                element.set("value", text.trim());
                            }
                            self.mark(element, "selected", &select);
                        }
                        // A browser drops the first line break of a text area.
                        "textarea" => content = typed.map(|text| format!("\n{text}")),
                        _ => {}
                    }
                }
                Piece::Text(text) => {
                    if let Some(typed) = content.take() {
                        *text = typed;
                    }
                }
                Piece::Start(_) | Piece::End(_) => {}
            }
        }
        has_fields
    }

    fn fill_input(&self, input: &mut Element, name: &str) {
        let is_secret =
            matches!(name, "code" | "secret") || input.is("autocomplete", "one-time-code");
        match input.get("type").unwrap_or("text") {
            "checkbox" | "radio" => self.mark(input, "checked", name),
            "password" | "file" | "submit" => {}
            // The refilled values are still those of the old page, so they are compared with what that page showed.
            "hidden" if !name.starts_with("was_") => {}
            _ if is_secret => {}
            _ => {
                if let Some(typed) = self.fields.all(name).next() {
                    input.set("value", typed);
                }
            }
        }
    }

    /// Sets or removes `attribute`, depending on whether the choice's value was posted in the field `name`.
    fn mark(&self, choice: &mut Element, attribute: &str, name: &str) {
        let value = choice.get("value").unwrap_or("on");
        if self.fields.all(name).any(|posted| posted == value) {
            choice.set(attribute, "");
        } else {
            choice.attributes.retain(|(other, _)| other != attribute);
        }
    }

    fn page_field(&self) -> Vec<Piece> {
        let attributes = [
            ("type", "hidden"),
            ("name", PAGE_FIELD),
            ("value", &self.page),
        ];
        vec![Piece::start("input", &attributes)]
    }
}

fn link_to(id: &str) -> Vec<Piece> {
    vec![
        Piece::Text(" ".to_owned()),
        Piece::start("a", &[("href", &format!("#{id}"))]),
        Piece::Text("Go to the form".to_owned()),
        Piece::End("a".to_owned()),
    ]
}

/// Each form that posts, from its start tag up to its end tag.
fn posting_forms(pieces: &[Piece]) -> Vec<Range<usize>> {
    let mut forms = Vec::new();
    let mut start = None;
    for (at, piece) in pieces.iter().enumerate() {
        match piece {
            Piece::Start(form) if form.name == "form" && form.is("method", "post") => {
                start = Some(at)
            }
            Piece::End(name) if name == "form" => forms.extend(start.take().map(|start| start..at)),
            _ => {}
        }
    }
    forms
}

/// Opens the `details` around and within the form that begins at `start`, and ends where `pieces` end.
fn open_details(pieces: &mut [Piece], start: usize) {
    let mut closed = 0;
    for (at, piece) in pieces.iter_mut().enumerate().rev() {
        match piece {
            Piece::End(name) if name == "details" && at < start => closed += 1,
            Piece::Start(details) if details.name == "details" => match closed {
                0 => details.set("open", ""),
                _ => closed -= 1,
            },
            _ => {}
        }
    }
}

impl Piece {
    fn start(name: &str, attributes: &[(&str, &str)]) -> Self {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Self::Start(Element {
            name: name.to_owned(),
            attributes: attributes.iter().map(owned).collect(),
            is_self_closing: false,
        })
    }

    fn element(&self) -> Option<&Element> {
        match self {
            Self::Start(element) => Some(element),
            Self::End(_) | Self::Text(_) => None,
        }
    }

    /// Returns the element's id, which becomes `id` if it has none.
    fn ensure_id(&mut self, id: &str) -> String {
        let id = self.element().and_then(|it| it.get("id")).unwrap_or(id);
        let id = id.to_owned();
        if let Self::Start(element) = self {
            element.set("id", &id);
        }
        id
    }
}

impl Element {
    fn get(&self, name: &str) -> Option<&str> {
        let found = self.attributes.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    fn is(&self, name: &str, value: &str) -> bool {
        self.get(name) == Some(value)
    }

    fn set(&mut self, name: &str, value: &str) {
        match self.attributes.iter_mut().find(|(other, _)| other == name) {
            Some((_, old)) => value.clone_into(old),
            None => self.attributes.push((name.to_owned(), value.to_owned())),
        }
    }

    /// Whether this is a hidden field that says what the form is about, and not what state that was in.
    fn names_object(&self) -> bool {
        let is_state = |name: &str| matches!(name, "key" | "version") || name.starts_with("was_");
        self.is("type", "hidden") && self.get("name").is_some_and(|name| !is_state(name))
    }
}

/// Collects the pieces of a page. Adjacent text is one piece, and each text area has one, even if it is empty.
#[derive(Default)]
struct Collector(RefCell<Vec<Piece>>);

impl TokenSink for Collector {
    type Handle = ();

    fn process_token(&self, token: Token, _line: u64) -> TokenSinkResult<()> {
        let mut pieces = self.0.borrow_mut();
        match token {
            Token::TagToken(tag) => match tag.kind {
                StartTag => {
                    let attributes = tag.attrs.iter();
                    let attributes =
                        attributes.map(|it| (it.name.local.to_string(), it.value.to_string()));
                    pieces.push(Piece::Start(Element {
                        name: tag.name.to_string(),
                        attributes: attributes.collect(),
                        is_self_closing: tag.self_closing,
                    }));
                    if &*tag.name == "textarea" {
                        pieces.push(Piece::Text(String::new()));
                    }
                }
                EndTag => pieces.push(Piece::End(tag.name.to_string())),
            },
            Token::CharacterTokens(more) => match pieces.last_mut() {
                Some(Piece::Text(text)) => text.push_str(&more),
                _ => pieces.push(Piece::Text(more.to_string())),
            },
            _ => {}
        }
        TokenSinkResult::Continue
    }
}

/// Our pages have no inline script or style, so all their text is escaped in the same way.
fn parse(html: &str) -> Vec<Piece> {
    let tokenizer = Tokenizer::new(Collector::default(), TokenizerOpts::default());
    let input = BufferQueue::default();
    input.push_back(html.into());
    let _done = tokenizer.feed(&input);
    tokenizer.end();
    tokenizer.sink.0.take()
}

fn write(pieces: &[Piece]) -> String {
    // Writing to a string cannot fail.
    let escape = |html: &mut String, text: &str| _ = Html.write_escaped_str(html, text);
    let mut html = "<!doctype html>".to_owned();
    for piece in pieces {
        match piece {
            Piece::Start(element) => {
                html.extend(["<", &element.name]);
                for (name, value) in &element.attributes {
                    html.extend([" ", name, "=\""]);
                    escape(&mut html, value);
                    html.push('"');
                }
                html.push_str(if element.is_self_closing { "/>" } else { ">" });
            }
            Piece::End(name) => html.extend(["</", name, ">"]),
            Piece::Text(text) => escape(&mut html, text),
        }
    }
    html
}
