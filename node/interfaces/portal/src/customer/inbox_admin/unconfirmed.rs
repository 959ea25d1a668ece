//! Lists the private addresses that their users have not confirmed. Its buttons are those of `actions.rs`.

use askama::Template;
use axum::response::Response;
use holdfast_ledger::customers::inbox::{AddressConsent, LinkState};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::inbox_links::can_be_asked;

use super::table::Row;
use super::{Admin, people};
use crate::page::{Frame, Problem, render};
use crate::web::filters;

#[derive(Default, Template)]
#[template(path = "customer/inbox_admin/unconfirmed.html")]
struct Page {
    frame: Frame,
    /// Each person, with the time of the last request.
    rows: Vec<(Row, Option<Timestamp>)>,
    /// The version of the domain's list of people that this page shows.
    version: u64,
    is_away: bool,
    /// The people who get no link unless the administrator sends it.
    without_link: u64,
    /// The number of people who can be asked to confirm now. `inherited` counts those of them who still get sign-in
    /// links until they are asked.
    to_ask: u64,
    inherited: u64,
}

impl Page {
    fn read(mut self, view: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<Self, KvError> {
        self.version = query::people_version(view, domain)?;
        self.is_away = query::is_away(view, domain)?;
        for inbox in query::each_inbox(view, domain) {
            let inbox = inbox?;
            let consent = inbox
                .consent()
                .filter(|it| *it != AddressConsent::Confirmed);
            if consent.is_none() || inbox.is_disabled {
                continue;
            }
            let state = query::link_state(view, domain, &inbox, now)?;
            self.without_link += u64::from(state == LinkState::Unconfirmed);
            if can_be_asked(view, domain, &inbox)? {
                self.to_ask += 1;
                self.inherited += u64::from(consent == Some(AddressConsent::Inherited));
            }
            self.rows
                .push((Row::new(domain, &inbox, state), inbox.asked_at()));
        }
        Ok(self)
    }
}

pub(super) async fn show(admin: Admin) -> Result<Response, Problem> {
    let now = admin.portal.cluster.time();
    let page = Page {
        frame: admin.frame(),
        ..Page::default()
    };
    render(
        &admin
            .read(move |view, domain| page.read(view, domain, now))
            .await?,
    )
}
