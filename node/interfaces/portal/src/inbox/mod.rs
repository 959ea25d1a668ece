//! One person's inbox: the mail of a mailbox and its aliases, while the company's server is down.
//!
//! | file | |
//! |---|---|
//! | `sign_in.rs` | the way in and out |
//! | `visitor.rs` | which inbox a request means, and which addresses are its own |
//! | `list.rs` | the lists, and the search |
//! | `sent.rs` | what has become of a message that the person has sent |
//! | `write.rs`, `form.rs` | replies, forwards and new messages |
//!
//! An account hands out the keys in `customer/inbox_admin/`.

pub(crate) mod code;
mod form;
mod list;
pub(crate) mod sent;
pub(crate) mod sign_in;
mod visitor;
mod write;

use std::sync::Arc;

use axum::routing::{get, post};
use holdfast_ledger::State as MailState;

use crate::costs::{self, PUBLIC, PUBLIC_FORM, READING, REMEDY};
use crate::web::Routes;
use crate::web::cost::Payer;
use crate::{Portal, reading};
pub(crate) use visitor::{Visitor, sessions};

/// The mail that a person sees. What an account has put on hold or deleted may be harmful.
pub(crate) const STATES: [MailState; 5] = [
    MailState::Queued,
    MailState::Refused,
    MailState::Delivered,
    MailState::Bounced,
    MailState::Dropped,
];

pub(crate) fn routes() -> Routes<Arc<Portal>> {
    let page = costs::PAGE.by(Payer::Link);
    Routes::new()
        .route("/inbox", get(list::received), page)
        .route("/inbox/sent", get(list::sent), page)
        .route("/inbox/enter", get(sign_in::ask), PUBLIC)
        .route("/inbox/enter", post(sign_in::enter), PUBLIC_FORM)
        .route("/inbox/link", post(sign_in::request_link), PUBLIC_FORM)
        .route("/inbox/leave", get(sign_in::ask_to_leave), page)
        .route("/inbox/leave", post(sign_in::leave), REMEDY.by(Payer::Link))
        .route("/inbox/write", get(form::show), READING.by(Payer::Link))
        .route("/inbox/write", post(write::send), write::COST)
        .nest("/inbox/mail/{id}", reading::routes(Payer::Link))
}
