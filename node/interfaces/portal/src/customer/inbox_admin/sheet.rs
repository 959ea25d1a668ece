//! Shows new links to inboxes: on a page to print and cut apart, or in a CSV file for a mail merge.

use askama::Template;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_mail::Domain;
use holdfast_message::content_disposition;
use holdfast_operations::inbox_links::{Link, LinkLifetime};
use holdfast_recipient_files::csv;
use qrcode::QrCode;
use qrcode::render::svg;

use crate::page::{Frame, Problem, render};
use crate::web::{Shown, filters};

/// The limit for one page, because each link needs a QR code.
pub(super) const PRINTED_LINKS_MAX: usize = 500;

#[derive(Template)]
#[template(path = "customer/inbox_admin/sheet.html")]
struct Page {
    frame: Frame,
    sign_in_url: String,
    lifetime: LinkLifetime,
    /// Each link with its QR code, in a `data:` URL.
    printed_links: Vec<(Link, String)>,
}

pub(super) fn page(
    frame: Frame,
    sign_in_url: String,
    links: Vec<Link>,
    lifetime: LinkLifetime,
) -> Result<Response, Problem> {
    let with_picture = |link: Link| {
        let picture = QrCode::new(&link.url).map_err(Problem::unable)?;
        let picture = STANDARD.encode(
            picture
                .render::<svg::Color<'_>>()
                .module_dimensions(1, 1)
                .build(),
        );
        Ok((link, format!("data:image/svg+xml;base64,{picture}")))
    };
    let page = render(&Page {
        frame,
        sign_in_url,
        lifetime,
        printed_links: links
            .into_iter()
            .map(with_picture)
            .collect::<Result<_, Problem>>()?,
    })?;
    Ok(Shown::Secret.page(page))
}

/// CSV, with a byte order mark for Excel.
pub(super) fn file(domain: &Domain, links: &[Link], lifetime: LinkLifetime) -> Response {
    let until = lifetime.until.rfc3339().to_string();
    let line = |link: &Link| csv::row(&[&link.address, &link.url, &link.code, &until]);
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            content_disposition(&format!("links-{domain}.csv")),
        ),
    ];
    let mut text = "\u{feff}address,link,code,valid_until\r\n".to_owned();
    text.extend(links.iter().map(line));
    (headers, text).into_response()
}
