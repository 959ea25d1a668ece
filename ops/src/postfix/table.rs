//! Lookup tables that Postfix's parameters name as `type:name` (DATABASE_README).

use super::main_cf::{items, logical_lines};

/// Reads a file that a parameter names. The error says why not.
pub(super) type Files<'a> = &'a dyn Fn(&str) -> Result<String, String>;

/// The keys of a table in lower case, and their values.
///
/// # Errors
/// Why the table has no keys that can be listed.
pub(super) fn entries(table: &str, files: Files<'_>) -> Result<Vec<(String, String)>, String> {
    let table = table.strip_prefix("proxy:").unwrap_or(table);
    let (kind, name) = table.split_once(':').unwrap_or((table, ""));
    match kind {
        "hash" | "btree" | "cdb" | "dbm" | "lmdb" | "sdbm" | "texthash" => {
            let text = files(name)?;
            let lines = logical_lines(&text).into_iter();
            Ok(lines.filter_map(|line| entry(&line)).collect())
        }
        "inline" => Ok(inline(name)),
        "unionmap" => {
            let tables = items(bare(name));
            let read = tables.iter().map(|table| entries(table, files));
            let read: Result<Vec<_>, _> = read.collect();
            Ok(read?.concat())
        }
        "regexp" | "pcre" | "cidr" => Err("it has patterns instead of names".to_owned()),
        "static" => Err("it has the same answer for every name".to_owned()),
        _ => Err("it is not a file with names".to_owned()),
    }
}

/// `key value`, as postmap(1) reads it. A line without a value counts for nothing.
fn entry(line: &str) -> Option<(String, String)> {
    let mut is_quoted = false;
    let end = line.find(|letter: char| {
        is_quoted ^= letter == '"';
        letter.is_whitespace() && !is_quoted
    });
    let (key, value) = line.split_at(end?);
    let value = value.trim();
    (!value.is_empty()).then(|| (key.to_lowercase(), value.to_owned()))
}

/// `{ key=value, { key = value with spaces } }`
fn inline(text: &str) -> Vec<(String, String)> {
    let pairs = items(bare(text)).into_iter();
    let pairs = pairs.filter_map(|pair| {
        let (key, value) = bare(&pair).split_once('=')?;
        Some((key.trim().to_lowercase(), value.trim().to_owned()))
    });
    pairs.collect()
}

/// What stands in the braces around a text.
fn bare(text: &str) -> &str {
    let text = text.trim();
    let inside = text.strip_prefix('{').and_then(|it| it.strip_suffix('}'));
    inside.unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_read_as_postmap_reads_it() {
        let text = "# domains\nA.example  smtp:[mail.a.example]\nb.example\tx\n  and more\nalone\n\"c d\"@e.example OK\n";
        let files = |name: &str| match name {
            "/etc/postfix/t" => Ok(text.to_owned()),
            _ => Err("no such file".to_owned()),
        };
        let pairs = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            let pairs = pairs.iter();
            pairs
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect()
        };
        let read = entries("proxy:hash:/etc/postfix/t", &files);
        let expected = pairs(&[
            ("a.example", "smtp:[mail.a.example]"),
            ("b.example", "x  and more"),
            ("\"c d\"@e.example", "OK"),
        ]);
        assert_eq!(read, Ok(expected));
        assert_eq!(
            entries("inline:{ a.example=x, {b.example = y z} }", &files),
            Ok(pairs(&[("a.example", "x"), ("b.example", "y z")]))
        );
        assert_eq!(
            entries(
                "unionmap:{inline:{a.example=x}, proxy:inline:{b.example=y}}",
                &files
            ),
            Ok(pairs(&[("a.example", "x"), ("b.example", "y")]))
        );
        for table in [
            "hash:/other",
            "pcre:/etc/postfix/t",
            "ldap:x",
            "static:OK",
            "unionmap:{inline:{a.example=x}, ldap:x}",
            "x",
        ] {
            assert!(entries(table, &files).is_err(), "{table}");
        }
    }
}
