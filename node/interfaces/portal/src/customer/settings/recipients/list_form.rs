//! The form that adds and removes names. A file, and a change that opens or closes the domain, get a preview first.

use std::collections::BTreeSet;

use askama::Template;
use axum::body::Bytes;
use axum::response::{IntoResponse, Response};
use holdfast_context::Cluster;
use holdfast_decoder::lists::Uploaded;
use holdfast_ledger::{RECIPIENTS_MAX, Refusal, query};
use holdfast_mail::Domain;
use holdfast_mail::readable::some_of;
use holdfast_operations::Error;
use holdfast_operations::domains::recipients::{
    self, Change, Changed, ENTRIES_MAX, NotARecipient, new_rule_sentence,
};
use holdfast_operations::inbox_links::handout::unlisted_users;
use holdfast_recipient_files::{Difference, EVERYONE};

use super::{SHOWN_MAX, back, rule_sentences};
use crate::customer::session::{Fields, Posted};
use crate::page::{Frame, Problem, count, render};
use crate::web::{Reservation, Shown, bulk};

/// The most typed lines that a preview names as left out.
const LEFT_OUT_MAX: usize = 20;

/// The most removed users that a warning names.
const USERS_NAMED_MAX: usize = 5;

/// The change that a form asks for.
#[derive(Default)]
struct ListEdit {
    add: BTreeSet<String>,
    remove: BTreeSet<String>,
    /// The added names replace the whole list.
    replace: bool,
    /// Sentences about the lines without a recipient.
    left_out: Vec<String>,
    /// See [`possible_title`].
    possible_title: Option<String>,
}

pub(super) async fn change(
    cluster: &Cluster,
    domain: &Domain,
    posted: &Posted,
    memory: &Reservation,
) -> Result<Response, Problem> {
    let fields = &posted.fields;
    let mut asked = asked(domain, fields, memory).await?;
    let listed = query::recipients(&cluster.view(), domain, None, usize::MAX)?;
    let listed = listed.into_iter().collect();
    let difference = Difference::between(&listed, &asked.add, &asked.remove, asked.replace);
    asked
        .possible_title
        .take_if(|name| !difference.added.contains(name));
    let change = Change::from_difference(&difference, asked.replace);
    let foreseen = recipients::preview(cluster, domain, &change).await?;
    let needs_preview = if fields.get("do") == "confirm" {
        // The list may have changed since the preview, so that the form now does more than it has shown.
        let is_shown = |name: &String| asked.remove.contains(name);
        !difference.removed.iter().all(is_shown)
            || foreseen.new_rule.is_some() && fields.get("effect") != effect_name(&foreseen)
    } else {
        let is_bulk =
            !fields.file("file").is_empty() || asked.replace || !asked.left_out.is_empty();
        is_bulk || asked.possible_title.is_some() || foreseen.new_rule.is_some()
    };
    if needs_preview {
        let frame = Frame::new(&posted.who, domain.as_str(), "recipients");
        let preview = Preview::new(cluster, domain, frame, asked, difference, &foreseen)?;
        return Ok(Shown::Question.page(render(&preview)?));
    }
    let changed = recipients::change(cluster, &posted.who.person(), domain, change).await?;
    let text = if changed.added + changed.removed == 0 {
        "Nothing was changed: no name was added or removed."
    } else {
        "The list was changed."
    };
    let (of, removed) = (domain.clone(), difference.removed);
    let users = cluster.read_long(move |view| unlisted_users(view, &of, &removed));
    let users = users.await?;
    if users.is_empty() {
        return Ok(back(domain).saying(text).into_response());
    }
    let users = some_of(&users, USERS_NAMED_MAX);
    let warning = format!(
        "{text} Mail for {users} is no longer accepted, but they are still listed under Inboxes. If they have left, \
         remove them there too."
    );
    Ok(back(domain).warning(warning).into_response())
}

/// What a change does to the domain, as the form of its preview records it.
fn effect_name(foreseen: &Changed) -> &'static str {
    match foreseen.new_rule {
        Some(rule) if rule.list.is_in_force() => "closes",
        Some(_) => "opens",
        None => "",
    }
}

