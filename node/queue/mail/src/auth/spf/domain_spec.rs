//! The names in an SPF record, and their macros (RFC 7208 section 7).

use std::fmt::Write as _;
use std::net::IpAddr;

use super::Sender;

/// A longer name loses labels on its left.
const NAME_BYTES_MAX: usize = 253;

/// The letters of macros in a name, and those in other texts.
const LETTERS_IN_NAMES: &str = "slodiphv";
const LETTERS: &str = "slodiphvcrt";

const DELIMITERS: &str = ".-+,/_=";

#[derive(Debug)]
pub(super) struct DomainSpec(Vec<Piece>);

#[derive(Debug)]
enum Piece {
    Text(String),
    /// `%%`, `%_` or `%-`.
    Escape(&'static str),
    Macro(Macro),
}

#[derive(Debug)]
struct Macro {
    /// In upper case, the value is encoded as in a URL.
    letter: char,
    /// How many parts on the right are kept.
    parts: usize,
    is_reversed: bool,
    delimiters: String,
}

/// What macros stand for.
pub(super) struct Facts<'a> {
    pub(super) sender: Sender<'a>,
    /// The domain whose record is read.
    pub(super) domain: &'a str,
    pub(super) client_name: &'a str,
}

impl DomainSpec {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let pieces = pieces(text, LETTERS_IN_NAMES)?;
        let has_end = match pieces.last()? {
            Piece::Text(text) => {
                let text = text.strip_suffix('.').unwrap_or(text);
                text.rsplit_once('.')
                    .is_some_and(|(_, top)| is_top_label(top))
            }
            Piece::Escape(_) | Piece::Macro(_) => true,
        };
        has_end.then_some(Self(pieces))
    }

    /// Whether the name has the macro `%{p}`, which costs DNS look-ups.
    pub(super) fn needs_client_name(&self) -> bool {
        let needs =
            |piece: &Piece| matches!(piece, Piece::Macro(it) if matches!(it.letter, 'p' | 'P'));
        self.0.iter().any(needs)
    }

    pub(super) fn expand(&self, facts: &Facts<'_>) -> String {
        let mut name = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => name.push_str(text),
                Piece::Escape(text) => name.push_str(text),
                Piece::Macro(it) => it.expand(facts, &mut name),
            }
        }
        let mut name = name.strip_suffix('.').unwrap_or(&name);
        while name.len() > NAME_BYTES_MAX {
            name = name.split_once('.').map_or("", |(_, rest)| rest);
        }
        name.to_owned()
    }
}

pub(super) fn is_macro_string(text: &str) -> bool {
    pieces(text, LETTERS).is_some()
}

fn pieces(mut text: &str, letters: &str) -> Option<Vec<Piece>> {
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }
    let mut pieces = Vec::new();
    while !text.is_empty() {
        let (piece, rest) = match text.split_at(text.len().min(2)) {
            ("%%", rest) => (Piece::Escape("%"), rest),
            ("%_", rest) => (Piece::Escape(" "), rest),
            ("%-", rest) => (Piece::Escape("%20"), rest),
            ("%{", rest) => {
                let (inside, rest) = rest.split_once('}')?;
                (Piece::Macro(Macro::parse(inside, letters)?), rest)
            }
            _ if text.starts_with('%') => return None,
            _ => {
                let (plain, rest) = text.split_at(text.find('%').unwrap_or(text.len()));
                (Piece::Text(plain.to_owned()), rest)
            }
        };
        pieces.push(piece);
        text = rest;
    }
    Some(pieces)
}

/// The `toplabel` of section 7.1: not only digits, and no hyphen at an end.
fn is_top_label(label: &str) -> bool {
    label
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b == b'-')
        && !label.bytes().all(|b| b.is_ascii_digit())
        && !label.starts_with('-')
        && !label.ends_with('-')
}

impl Macro {
    /// Reads what stands between the braces: `d2r-`.
    fn parse(text: &str, letters: &str) -> Option<Self> {
        let letter = text.chars().next()?;
        let rest = text.strip_prefix(|c: char| letters.contains(c.to_ascii_lowercase()))?;
        let after = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        let parts = match &rest[..rest.len() - after.len()] {
            "" => usize::MAX,
            digits => digits.parse().unwrap_or(usize::MAX),
        };
        let reversed = after.strip_prefix(['r', 'R']);
        let written = reversed.unwrap_or(after);
        if parts == 0 || !written.chars().all(|c| DELIMITERS.contains(c)) {
            return None;
        }
        let is_delimiter = |c: &char| written.contains(*c) || written.is_empty() && *c == '.';
        Some(Self {
            letter,
            parts,
            is_reversed: reversed.is_some(),
            delimiters: DELIMITERS.chars().filter(is_delimiter).collect(),
        })
    }

    fn expand(&self, facts: &Facts<'_>, name: &mut String) {
        let value = facts.value(self.letter.to_ascii_lowercase());
        let mut parts: Vec<&str> = value.split(|c| self.delimiters.contains(c)).collect();
        if self.is_reversed {
            parts.reverse();
        }
        let kept = parts[parts.len().saturating_sub(self.parts)..].join(".");
        if self.letter.is_ascii_lowercase() {
            return name.push_str(&kept);
        }
        for byte in kept.bytes() {
            if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                name.push(char::from(byte));
            } else {
                let _ = write!(name, "%{byte:02X}");
            }
        }
    }
}

impl Facts<'_> {
    fn value(&self, letter: char) -> String {
        let sender = &self.sender;
        match (letter, sender.client) {
            ('s', _) => format!("{}@{}", sender.local_part, sender.domain),
            ('l', _) => sender.local_part.to_owned(),
            ('o', _) => sender.domain.to_owned(),
            ('d', _) => self.domain.to_owned(),
            ('h', _) => sender.helo.to_owned(),
            ('p', _) => self.client_name.to_owned(),
            ('v', IpAddr::V4(_)) => "in-addr".to_owned(),
            ('v', IpAddr::V6(_)) => "ip6".to_owned(),
            (_, IpAddr::V4(client)) => client.to_string(),
            (_, IpAddr::V6(client)) => {
                let digits = format!("{:032x}", client.to_bits());
                let digits: Vec<String> = digits.chars().map(String::from).collect();
                digits.join(".")
            }
        }
    }
}
