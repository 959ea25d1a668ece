//! The page "Your server": how to make the primary trust the nodes, and a test message to it.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use holdfast_ledger::query::DomainRecord;
use holdfast_mail::own_sentences::without_error_numbers;
use holdfast_net::rate_limit::RateLimit;
use holdfast_operations::domains::setup::node_addresses::Published;
use holdfast_operations::domains::setup::{Guide, Product, guide};
use holdfast_operations::domains::test_message::{self, Outcome, Tested};
use holdfast_operations::whereabouts::what_reply_means;

use super::dns::CHECK_PERIOD;
use crate::Portal;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, render, with_parameter};
use crate::web::{Done, outcome};

/// Test messages of one domain within [`CHECK_PERIOD`].
const CHECKS_MAX: u32 = 2;

#[derive(serde::Deserialize)]
pub(crate) struct SetupQuery {
    #[serde(default, rename = "for")]
    product: String,
}

/// A mail server product for which there is a guide.
struct Choice {
    word: &'static str,
    title: &'static str,
    is_chosen: bool,
}

/// What became of a test message.
struct Answer {
    is_good: bool,
    text: String,
    /// The server's own words.
    reply: String,
}

#[derive(Template)]
#[template(path = "customer/settings/setup.html")]
struct Page {
    frame: Frame,
    choices: Vec<Choice>,
    /// The chosen product; empty: none.
    product: &'static str,
    guide: Guide,
    /// Problems with the nodes' published addresses. Only the operator can fix them.
    warnings: Vec<String>,
    mailbox: String,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(asked): Query<SetupQuery>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let postmaster = || format!("postmaster@{}", record.name.to_unicode());
    let mailbox = outcome::carried().unwrap_or_else(postmaster);
    let page = page(&portal, &who, &record, &asked.product, mailbox).await;
    render(&page)
}

/// Sends a test message, and shows the primary's answer.
pub(crate) async fn test(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    let domain = record.name.clone();
    if !RateLimit::within(&portal.tests, domain, CHECK_PERIOD, CHECKS_MAX) {
        return Err(Problem::Wrong(
            "the domain was tested a moment ago. Wait ten seconds".to_owned(),
        ));
    }
    let mailbox = posted.fields.get("mailbox").to_owned();
    let person = posted.who.person();
    let tested = test_message::send(&portal.cluster, &person, &record, &mailbox).await?;
    let path = format!("/d/{}/setup", record.name.own_name());
    let done = Done::at(with_parameter(&path, "for", posted.fields.get("for")));
    let answer = answer(&tested);
    let done = if answer.is_good {
        done.saying(answer.text)
    } else {
        done.warning(answer.text)
    };
    Ok(done
        .with_reply(&answer.reply)
        .carrying(mailbox)
        .into_response())
}

async fn page(
    portal: &Portal,
    who: &SignedIn,
    record: &DomainRecord,
    asked: &str,
    mailbox: String,
) -> Page {
    let product = Product::named(asked).or_else(|| Product::of_host(&record.primary.host));
    let mut steps = Guide::default();
    let mut warnings = Vec::new();
    if let Some(product) = product {
        let published = Published::look_up(&portal.cluster).await;
        let found = published.warnings(portal.cluster.resolver()).await;
        warnings = found.iter().map(|it| without_error_numbers(it)).collect();
        // The guide lists the nodes' IP addresses, so it is useless without any.
        if !published.addresses().is_empty() {
            steps = guide(product, &record.name.own_name(), &published);
        }
    }
    let choice = |offered: Product| Choice {
        word: offered.word(),
        title: offered.title(),
        is_chosen: product == Some(offered),
    };
    Page {
        frame: Frame::new(who, record.name.as_str(), "setup"),
        choices: Product::ALL.map(choice).into(),
        product: product.map_or("", Product::word),
        guide: steps,
        warnings,
        mailbox,
    }
}

fn answer(tested: &Tested) -> Answer {
    Answer {
        is_good: tested.outcome == Outcome::Accepted,
        reply: without_error_numbers(&tested.reply),
        text: match tested.outcome {
            Outcome::Accepted => "Your server accepted the test message.".to_owned(),
            Outcome::Refused => format!(
                "Your server refused the test message. It {}.",
                what_reply_means(&tested.reply)
            ),
            Outcome::Queued => {
                "The test message is queued, and is retried automatically.".to_owned()
            }
            Outcome::Unknown => {
                "The test message has left the queue, and your server's reply is not known."
                    .to_owned()
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use holdfast_mail::MessageId;

    use super::*;

    #[test]
    fn the_servers_reply_is_told() {
        let mut tested = Tested {
            message: MessageId(1),
            outcome: Outcome::Refused,
            reply: "550 5.7.51 TenantInboundAttribution".to_owned(),
            server: String::new(),
            node: String::new(),
        };
        let refused = answer(&tested);
        assert!(!refused.is_good && refused.reply.ends_with("TenantInboundAttribution"));
        tested.outcome = Outcome::Queued;
        tested.reply.clear();
        assert!(answer(&tested).text.ends_with("is retried automatically."));
    }
}