async fn asked(
    domain: &Domain,
    fields: &Fields,
    memory: &Reservation,
) -> Result<ListEdit, Problem> {
    let mut asked = ListEdit {
        remove: all_names("Remove", fields.get("remove"), domain)?,
        replace: fields.get("replace") == "yes",
        ..ListEdit::default()
    };
    let typed = fields.get("add");
    if fields.get("do") == "confirm" {
        asked.add = all_names("Add", typed, domain)?;
        return Ok(asked);
    }
    check_size(typed)?;
    let mut table = Bytes::new();
    if is_table(typed, domain) {
        table = Bytes::from(typed.to_owned());
    } else {
        asked.add_lines(typed, domain)?;
        asked.possible_title = possible_title(typed);
    }
    for (file, is_typed) in [(table, true), (fields.file("file"), false)] {
        if file.iter().all(u8::is_ascii_whitespace) {
            continue;
        }
        let job = Uploaded {
            domain: domain.to_string(),
            names_max: RECIPIENTS_MAX,
            is_typed,
        };
        let found = bulk::decode(memory, job, file).await?;
        let found = found.answer.map_err(Problem::Wrong)?;
        asked.add.extend(found.names);
        asked.left_out.extend(found.left_out);
    }
    if let Some(name) = asked.add.intersection(&asked.remove).next() {
        return Err(Problem::Wrong(format!(
            "the name {name} would be both added and removed. Choose one of the two"
        )));
    }
    if asked.replace && asked.add.is_empty() {
        let why = "the new list has no names. With an empty list, all recipients would get mail";
        return Err(Problem::Wrong(why.to_owned()));
    }
    Ok(asked)
}

/// The entries of a text. A line may have several.
fn entries(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter(|line| !line.trim().starts_with('#'));
    let entries = lines.flat_map(|line| line.split([',', ';'])).map(str::trim);
    entries.filter(|entry| !entry.is_empty())
}

fn check_size(text: &str) -> Result<(), Problem> {
    match entries(text).nth(ENTRIES_MAX) {
        Some(_) => Err(Error::from(Refusal::TooManyRecipients).into()),
        None => Ok(()),
    }
}

fn names(text: &str, domain: &Domain) -> Result<BTreeSet<String>, NotARecipient> {
    entries(text)
        .map(|entry| recipients::parse(entry, domain).map(|name| name.to_lowercase()))
        .collect()
}

/// The names in the field with this label, which must have nothing else.
fn all_names(label: &str, text: &str, domain: &Domain) -> Result<BTreeSet<String>, Problem> {
    check_size(text)?;
    names(text, domain).map_err(|why| Problem::Wrong(format!("under {label}, {why}")))
}

/// Whether the text was pasted from a table or an export: addresses are among other columns, and no line is just a
/// recipient. Its other columns must not become names.
fn is_table(text: &str, domain: &Domain) -> bool {
    let lines = || text.lines().map(str::trim);
    let has_columns = |line: &str| line.contains([',', ';', '\t', ' ', '<']);
    let is_recipient = |line: &str| !has_columns(line) && recipients::parse(line, domain).is_ok();
    lines().any(|line| line.contains('@') && has_columns(line) && names(line, domain).is_err())
        && !lines().any(is_recipient)
}

/// The first entry, if it may be the title of a pasted column, such as `Email`, instead of a recipient's name.
fn possible_title(text: &str) -> Option<String> {
    let mut entries = entries(text).peekable();
    let first = entries.next().filter(|entry| !entry.contains('@'))?;
    entries.peek()?;
    entries
        .all(|entry| entry.contains('@'))
        .then(|| first.to_lowercase())
}

impl ListEdit {
    /// Adds the names of each valid line, and says which lines are left out.
    fn add_lines(&mut self, text: &str, domain: &Domain) -> Result<(), Problem> {
        let mut more = 0;
        for (number, line) in (1..).zip(text.lines()) {
            match names(line, domain) {
                Ok(names) => self.add.extend(names),
                Err(_) if self.left_out.len() == LEFT_OUT_MAX => more += 1,
                Err(_) => self.left_out.push(format!(
                    "line {number} (\"{:.80}\") is neither a name nor an address of {domain}",
                    line.trim()
                )),
            }
        }
        if more > 0 {
            let lines = count(more, "more line");
            self.left_out.push(format!("and {lines}"));
        }
        match self.left_out.first() {
            Some(first) if self.add.is_empty() => Err(Problem::Wrong(format!(
                "the text that you entered has no name or address of {domain}: {first}"
            ))),
            _ => Ok(()),
        }
    }
}

