//! Lookup tables that Postfix's parameters name as `type:name` (DATABASE_README).

use super::Postfix;
use super::main_cf::{items, logical_lines};

/// Types whose text postmap(1) compiles.
const COMPILED: [&str; 6] = ["btree", "cdb", "dbm", "hash", "lmdb", "sdbm"];

/// The limit for nested `unionmap` tables.
const DEPTH_MAX: usize = 20;

/// Keys in lower case, and their values.
pub(super) type Entries = Vec<(String, String)>;

/// Where the tables come from. An error says why one cannot be read.
pub(super) trait Tables {
    /// Reads a file that a parameter names.
    fn text(&self, file: &str) -> Result<String, String>;

    /// The entries of a table from `postmap -s` or from an export. `None`: the caller must parse its source file.
    fn listed(&self, table: &str) -> Option<Result<Entries, String>>;
}

/// All tables that a parameter names.
#[derive(Default)]
pub(super) struct Maps {
    /// In the order in which Postfix asks the tables.
    pub(super) entries: Entries,
    /// A sentence, without its full stop, for each table that could not be read.
    pub(super) unread: Vec<String>,
}

impl Maps {
    pub(super) fn read(postfix: &Postfix<'_>, parameter: &str) -> Self {
        let mut maps = Self::default();
        maps.unread.extend(postfix.parameters.unresolved(parameter));
        for table in items(&postfix.parameters.value(parameter)) {
            match entries(&table, postfix.tables) {
                Ok(entries) => maps.entries.extend(entries),
                Err(why) => maps.unread.push(unread(parameter, &table, &why)),
            }
        }
        maps
    }
}

/// The sentence about a table that cannot be read, without its full stop.
pub(super) fn unread(parameter: &str, table: &str, why: &str) -> String {
    format!("{parameter}: `{table}` could not be read: {why}")
}

pub(super) fn unproxied(table: &str) -> &str {
    table.strip_prefix("proxy:").unwrap_or(table)
}

pub(super) fn is_compiled(table: &str) -> bool {
    let kind = table.split_once(':').map(|(kind, _)| kind);
    kind.is_some_and(|kind| COMPILED.contains(&kind))
}

/// Lists a table. The error says why that is impossible, and how to export the table.
pub(super) fn entries(table: &str, tables: &dyn Tables) -> Result<Entries, String> {
    let table = unproxied(table);
    if let Some(listed) = tables.listed(table) {
        return listed;
    }
    let (kind, name) = table.split_once(':').unwrap_or((table, ""));
    let recipe = |why: &str, how: &str| Err(format!("{why}; {how}, and add --table {table}=FILE"));
    match kind {
        _ if kind == "texthash" || is_compiled(table) => {
            let lines = logical_lines(&tables.text(name)?);
            let entries = lines.iter().map(|line| entry(line));
            // Like postmap(1), ignore a line without a value.
            Ok(entries.filter(|(_, value)| !value.is_empty()).collect())
        }
        "inline" => Ok(inline(name)),
        "unionmap" if name.matches("unionmap:").count() < DEPTH_MAX => {
            let parts = items(bare(name));
            let read: Result<Vec<_>, _> = parts.iter().map(|it| entries(it, tables)).collect();
            Ok(read?.concat())
        }
        "mysql" | "pgsql" | "sqlite" => recipe(
            "a database answers for one name at a time",
            "write the result of its query for all names into a file",
        ),
        "ldap" => recipe(
            "a directory answers for one name at a time",
            "write what ldapsearch finds with its filter into a file",
        ),
        "regexp" | "pcre" | "cidr" => recipe(
            "it has patterns instead of names",
            "write the names into a file",
        ),
        "static" => Err("it has the same answer for every name".to_owned()),
        _ => recipe("it is not a file with names", "write the names into a file"),
    }
}

/// What to say of a table that [`reroutes`].
pub(super) const REROUTES: &str =
    "it sends some mail elsewhere (FILTER, REDIRECT), and the nodes do not";

/// Whether a table of access(5) or header_checks(5) is known to have an action that overrules a transport.
pub(super) fn reroutes(table: &str, tables: &dyn Tables) -> bool {
    let is_action = |text: &str| {
        let word = bare(text).split_whitespace().next().unwrap_or_default();
        matches!(word.to_lowercase().as_str(), "filter" | "redirect")
    };
    if let Ok(entries) = entries(table, tables) {
        return entries.iter().any(|(_, action)| is_action(action));
    }
    // The action follows the first word, or the slash that ends a pattern with spaces.
    let has_action = |line: &String| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut pairs = words.windows(2).enumerate();
        pairs.any(|(at, pair)| (at == 0 || pair[0].contains('/')) && is_action(pair[1]))
    };
    match unproxied(table).split_once(':') {
        Some(("static", action)) => is_action(action),
        Some(("regexp" | "pcre" | "cidr", name)) => {
            // The rules can stand in the place of the file's name.
            let text = tables.text(name).unwrap_or_else(|_| name.to_owned());
            logical_lines(&text).iter().any(has_action)
        }
        _ => false,
    }
}

/// Parses the output of `postmap -s`, and sorts it by key.
pub(super) fn dumped(text: &str) -> Entries {
    let pairs = text.lines().filter_map(|line| line.split_once('\t'));
    let pairs = pairs.map(|(key, value)| (key.to_lowercase(), value.to_owned()));
    let mut entries: Entries = pairs.collect();
    entries.sort();
    entries
}

/// Parses the export in `--table TABLE=FILE`. Its keys need no values.
pub(super) fn exported(text: &str) -> Result<Entries, String> {
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let entries: Entries = lines.map(entry).collect();
    if text.trim().is_empty() {
        Err("its export is empty; if the table is empty too, write a # into the file".to_owned())
    } else {
        Ok(entries)
    }
}

/// `key value`
fn entry(line: &str) -> (String, String) {
    let mut is_quoted = false;
    let end = line.find(|letter: char| {
        is_quoted ^= letter == '"';
        letter.is_whitespace() && !is_quoted
    });
    let (key, value) = line.split_at(end.unwrap_or(line.len()));
    (key.to_lowercase(), value.trim().to_owned())
}

/// `{ key=value, { key = value with spaces } }`
fn inline(text: &str) -> Entries {
    let pairs = items(bare(text)).into_iter();
    let pairs = pairs.filter_map(|pair| {
        let (key, value) = bare(&pair).split_once('=')?;
        Some((key.trim().to_lowercase(), value.trim().to_owned()))
    });
    pairs.collect()
}

/// Removes the braces around a text, if it has any.
pub(super) fn bare(text: &str) -> &str {
    let text = text.trim();
    let inside = text.strip_prefix('{').and_then(|it| it.strip_suffix('}'));
    inside.unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::postfix::tests::Files;

    #[test]
    fn a_table_is_read_as_postmap_reads_it() {
        let text = "# domains\nA.example  smtp:[mail.a.example]\nb.example\tx\n  and more\nalone\n\"c d\"@e.example OK\n";
        let files = Files::from([("/etc/postfix/t", text)]);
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
