//! Domains in TOML: a table `[[domain]]` for each.

use toml::de::{DeTable, DeValue, Error};

use super::{Field, Mistake, Row, Value};

const FORM: &str = "begin each domain with [[domain]], and name it below: name = \"example.org\"";

const HEADER: &str = "[[domain]]";

/// Passes each domain to `take`. It parses one at a time, because a parsed text takes many times its size.
pub(super) fn rows(text: &str, mut take: impl FnMut(Row)) -> Result<(), Vec<Mistake>> {
    let mut mistakes = Vec::new();
    let mut rest = text;
    let mut first_line = 1;
    while !rest.is_empty() {
        let (part, after) = rest.split_at(next_header(rest));
        let Ok(root) = DeTable::parse(part) else {
            // The header may be a line of a long value, so the rest is parsed as a whole. If it is valid, typographic
            // quotes are part of the values and must stay.
            let tidied = tidied(rest);
            let text = if DeTable::parse(rest).is_ok() {
                rest
            } else {
                &tidied
            };
            let lines = Lines::index(text, first_line);
            let root =
                DeTable::parse(text).map_err(|error| vec![unreadable(&error, text, &lines)])?;
            read_root(root.get_ref(), &lines, &mut take, &mut mistakes);
            break;
        };
        let lines = Lines::index(part, first_line);
        read_root(root.get_ref(), &lines, &mut take, &mut mistakes);
        first_line = lines.at(part.len());
        rest = after;
    }
    if mistakes.is_empty() {
        Ok(())
    } else {
        Err(mistakes)
    }
}

/// The offset of the next line after the first that begins a domain, or else the end.
fn next_header(text: &str) -> usize {
    let mut lines = text.split_inclusive('\n');
    let first = lines.next();
    let further = lines.take_while(|line| !line.trim_start().starts_with(HEADER));
    first.into_iter().chain(further).map(str::len).sum()
}

fn read_root(
    root: &DeTable<'_>,
    lines: &Lines,
    take: &mut impl FnMut(Row),
    mistakes: &mut Vec<Mistake>,
) {
    for (key, value) in root {
        let line = lines.at(key.span().start);
        match (&**key.get_ref(), value.get_ref()) {
            ("domain", DeValue::Array(domains)) => {
                for domain in domains {
                    match domain.get_ref() {
                        DeValue::Table(table) => {
                            take(Row {
                                line: lines.at(domain.span().start),
                                fields: fields(table, lines, mistakes),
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
    let written = text.lines().nth(line - lines.first).unwrap_or_default();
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

/// The lines of a part of the file.
struct Lines {
    /// The number of its first line in the file.
    first: usize,
    /// The byte offsets of its line feeds.
    ends: Vec<usize>,
}

impl Lines {
    fn index(text: &str, first: usize) -> Self {
        let ends = text.match_indices('\n').map(|(at, _)| at).collect();
        Self { first, ends }
    }

    /// The number of the line that a byte is in.
    fn at(&self, byte: usize) -> usize {
        self.first + self.ends.partition_point(|end| *end < byte)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fuzz::Random;

    use super::*;

    const HEADERS: [&str; 4] = [
        "[[domain]]\n",
        "\n  [[domain]] # north\n",
        "[[ domain ]]\n",
        "# [[domain]]\n[[\"domain\"]]\n",
    ];
    const BODIES: [&str; 7] = [
        "",
        "name = \"a.example\"\n",
        "listed = [\n  \"ann\",\n  'bob',\n]\n",
        "remarks = \"\"\"\n[[domain]]\nname = 'b.example'\n\"\"\"\n",
        "login = \"“Ann”\"\n",
        "[domain.route]\ntls = \"auto\"\n",
        "hold = 30d\n",
    ];

    fn in_one_piece(text: &str) -> Result<Vec<Row>, Vec<Mistake>> {
        let lines = Lines::index(text, 1);
        let root = DeTable::parse(text).map_err(|error| vec![unreadable(&error, text, &lines)])?;
        let (mut rows, mut mistakes) = (Vec::new(), Vec::new());
        read_root(
            root.get_ref(),
            &lines,
            &mut |row| rows.push(row),
            &mut mistakes,
        );
        mistakes.is_empty().then_some(rows).ok_or(mistakes)
    }

    #[test]
    fn toml_in_parts_has_the_domains_lines_and_mistakes_of_the_whole() {
        for seed in 0..2000 {
            let mut random = Random::new(seed);
            let mut text = String::new();
            for _ in 0..random.below(6) {
                text.push_str(HEADERS[random.below(HEADERS.len())]);
                text.push_str(BODIES[random.below(BODIES.len())]);
            }
            // The typographic quotes of an invalid file are replaced, which can give another mistake.
            if text.contains('“') && text.contains("30d") {
                continue;
            }
            let mut found = Vec::new();
            let read = rows(&text, |row| found.push(row)).map(|()| found);
            assert_eq!(read, in_one_piece(&text), "{seed}\n{text}");
        }
    }
}
