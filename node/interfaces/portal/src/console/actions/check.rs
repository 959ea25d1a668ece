//! The result of checking a domain's DNS and its primary from all nodes.

use std::collections::BTreeSet;

use askama::Template;
use holdfast_context::Cluster;
use holdfast_mail::Domain;
use holdfast_mail::checkup::Weight;
use holdfast_operations::domains::names;
use holdfast_operations::domains::setup::restored;

use crate::console::domain_page;
use crate::console::markdown::Prose;
use crate::console::page::{Answer, Frame, render, sentence};
use crate::console::session::SignedIn;

#[derive(Template)]
#[template(path = "console/actions/check.html")]
struct Page {
    frame: Frame,
    name: String,
    back: String,
    /// The nodes that have checked.
    checkers: BTreeSet<String>,
    /// The nodes that did not check, each with its reason.
    silent: Vec<(String, String)>,
    /// The gravest first.
    rows: Vec<Row>,
}

struct Row {
    colour: &'static str,
    weight: &'static str,
    nodes: Vec<String>,
    what: Prose,
    fix: Option<Prose>,
}

pub(super) async fn show(cluster: &Cluster, who: &SignedIn, domain: &Domain) -> Answer {
    let record = names::current_record(cluster, domain.as_str()).await?;
    let found = restored::check(cluster, &record).await?;
    let prose = |text: &str| Prose::with_commands(sentence(text));
    let checkers = BTreeSet::from_iter(found.findings.values().flatten().cloned());
    let rows = found.findings.into_iter().map(|(finding, nodes)| {
        let (colour, weight) = match finding.weight {
            Weight::Fault => ("red", "Fault"),
            Weight::Warning => ("yellow", "Warning"),
            Weight::Good => ("green", "Good"),
        };
        Row {
            colour,
            weight,
            nodes,
            what: prose(&finding.what),
            fix: (!finding.fix.is_empty()).then(|| prose(&finding.fix)),
        }
    });
    render(&Page {
        frame: Frame::new(who, "/domains"),
        name: domain.to_unicode().into_owned(),
        back: domain_page::link(domain.as_str()),
        checkers,
        silent: found.silent,
        rows: rows.collect(),
    })
}
