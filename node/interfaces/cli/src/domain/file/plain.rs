//! Reads lists with one domain per line: cPanel's `/etc/secondarymx`, and the files of Exim's `relay_to_domains`.

use std::collections::BTreeSet;

use super::{Field, Mistake, Row, Value};

/// How Exim's patterns, exceptions, lookups and named lists begin.
const NOT_A_NAME: [char; 7] = ['*', '^', '!', '+', '@', '/', '.'];

/// Whether the text is a plain list. A list begins with a domain, and a table with a title.
pub(super) fn is_plain_list(text: &str) -> bool {
    let first = text.lines().find_map(|line| words(line).next());
    first.is_some_and(|word| word.contains('.') && !word.contains([',', ';']))
}

/// Repeated domains are ignored. So are further words in a line, unless one looks like a domain or a server.
pub(super) fn rows(text: &str) -> Result<Vec<Row>, Vec<Mistake>> {
    let mut rows = Vec::new();
    let mut mistakes = Vec::new();
    let mut seen = BTreeSet::new();
    for (line, content) in (1..).zip(text.lines()) {
        let mut words = words(content);
        let Some(name) = words.next() else { continue };
        if name.starts_with(NOT_A_NAME) || name.contains(';') {
            let text = format!(
                "`{name}` is not the name of one domain; write each domain in a line of its own"
            );
            mistakes.push(Mistake::new(line, text));
        } else if let Some(more) = words.find(|word| word.contains('.')) {
            let text = format!(
                "`{more}` follows the domain; write one domain per line, or a table with the header row: name,primary"
            );
            mistakes.push(Mistake::new(line, text));
        } else if seen.insert(name.to_lowercase()) {
            let fields = vec![Field {
                key: "name".to_owned(),
                key_line: line,
                value: Value::Text(name.to_owned()),
                line,
            }];
            rows.push(Row { line, fields });
        }
    }
    if mistakes.is_empty() {
        Ok(rows)
    } else {
        Err(mistakes)
    }
}

/// The words of a line before its comment. Exim's `lsearch` has a colon behind the name.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let content = line.split('#').next().unwrap_or_default();
    let words = content.split(|letter: char| letter.is_whitespace() || ":\"".contains(letter));
    words.filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use holdfast_fuzz::Random;

    use crate::domain::file::read;

    #[test]
    fn every_domain_of_a_list_is_read_once_whatever_stands_around_it() {
        for seed in 0..500 {
            let mut random = Random::new(seed);
            let mut text = ["", "# backup MX, north\n", "\u{feff}\n"][random.below(3)].to_owned();
            let mut names = Vec::new();
            for _ in 0..1 + random.below(9) {
                let name = format!("d{}.example", random.below(20));
                let before = ["", "  "][random.below(2)];
                let behind = ["", ":", ": shop", "\tOK", " # was a.example"][random.below(5)];
                let end = ["\n", "\r\n", "\n\n"][random.below(3)];
                text.push_str(&format!("{before}{name}{behind}{end}"));
                if !names.contains(&name) {
                    names.push(name);
                }
            }
            let entries = read(text.as_bytes()).unwrap();
            let read: Vec<String> = entries.iter().map(|it| it.name.to_string()).collect();
            assert_eq!(read, names, "{seed}\n{text}");
        }
    }

    #[test]
    fn what_is_more_than_a_domain_is_named() {
        for (file, why) in [
            (
                "a.example\n*.b.example\n",
                "line 2: `*.b.example` is not the name of one domain",
            ),
            (
                "!a.example\n",
                "line 1: `!a.example` is not the name of one domain",
            ),
            (
                "a.example : b.example\n",
                "line 1: `b.example` follows the domain",
            ),
            (
                "a.example: 192.0.2.25\n",
                "line 1: `192.0.2.25` follows the domain",
            ),
            (
                "a.example\nb..example\n",
                "line 2: \"b..example\" is not a domain name",
            ),
        ] {
            let reported = read(file.as_bytes()).unwrap_err();
            assert!(reported.starts_with(why), "{reported}");
        }
    }
}
