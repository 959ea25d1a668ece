//! The page with a domain's list of recipients. Names that a mass removal has taken from it are *lost*: they still get
//! mail until the customer confirms the removal.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_decoder::lists::Uploaded;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{Command, RECIPIENTS_MAX, Refusal, SourceRecord};
use holdfast_mail::{Domain, Sentence, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::domains::recipient_source;
use holdfast_operations::domains::recipients::{self, Change, ENTRIES_MAX, Mode, loss_sentence};
use holdfast_operations::domains::state::Kind;
use holdfast_recipient_files::{Difference, EVERYONE};

use crate::Portal;
use crate::customer::session::{Fields, Posted, SignedIn};
use crate::page::{Frame, Problem, count, render};
use crate::web::{Reservation, bulk, filters};

/// Names on the page. The download has all.
const SHOWN_MAX: usize = 500;

#[derive(serde::Deserialize)]
pub(crate) struct Parameters {
    #[serde(default)]
    done: String,
    #[serde(default)]
    lost: String,
}

#[derive(Template)]
#[template(path = "customer/settings/recipients.html")]
struct Page {
    frame: Frame,
    mode: &'static str,
    names: Vec<String>,
    total: u64,
    /// The domain has a list, but accepts mail for all recipients.
    has_no_effect: bool,
    /// `defer` or `reject`. `None`: the list is off.
    unlisted: Option<&'static str>,
    loss: Option<query::Loss>,
    lost_names: Vec<String>,
    /// Sentences about the source from which the list is fetched. Empty: the list is edited by hand.
    source: Sentence,
    /// The result of the last form.
    notice: &'static str,
    problem: String,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(parameters): Query<Parameters>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let notice = match parameters.done.as_str() {
        "list" => "The list was changed.",
        "nothing" => "Nothing was changed: no name was added or removed.",
        "same" => "Nothing was changed: you have selected what the page showed.",
        "confirmed" => "Confirmed. The lost names are no longer recipients.",
        "mode" => "Changed.",
        "defer" => "Mail for unlisted recipients is now deferred.",
        "reject" => "Mail for unlisted recipients is now rejected.",
        _ => "",
    };
    page(&portal, &who, &record, notice, String::new())
}

fn page(
    portal: &Portal,
    who: &SignedIn,
    record: &DomainRecord,
    notice: &'static str,
    problem: String,
) -> Result<Response, Problem> {
    let view = portal.cluster.view();
    let names = query::recipients(&view, &record.name, None, SHOWN_MAX)?;
    let total = query::recipients_count(&view, &record.name)?;
    let policy = query::policy(&view, &record.name)?;
    let mode = Mode::from_policy(&policy);
    let unlisted = if policy.defer_unlisted {
        "defer"
    } else {
        "reject"
    };
    render(&Page {
        loss: query::loss(&view, &record.name)?,
        lost_names: query::lost_names(&view, &record.name, None, SHOWN_MAX)?,
        frame: Frame::new(who, record.name.as_str(), "recipients"),
        source: query::source(&view, &record.name)?
            .as_ref()
            .map_or_else(Sentence::default, about_source),
        mode: mode.name(),
        total,
        has_no_effect: mode == Mode::Any && total > 0,
        unlisted: (mode == Mode::Listed).then_some(unlisted),
        names,
        notice,
        problem,
    })
}

fn about_loss(loss: &query::Loss) -> String {
    loss_sentence(loss.names)
}

fn about_source(record: &SourceRecord) -> Sentence {
    let now = holdfast_cluster::now();
    let last = match (record.fault(now), record.fetched_at) {
        (Some((_, why)), _) => Kind::SourceFailed { why }.what(now),
        (None, Some(at)) => Sentence::from("It was last fetched on ") + at + ".",
        (None, None) => "It was not fetched yet.".into(),
    };
    let url = recipient_source::shown_url(&record.source);
    let whole = if record.source.whole {
        " Your provider has declared this source complete."
    } else if record.is_partial {
        " The source may not list every address, so a fetch only adds names, and senders to other names are asked to try again."
    } else {
        ""
    };
    let rule =
        format!("The list is fetched from {url}, and each fetch undoes the changes made here.");
    Sentence::from(rule) + whole + " " + last
}

/// The whole list or its lost names, with one name on each line. This file can be imported again.
pub(crate) async fn export(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(parameters): Query<Parameters>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let view = portal.cluster.view();
    let (names, what) = if parameters.lost == "yes" {
        (
            query::lost_names(&view, &record.name, None, usize::MAX)?,
            "lost-names",
        )
    } else {
        (
            query::recipients(&view, &record.name, None, usize::MAX)?,
            "recipients",
        )
    };
    let text: String = names.iter().map(|name| format!("{name}\n")).collect();
    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{}-{what}.txt\"", record.name),
        ),
    ];
    Ok((headers, text).into_response())
}

