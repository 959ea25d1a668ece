//! `holdfast generate`: man pages and shell completions for the package.

use std::fs;
use std::path::Path;

use clap::CommandFactory;
use clap_complete::Shell;

use crate::cli::Cli;
use crate::failure::{Exit, Failure};
use crate::output::Output;

/// The manual's page about the configuration file, which becomes holdfast.toml(5).
const SETTINGS: &str = include_str!("../../../../../ops/manual/reference/settings.md");

pub(crate) fn run(dir: &Path, output: Output) -> Result<Exit, Failure> {
    let failed = |error| Failure::new(format!("{} could not be written", dir.display()), error);
    let pages = dir.join("man");
    let completions = dir.join("completions");
    fs::create_dir_all(&pages).map_err(failed)?;
    fs::create_dir_all(&completions).map_err(failed)?;
    for shell in [Shell::Bash, Shell::Fish, Shell::Zsh] {
        let written =
            clap_complete::generate_to(shell, &mut Cli::command(), "holdfast", &completions);
        output.line(written.map_err(failed)?.display().to_string())?;
    }
    clap_mangen::generate_to(Cli::command(), &pages).map_err(failed)?;
    fs::write(pages.join("holdfast.toml.5"), man_page(SETTINGS)).map_err(failed)?;
    output.line(pages.display().to_string())?;
    Ok(Exit::Done)
}

/// Turns a page of the manual into a man page (man(7)): headings, rows of tables, lists, code and text.
fn man_page(markdown: &str) -> String {
    let mut page = String::from(
        ".TH holdfast.toml 5\n.SH NAME\nholdfast.toml \\- settings of a Holdfast node\n.SH DESCRIPTION\n",
    );
    for line in markdown.lines().skip(1) {
        let line = without_links(line)
            .replace('\\', "\\e")
            .replace(['`', '*'], "");
        let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        if let Some(heading) = line.strip_prefix("## ") {
            page += &format!(".SH {}\n", heading.to_uppercase());
        } else if let [key, default, what] = &cells[..] {
            // The table's head has an empty last column.
            if !what.is_empty() {
                page += &format!(".TP\n.B {key}\n{what} Default: {default}.\n");
            }
        } else if line.starts_with('|') {
            // Skip the rule below the table's head.
        } else if let Some(code) = line.strip_prefix("    ") {
            page += &format!(".br\n\\&    {code}\n");
        } else if let Some(item) = line.strip_prefix("- ") {
            page += &format!(".PP\n{item}\n");
        } else if line.is_empty() {
            page += ".PP\n";
        } else {
            page += &format!("\\&{}\n", line.trim_start());
        }
    }
    page
}

/// Replaces each Markdown link by its text.
fn without_links(line: &str) -> String {
    let parts = line.split_once("](").and_then(|(before, after)| {
        let (before, text) = before.rsplit_once('[')?;
        Some((before, text, after.split_once(')')?.1))
    });
    match parts {
        Some((before, text, after)) => format!("{before}{text}{}", without_links(after)),
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_have_a_man_page() {
        let page = man_page(SETTINGS);
        for part in [
            "\n.SH THE CLUSTER\n",
            "\n.TP\n.B smtp.listen\nWhere mail comes in. A machine without IPv6 leaves [::] out. Default: [",
            "The networks of load balancers that send",
            "\n.br\n\\&    name = \"mx1\"\n",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert_eq!(page.matches("\n.TP\n").count(), 49);
        assert!(!page.contains('|'), "{page}");
    }
}
