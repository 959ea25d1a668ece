//! The page of an ordered domain whose ownership is not yet proven by a TXT record.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::{Order, query};
use holdfast_mail::Domain;
use holdfast_mail::checkup::TxtRecord;
use holdfast_operations::domains::contract::proof;

use super::session::{Posted, SignedIn};
use crate::Portal;
use crate::page::{Frame, Problem, render};
use crate::web::{Done, Refused};

#[derive(Template)]
#[template(path = "customer/order.html")]
struct Page {
    frame: Frame,
    name: String,
    record: TxtRecord,
    waits: bool,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    match order(&portal, &who, &name)? {
        Some(order) => page(&portal, &who, &order),
        None => Ok(next_step(&who.domain(&portal, &name)?.name)),
    }
}

pub(crate) async fn check(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    Posted { who, .. }: Posted,
) -> Result<Response, Problem> {
    let Some(order) = order(&portal, &who, &name)? else {
        return Ok(next_step(&who.domain(&portal, &name)?.name));
    };
    if let Err(why) = proof::check(&portal.cluster, &order).await {
        let text = format!("Not found yet: {why}. A new record can take some minutes.");
        return Ok(Refused::new(StatusCode::CONFLICT, text).into_response());
    }
    if proof::awaits_former_mail(&portal.cluster.view(), &order.name)? {
        let done = Done::at(format!("/orders/{}", order.name));
        return Ok(done.saying("The record was found.").into_response());
    }
    proof::accept(&portal.cluster, &who.person(), &order).await?;
    Ok(next_step(&order.name))
}

/// `None`: the account has no such order. The domain may be proven already.
fn order(portal: &Portal, who: &SignedIn, name: &str) -> Result<Option<Order>, Problem> {
    let name = Domain::parse(name).map_err(|_| Problem::NotFound)?;
    let order = query::order(&portal.cluster.view(), &name)?;
    Ok(order.filter(|_| who.session.account.ordered.contains(&name)))
}

fn next_step(domain: &Domain) -> Response {
    Redirect::to(&format!("/d/{domain}/dns")).into_response()
}

fn page(portal: &Portal, who: &SignedIn, order: &Order) -> Result<Response, Problem> {
    render(&Page {
        frame: Frame::new(who, "", ""),
        name: order.name.to_unicode().into_owned(),
        record: proof::record(order),
        waits: proof::awaits_former_mail(&portal.cluster.view(), &order.name)?,
    })
}