/// The change that a form asks for.
#[derive(Default)]
struct ListEdit {
    add: BTreeSet<String>,
    remove: BTreeSet<String>,
    /// The added names replace the whole list.
    replace: bool,
    /// Sentences about the lines without a recipient.
    left_out: Vec<String>,
}

pub(crate) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    memory: Reservation,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    let domain = record.name.clone();
    let person = posted.who.person();
    let fields = &posted.fields;
    let name = domain.own_name();
    let back =
        |done| Ok(Redirect::to(&format!("/d/{name}/recipients?done={done}")).into_response());
    if fields.get("do") == "mode" {
        let Some(mode) = fields.changed("mode")? else {
            return back("same");
        };
        let wrong = || Problem::Wrong("select how recipients are validated".to_owned());
        match Mode::named(mode).ok_or_else(wrong)? {
            Mode::Listed => recipients::use_list(&portal.cluster, &person, &domain).await?,
            other => {
                let change = other.change();
                portal
                    .change(&person, Command::SetPolicy { domain, change })
                    .await?;
            }
        }
        return back("mode");
    }
    if fields.get("do") == "unlisted" {
        let is_on =
            Mode::from_policy(&query::policy(&portal.cluster.view(), &domain)?) == Mode::Listed;
        let (defers, done) = match fields.changed("unlisted")?.filter(|_| is_on) {
            None => return back("same"),
            Some("defer") => (true, "defer"),
            Some("reject") => (false, "reject"),
            Some(_) => {
                return Err(Problem::Wrong(
                    "select what happens to mail for unlisted recipients".to_owned(),
                ));
            }
        };
        recipients::set_unlisted(&portal.cluster, &person, &domain, defers).await?;
        return back(done);
    }
    if fields.get("do") == "lost" {
        let lost_at = Timestamp(fields.number("id")?);
        recipients::confirm_loss(&portal.cluster, &person, &domain, lost_at).await?;
        return back("confirmed");
    }
    let asked = match asked(&domain, fields, &memory).await {
        Ok(asked) => asked,
        Err(why) => {
            // The page has the form again, with the formats that it can read.
            let page = page(&portal, &posted.who, &record, "", why.text())?;
            return Ok((why.status(), page).into_response());
        }
    };
    let listed = query::recipients(&portal.cluster.view(), &domain, None, usize::MAX)?;
    let listed = listed.into_iter().collect();
    let difference = Difference::between(&listed, &asked.add, &asked.remove, asked.replace);
    let change = Change::from_difference(&difference, asked.replace);
    let is_bulk = !fields.file("file").is_empty() || asked.replace || !asked.left_out.is_empty();
    if is_bulk && fields.get("do") != "confirm" {
        let lost = query::loss(&portal.cluster.view(), &domain)?.map_or(0, |loss| loss.names);
        let foreseen = recipients::preview(&portal.cluster, &domain, &change).await?;
        let is_mass_removal = foreseen.lost > lost;
        return preview(&posted.who, &record, difference, &asked, is_mass_removal);
    }
    // The first names of an empty list turn it on too, and so does the removal of `*`.
    if !change.is_empty() && is_chosen_without_effect(&portal, &domain)? {
        recipients::use_list(&portal.cluster, &person, &domain).await?;
    }
    let changed = recipients::change(&portal.cluster, &person, &domain, change).await?;
    back(if changed.added + changed.removed == 0 {
        "nothing"
    } else {
        "list"
    })
}

