//! The help of every command, in one file: help.txt. It has each page of `-h`, and what only `--help` adds to it.

use std::process::Command;

use crate::alone::text;
use crate::golden;

const GLOBAL: &str = "\nOptions for every command:\n";

#[test]
fn the_help_of_every_command_is_as_in_help_txt() {
    let mut all = String::new();
    add_pages(&mut Vec::new(), &[], &mut all);
    golden::assert_as_in("help.txt", all.trim_start());
}

/// Adds the page of a command, and those of all its subcommands. `known`: the paragraphs of the first long page.
fn add_pages(path: &mut Vec<String>, known: &[String], all: &mut String) {
    let (short, long) = (help(path, "-h"), paragraphs(&help(path, "--help")));
    let page = match short.split_once(GLOBAL) {
        Some((own, rest)) => format!(
            "{own}{}",
            rest.split_once("\n\n")
                .map_or(String::new(), |(_, end)| format!("\n{end}"))
        ),
        None => short.clone(),
    };
    *all += &format!(
        "\n$ {}\n{page}",
        [&["holdfast".to_owned()], &path[..], &["-h".to_owned()]]
            .concat()
            .join(" ")
    );
    let said = words(&short);
    let is_said = |it: &String| match it
        .split([' ', ','])
        .find(|word| word.starts_with("--"))
        .filter(|_| it.starts_with('-'))
    {
        Some(option) => short.lines().any(|line| {
            line.trim_start().starts_with('-')
                && line.split_whitespace().take(2).any(|word| word == option)
        }),
        None => said.contains(it.as_str()),
    };
    for paragraph in long.iter().filter(|it| !is_said(it) && !known.contains(it)) {
        *all += &format!("+ {paragraph}\n");
    }
    let known = if path.is_empty() { &long } else { known };
    for name in groups(&short).into_iter().flat_map(|(_, names)| names) {
        path.push(name);
        add_pages(path, known, all);
        path.pop();
    }
}

/// The paragraphs of a page, each in one line, without headings.
pub(crate) fn paragraphs(help: &str) -> Vec<String> {
    let is_heading = |line: &&str| !line.starts_with(' ') && line.ends_with(':');
    let lines = Vec::from_iter(help.lines().filter(|line| !is_heading(line)));
    let joined = lines
        .split(|line| line.is_empty())
        .map(|lines| words(&lines.join(" ")));
    joined.filter(|it| !it.is_empty()).collect()
}

fn words(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// The subcommands on a page, by their headings.
pub(crate) fn groups(help: &str) -> Vec<(&str, Vec<String>)> {
    help.split("\n\n")
        .skip(2)
        .take_while(|it| !it.starts_with("Options"))
        .filter_map(|it| it.split_once(":\n"))
        .map(|(heading, list)| (heading, commands(list)))
        .filter(|(_, names)| !names.is_empty())
        .collect()
}

fn commands(list: &str) -> Vec<String> {
    // Second lines have a deeper indent.
    let names = list
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names
        .filter(|name| {
            name.starts_with(|first: char| first.is_ascii_lowercase()) && *name != "help"
        })
        .map(str::to_owned)
        .collect()
}

pub(crate) fn help(path: &[String], option: &str) -> String {
    let ran = Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(path)
        .arg(option)
        .env_remove("COLUMNS")
        .output()
        .expect("the binary runs");
    assert!(ran.status.success() && ran.stderr.is_empty(), "{path:?}");
    let help = text(&ran.stdout);
    let wide = help.lines().find(|line| line.chars().count() > 100);
    assert_eq!(wide, None, "{path:?}");
    help
}
