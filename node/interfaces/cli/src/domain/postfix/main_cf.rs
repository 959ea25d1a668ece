//! Parses main.cf or the output of `postconf -n`, and expands `$name` references (postconf(5)).

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Postfix's defaults, for when `postconf` is not available.
static DEFAULTS: [(&str, &str); 28] = [
    ("canonical_maps", ""),
    ("compatibility_level", "0"),
    ("config_directory", "/etc/postfix"),
    ("default_database_type", "hash"),
    ("lmtp_tcp_port", "24"),
    (
        "mydestination",
        "$myhostname, localhost.$mydomain, localhost",
    ),
    ("myorigin", "$myhostname"),
    ("parent_domain_matches_subdomains", "relay_domains"),
    ("recipient_canonical_maps", ""),
    (
        "relay_domains",
        "${{$compatibility_level} <level {2} ? {$mydestination} : {}}",
    ),
    ("relay_recipient_maps", ""),
    ("relay_transport", "relay"),
    ("relayhost", ""),
    ("smtp_tcp_port", "smtp"),
    ("smtpd_delay_reject", "yes"),
    ("smtpd_recipient_restrictions", ""),
    ("smtpd_reject_unlisted_recipient", "yes"),
    (
        "smtpd_relay_restrictions",
        "${{$compatibility_level} <level {1} ? {} : {defer_unauth_destination}}",
    ),
    ("soft_bounce", "no"),
    ("stress", ""),
    ("transport_maps", ""),
    ("unknown_relay_recipient_reject_code", "550"),
    ("unverified_recipient_reject_code", "450"),
    ("virtual_alias_domains", "$virtual_alias_maps"),
    ("virtual_alias_maps", "$virtual_maps"),
    ("virtual_mailbox_domains", "$virtual_mailbox_maps"),
    ("virtual_mailbox_maps", ""),
    ("virtual_maps", ""),
];

/// Limits for the number and the nesting of `$name` references in one value, so that every expansion ends.
const REFERENCES_MAX: usize = 10_000;
const DEPTH_MAX: usize = 100;

pub(super) struct Parameters {
    /// The values as main.cf has them, unexpanded.
    written: BTreeMap<String, String>,
    /// The expanded values from `postconf -x`, if it could be run.
    answers: BTreeMap<String, String>,
}

impl Parameters {
    pub(super) fn parse(text: &str) -> Self {
        Self::answered(text, "")
    }

    /// Parses main.cf (`written`) and the output of `postconf -x` (`answers`).
    pub(super) fn answered(written: &str, answers: &str) -> Self {
        Self {
            written: assignments(written),
            answers: assignments(answers),
        }
    }

    pub(super) fn answer(&mut self, name: &str, value: &str) {
        self.answers.insert(name.to_owned(), value.to_owned());
    }

    pub(super) fn written(&self) -> &BTreeMap<String, String> {
        &self.written
    }

    /// The expanded value of a parameter. An unknown parameter is empty.
    pub(super) fn value(&self, name: &str) -> String {
        Expansion::new(self).value(name)
    }

    /// The value if it is set in main.cf, or else nothing.
    pub(super) fn own_value(&self, name: &str) -> String {
        if self.written.contains_key(name) {
            self.value(name)
        } else {
            String::new()
        }
    }

    /// Expands the references in a text, such as an option in master.cf.
    pub(super) fn expanded(&self, text: &str) -> String {
        Expansion::new(self).text(text)
    }

    /// Whether the list in parameter `name` has this word.
    pub(super) fn has(&self, name: &str, word: &str) -> bool {
        let words = items(&self.value(name));
        words.iter().any(|it| it.eq_ignore_ascii_case(word))
    }

    /// If the value refers to a parameter that only Postfix knows, says so in a sentence without its full stop.
    pub(super) fn unresolved(&self, name: &str) -> Option<String> {
        let mut expansion = Expansion::new(self);
        expansion.value(name);
        let unknown = expansion.unknown.first()?;
        Some(format!(
            "{name} has ${unknown}, whose value only Postfix knows; run this command on the Postfix machine"
        ))
    }

    fn raw(&self, name: &str) -> Option<&str> {
        if let Some(value) = self.written.get(name) {
            return Some(value);
        }
        if name == "mydomain" {
            return Some(self.raw("myhostname")?.split_once('.')?.1);
        }
        let default = DEFAULTS.iter().find(|(known, _)| *known == name);
        default.map(|(_, value)| *value)
    }
}

