//! Takes people from an uploaded file. A proposal shows what would change, and its form carries the list to be saved.

use askama::Template;
use axum::response::{IntoResponse, Response};
use holdfast_operations::people::{Changed, Choices, Proposal, SamePeople};

use super::source::Source;
use super::{Admin, back, people, some_of};
use crate::customer::session::{Fields, Posted};
use crate::page::{Frame, Problem, count, grouped, render};
use crate::web::{Reservation, Shown, filters};

/// The missing people that the first sentence names.
const NAMED_MAX: usize = 10;

/// The changed names that have a box of their own. A form has a limited number of fields.
const BOXES_MAX: usize = 400;

/// A longer list of names is folded.
const OPEN_MAX: usize = 20;

#[derive(Template)]
#[template(path = "customer/inbox_admin/import.html")]
struct Page {
    frame: Frame,
    source: Option<Source>,
}

#[derive(Template)]
#[template(path = "customer/inbox_admin/proposal.html")]
struct ProposalPage {
    frame: Frame,
    proposal: Proposal,
}

impl ProposalPage {
    fn headline(&self) -> String {
        let proposal = &self.proposal;
        headline(
            proposal.joining.len(),
            proposal.changed.len(),
            &proposal.missing,
        )
    }

    fn figures(&self) -> [(&'static str, String); 4] {
        let proposal = &self.proposal;
        let figures = [
            ("Unchanged", proposal.unchanged),
            ("No private address", proposal.without_private),
            ("Disabled", proposal.disabled),
            ("New recipients", proposal.new_recipients),
        ];
        figures.map(|(text, number)| (text, grouped(number as u64)))
    }

    /// Changes that end links come first, so that they are not overlooked.
    fn changes(&self) -> Vec<&Changed> {
        let mut changes = Vec::from_iter(&self.proposal.changed);
        changes.sort_by_key(|change| !change.loses_links);
        changes
    }

    fn missing_people(&self) -> String {
        people(self.proposal.missing.len() as u64)
    }

    fn missing_recipients(&self) -> String {
        count(self.proposal.missing_recipients as u64, "recipient")
    }
}

fn headline(joining: usize, changed: usize, missing: &[String]) -> String {
    let mut parts = Vec::new();
    for (number, of_one, of_several) in [
        (joining, "joins", "join"),
        (changed, "changes", "change"),
        (missing.len(), "is missing", "are missing"),
    ] {
        let verb = if number == 1 { of_one } else { of_several };
        match number as u64 {
            0 => {}
            number if parts.is_empty() => parts.push(format!("{} {verb}", people(number))),
            number => parts.push(format!("{} {verb}", grouped(number))),
        }
    }
    match parts.join(", ") {
        text if text.is_empty() => "No person joins, changes or is missing.".to_owned(),
        text if missing.is_empty() => format!("{text}."),
        text => format!("{text}: {}.", some_of(missing, NAMED_MAX)),
    }
}

pub(super) async fn show(admin: Admin) -> Result<Response, Problem> {
    render(&Page {
        frame: admin.frame(),
        source: Source::read(&admin.portal.cluster.view(), &admin.domain)?,
    })
}

pub(super) async fn change(
    admin: Admin,
    memory: Reservation,
    posted: Posted,
) -> Result<Response, Problem> {
    let fields = &posted.fields;
    match fields.get("do") {
        "save" => save(&admin, fields, &memory).await,
        _ => propose(&admin, fields, &memory).await,
    }
}

async fn propose(
    admin: &Admin,
    fields: &Fields,
    memory: &Reservation,
) -> Result<Response, Problem> {
    let file = fields.file("file");
    if file.is_empty() {
        return Err(Problem::Wrong("choose a file that is not empty".to_owned()));
    }
    let proposal = admin.editor()?.propose(memory.customer(), file).await?;
    let frame = admin.frame();
    Ok(Shown::Question.page(render(&ProposalPage { frame, proposal })?))
}

async fn save(admin: &Admin, fields: &Fields, memory: &Reservation) -> Result<Response, Problem> {
    let choices = Choices {
        removes_missing: fields.get("remove_missing") == "yes",
        removes_recipients: fields.get("remove_recipients") == "yes",
        same_people: match fields.get("all_same") {
            "yes" => SamePeople::All,
            _ => SamePeople::Only(fields.all("same").map(str::to_owned).collect()),
        },
    };
    let (list, version) = (fields.get("list"), fields.get("version"));
    let editor = admin.editor()?;
    editor
        .save(memory.customer(), list, version, choices)
        .await?;
    admin.request_confirmations().await;
    Ok(back(&admin.domain)
        .saying("The list of people is saved.")
        .into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_sentence_names_who_is_missing() {
        let ben = ["ben".to_owned()];
        assert_eq!(headline(1_400, 0, &[]), "1,400 people join.");
        assert_eq!(headline(0, 0, &ben), "1 person is missing: ben.");
        assert_eq!(
            headline(2, 1, &ben),
            "2 people join, 1 changes, 1 is missing: ben."
        );
        let many = Vec::from_iter((1..=12).map(|number| format!("p{number}")));
        assert!(headline(0, 0, &many).ends_with("p9, p10 and 2 more."));
    }
}