fn is_chosen_without_effect(portal: &Portal, domain: &Domain) -> Result<bool, Problem> {
    let view = portal.cluster.view();
    Ok(
        Mode::from_policy(&query::policy(&view, domain)?) == Mode::Listed
            && !query::is_list_in_force(&view, domain)?,
    )
}

async fn asked(
    domain: &Domain,
    fields: &Fields,
    memory: &Reservation,
) -> Result<ListEdit, Problem> {
    let entries = |text: &str| -> Result<BTreeSet<String>, Problem> {
        let entries = text.split([',', ';', '\n']).map(str::trim);
        let entries = entries.filter(|entry| !entry.is_empty() && !entry.starts_with('#'));
        if entries.clone().nth(ENTRIES_MAX).is_some() {
            return Err(Error::from(Refusal::TooManyRecipients).into());
        }
        entries
            .map(|entry| recipients::parse(entry, domain).map(|name| name.to_lowercase()))
            .collect::<Result<_, _>>()
            .map_err(|why| Problem::Wrong(why.to_string()))
    };
    let mut asked = ListEdit {
        remove: entries(fields.get("remove"))?,
        replace: fields.get("replace") == "yes",
        ..ListEdit::default()
    };
    let typed = fields.get("add");
    if fields.get("do") == "confirm" {
        asked.add = entries(typed)?;
        return Ok(asked);
    }
    // Typed names can be on one line. Text from a table has separators of its own.
    let typed = match entries(typed) {
        Ok(_) => typed.replace([',', ';'], "\n"),
        Err(_) => typed.to_owned(),
    };
    for file in [Bytes::from(typed), fields.file("file")] {
        if file.iter().all(u8::is_ascii_whitespace) {
            continue;
        }
        let job = Uploaded {
            domain: domain.to_string(),
            names_max: RECIPIENTS_MAX,
        };
        let found = bulk::decode(memory, job, file).await?;
        let found = found.answer.map_err(Problem::Wrong)?;
        asked.add.extend(found.names);
        asked.left_out.extend(found.left_out);
    }
    if asked.replace && asked.add.is_empty() {
        let why = "the new list has no names. With an empty list, all recipients would get mail";
        return Err(Problem::Wrong(why.to_owned()));
    }
    Ok(asked)
}

#[derive(Template)]
#[template(path = "customer/settings/recipients_preview.html")]
struct Preview {
    frame: Frame,
    difference: Difference,
    headline: String,
    /// The change adds `*`, so that all recipients get mail.
    is_everyone: bool,
    /// The added names replace the whole list.
    keeps_no_name: bool,
    /// The change removes most of the list. The names stay accepted until the customer confirms their loss.
    is_mass_removal: bool,
    left_out: Vec<String>,
}

impl Preview {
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

fn preview(
    who: &SignedIn,
    record: &DomainRecord,
    difference: Difference,
    asked: &ListEdit,
    is_mass_removal: bool,
) -> Result<Response, Problem> {
    let after = difference.kept + difference.added.len();
    if after > RECIPIENTS_MAX && !difference.added.is_empty() {
        return Err(Error::from(Refusal::TooManyRecipients).into());
    }
    let names = |names: &[String]| count(names.len() as u64, "name");
    render(&Preview {
        frame: Frame::new(who, record.name.as_str(), "recipients"),
        headline: if difference.is_empty() {
            format!(
                "Nothing would change: the list keeps {}",
                count(difference.kept as u64, "name")
            )
        } else {
            format!(
                "{} to add, {} to remove, {} unchanged",
                names(&difference.added),
                names(&difference.removed),
                difference.kept,
            )
        },
        is_everyone: difference.added.iter().any(|name| name == EVERYONE),
        is_mass_removal,
        keeps_no_name: asked.replace && difference.kept == 0,
        left_out: asked.left_out.clone(),
        difference,
    })
}