/// Parses `name = value` lines. The last assignment to a name wins.
fn assignments(text: &str) -> BTreeMap<String, String> {
    let lines = logical_lines(text).into_iter();
    let named = lines.filter_map(|line| {
        let (name, value) = line.split_once('=')?;
        Some((name.trim().to_owned(), value.trim().to_owned()))
    });
    named.collect()
}

/// The names that a value refers to.
pub(super) fn references(text: &str) -> impl Iterator<Item = &str> {
    text.split('$').skip(1).map(|after| {
        let after = after.trim_start_matches(['{', '(', ' ']);
        &after[..after.find(|c| !is_name_char(c)).unwrap_or(after.len())]
    })
}

struct Expansion<'a> {
    parameters: &'a Parameters,
    /// The parameters that are being expanded. A reference to one of them is a cycle, and gives an empty text.
    open: Vec<String>,
    left: usize,
    depth: usize,
    /// The parameters that were expanded as empty because their values are unknown.
    unknown: BTreeSet<String>,
}

impl<'a> Expansion<'a> {
    fn new(parameters: &'a Parameters) -> Self {
        Self {
            parameters,
            open: Vec::new(),
            left: REFERENCES_MAX,
            depth: 0,
            unknown: BTreeSet::new(),
        }
    }

    fn value(&mut self, name: &str) -> String {
        let parameters = self.parameters;
        if let Some(answer) = parameters.answers.get(name) {
            return answer.clone();
        }
        if name.is_empty() || self.open.iter().any(|open| open == name) {
            return String::new();
        }
        // An unknown `myhostname` in `mydestination` does not matter, because it is no customer's domain.
        let is_own =
            name == "myhostname" && self.open.last().is_some_and(|it| it == "mydestination");
        let Some(raw) = parameters.raw(name).filter(|_| self.left > 0) else {
            self.unknown.extend((!is_own).then(|| name.to_owned()));
            return String::new();
        };
        self.left -= 1;
        self.open.push(name.to_owned());
        let value = self.text(raw);
        self.open.pop();
        value
    }

    /// A text with its references replaced: `$name`, `${name}`, `${name?text}` and the like.
    fn text(&mut self, text: &str) -> String {
        if self.depth == DEPTH_MAX {
            self.unknown.extend(self.open.last().cloned());
            return String::new();
        }
        self.depth += 1;
        let mut whole = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            whole.push_str(before);
            let name = after.len() - after.trim_start_matches(is_name_char).len();
            rest = if let Some(rest) = after.strip_prefix('$') {
                whole.push('$');
                rest
            } else if let Some(rest) = after
                .strip_prefix("mydomain")
                .filter(|_| before.ends_with("localhost."))
            {
                // `localhost.$mydomain` is the machine itself, so an unknown `mydomain` does not matter.
                whole.push_str(self.parameters.raw("mydomain").unwrap_or("localdomain"));
                rest
            } else if let Some((inside, rest)) = in_brackets(after) {
                whole.push_str(&self.reference(inside));
                rest
            } else {
                whole.push_str(&self.value(&after[..name]));
                &after[name..]
            };
        }
        self.depth -= 1;
        whole + rest
    }

    /// Expands the text between `${` and `}`.
    fn reference(&mut self, inside: &str) -> String {
        let inside = inside.trim();
        let (value, condition) = self.comparison(inside).unwrap_or_else(|| {
            let end = inside.find(|c| !is_name_char(c)).unwrap_or(inside.len());
            (self.value(&inside[..end]), &inside[end..])
        });
        let condition = condition.trim_start();
        let Some(texts) = condition.strip_prefix(['?', ':']) else {
            return value;
        };
        let (first, second) = match in_brackets(texts.trim_start()) {
            Some((first, rest)) => (first.trim(), rest.trim_start().strip_prefix(':')),
            None => (texts, None),
        };
        let is_first = condition.starts_with('?') != value.is_empty();
        match (is_first, second) {
            (true, _) => self.text(first),
            (false, Some(second)) => {
                let second = second.trim();
                let inside = in_brackets(second).map(|(inside, _)| inside.trim());
                self.text(inside.unwrap_or(second))
            }
            (false, None) => String::new(),
        }
    }

    /// Evaluates a leading `{a} <= {b}`. Returns a text that is empty for false, and the rest of the input.
    fn comparison<'t>(&mut self, text: &'t str) -> Option<(String, &'t str)> {
        let (left, rest) = in_brackets(text)?;
        let (operator, rest) = rest.split_at(rest.find('{')?);
        let (right, rest) = in_brackets(rest)?;
        let (left, right) = (self.text(left.trim()), self.text(right.trim()));
        let numbers = |text: &str| -> Option<Vec<u64>> {
            text.split('.').map(|it| it.parse().ok()).collect()
        };
        let order = match (numbers(&left), numbers(&right)) {
            (Some(left), Some(right)) => left.cmp(&right),
            _ => left.cmp(&right),
        };
        let is_true = match order {
            Ordering::Less => operator.contains(['<', '!']),
            Ordering::Equal => operator.contains('=') && !operator.contains('!'),
            Ordering::Greater => operator.contains(['>', '!']),
        };
        Some((if is_true { "true" } else { "" }.to_owned(), rest))
    }
}

