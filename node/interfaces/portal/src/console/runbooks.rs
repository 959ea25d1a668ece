//! Shows the runbooks of `ops/runbooks/`, which are compiled into the program.

use askama::Template;
use axum::extract::Path;
use axum::http::StatusCode;

use super::markdown::{self, Block, Prose};
use super::page::{Answer, Frame, Refusal, render};
use super::session::SignedIn;

/// The name of each alert, and its runbook. `build.rs` makes the list.
const ALL: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/runbooks.rs"));

#[derive(Template)]
#[template(path = "console/runbooks.html")]
struct List {
    frame: Frame,
    /// The alert, its title, and what is wrong.
    runbooks: Vec<(&'static str, String, Prose)>,
}

#[derive(Template)]
#[template(path = "console/runbook_page.html")]
struct Page {
    frame: Frame,
    alert: String,
    title: String,
    blocks: Vec<Block>,
}

pub(super) async fn list(who: SignedIn) -> Answer {
    let entry = |(alert, text): &(&'static str, &str)| {
        let first = markdown::blocks(text)
            .into_iter()
            .find_map(|block| match block {
                Block::Paragraph(prose) => Some(prose),
                _ => None,
            });
        (*alert, title(alert), first.unwrap_or_default())
    };
    render(&List {
        frame: Frame::new(&who, "/runbooks"),
        runbooks: ALL.iter().map(entry).collect(),
    })
}

pub(super) async fn show(who: SignedIn, Path(alert): Path<String>) -> Answer {
    let missing = || Refusal::new(StatusCode::NOT_FOUND, "There is no such runbook.");
    let (_, text) = ALL
        .iter()
        .find(|(name, _)| *name == alert)
        .ok_or_else(missing)?;
    render(&Page {
        frame: Frame::new(&who, "/runbooks"),
        title: title(&alert),
        alert,
        blocks: markdown::blocks(text),
    })
}

/// `Node down`, for `HoldfastNodeDown`.
pub(super) fn title(alert: &str) -> String {
    let mut title = String::new();
    for letter in alert.trim_start_matches("Holdfast").chars() {
        if letter.is_ascii_uppercase() && !title.is_empty() {
            title.extend([' ', letter.to_ascii_lowercase()])
        } else {
            title.push(letter)
        }
    }
    title
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runbooks_use_only_marks_that_the_console_reads() {
        assert_eq!(title("HoldfastNodeDown"), "Node down");
        assert!(ALL.len() > 30);
        for (alert, text) in ALL {
            for block in markdown::blocks(text) {
                let html = match block {
                    Block::Paragraph(prose) => prose.to_string(),
                    Block::List(items) => items.iter().map(Prose::to_string).collect(),
                    Block::Table(_, rows) => rows.iter().flatten().map(Prose::to_string).collect(),
                    Block::Heading(_) | Block::Commands(_) => continue,
                };
                for mark in ["`", "**", "](", ": - ", "##"] {
                    assert!(!html.contains(mark), "{alert} has {mark}: {html}");
                }
                for link in html.split("href=\"/runbooks/").skip(1) {
                    let is_it = |(name, _): &(&str, &str)| link.starts_with(&format!("{name}\""));
                    assert!(ALL.iter().any(is_it), "{alert}: {link}");
                }
            }
        }
    }
}
