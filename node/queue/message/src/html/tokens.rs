//! Splits HTML into tags and text in one pass. `html5ever` needs quadratic time for a tag with many attributes.

use mail_parser::decoders::html::add_html_token;

/// Further attributes of a tag are dropped.
const ATTRIBUTES_MAX: usize = 64;
const ENTITY_BYTES_MAX: usize = 34;

/// Elements whose content is neither markup nor text to show.
const RAW: [&str; 6] = ["style", "script", "title", "iframe", "noembed", "xml"];

pub(super) enum Token<'a> {
    /// Text whose entities are not decoded yet.
    Text(&'a str),
    Start(Tag<'a>),
    End(String),
    StyleSheet(&'a str),
}

pub(super) struct Tag<'a> {
    /// In lower case.
    pub(super) name: String,
    /// The entities in the values are not decoded yet.
    attributes: Vec<(&'a str, &'a str)>,
}

impl<'a> Tag<'a> {
    pub(super) fn get(&self, name: &str) -> Option<&'a str> {
        let found = self
            .attributes
            .iter()
            .find(|(it, _)| it.eq_ignore_ascii_case(name));
        found.map(|(_, value)| *value)
    }
}

pub(super) struct Tokens<'a>(pub(super) &'a str);

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        loop {
            match self.0.as_bytes() {
                [] => return None,
                [b'<', b'!', b'-', b'-', ..] => self.skip(2, "-->"),
                [b'<', b'/', b'a'..=b'z' | b'A'..=b'Z', ..] => {
                    return Some(Token::End(self.tag(2).name));
                }
                [b'<', b'!' | b'?' | b'/', ..] => self.skip(1, ">"),
                [b'<', b'a'..=b'z' | b'A'..=b'Z', ..] => match self.tag(1) {
                    tag if tag.name == "style" => {
                        return Some(Token::StyleSheet(self.raw("style")));
                    }
                    tag if RAW.contains(&tag.name.as_str()) => drop(self.raw(&tag.name)),
                    tag => return Some(Token::Start(tag)),
                },
                [b'<', ..] => {
                    self.0 = &self.0[1..];
                    return Some(Token::Text("&lt;"));
                }
                _ => return Some(Token::Text(self.until(|c| c == '<'))),
            }
        }
    }
}

impl<'a> Tokens<'a> {
    fn until(&mut self, is_end: impl Fn(char) -> bool) -> &'a str {
        let taken;
        (taken, self.0) = self.0.split_at(self.0.find(is_end).unwrap_or(self.0.len()));
        taken
    }

    fn consume(&mut self, wanted: char) -> bool {
        let rest = self.0.strip_prefix(wanted);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn skip(&mut self, opening: usize, end: &str) {
        self.0 = self.0[opening..]
            .split_once(end)
            .map_or("", |(_, rest)| rest);
    }

    fn tag(&mut self, opening: usize) -> Tag<'a> {
        let is_gap = |c: char| c.is_ascii_whitespace() || c == '/';
        self.0 = &self.0[opening..];
        let name = self.until(|c| is_gap(c) || c == '>').to_ascii_lowercase();
        let mut attributes = Vec::new();
        loop {
            self.until(|c| !is_gap(c));
            if self.consume('>') || self.0.is_empty() {
                return Tag { name, attributes };
            }
            let attribute = (
                self.until(|c| is_gap(c) || c == '>' || c == '='),
                self.value(),
            );
            if attributes.len() < ATTRIBUTES_MAX {
                attributes.push(attribute);
            }
        }
    }

    fn value(&mut self) -> &'a str {
        self.0 = self.0.trim_ascii_start();
        if !self.consume('=') {
            return "";
        }
        self.0 = self.0.trim_ascii_start();
        let Some(quote) = ['"', '\''].into_iter().find(|it| self.consume(*it)) else {
            return self.until(|c| c.is_ascii_whitespace() || c == '>');
        };
        let value = self.until(|c| c == quote);
        self.consume(quote);
        value
    }

    /// The text up to the end tag.
    fn raw(&mut self, name: &str) -> &'a str {
        let ends = |at: &usize| {
            let written = self.0.get(at + 2..at + 2 + name.len());
            written.is_some_and(|it| it.eq_ignore_ascii_case(name))
        };
        let end = self.0.match_indices("</").map(|(at, _)| at).find(ends);
        let taken;
        (taken, self.0) = self.0.split_at(end.unwrap_or(self.0.len()));
        taken
    }
}

/// The text with its entities decoded.
pub(super) fn unescaped(mut text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    while let Some(at) = text.find('&') {
        plain.push_str(&text[..at]);
        text = &text[at..];
        let is_of_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'#';
        let name = text
            .bytes()
            .skip(1)
            .take(ENTITY_BYTES_MAX)
            .take_while(is_of_name);
        let end = 1 + name.count();
        let length = if end > 1 && text[end..].starts_with(';') {
            end + 1
        } else {
            1
        };
        match length {
            1 => plain.push('&'),
            _ => add_html_token(&mut plain, &text.as_bytes()[..length], false),
        }
        text = &text[length..];
    }
    plain + text
}
