//! The tab "Inboxes": an account keeps the list of a domain's people, and gives them links. `inbox/` serves the inboxes.
//!
//! | file | |
//! |---|---|
//! | `list.rs`, `actions.rs` | the tab's first page, and its buttons |
//! | `table.rs`, `pager.rs` | the table of people, with counts, filters and pages |
//! | `person.rs`, `groups.rs` | the forms for one person, and for one group |
//! | `import.rs`, `source.rs` | people from a file, and from the domain's source |
//! | `waiting.rs` | the private addresses of an account that has left |
//! | `unconfirmed.rs` | the private addresses that their users have not confirmed |
//! | `sheet.rs` | the page and the file with links to hand out |
//! | `validity.rs` | until when a link is said to be valid |
//! | `mailboxes.rs` | which mailboxes a person means, and which are proposed |
//! | `history.rs` | who has used a link, and who has read what |

mod actions;
mod groups;
mod history;
mod import;
mod list;
mod mailboxes;
mod pager;
mod person;
mod sheet;
mod source;
mod table;
mod unconfirmed;
mod validity;
mod waiting;

use std::sync::Arc;

use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;
use holdfast_mail::readable::some_of;
use holdfast_operations::inbox_links::{Requested, request_confirmations};
use holdfast_operations::people::Editor;
use holdfast_operations::{Error, Person};

use super::session::SignedIn;
use crate::Portal;
use crate::costs::{
    FORM, HISTORY, INBOXES, INBOXES_FORM, LINKS_FORM, PAGE, PEOPLE_FORM, PEOPLE_TABLE,
};
use crate::page::{Frame, Problem, grouped};
use crate::web::{Done, Routes};

/// The routes below `/d/DOMAIN`.
pub(crate) fn routes() -> Routes<Arc<Portal>> {
    let buttons = LINKS_FORM.with_revocations(&["ask", "off", "ask-end", "end", "revoke"]);
    let entry = INBOXES_FORM.with_revocations(&["remove"]);
    let consent = FORM.with_revocations(&["unfollow"]);
    Routes::new()
        .route("/inboxes", get(list::show), PEOPLE_TABLE)
        .route("/inboxes", post(actions::post), buttons)
        .route("/inboxes/person", get(person::show), INBOXES)
        .route("/inboxes/person", post(person::change), entry)
        .route("/inboxes/groups", get(groups::list), INBOXES)
        .route("/inboxes/group", get(groups::show), INBOXES)
        .route("/inboxes/group", post(groups::change), entry)
        .route("/inboxes/people", get(import::show), PAGE)
        .route("/inboxes/people", post(import::change), PEOPLE_FORM)
        .route("/inboxes/source", post(source::change), consent)
        .route("/inboxes/waiting", get(waiting::show), INBOXES)
        .route("/inboxes/waiting", post(waiting::keep), INBOXES_FORM)
        .route("/inboxes/unconfirmed", get(unconfirmed::show), INBOXES)
        .route("/inboxes/history", get(history::show), HISTORY)
}

/// An account that may read the domain's mail now. Only such an account sees the people.
struct Admin {
    portal: Arc<Portal>,
    who: SignedIn,
    person: Person,
    domain: Domain,
}

impl FromRequestParts<Arc<Portal>> for Admin {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Response> {
        let found = async {
            let who = SignedIn::from_request_parts(parts, portal).await?;
            let name = Path::<String>::from_request_parts(parts, portal).await;
            let Path(name) = name.map_err(|_| Problem::NotFound)?;
            let domain = who.domain(portal, &name)?.name;
            let refusal =
                query::reading_refusal(&portal.cluster.view(), &domain, &who.session.account)?;
            Ok::<_, Problem>((who, domain, refusal))
        };
        let (who, domain, refusal) = found.await.map_err(Problem::into_response)?;
        match refusal {
            None => Ok(Self {
                portal: portal.clone(),
                person: who.person(),
                who,
                domain,
            }),
            // The tab's first page says why.
            Some(_) if parts.method.is_safe() => Err(back(&domain).into_response()),
            Some(refusal) => Err(Problem::from(Error::from(refusal)).into_response()),
        }
    }
}

impl Admin {
    fn frame(&self) -> Frame {
        Frame::new(&self.who, self.domain.as_str(), "inboxes")
    }

    /// A person's aliases can reach all domains of the account, so the session must have them all.
    fn editor(&self) -> Result<Editor<'_>, Problem> {
        self.who.needs_all_domains()?;
        Ok(self.editor_to_remove())
    }

    /// For a change that gives no access.
    fn editor_to_remove(&self) -> Editor<'_> {
        Editor {
            cluster: &self.portal.cluster,
            person: &self.person,
            account: &self.who.session.account,
            domain: &self.domain,
        }
    }

    /// Asks the users whose private addresses are new. The people are saved already, so a failure is only logged. The
    /// page of unconfirmed addresses then shows that they were not asked.
    async fn request_confirmations(&self) {
        let (cluster, url) = (&self.portal.cluster, &self.portal.url());
        let sending =
            request_confirmations(cluster, url, &self.person, &self.domain, Requested::New);
        if let Err(error) = sending.await {
            tracing::warn!(domain = %self.domain, %error, "users were not asked to confirm their private addresses");
        }
    }

    /// For a read that passes over all people of the domain.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn KvRead, &Domain) -> Result<T, KvError> + Send + 'static,
    ) -> Result<T, KvError> {
        let domain = self.domain.clone();
        let cluster = &self.portal.cluster;
        cluster.read_long(move |view| read(view, &domain)).await
    }
}

/// Leads to the tab's first page.
fn back(domain: &Domain) -> Done {
    Done::at(format!("/d/{domain}/inboxes"))
}

/// A hash of what a form showed. It detects a change that was made while the form was open.
fn version_of(texts: &[&str], tick: bool) -> String {
    blake3::hash(format!("{}\0{tick}", texts.join("\0")).as_bytes()).to_string()
}

fn changed_meanwhile(what: &str) -> Problem {
    Problem::Wrong(format!(
        "{what} was changed after you opened the page. Reload the page to see the change, or save again to replace it"
    ))
}

/// `1 person`, `2,031 people`.
fn people(number: u64) -> String {
    match number {
        1 => "1 person".to_owned(),
        _ => format!("{} people", grouped(number)),
    }
}
