//! Manual, runbooks, alerts and dashboards agree with the program.

use std::path::{Path, PathBuf};

use crate::alone::{Alone, holdfast, read, repository, text};

/// The names of the series on a page of metrics.
fn series(page: &str) -> std::collections::BTreeSet<String> {
    page.lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
        .flat_map(|(name, kind)| {
            let endings: &[&str] = match kind {
                "counter" => &["_total"],
                "histogram" => &["_bucket", "_sum", "_count"],
                _ => &[""],
            };
            endings.iter().map(move |ending| format!("{name}{ending}"))
        })
        .collect()
}

/// The names of series in a text.
fn named(text: &str) -> std::collections::BTreeSet<String> {
    text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'))
        .filter(|word| word.starts_with("holdfast_"))
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_series_that_dashboards_and_alerts_name_is_exported() {
    let node = Alone::start("series");
    // A node that answers on port 25 has registered all metrics.
    assert!(node.refused().starts_with("454 "));
    let page = node.get("/metrics");
    let exported = series(&page);
    for file in [
        "ops/alerts/holdfast.rules.yml",
        "ops/dashboards/holdfast.json",
    ] {
        let named = named(&read(file));
        assert!(named.len() > 10, "{file} names {named:?}");
        let missing: Vec<_> = named.difference(&exported).collect();
        assert!(missing.is_empty(), "{file}: {missing:?}\n{page}");
    }
    for line in [
        "holdfast_raft_has_quorum 1.0",
        "holdfast_raft_voters_answering 1.0",
        "holdfast_held_oldest_seconds 0.0",
    ] {
        assert!(page.contains(line), "{line}\n{page}");
    }
    for usage in ["smtp", "cluster", "cluster_ca"] {
        assert!(
            page.contains(&format!("expiry_timestamp_seconds{{use=\"{usage}\"}}")),
            "{page}"
        );
    }
    assert!(!page.contains("holdfast_disk_flush_seconds_count 0\n"));
    assert!(node.get("/livez").starts_with("HTTP/1.0 200"));
    assert!(node.get("/readyz?verbose").contains("[+]quorum ok"));
}

#[test]
fn every_alert_has_its_page_and_every_page_its_alert() {
    let rules = read("ops/alerts/holdfast.rules.yml");
    let mut alerts = Vec::new();
    for rule in rules.split("- alert: ").skip(1) {
        let alert = rule.lines().next().expect("a name").trim();
        assert!(
            rule.contains(&format!("/runbooks/{alert}.md\n")),
            "{alert} names its page"
        );
        let is_customers = rule.contains("severity: warning\n          cause: customer\n");
        assert!(
            is_customers || rule.contains("cause: cluster\n"),
            "{alert} has a cause, and pages only for the cluster's"
        );
        let is_whole = !rule.contains("increase(")
            || !rule.contains("{{ $value }}")
            || rule.contains("round(");
        assert!(is_whole, "{alert} shows a fraction");
        alerts.push(format!("{alert}.md"));
    }
    alerts.sort_unstable();
    let mut pages: Vec<String> = std::fs::read_dir(repository().join("ops/runbooks"))
        .expect("pages")
        .map(|page| page.expect("it").file_name().into_string().expect("a name"))
        .collect();
    pages.sort_unstable();
    assert_eq!(alerts, pages);
    for page in pages {
        let text = read(&format!("ops/runbooks/{page}"));
        for part in ["What is wrong", "What is safe", "What to run"] {
            assert!(text.contains(&format!("\n## {part}\n")), "{page}: {part}");
        }
    }
}

/// The help of each command must have every option that the pages use.
#[test]
fn runbooks_and_manual_name_only_commands_that_exist() {
    let mut commands = std::collections::BTreeSet::new();
    let pages = ["ops/runbooks", "ops/manual"].map(|folder| files_below(folder, "md"));
    for (_, text) in pages.iter().flatten() {
        // Fenced blocks have output, and commands after a prompt. The test that plays the guides runs those.
        let text = String::from_iter(text.split("\n```").step_by(2));
        let blocks = text.lines().filter_map(|line| line.strip_prefix("    "));
        // Code in a list has a deeper indent.
        let blocks = blocks.map(str::trim_start);
        let quoted = text.split('`').skip(1).step_by(2);
        for command in blocks.chain(quoted) {
            if let Some(command) = command.strip_prefix("holdfast ") {
                commands.insert(command.to_owned());
            }
        }
    }
    assert!(commands.len() > 10, "{commands:?}");
    for command in commands {
        let mut words: Vec<&str> = command
            .split_whitespace()
            .take_while(|word| word.bytes().all(|b| b.is_ascii_lowercase() || b == b'-'))
            .take_while(|word| !word.starts_with('-'))
            .collect();
        let ran = holdfast(&[&words[..], &["--help"]].concat());
        assert!(ran.status.success(), "holdfast {command}");
        let help = text(&ran.stdout);
        let usage = help.lines().find_map(|line| line.strip_prefix("Usage: "));
        let usage = usage.unwrap_or_default();
        // The last word may be a name.
        if usage.ends_with('>') && !usage.contains(&words.join(" ")) {
            words.pop();
        }
        assert!(
            usage.starts_with(&format!("holdfast {}", words.join(" "))),
            "holdfast {command}: {help}"
        );
        for option in command.split_whitespace().filter(|w| w.starts_with("--")) {
            assert!(help.contains(option), "holdfast {command}: {option}");
        }
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = repository().join(folder).read_dir().expect("a folder");
    entries.map(|entry| entry.expect("it").path())
}

/// The files with this extension in a folder, each with its text.
fn files(folder: impl AsRef<Path>, extension: &str) -> Vec<(PathBuf, String)> {
    entries(folder.as_ref())
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .map(|path| (path.clone(), std::fs::read_to_string(path).expect("a text")))
        .collect()
}

/// The same, with those of all folders below it.
pub(crate) fn files_below(folder: impl AsRef<Path>, extension: &str) -> Vec<(PathBuf, String)> {
    let mut found = files(&folder, extension);
    for inner in entries(folder.as_ref()).filter(|it| it.is_dir() && !it.ends_with("target")) {
        found.extend(files_below(inner, extension));
    }
    found
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let anchor = |heading: &str| {
        let letters = heading.trim_start_matches('#').trim().chars();
        let kept = letters.filter(|it| it.is_alphanumeric() || " -".contains(*it));
        String::from_iter(kept).to_lowercase().replace(' ', "-")
    };
    let folders = [
        ".",
        ".github",
        "node",
        "cluster-tests",
        "ops/bench",
        "ops/runbooks",
    ];
    let pages = folders.into_iter().flat_map(|folder| files(folder, "md"));
    for (page, text) in pages.chain(files_below("ops/manual", "md")) {
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let file = if file.is_empty() {
                page.clone()
            } else {
                page.with_file_name(file)
            };
            assert!(file.exists(), "{}: {link}", page.display());
            if !heading.is_empty() {
                let text = std::fs::read_to_string(file).expect("a page");
                let mut headings = text.lines().filter(|line| line.starts_with('#'));
                assert!(
                    headings.any(|it| anchor(it) == heading),
                    "{}: {link}",
                    page.display()
                );
            }
        }
    }
}

#[test]
fn the_manual_has_a_whole_index_and_feature_levels_only_for_upgrades() {
    let (manual, index) = (
        repository().join("ops/manual"),
        read("ops/manual/README.md"),
    );
    for (page, text) in files_below(&manual, "md") {
        let name = page.strip_prefix(&manual).expect("a page of the manual");
        let name = name.to_str().expect("a name");
        assert!(
            name == "README.md" || index.contains(&format!("({name})")),
            "{name} is not in the index"
        );
        let is_about_upgrades = ["guides/upgrade.md", "reference/changes.md"].contains(&name);
        let explains_output = ["reference/events.md", "reference/glossary.md"].contains(&name);
        assert!(
            is_about_upgrades || explains_output || !text.contains("feature level"),
            "{name}"
        );
    }
}
