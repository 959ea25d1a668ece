//! New links to inboxes: on a page that can be printed and cut into slips, or in a file for a mail merge.

use askama::Template;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_mail::Domain;
use holdfast_message::content_disposition;
use qrcode::QrCode;
use qrcode::render::svg;

use super::links::{Lasting, Link};
use crate::page::{Frame, Problem, render};

/// Slips on a page. Each has a picture.
pub(super) const SLIPS_MAX: usize = 500;

#[derive(Template)]
#[template(path = "customer/inbox_admin/sheet.html")]
struct Page {
    frame: Frame,
    /// Where a code is typed.
    entrance: String,
    lasting: Lasting,
    /// Each link with its QR code, in a `data:` URL.
    slips: Vec<(Link, String)>,
}

pub(super) fn page(
    frame: Frame,
    entrance: String,
    links: Vec<Link>,
    lasting: Lasting,
) -> Result<Response, Problem> {
    let slip = |link: Link| {
        let picture = QrCode::new(&link.url).map_err(|error| Problem::Unable(error.to_string()))?;
        let picture = STANDARD.encode(
            picture
                .render::<svg::Color<'_>>()
                .module_dimensions(1, 1)
                .build(),
        );
        Ok((link, format!("data:image/svg+xml;base64,{picture}")))
    };
    render(&Page {
        frame,
        entrance,
        lasting,
        slips: links
            .into_iter()
            .map(slip)
            .collect::<Result<_, Problem>>()?,
    })
}

/// RFC 4180, with the mark by which Excel knows UTF-8. No mailbox has a quote or a comma.
pub(super) fn file(domain: &Domain, links: &[Link], lasting: Lasting) -> Response {
    let line = |link: &Link| {
        // A spreadsheet would run such a cell as a formula.
        let blank = if link.address.starts_with(['=', '+', '-']) {
            " "
        } else {
            ""
        };
        format!(
            "{blank}{},{},{},{}\r\n",
            link.address,
            link.url,
            link.code,
            lasting.until.rfc3339()
        )
    };
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            content_disposition(&format!("links-{domain}.csv")),
        ),
    ];
    (
        headers,
        String::from_iter(
            ["\u{feff}address,link,code,valid_until\r\n".to_owned()]
                .into_iter()
                .chain(links.iter().map(line)),
        ),
    )
        .into_response()
}