fn is_name_char(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// Splits `{inside}rest` or `(inside)rest` at the matching bracket.
fn in_brackets(text: &str) -> Option<(&str, &str)> {
    let (open, close) = match text.chars().next()? {
        '{' => ('{', '}'),
        '(' => ('(', ')'),
        _ => return None,
    };
    let mut depth = 0;
    for (at, letter) in text.char_indices() {
        if letter == open {
            depth += 1;
        } else if letter == close {
            depth -= 1;
            if depth == 0 {
                return Some((&text[1..at], &text[at + 1..]));
            }
        }
    }
    None
}

/// Joins continuation lines, which begin with whitespace. Comments and empty lines do not end a logical line.
pub(super) fn logical_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in text.lines() {
        let content = line.trim_start();
        if content.is_empty() || content.starts_with('#') {
            continue;
        }
        if content.len() == line.len() {
            lines.push(line.to_owned());
        } else if let Some(last) = lines.last_mut() {
            last.push_str(line);
        }
    }
    lines
}

/// Splits a list at commas and whitespace, except inside braces.
pub(super) fn items(list: &str) -> Vec<String> {
    let mut items = Vec::new();
    let mut item = String::new();
    let mut depth = 0_usize;
    for letter in list.chars() {
        match letter {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 && (letter == ',' || letter.is_whitespace()) {
            items.push(std::mem::take(&mut item));
        } else {
            item.push(letter);
        }
    }
    items.push(item);
    items.retain(|item| !item.is_empty());
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_has_what_it_refers_to() {
        let parameters = Parameters::parse(
            "# a comment\n\
             mydomain = shop.example\n\
             relay_domains = $mydomain,\n  # within\n\n\tother.example\n\
             mydomain = store.example\n\
             itself = a $itself b\n",
        );
        assert_eq!(
            items(&parameters.value("relay_domains")),
            ["store.example", "other.example"]
        );
        assert_eq!(parameters.value("itself"), "a  b");
        assert_eq!(parameters.unresolved("relay_domains"), None);
        assert_eq!(parameters.value("nothing"), "");
        for (text, value) in [
            ("mail.$mydomain", "mail.store.example"),
            ("${mydomain}x", "store.examplex"),
            ("$(mydomain)", "store.example"),
            ("$$5", "$5"),
            ("${mydomain?yes}${no?yes}", "yes"),
            ("${mydomain:no}${no:no $mydomain}", "no store.example"),
            ("${no?{a}:{b}} ${mydomain ? {a} : {b}}", "b a"),
            ("${{a} == {b} ? {c} : {d}}${{a} != {b} ? {c}}", "dc"),
            ("${{3.10} <level {3.6} ? {old} : {new}}", "new"),
            ("${{$compatibility_level} <= {0} ? {old} : {new}}", "old"),
            ("${open", "{open"),
            ("5$", "5"),
        ] {
            assert_eq!(parameters.expanded(text), value, "{text}");
        }
    }

    #[test]
    fn a_domain_is_known_by_the_name_of_its_machine() {
        let parameters = |host: &str| {
            let text = format!("{host}relay_domains = mydomain.example, ${{mydomain}}\n");
            Parameters::parse(&text)
        };
        let known = parameters("myhostname = mx.shop.example\n");
        assert_eq!(
            known.value("relay_domains"),
            "mydomain.example, shop.example"
        );
        assert_eq!(known.unresolved("relay_domains"), None);
        let missing = parameters("").unresolved("relay_domains").unwrap();
        assert!(missing.starts_with("relay_domains has $mydomain,"));
        assert_eq!(parameters("").unresolved("mydestination"), None);
    }

    #[test]
    fn a_list_is_divided_outside_braces() {
        assert_eq!(
            items("a, b\tinline:{c=d, {e = f}},,g"),
            ["a", "b", "inline:{c=d, {e = f}}", "g"]
        );
    }
}
