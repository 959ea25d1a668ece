//! Domains in TOML: a table `[[domain]]` for each.

use toml::de::{DeTable, DeValue, Error};

use super::{Field, Mistake, Row, Value};

const FORM: &str = "begin each domain with [[domain]], and name it below: name = \"example.org\"";

pub(super) fn rows(text: &str) -> Result<Vec<Row>, Vec<Mistake>> {
    let tidied = tidied(text);
    // In a valid file, typographic quotes are part of the values and must stay.
    let text = if DeTable::parse(text).is_ok() {
        text
    } else {
        tidied.as_str()
    };
    let lines = Lines::index(text);
    let root = DeTable::parse(text).map_err(|error| vec![unreadable(&error, text, &lines)])?;
    let mut rows = Vec::new();
    let mut mistakes = Vec::new();
    for (key, value) in root.get_ref() {
        let line = lines.at(key.span().start);
        match (&**key.get_ref(), value.get_ref()) {
            ("domain", DeValue::Array(domains)) => {
                for domain in domains {
                    match domain.get_ref() {
                        DeValue::Table(table) => {
                            rows.push(Row {
                                line: lines.at(domain.span().start),
                                fields: fields(table, &lines, &mut mistakes),
                            });
                        }
                        _ => mistakes.push(Mistake::new(line, FORM)),
                    }
                }
            }
            ("domain", _) => mistakes.push(Mistake::new(line, FORM)),
            (key, _) => {
                mistakes.push(Mistake::new(line, format!("unknown key `{key}`; {FORM}")));
            }
        }
    }
    if mistakes.is_empty() {
        Ok(rows)
    } else {
        Err(mistakes)
    }
}

fn fields(table: &DeTable<'_>, lines: &Lines, mistakes: &mut Vec<Mistake>) -> Vec<Field> {
    let mut fields = Vec::new();
    for (key, value) in table {
        let line = lines.at(key.span().start);
        let key = key.get_ref().to_string();
        match read(value.get_ref()) {
            Some(value) => fields.push(Field {
                key,
                key_line: line,
                value,
                line,
            }),
            None => mistakes.push(Mistake::new(
                line,
                format!("`{key}` takes a text or a list of texts"),
            )),
        }
    }
    fields
}

fn read(value: &DeValue<'_>) -> Option<Value> {
    match value {
        DeValue::Array(list) => {
            let texts = list.iter().map(|value| text_of(value.get_ref()));
            Some(Value::List(texts.collect::<Option<_>>()?))
        }
        value => Some(Value::Text(text_of(value)?)),
    }
}

fn text_of(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Float(number) => Some(number.to_string()),
        DeValue::Boolean(true) => Some("yes".to_owned()),
        DeValue::Boolean(false) => Some("no".to_owned()),
        DeValue::Datetime(date) => Some(date.to_string()),
        DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

/// The parser's error, or the corrected line if only quotes are missing.
fn unreadable(error: &Error, text: &str, lines: &Lines) -> Mistake {
    let line = lines.at(error.span().map_or(0, |span| span.start));
    let written = text.lines().nth(line - 1).unwrap_or_default();
    match quoted(written) {
        Some(right) => Mistake::new(line, format!("the value needs quotes; write: {right}")),
        None => Mistake::new(line, error.message().trim().replace('\n', ", ")),
    }
}

/// A line with its value in quotes, if that is all that it lacks.
fn quoted(line: &str) -> Option<String> {
    let (key, value) = line.split_once('=')?;
    let value = value.split(" #").next().unwrap_or_default();
    let value = value.trim().trim_matches(['"', '\'']);
    let right = format!("{} = \"{value}\"", key.trim());
    let is_text = !value.is_empty() && !value.starts_with(['[', '{']);
    let is_wrong = DeTable::parse(line).is_err();
    (is_text && is_wrong && DeTable::parse(&right).is_ok()).then_some(right)
}

/// Replaces the quotes and spaces of word processors by plain ones, and removes the byte order marks of joined files.
fn tidied(text: &str) -> String {
    let text = text.replace(['“', '”', '„'], "\"");
    text.replace('\u{a0}', " ").replace('\u{feff}', "")
}

/// The byte offsets of a text's line feeds.
struct Lines(Vec<usize>);

impl Lines {
    fn index(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    /// The number of the line that a byte is in.
    fn at(&self, byte: usize) -> usize {
        1 + self.0.partition_point(|end| *end < byte)
    }
}
