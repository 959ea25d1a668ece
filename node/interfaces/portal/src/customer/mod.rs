//! The pages of a customer's account and domains. A new page needs a route here, and a tab in `navigation.rs`.
//!
//! A form changes only what its user has changed, and an action only the recipients that its rows show. An action that
//! cannot be undone asks first (`question.rs`). `web/outcome/` has the rules for what follows a form.

pub(crate) mod account;
pub(crate) mod deliver_now;
pub(crate) mod inbox_admin;
mod log;
pub(crate) mod mail;
pub(crate) mod navigation;
mod orders;
mod outages;
pub(crate) mod overview;
mod question;
mod receive;
pub(crate) mod session;
pub(crate) mod settings;

use std::sync::Arc;

use axum::routing::{get, post};

use crate::costs::{FORM, LIST, PAGE, PUBLIC, PUBLIC_FORM, RECIPIENTS_FORM, REVOCATION};
use crate::web::Routes;
use crate::web::cost::Payer;
use crate::{Portal, reading};
use account::{join, recovery, reset, second_factor, sign_in, sign_in_link, sign_out};
use overview::live;
use settings::{delivery, dns, grace, issuer, notices, people, policy, recipients, setup, signing};

pub(crate) fn routes() -> Routes<Arc<Portal>> {
    let of_domain = Routes::new()
        .route("/", get(overview::show), PAGE)
        .route("/live", get(live::stream), PAGE)
        .route("/receive", post(receive::receive), FORM)
        .route("/deliver", post(deliver_now::post), FORM)
        .route("/delivery", get(delivery::show), PAGE)
        .route(
            "/delivery",
            post(delivery::change),
            FORM.with_revocations(&["cancel"]),
        )
        .route("/people", get(people::show), PAGE)
        .route(
            "/people",
            post(people::change),
            FORM.with_revocations(&["remove"]),
        )
        .route("/outages", get(outages::show), PAGE)
        .route("/notices", get(notices::show), PAGE)
        .route(
            "/notices",
            post(notices::change),
            FORM.with_revocations(&["remove"]),
        )
        .route("/mail", get(mail::list), LIST)
        .route("/mail", post(mail::actions::post), FORM)
        .nest("/mail/{id}", reading::routes(Payer::Account))
        .route("/sent", get(mail::sent::list), LIST)
        .route("/sent/{position}", get(mail::sent::show), PAGE)
        .merge(inbox_admin::routes())
        .route("/grace", get(grace::ask), PAGE)
        .route("/grace", post(grace::confirm), FORM)
        .route("/recipients", get(recipients::show), PAGE)
        .route("/recipients", post(recipients::change), RECIPIENTS_FORM)
        .route("/recipients.txt", get(recipients::export), LIST)
        .route("/settings", get(policy::show), PAGE)
        .route("/settings", post(policy::change), FORM)
        .route("/dns", get(dns::show), PAGE)
        .route("/dns", post(dns::check), FORM)
        .route("/signing", get(signing::show), PAGE)
        .route(
            "/signing",
            post(signing::change),
            FORM.with_revocations(&["ask", "stop"]),
        )
        .route("/single-sign-on", get(issuer::show), PAGE)
        .route(
            "/single-sign-on",
            post(issuer::change),
            FORM.with_revocations(&["ask", "remove"]),
        )
        .route("/setup", get(setup::show), PAGE)
        .route("/setup", post(setup::test), FORM)
        .route("/log", get(log::show), LIST);
    Routes::new()
        .route("/", get(overview::domains), LIST)
        .route("/sign-in", get(sign_in::form), PUBLIC)
        .route("/sign-in", post(sign_in::submit), PUBLIC_FORM)
        .route(sign_out::PATH, get(sign_out::ask), PUBLIC)
        .route(sign_out::PATH, post(sign_out::submit), REVOCATION)
        .route(sign_out::NEXT_PATH, get(sign_in::form), PUBLIC)
        .route("/enter", get(sign_in_link::ask), PUBLIC)
        .route("/enter", post(sign_in_link::enter), PUBLIC_FORM)
        .route("/forgot", get(reset::forgot), PUBLIC)
        .route("/forgot", post(reset::request), PUBLIC_FORM)
        .route("/reset", get(reset::ask), PUBLIC)
        .route("/reset", post(reset::submit), PUBLIC_FORM)
        .route("/join", get(join::ask), PUBLIC)
        .route("/join", post(join::submit), PUBLIC_FORM)
        .route("/notices", get(notices::ask), PUBLIC)
        .route("/notices", post(notices::answer), PUBLIC_FORM)
        .route("/orders/{domain}", get(orders::show), PAGE)
        .route("/orders/{domain}", post(orders::check), FORM)
        .nest("/d/{domain}", of_domain)
        .route("/account", get(account::show), PAGE)
        .route(recovery::PATH, get(recovery::show), PAGE)
        .route(
            recovery::PATH,
            post(recovery::change),
            FORM.with_revocations(&["remove"]),
        )
        .route("/account/password", post(account::password), REVOCATION)
        .route(second_factor::PATH, get(second_factor::show), PAGE)
        .route(
            second_factor::PATH,
            post(second_factor::submit),
            FORM.with_revocations(&["offer", "on"]),
        )
        .route(
            "/account/tokens",
            post(account::tokens),
            FORM.with_revocations(&["remove"]),
        )
}
