//! New links to inboxes, on a page that can be printed and cut into slips. No other page ever has their codes.

use std::time::Duration;

use askama::Template;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_cluster::now;
use holdfast_ledger::inbox::{KEY_TIME_MAX, NEW_KEYS_MAX};
use holdfast_ledger::{Command, query};
use holdfast_mail::Domain;
use holdfast_member::history::LINK_MADE;
use qrcode::QrCode;
use qrcode::render::svg;

use super::{mailboxes, note_link};
use crate::Portal;
use crate::inbox::code;
use crate::page::{Frame, Problem, render};
use crate::request::Posted;

#[derive(Template)]
#[template(path = "inbox_sheet.html")]
struct Page {
    frame: Frame,
    /// Where a code is typed.
    entrance: String,
    until: String,
    slips: Vec<Slip>,
}

struct Slip {
    address: String,
    code: String,
    link: String,
    /// The link as a QR code, in a `data:` URL.
    picture: String,
}

pub(super) async fn make(
    portal: &Portal,
    posted: &Posted,
    domain: Domain,
) -> Result<Response, Problem> {
    let names = mailboxes(&domain, posted.fields.get("names"), NEW_KEYS_MAX)?;
    if names.is_empty() {
        return Err(Problem::Wrong("name at least one mailbox".to_owned()));
    }
    let time = Duration::from_secs(posted.fields.number("hours")?.saturating_mul(3600));
    let expires_at = now().plus(time.min(KEY_TIME_MAX));
    let entrance = format!("{}/inbox/enter", portal.url.trim_end_matches('/'));
    let mut slips = Vec::new();
    for name in &names {
        if !query::takes_mail_for(&portal.cluster.view(), &domain, name)? {
            return Err(Problem::Wrong(format!(
                "{name} is not in your list of recipients, so it gets no mail here"
            )));
        }
        slips.push(Slip::new(
            &entrance,
            format!("{name}@{}", domain.to_unicode()),
        )?);
    }
    let person = posted.who.person();
    let command = Command::AddInboxKeys {
        domain: domain.clone(),
        account: person.who.clone(),
        names: names.clone(),
        hashes: slips.iter().map(|slip| code::hash(&slip.code)).collect(),
        expires_at,
    };
    portal.change(&person, command).await?;
    for name in &names {
        note_link(portal, LINK_MADE, &domain, name, &person);
    }
    render(&Page {
        frame: Frame::of(&posted.who, domain.as_str(), "inboxes"),
        entrance,
        until: expires_at.minute(),
        slips,
    })
}

impl Slip {
    fn new(entrance: &str, address: String) -> Result<Self, Problem> {
        let code = code::new()?;
        let query = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("address", &address)
            .append_pair("code", &code)
            .finish();
        let link = format!("{entrance}?{query}");
        let picture = QrCode::new(&link).map_err(|error| Problem::Unable(error.to_string()))?;
        let picture = STANDARD.encode(
            picture
                .render::<svg::Color<'_>>()
                .module_dimensions(1, 1)
                .build(),
        );
        Ok(Self {
            address,
            code,
            link,
            picture: format!("data:image/svg+xml;base64,{picture}"),
        })
    }
}
