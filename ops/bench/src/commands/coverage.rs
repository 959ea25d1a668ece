//! Finds the commands and routes that `cases.txt` neither times nor excludes.

use std::io;

use super::cases;

// Tests keep these files equal to the program's help and to its OpenAPI document.
const HELP: &str = include_str!("../../../../node/interfaces/cli/tests/it/help.txt");
const OPENAPI: &str = include_str!("../../../openapi.json");

pub(super) fn check() -> io::Result<()> {
    let lines = cases::timed(cases::ALL)?.into_iter().map(|case| case.line);
    let missing = missing(&Vec::from_iter(lines.chain(cases::excluded())))?;
    if missing.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "ops/bench/src/commands/cases.txt must time these, or exclude them with a reason: {}",
        missing.join(", ")
    )))
}

fn missing(lines: &[&str]) -> io::Result<Vec<String>> {
    let commands = commands().filter(|it| !lines.iter().any(|line| begins_with(line, it)));
    let routes = routes()?.into_iter();
    let routes = routes.filter(|it| !lines.iter().any(|line| requests(line, it)));
    Ok(commands.map(str::to_owned).chain(routes).collect())
}

/// Those without subcommands.
fn commands() -> impl Iterator<Item = &'static str> {
    let named = |line: &'static str| line.strip_prefix("$ holdfast ")?.strip_suffix(" -h");
    let all = move || HELP.lines().filter_map(named);
    all().filter(move |it| !all().any(|other| other != *it && begins_with(other, it)))
}

/// As in `GET /domains/{domain}`.
fn routes() -> io::Result<Vec<String>> {
    let document: serde_json::Value = serde_json::from_str(OPENAPI)?;
    let mut routes = Vec::new();
    for (path, methods) in document["paths"].as_object().into_iter().flatten() {
        let methods = methods.as_object().into_iter().flat_map(|it| it.keys());
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    Ok(routes)
}

fn begins_with(line: &str, command: &str) -> bool {
    let mut words = line.split(' ');
    command.split(' ').all(|word| words.next() == Some(word))
}

fn requests(line: &str, route: &str) -> bool {
    let request = Vec::from_iter(line.split([' ', '?']).take(2)).join(" ");
    let [given, wanted] = [&request, route].map(|it| Vec::from_iter(it.split('/')));
    let fits = |(given, wanted): (&&str, &&str)| given == wanted || wanted.starts_with('{');
    given.len() == wanted.len() && given.iter().zip(&wanted).all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_and_route_is_timed_or_excluded() {
        check().unwrap();
    }

    #[test]
    fn a_case_stands_only_for_its_own_command_or_route() {
        let missing =
            missing(&["domain setup $domain", "GET /domains/$domain/mail?q=a/b"]).unwrap();
        for (name, is_missing) in [
            ("domain", false),
            ("domain setup", false),
            ("domain set", true),
            ("account token add", true),
            ("GET /domains/{domain}/mail", false),
            ("POST /domains/{domain}/mail", true),
            ("GET /domains/{domain}/mail/{id}", true),
            ("GET /domains/{domain}", true),
        ] {
            assert_eq!(missing.iter().any(|it| it == name), is_missing, "{name}");
        }
    }
}
