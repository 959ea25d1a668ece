//! Reads `cases.txt`, whose head describes its format.

use std::io;

pub(super) const ALL: &str = include_str!("cases.txt");

pub(super) struct Case {
    /// The line with its remark.
    pub(super) title: &'static str,
    pub(super) line: &'static str,
    /// A variable, and the JSON pointer to its value in the answer.
    pub(super) saves: Option<(&'static str, &'static str)>,
}

pub(super) enum Action<'a> {
    Command(Vec<&'a str>),
    Request {
        method: &'a str,
        path: &'a str,
        body: &'a str,
    },
    SendMail,
    AddAccounts,
    BlockSenders,
    Wait,
}

impl<'a> Action<'a> {
    pub(super) fn parse(line: &'a str) -> Self {
        match Vec::from_iter(line.split_whitespace())[..] {
            ["(send", "mail)"] => Self::SendMail,
            ["(add", "accounts)"] => Self::AddAccounts,
            ["(block", "senders)"] => Self::BlockSenders,
            ["(wait)"] => Self::Wait,
            [method, path, ..] if path.starts_with('/') && method == method.to_uppercase() => {
                let body = line.splitn(3, ' ').nth(2).unwrap_or_default();
                Self::Request { method, path, body }
            }
            ref words => Self::Command(words.to_vec()),
        }
    }
}

fn lines(text: &'static str) -> impl Iterator<Item = &'static str> {
    (text.lines()).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// The cases in the order in which they run.
pub(super) fn timed(text: &'static str) -> io::Result<Vec<Case>> {
    let case = |text: &'static str| {
        let (title, saves) = text.split_once(" => ").unzip();
        let wrong = || io::Error::other(format!("{text}: write `=> $variable /pointer`"));
        let saves = saves.map(|it| it.split_once(' ').ok_or_else(wrong));
        let title = title.unwrap_or(text);
        Ok(Case {
            title,
            line: title.split_once(" # ").map_or(title, |(line, _)| line),
            saves: saves.transpose()?,
        })
    };
    let timed = lines(text).filter(|line| !line.starts_with('-'));
    timed.map(case).collect()
}

/// The commands and routes that are not timed. One without a reason does not count.
pub(super) fn excluded() -> impl Iterator<Item = &'static str> {
    let with_reason = lines(ALL).filter_map(|line| line.strip_prefix("- ")?.split_once(": "));
    with_reason.flat_map(|(names, _)| names.split(", "))
}
