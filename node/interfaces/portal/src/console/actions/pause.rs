//! Begins and ends a pause. A customer may have begun one, to restore its server. So the console asks before it ends a
//! pause, and an old page changes none that it has not shown.

use askama::Template;
use holdfast_config::notation;
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_operations::domains::names;
use holdfast_operations::self_service::DomainActor;
use holdfast_operations::{Error, Person};

use super::page_of_message;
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
    /// The message whose page has led here.
    message: Option<MessageId>,
    back: String,
}

pub(super) async fn begin(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    length: &str,
) -> Result<(), Error> {
    let time = notation::span(length)
        .map_err(|why| Error::wrong(why.or("the length of the pause is not a time such as 1h")))?;
    if query::policy(&cluster.view(), domain)?.pause().is_some() {
        return Err(Error::conflict("delivery is paused already").unchanged());
    }
    DomainActor::new(cluster, person, domain).pause(time).await
}

/// `since` names the pause that the question has shown.
pub(super) async fn end(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    since: &str,
) -> Result<(), Error> {
    let pause = query::policy(&cluster.view(), domain)?.pause();
    if pause.is_none_or(|pause| since.parse() != Ok(pause.since.0)) {
        return Err(
            Error::conflict("the pause that the page showed has ended already").unchanged(),
        );
    }
    DomainActor::new(cluster, person, domain).end_pause().await
}

pub(super) async fn ask(
    cluster: &Cluster,
    who: &SignedIn,
    name: &str,
    message: Option<MessageId>,
) -> Answer {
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
            message,
            back: message.map_or_else(|| domain_page::link(domain.as_str()), page_of_message),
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
