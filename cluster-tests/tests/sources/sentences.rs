//! The product decides nothing by its own sentences, so that new wording cannot change what it does.
//!
//! The rule finds a search for a literal of several words. It does not see a single word, or a constant.

use crate::{files, is_source, quoted, read, without_unit_tests};

/// The one place that parses the sentences that nodes store or send.
const OWN_SENTENCES: &str = "node/queue/mail/src/own_sentences/";

/// Old rows have sentences without a type too.
const MIGRATION: &str = "node/queue/ledger/src/migration/";

/// Texts of other programs, which have no typed form.
const FOREIGN: &[&str] = &[
    // Errors of the standard library, rustls, toml and RocksDB.
    "failed printing to std",
    " (os error",
    "No such file or directory",
    r#"[CFOptions \"bodies\"]"#,
    "not valid for name",
    "invalid peer certificate",
    "expected a string",
    "duplicate key",
    "missing field ",
    "unknown variant ",
    "unknown field ",
    // Answers of servers, and syntax.
    "Fatal error",
    " spf ",
    " of ",
    " tests=",
    "@media ",
    "; filename",
    r#"; name=\""#,
    r#" href=\"mailto:"#,
];

const SEARCHES: [&str; 12] = [
    ".contains(",
    "_with(",
    ".strip_prefix(",
    ".strip_suffix(",
    "split(",
    "split_once(",
    "matches(",
    ".replace(",
    ".replacen(",
    "find(",
    "==",
    "!=",
];

#[test]
fn no_sentence_is_searched_outside_the_one_place() {
    let mut faults = Vec::new();
    for path in files("node") {
        let may_parse = path.starts_with(OWN_SENTENCES) || path.starts_with(MIGRATION);
        if (is_source(&path) || path.ends_with(".html")) && !may_parse {
            for words in searched(without_unit_tests(&read(&path))) {
                faults.push(format!(
                    "{path} searches for {words:?}: give the fact a type"
                ));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn the_rule_tells_a_sentence_from_a_separator() {
    assert_eq!(
        searched(r#"why.trim_end_matches("; mail is kept")"#),
        ["; mail is kept"]
    );
    assert_eq!(
        searched(r#"text.replace( &format!("No such {what}"), "")"#),
        ["No such {what}"]
    );
    assert!(searched(r#"list.split(", ").find(|word| word == "yes")"#).is_empty());
}

fn searched(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for (at, search) in SEARCHES
        .iter()
        .flat_map(|search| text.match_indices(search))
    {
        let rest = text[at + search.len()..]
            .trim_start()
            .trim_start_matches("&format!(");
        if rest.starts_with('"') {
            let literal = &rest[1..quoted(rest) - 1];
            let has_word = literal
                .as_bytes()
                .windows(2)
                .any(|pair| pair.iter().all(u8::is_ascii_lowercase));
            if has_word && literal.contains(' ') && !FOREIGN.contains(&literal) {
                found.push(literal);
            }
        }
    }
    found
}
