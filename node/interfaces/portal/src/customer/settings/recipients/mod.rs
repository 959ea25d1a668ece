//! The page with a domain's list of recipients. Names that a mass removal has taken from it are *lost*: they still get
//! mail until the customer confirms the removal.

mod list_form;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use holdfast_context::Cluster;
use holdfast_ledger::query::{self, OpenList};
use holdfast_ledger::{KvError, Policy, SourceRecord};
use holdfast_mail::{Domain, Sentence, Timestamp};
use holdfast_operations::domains::explain::{self, Units};
use holdfast_operations::domains::recipient_source;
use holdfast_operations::domains::recipients::{self, Mode, loss_sentence};
use holdfast_operations::domains::state::Kind;
use holdfast_transport::primary::recipient_rule::{ListRule, RecipientRule};

use crate::Portal;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::web::{Done, Reservation, filters};

/// Names on the page. The download has all.
const SHOWN_MAX: usize = 500;

const UNCHANGED_CHOICE: &str = "Nothing was changed: you have selected what the page showed.";

#[derive(serde::Deserialize)]
pub(crate) struct Parameters {
    #[serde(default)]
    lost: String,
}

#[derive(Template)]
#[template(path = "customer/settings/recipients.html")]
struct Page {
    frame: Frame,
    validation: Validation,
    names: Vec<String>,
    total: u64,
    loss: Option<query::Loss>,
    lost_names: Vec<String>,
    /// Sentences about the source from which the list is fetched. Empty: the list is edited by hand.
    source: Sentence,
}

/// What the customer has chosen, and what port 25 does as a result.
struct Validation {
    policy: Policy,
    rule: RecipientRule,
    /// This does not depend on whether the list is turned on.
    open_list: Option<OpenList>,
}

impl Validation {
    fn read(cluster: &Cluster, domain: &Domain) -> Result<Self, KvError> {
        let view = cluster.view();
        let policy = query::policy(&view, domain)?;
        Ok(Self {
            rule: RecipientRule::read(&view, domain, &policy, cluster.ledger_now())?,
            open_list: query::open_list(&view, domain)?,
            policy,
        })
    }

    fn sentences(&self) -> String {
        rule_sentences(self.rule, &self.policy)
    }

    fn mode(&self) -> Mode {
        Mode::from_policy(&self.policy)
    }

    /// `defer` or `reject`. `None`: the list is off.
    fn unlisted(&self) -> Option<&'static str> {
        let choice = if self.policy.defer_unlisted {
            "defer"
        } else {
            "reject"
        };
        (self.mode() == Mode::Listed).then_some(choice)
    }

    /// Whether the list is off, and turning it on would have an effect.
    fn is_list_ready(&self) -> bool {
        self.mode() == Mode::Any && self.open_list.is_none()
    }

    /// Why turning the list on does not help, and what does.
    fn obstacle(&self) -> Option<&'static str> {
        Some(match (self.open_list?, self.mode()) {
            (_, Mode::Verify) | (OpenList::Empty, Mode::Any) => return None,
            (OpenList::Empty, _) => "it is empty. Add all your mailboxes, groups and aliases.",
            (OpenList::Wildcard, _) => {
                "it has the entry *, which stands for all recipients. Remove * if your server has no catch-all."
            }
            (OpenList::LostWildcard, _) => {
                "the entry * is among its lost names, and counts until you confirm their removal."
            }
        })
    }
}

fn rule_sentences(rule: RecipientRule, policy: &Policy) -> String {
    explain::recipient_rule(rule, policy, "your server", Units::InWords)
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let domain = &who.domain(&portal, &name)?.name;
    let view = portal.cluster.view();
    render(&Page {
        frame: Frame::new(&who, domain.as_str(), "recipients"),
        validation: Validation::read(&portal.cluster, domain)?,
        names: query::recipients(&view, domain, None, SHOWN_MAX)?,
        total: query::recipients_count(&view, domain)?,
        loss: query::loss(&view, domain)?,
        lost_names: query::lost_names(&view, domain, None, SHOWN_MAX)?,
        source: query::source(&view, domain)?
            .as_ref()
            .map_or_else(Sentence::default, about_source),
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

pub(crate) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    memory: Reservation,
    posted: Posted,
) -> Result<Response, Problem> {
    let domain = &posted.who.domain(&portal, &name)?.name;
    let cluster = &portal.cluster;
    let done = match posted.fields.get("do") {
        "mode" => set_mode(cluster, domain, &posted).await?,
        "unlisted" => set_unlisted(cluster, domain, &posted).await?,
        "lost" => confirm_loss(cluster, domain, &posted).await?,
        _ => return list_form::change(cluster, domain, &posted, &memory).await,
    };
    Ok(done.into_response())
}

fn back(domain: &Domain) -> Done {
    Done::at(format!("/d/{}/recipients", domain.own_name()))
}

/// Confirms a choice, and warns if it has no effect.
fn saved(cluster: &Cluster, domain: &Domain) -> Result<Done, Problem> {
    Ok(match Validation::read(cluster, domain)?.rule.list {
        ListRule::Open(_) => back(domain).warning("Saved, but the list has no effect yet."),
        ListRule::Off | ListRule::InForce(_) => back(domain).saying("Saved."),
    })
}

async fn set_mode(cluster: &Cluster, domain: &Domain, posted: &Posted) -> Result<Done, Problem> {
    let Some(mode) = posted.fields.changed("mode")? else {
        return Ok(back(domain).saying(UNCHANGED_CHOICE));
    };
    let wrong = || Problem::Wrong("select how recipients are validated".to_owned());
    let mode = Mode::named(mode).ok_or_else(wrong)?;
    recipients::set_mode(cluster, &posted.who.person(), domain, mode).await?;
    saved(cluster, domain)
}

async fn set_unlisted(
    cluster: &Cluster,
    domain: &Domain,
    posted: &Posted,
) -> Result<Done, Problem> {
    let defers = match posted.fields.changed("unlisted")? {
        None => return Ok(back(domain).saying(UNCHANGED_CHOICE)),
        Some("defer") => true,
        Some("reject") => false,
        Some(_) => {
            let why = "select what happens to mail for unlisted recipients";
            return Err(Problem::Wrong(why.to_owned()));
        }
    };
    if Validation::read(cluster, domain)?.mode() != Mode::Listed {
        return Err(Problem::Wrong(
            "the list was turned off in the meantime".to_owned(),
        ));
    }
    recipients::set_unlisted(cluster, &posted.who.person(), domain, defers).await?;
    saved(cluster, domain)
}

async fn confirm_loss(
    cluster: &Cluster,
    domain: &Domain,
    posted: &Posted,
) -> Result<Done, Problem> {
    let lost_at = Timestamp(posted.fields.number("id")?);
    recipients::confirm_loss(cluster, &posted.who.person(), domain, lost_at).await?;
    Ok(back(domain).saying("Confirmed. The lost names were removed."))
}
