//! The site `/inbox`: webmail for one mailbox and its aliases, while the primary is down. A person signs in with a
//! one-time link; the ledger stores its hash as a *key*.
//!
//! | file | |
//! |---|---|
//! | `sign_in.rs`, `sign_out.rs` | signing in and out |
//! | `company.rs` | signing in through the company's issuer, which also makes a key |
//! | `confirmation.rs` | a user confirms the private address |
//! | `alias.rs` | finds the mailbox for an alias that is typed at the sign-in |
//! | `code.rs` | the random ids of forms |
//! | `visitor.rs` | which inbox a request means, and which addresses are its own |
//! | `list.rs` | the lists, and the search |
//! | `undelivered.rs` | counts the received mail that is not in the mailbox |
//! | `sent.rs` | what has become of a message that the person has sent |
//! | `write.rs`, `form.rs` | replies, forwards and new messages |
//! | `draft.rs`, `drafts.js` | whether a draft was sent, and its text in the browser |
//! | `mailto.rs` | links that open the form |
//! | `address_book.rs` | the colleagues and senders whose names stand for addresses |
//! | `submission.rs` | submits a written message to the cluster |
//!
//! The customer's account makes the links, in `customer/inbox_admin/`.

pub(crate) mod address_book;
mod alias;
pub(crate) mod code;
pub(crate) mod company;
mod confirmation;
mod draft;
mod form;
mod list;
pub(crate) mod mailto;
pub(crate) mod sent;
pub(crate) mod sign_in;
pub(crate) mod sign_out;
mod submission;
mod undelivered;
mod visitor;
mod write;

use std::sync::Arc;

use axum::routing::{get, post};

use crate::costs::{self, PUBLIC, PUBLIC_FORM, READING, REVOCATION};
use crate::web::Routes;
use crate::web::cost::Payer;
use crate::{Portal, reading};
pub(crate) use visitor::{Visitor, sessions};

pub(crate) fn routes() -> Routes<Arc<Portal>> {
    let page = costs::PAGE.by(Payer::Link);
    Routes::new()
        .route("/inbox", get(list::received), page)
        .route("/inbox/sent", get(list::sent), page)
        .route("/inbox/enter", get(sign_in::ask), PUBLIC)
        .route("/inbox/enter", post(sign_in::enter), PUBLIC_FORM)
        .route("/inbox/company", post(sign_in::go_to_company), PUBLIC_FORM)
        .route("/inbox/link", post(sign_in::request_link), PUBLIC_FORM)
        .route("/inbox/confirm", get(confirmation::ask), PUBLIC)
        .route("/inbox/confirm", post(confirmation::by_code), PUBLIC_FORM)
        .route(
            "/inbox/private-address",
            post(confirmation::by_visitor),
            REVOCATION.by(Payer::Link),
        )
        .route(sign_out::PATH, get(sign_out::ask), page)
        .route(
            sign_out::PATH,
            post(sign_out::submit),
            REVOCATION.by(Payer::Link),
        )
        .route(sign_out::NEXT_PATH, get(sign_out::show_signed_out), PUBLIC)
        .route(
            "/inbox/addresses",
            get(address_book::show),
            address_book::COST,
        )
        .route("/inbox/write", get(form::show), READING.by(Payer::Link))
        .route("/inbox/write", post(write::send), write::COST)
        .nest("/inbox/mail/{id}", reading::routes(Payer::Link))
}
