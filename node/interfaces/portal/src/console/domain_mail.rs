//! Lists and searches the mail of one domain, as `holdfast mail list --search` does.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use holdfast_cluster::NodeReport;
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, Role};
use holdfast_mail::Timestamp;
use holdfast_operations::domains::names;
use holdfast_operations::mail_search::{
    MailDescription, MailFilter, MailRow, Rights, Search, Stage, Walk, all_states, with_hosts,
};
use holdfast_operations::{Error, whereabouts};
use holdfast_reports::trace::Case;
use holdfast_reports::{described_mail, domain as report, plain};
use tokio::time::Instant;

use super::page::{Answer, Frame, encoded, render};
use super::session::SignedIn;
use super::trace::{Row, with_common_cause};
use super::{Console, domain_page};
use crate::web::filters;

const ROWS_MAX: usize = 100;

const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct MailQuery {
    q: String,
}

#[derive(Template)]
#[template(path = "console/mail/search.html")]
struct Page {
    frame: Frame,
    name: String,
    link: String,
    trace: String,
    typed: String,
    /// What the search has left out.
    notes: Vec<String>,
    rows: Vec<Row>,
}

impl Page {
    fn hint(&self) -> Option<&'static str> {
        MailDescription::display_name_hint(&self.typed)
    }
}

pub(super) struct FoundMail {
    pub(super) rows: Vec<Row>,
    /// The search has reached the end of the domain's mail.
    is_complete: bool,
}

pub(super) async fn show(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(MailQuery { q: typed }): Query<MailQuery>,
) -> Answer {
    let cluster = &console.cluster;
    let domain = report::summary(cluster, &name).await?.name.own_name();
    let role = who.session.account.role.unwrap_or(Role::Viewer);
    let mut filter = MailFilter {
        with_subject: Rights::shows_subjects_to(role),
        ..MailFilter::in_states(all_states())
    };
    let mut notes = Vec::new();
    if !typed.trim().is_empty() {
        let described = described_mail::look_up(cluster, role, &typed).await?;
        filter.description =
            MailDescription::of_operator(&typed, filter.with_subject, described.identified)?;
        notes = described.unsearched;
    }
    let found = find(cluster, domain.as_str(), filter, ROWS_MAX).await?;
    if !found.is_complete {
        let note = "The search has stopped before the end of the mail, so more may match. Add words, or run holdfast mail list --search.";
        notes.push(note.to_owned());
    }
    render(&Page {
        frame: Frame::new(&who, "/domains"),
        name: domain.to_unicode().into_owned(),
        link: domain_page::link(domain.as_str()),
        trace: format!("/trace?to={}", encoded(&format!("@{domain}"))),
        typed,
        notes,
        rows: found.rows,
    })
}

/// The first rows that fit the filter: open mail and then finished mail, the oldest first.
pub(super) async fn find(
    cluster: &Cluster,
    domain: &str,
    filter: MailFilter,
    limit: usize,
) -> Result<FoundMail, Error> {
    let is_for_admin = filter.with_subject;
    let (filter, only) = with_hosts(cluster, filter, Some(names::parse(cluster, domain)?)).await?;
    let mut walk = Walk::new(Search::for_operator(filter), only);
    let until = Instant::now() + SEARCH_TIME_MAX;
    let mut mail = Vec::new();
    let mut is_at_end = false;
    while !is_at_end && mail.len() < limit && Instant::now() < until {
        match walk.next_in(cluster, limit - mail.len()).await? {
            Some(page) => mail.extend(page),
            None => is_at_end = true,
        }
    }
    let (now, reports) = (cluster.time(), cluster.reports_with_tries().await);
    let read = cluster.read_long(move |view| {
        let mut rows = Vec::new();
        for message in &mail {
            for mut row in Row::all_of(view, &case(view, message, &reports, now)?, "", now)? {
                if is_for_admin {
                    row.subject = author_and_subject(message);
                }
                rows.push(row);
            }
        }
        let is_complete = is_at_end && rows.len() <= limit;
        rows.truncate(limit);
        Ok(FoundMail { rows, is_complete })
    });
    Ok(read.await?)
}

pub(super) fn author_and_subject(row: &MailRow) -> String {
    let mut fields = vec![row.author_line(), row.summary().subject.clone()];
    fields.retain(|field| !field.is_empty());
    plain(&fields.join(" · "))
}

/// The message of a row, with only the row's recipients.
fn case(
    view: &dyn KvRead,
    row: &MailRow,
    reports: &[NodeReport],
    now: Timestamp,
) -> Result<Case, KvError> {
    let mut recipients = row.whereabouts(view, now)?;
    if matches!(row.stage, Stage::Notification(_)) {
        let notification = whereabouts::locate(view, &Rights::operator(), row.id, now)?;
        recipients.extend(notification.into_iter().flat_map(|it| it.recipients));
    }
    let mut message = whereabouts::Message {
        id: row.id,
        sender: row.sender.clone(),
        received_at: row.received_at,
        bytes: row.bytes,
        recipients,
    };
    message.add_attempts(reports);
    let mut case = Case {
        id: Some(row.id),
        ..Case::default()
    };
    case.add_state(message);
    Ok(case)
}