#[derive(Template)]
#[template(path = "customer/settings/recipients_preview.html")]
struct Preview {
    frame: Frame,
    difference: Difference,
    effect: &'static str,
    /// The change opens or closes the domain: a sentence about that, and the rule afterwards.
    new_rule: Option<(&'static str, String)>,
    /// The added names replace the whole list.
    keeps_no_name: bool,
    /// The change removes most of the list. The names stay accepted until the customer confirms their loss.
    is_mass_removal: bool,
    possible_title: Option<String>,
    left_out: Vec<String>,
}

impl Preview {
    fn new(
        cluster: &Cluster,
        domain: &Domain,
        frame: Frame,
        asked: ListEdit,
        difference: Difference,
        foreseen: &Changed,
    ) -> Result<Self, Problem> {
        let after = difference.kept + difference.added.len();
        if after > RECIPIENTS_MAX && !difference.added.is_empty() {
            return Err(Error::from(Refusal::TooManyRecipients).into());
        }
        let view = cluster.view();
        let policy = query::policy(&view, domain)?;
        let lost = query::loss(&view, domain)?.map_or(0, |loss| loss.names);
        Ok(Self {
            frame,
            effect: effect_name(foreseen),
            new_rule: foreseen.new_rule.map(|rule| {
                (
                    new_rule_sentence(rule.list.is_in_force()),
                    rule_sentences(rule, &policy),
                )
            }),
            is_mass_removal: foreseen.lost > lost,
            keeps_no_name: asked.replace && difference.kept == 0,
            possible_title: asked.possible_title,
            left_out: asked.left_out,
            difference,
        })
    }

    fn headline(&self) -> String {
        let Difference {
            added,
            removed,
            kept,
        } = &self.difference;
        let names = |number: usize| count(number as u64, "name");
        if self.difference.is_empty() {
            format!("Nothing would change: the list keeps {}", names(*kept))
        } else {
            format!(
                "{} to add, {} to remove, {kept} unchanged",
                names(added.len()),
                names(removed.len())
            )
        }
    }

    fn adds_everyone(&self) -> bool {
        self.difference.added.iter().any(|name| name == EVERYONE)
    }

    /// The names on the page. The form has all.
    fn first_names<'a>(&self, names: &'a [String]) -> &'a [String] {
        &names[..names.len().min(SHOWN_MAX)]
    }

    fn more(&self, names: &[String]) -> String {
        match names.len().saturating_sub(SHOWN_MAX) {
            0 => String::new(),
            more => format!("and {} more", count(more as u64, "name")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_above_a_column_of_addresses_may_be_its_title() {
        let column = "Email\r\n\r\nann@a.example\r\nbob@a.example";
        assert_eq!(possible_title(column).as_deref(), Some("email"));
        for text in ["", "ann", "ann\nbob", "ann@a.example\nbob@a.example"] {
            assert_eq!(possible_title(text), None, "{text}");
        }
    }

    #[test]
    fn each_valid_line_is_added_and_the_others_are_named() {
        let domain = Domain::parse("a.example").unwrap();
        for (text, added, left_out) in [
            ("new1\r\nbob@b.example\r\nJohn Smith", "new1", &[2, 3][..]),
            ("sales\nAnn@a.example\nJohn Smith", "ann sales", &[3]),
            ("sales\nBob <bob@b.example>", "sales", &[2]),
            ("ann, bob@a.example\n\n# old, new\n*", "* ann bob", &[]),
        ] {
            assert!(!is_table(text, &domain), "{text}");
            let mut edit = ListEdit::default();
            assert!(edit.add_lines(text, &domain).is_ok(), "{text}");
            assert_eq!(Vec::from_iter(edit.add).join(" "), added);
            assert_eq!(edit.left_out.len(), left_out.len(), "{text}");
            for (sentence, number) in edit.left_out.iter().zip(left_out) {
                assert!(sentence.starts_with(&format!("line {number} ")));
            }
        }
        assert!(is_table("Name\tE-mail\nEve\teve@a.example", &domain));
    }
}
