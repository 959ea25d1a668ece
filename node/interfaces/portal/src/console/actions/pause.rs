//! The question before a pause is ended. A customer may have begun it, to restore its server.

use askama::Template;
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::domains::names;

use crate::console::domain_page;
use crate::console::page::{Answer, Frame, render};
use crate::console::session::SignedIn;
use crate::web::filters;

const READ_AT_ONCE: usize = 1_000;

#[derive(Template)]
#[template(path = "console/actions/pause.html")]
struct Question {
    frame: Frame,
    domain: Domain,
    by: Option<String>,
    since: Timestamp,
    until: Timestamp,
    back: String,
}

pub(super) async fn ask(cluster: &Cluster, who: &SignedIn, name: &str) -> Answer {
    let domain = names::current_record(cluster, name).await?.name;
    let pause = query::policy(&cluster.view(), &domain)?.pause();
    let pause = pause.ok_or_else(|| Error::conflict("the pause has ended already"))?;
    let frame = Frame::new(who, "/domains");
    let question = cluster.read_long(move |view| {
        Ok(Question {
            frame,
            by: changed_by(view, &domain, pause.since)?,
            since: pause.since,
            until: pause.until,
            back: domain_page::link(domain.as_str()),
            domain,
        })
    });
    render(&question.await?)
}

/// Who changed the domain at this instant. `None`: the audit no longer has the entry.
fn changed_by(
    view: &dyn KvRead,
    domain: &Domain,
    at: Timestamp,
) -> Result<Option<String>, KvError> {
    let mut after = None;
    loop {
        let part = query::audit_after(view, after, READ_AT_ONCE)?;
        after = part.last().map(|(seq, _)| *seq);
        let mut entries = part.into_iter().map(|(_, entry)| entry);
        let found = entries.find(|it| it.at == at && it.domain == domain.as_str());
        if found.is_some() || after.is_none() {
            return Ok(found.map(|entry| entry.by));
        }
    }
}
