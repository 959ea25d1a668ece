//! Lists the private addresses that get no links because their account has left, and keeps them.

use askama::Template;
use axum::response::{IntoResponse, Response};
use holdfast_operations::people::Roster;
use holdfast_operations::people::waiting::WaitingAddresses;

use super::table::person_path;
use super::{Admin, back};
use crate::customer::session::Posted;
use crate::page::{Frame, Problem, render};

#[derive(Template)]
#[template(path = "customer/inbox_admin/waiting.html")]
struct Page {
    frame: Frame,
    domain: holdfast_mail::Domain,
    waiting: WaitingAddresses,
}

impl Page {
    fn path_of(&self, mailbox: &str) -> String {
        person_path(&self.domain, mailbox)
    }
}

pub(super) async fn show(admin: Admin) -> Result<Response, Problem> {
    let read = admin.read(|view, domain| Ok(Roster::read(view, domain)?.waiting_addresses()));
    render(&Page {
        waiting: read.await?,
        frame: admin.frame(),
        domain: admin.domain,
    })
}

pub(super) async fn keep(admin: Admin, posted: Posted) -> Result<Response, Problem> {
    admin
        .editor()?
        .keep_addresses(posted.fields.get("version"))
        .await?;
    let text = "The private addresses are kept, and get sign-in links again.";
    Ok(back(&admin.domain).saying(text).into_response())
}
