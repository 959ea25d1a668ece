//! The product supports two feature levels: its own, and that of the previous release. Only migrations know others.
//!
//! The rules read names and numbers. They do not see a level in a variable of another name, or in a `match`.

use crate::{code, files, is_source, is_word, read};

/// The constants of the levels, and the declarations of the level that each command and field needs.
const LEVELS: &str = "node/queue/ledger/src/level/";

const COMPARISONS: [&str; 6] = ["<=", ">=", "==", "!=", "<", ">"];

#[test]
fn the_constants_name_at_most_two_levels() {
    let faults = old_constants(&code(&read(&format!("{LEVELS}mod.rs"))));
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn the_package_and_the_ansible_role_know_the_previous_level() {
    let number_after = |path: &str, start: &str| {
        let text = read(path);
        let (_, rest) = text.split_once(start).expect(start);
        String::from_iter(rest.chars().take_while(char::is_ascii_digit))
    };
    let previous = number_after(&format!("{LEVELS}mod.rs"), "const PREVIOUS: u32 = ");
    assert_eq!(
        number_after("ops/debian/preinst", "PREVIOUS_LEVEL="),
        previous
    );
    let defaults = "ops/ansible/roles/holdfast/defaults/main.yml";
    assert_eq!(
        number_after(defaults, "holdfast_previous_level: "),
        previous
    );
}

#[test]
fn only_a_migration_names_a_level_by_its_number() {
    let mut faults = Vec::new();
    for path in files("node") {
        if is_source(&path) {
            faults.extend(numbered_levels(&path, &code(&read(&path))));
        } else if path.ends_with(".html") {
            faults.extend(numbered_levels(&path, &read(&path)));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn the_rule_finds_a_third_level_among_the_constants() {
    for ([previous, newest, feature], faults) in [
        ([10, 11, 11], 0),
        ([11, 11, 11], 0),
        ([9, 11, 11], 1),
        ([10, 11, 10], 1),
        ([10, 11, 12], 1),
        ([10, 12, 11], 2),
    ] {
        let text = format!(
            "pub const PREVIOUS: u32 = {previous};
             pub const NEWEST: u32 = {newest};
             pub(crate) const FEATURE: u32 = {feature};"
        );
        assert_eq!(old_constants(&text).len(), faults, "{text}");
    }
}

#[test]
fn the_rule_finds_a_level_that_is_a_number() {
    let declarations = format!("{LEVELS}commands.rs");
    let (declarations, other) = (declarations.as_str(), "node/src/lib.rs");
    for (path, text, faults) in [
        (other, "if books.level < 9 {", 1),
        (other, "query::level(tx.view())? >= 10", 1),
        (other, "9 != replica.level() && is_new", 1),
        (other, "recorded_level(view)? == Some(9)", 1),
        (declarations, "Self::Cancel: 9(message);", 1),
        (declarations, "Self::Cancel: PREVIOUS(message = 9);", 1),
        (other, "level < level::ZONE_FACTS && count > 9", 0),
        (other, "9 < count && level == level::NEWEST", 0),
        (declarations, "Self::Cancel: PREVIOUS(message);", 0),
        (declarations, "scalars!([u8; 16]);", 0),
        ("node/queue/ledger/src/migration/mod.rs", "level < 9", 0),
        ("node/queue/cluster/src/upkeep/migration.rs", "level < 9", 0),
    ] {
        assert_eq!(numbered_levels(path, text).len(), faults, "{path}: {text}");
    }
}

fn old_constants(code: &str) -> Vec<String> {
    let tokens = tokens(code);
    let constants = Vec::from_iter(tokens.windows(6).filter_map(|tokens| match *tokens {
        ["const", name, ":", "u32", "=", value] => Some((name, value.parse::<u32>().expect(name))),
        _ => None,
    }));
    let newest = constants.iter().find(|(name, _)| *name == "NEWEST");
    let &(_, newest) = newest.expect("the constant NEWEST");
    let fault = |(name, level): (&str, u32)| match name {
        _ if level == newest => None,
        "PREVIOUS" if level + 1 == newest => None,
        "PREVIOUS" => Some(format!(
            "PREVIOUS is {level}, and NEWEST is {newest}: raise PREVIOUS"
        )),
        _ => Some(format!(
            "{name} is {level}, and NEWEST is {newest}: delete it, with the code for lower levels"
        )),
    };
    constants.into_iter().filter_map(fault).collect()
}

fn numbered_levels(path: &str, code: &str) -> Vec<String> {
    let is_migration = |name| ["migration", "migration.rs"].contains(&name);
    if path.split('/').any(is_migration) {
        return Vec::new();
    }
    let has_declarations = path
        .strip_prefix(LEVELS)
        .is_some_and(|file| file != "mod.rs");
    let tokens = tokens(code);
    let is_array_length = |at: usize| tokens.get(at + 1) == Some(&"]");
    let mut faults = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        if COMPARISONS.contains(token) {
            let (left, right) = (
                left_operand(&tokens[..at]),
                right_operand(&tokens[at + 1..]),
            );
            if is_level(left) && is_number(right) || is_number(left) && is_level(right) {
                faults.push(format!(
                    "{path} has `{left} {token} {right}`: use a constant of {LEVELS}mod.rs"
                ));
            }
        } else if has_declarations && is_number(token) && *token != "0" && !is_array_length(at) {
            faults.push(format!(
                "{path} declares the level {token}: use a constant of {LEVELS}mod.rs"
            ));
        }
    }
    faults
}

/// The last name or number of the expression that ends the tokens, without the arguments of a call.
fn left_operand<'a>(tokens: &[&'a str]) -> &'a str {
    let mut depth = 0;
    for token in tokens.iter().rev() {
        match *token {
            ")" => depth += 1,
            "(" => depth -= 1,
            "?" => {}
            _ if depth == 0 => return token,
            _ => {}
        }
    }
    ""
}

/// The same for the expression that begins the tokens. `Some` stands for its content.
fn right_operand<'a>(tokens: &[&'a str]) -> &'a str {
    let tokens = tokens.strip_prefix(&["Some", "("]).unwrap_or(tokens);
    let (mut last, mut depth) = ("", 0);
    for token in tokens {
        match *token {
            "(" => depth += 1,
            ")" if depth > 0 => depth -= 1,
            _ if depth > 0 => {}
            "." | "::" | "?" => {}
            word if word.starts_with(is_word) => last = word,
            _ => break,
        }
    }
    last
}

fn is_level(token: &str) -> bool {
    token == "level" || token.ends_with("_level")
}

fn is_number(token: &str) -> bool {
    token.starts_with(|letter: char| letter.is_ascii_digit())
}

/// The words, numbers and operators of the code.
fn tokens(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(letter) = rest.chars().next() {
        let mut operators = ["::", "=>", "->", "<<", ">>"].iter().chain(&COMPARISONS);
        let length = if is_word(letter) {
            rest.find(|letter| !is_word(letter)).unwrap_or(rest.len())
        } else {
            let operator = operators.find(|operator| rest.starts_with(**operator));
            operator.map_or(letter.len_utf8(), |operator| operator.len())
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}
