//! The list of all domains, with search and filters. It shows the last survey (the node's periodic reading of all
//! domains' states), so that no request has to read them all.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use holdfast_mail::address::to_unicode;
use holdfast_mail::readable::{count, grouped};
use holdfast_mail::{Domain, Timestamp, typed};
use holdfast_operations::domains::by_primary::PrimarySelector;
use holdfast_operations::domains::state::{Colour, Kind, PROTECTED};
use holdfast_operations::watch::{StateFilter, Surveyed};

use super::page::{Answer, Frame, encoded, label, render};
use super::session::SignedIn;
use super::{Console, domain_page};
use crate::web::{Problem, filters};

const ROWS_PER_PAGE: usize = 50;

/// The value of `plan` for domains without one. No plan can have this name.
const NO_PLAN: &str = "(none)";

#[derive(Clone, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct DomainFilter {
    /// A name, a part of one, or an address.
    q: String,
    state: String,
    plan: String,
    /// `HOST[:PORT]`.
    primary: String,
    page: String,
}

#[derive(Template)]
#[template(path = "console/domains.html")]
struct Page {
    frame: Frame,
    asked: DomainFilter,
    colours: Vec<Facet>,
    /// The value and the label of each option of the filter by state.
    states: Vec<(&'static str, String)>,
    plans: Vec<String>,
    found: Listing,
    surveyed_at: Timestamp,
}

/// How many domains have a colour.
pub(super) struct Facet {
    pub(super) colour: &'static str,
    pub(super) name: &'static str,
    pub(super) number: u64,
    pub(super) link: String,
    is_chosen: bool,
}

struct Listing {
    /// For example `1 to 50 of 120 domains`.
    says: String,
    rows: Vec<Row>,
    previous: Option<String>,
    next: Option<String>,
}

struct Row {
    link: String,
    name: String,
    /// The colour and the name of each problem.
    states: Vec<(&'static str, String)>,
    plan: Option<Arc<str>>,
    queued: u64,
}

pub(super) async fn list(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(asked): Query<DomainFilter>,
) -> Answer {
    let survey = console
        .surveys
        .recent(&console.cluster)
        .await?
        .ok_or_else(|| {
            Problem::Unable("this node has just started, and is reading the domains".to_owned())
        })?;
    let mut matching = asked.by_name_and_plan(&survey.domains);
    if !asked.primary.trim().is_empty() {
        // The survey has no primaries, so this filter reads the domains' records.
        let primary = PrimarySelector::parse(&asked.primary);
        let primary = primary.map_err(|error| Problem::BadQuery(error.why))?;
        let selected = console.cluster.read_long(move |view| primary.read(view));
        let selected = BTreeSet::from_iter(selected.await?);
        matching.retain(|domain| selected.contains(&domain.name));
    }
    let colours = asked.facets(&matching);
    if !asked.state.is_empty() {
        let unknown = || Problem::BadQuery(format!("{:?} is not a state", asked.state));
        let filter = StateFilter::parse(&asked.state).ok_or_else(unknown)?;
        matching.retain(|domain| domain.matches(filter));
    }
    let mut plans: BTreeSet<&str> = survey.plans.iter().map(|plan| &**plan).collect();
    plans.extend([NO_PLAN, asked.plan.as_str()]);
    plans.remove("");
    let colour = |colour: Colour| (colour.word(), colour_name(colour).to_owned());
    let problems = Kind::WORDS.map(|(word, _)| (word, label(word)));
    render(&Page {
        frame: Frame::new(&who, "/domains"),
        colours,
        states: Colour::ALL
            .into_iter()
            .rev()
            .map(colour)
            .chain(problems)
            .collect(),
        plans: plans.into_iter().map(str::to_owned).collect(),
        found: asked.page_of(&matching),
        surveyed_at: survey.at,
        asked,
    })
}

/// How many of all domains have each colour.
pub(super) fn colours(all: &[Surveyed]) -> Vec<Facet> {
    DomainFilter::default().facets(&Vec::from_iter(all))
}

fn colour_name(colour: Colour) -> &'static str {
    match colour {
        Colour::Red => "Critical",
        Colour::Yellow => "Warning",
        Colour::Grey => "Unknown",
        Colour::Green => "Protected",
    }
}

/// The domain with this name, or else the nearest one above it.
fn nearest<'a>(all: &'a [Surveyed], name: &str) -> Option<&'a str> {
    let names = all.iter().map(|it| it.name.as_str());
    names
        .filter(|it| is_within(name, it))
        .max_by_key(|it| it.len())
}

fn is_within(name: &str, domain: &str) -> bool {
    (name.strip_suffix(domain)).is_some_and(|labels| labels.is_empty() || labels.ends_with('.'))
}

impl DomainFilter {
    fn by_name_and_plan<'a>(&self, all: &'a [Surveyed]) -> Vec<&'a Surveyed> {
        // People paste addresses, and names from a zone.
        let typed = typed::bare(self.q.trim());
        let is_address = typed.contains('@');
        let part = typed.rsplit('@').next().unwrap_or_default();
        let part = part.trim_end_matches('.').to_lowercase();
        let whole = Domain::parse(&part).ok().filter(|_| part.contains('.'));
        let owner = whole.as_ref().and_then(|name| nearest(all, name.as_str()));
        let has_name = |name: &str| match &whole {
            Some(_) if is_address => Some(name) == owner,
            Some(whole) if owner.is_some() => {
                Some(name) == owner || is_within(name, whole.as_str())
            }
            _ => name.contains(&part) || name.contains("xn--") && to_unicode(name).contains(&part),
        };
        let has_plan =
            |plan: Option<&str>| self.plan.is_empty() || plan.unwrap_or(NO_PLAN) == self.plan;
        let is_meant = |it: &&Surveyed| has_plan(it.plan.as_deref()) && has_name(it.name.as_str());
        all.iter().filter(is_meant).collect()
    }

    /// Counts the domains of each colour, the gravest first. The link of the selected colour removes the filter.
    fn facets(&self, domains: &[&Surveyed]) -> Vec<Facet> {
        let facet = |colour: Colour| {
            let is_chosen = self.state == colour.word();
            let number = domains.iter().filter(|it| it.colour == colour).count();
            Facet {
                colour: colour.word(),
                name: colour_name(colour),
                number: number as u64,
                link: self.link(if is_chosen { "" } else { colour.word() }, 1),
                is_chosen,
            }
        };
        Colour::ALL.into_iter().rev().map(facet).collect()
    }

    fn page_of(&self, matching: &[&Surveyed]) -> Listing {
        let pages = matching.len().div_ceil(ROWS_PER_PAGE).max(1);
        let page = self.page.parse::<usize>().unwrap_or(1).clamp(1, pages);
        let before = (page - 1) * ROWS_PER_PAGE;
        let rows = matching.iter().skip(before).take(ROWS_PER_PAGE);
        let rows: Vec<Row> = rows.map(|domain| Row::new(domain)).collect();
        let all = count(matching.len() as u64, "domain");
        let [first, last] = [before + 1, before + rows.len()].map(|row| grouped(row as u64));
        Listing {
            says: if pages > 1 {
                format!("{first} to {last} of {all}")
            } else {
                all
            },
            rows,
            previous: (page > 1).then(|| self.link(&self.state, page - 1)),
            next: (page < pages).then(|| self.link(&self.state, page + 1)),
        }
    }

    fn link(&self, state: &str, page: usize) -> String {
        let [q, state, plan] = [&*self.q, state, &*self.plan].map(encoded);
        let primary = match self.primary.as_str() {
            "" => String::new(),
            primary => format!("&primary={}", encoded(primary)),
        };
        format!("/domains?q={q}&state={state}&plan={plan}{primary}&page={page}")
    }
}

impl Row {
    fn new(domain: &Surveyed) -> Self {
        let mut states: Vec<_> = domain.problems().collect();
        if states.is_empty() {
            states.push((PROTECTED, domain.colour));
        }
        let named = |(word, colour): (&str, Colour)| (colour.word(), label(word));
        let mut states = Vec::from_iter(states.into_iter().map(named));
        if domain.lacks_mx_hosts {
            states.push((Colour::Yellow.word(), "MX records missing".to_owned()));
        }
        Self {
            link: domain_page::link(domain.name.as_str()),
            name: to_unicode(domain.name.as_str()).into_owned(),
            states,
            plan: domain.plan.clone(),
            queued: domain.queued,
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_operations::domains::state::DomainState;

    use super::*;

    fn surveyed(name: &str, plan: Option<&str>) -> Surveyed {
        let name = Domain::parse(name).unwrap();
        Surveyed::new(name, &DomainState::default(), plan.map(Arc::from))
    }

    #[test]
    fn a_domain_is_found_as_people_type_it() {
        let all = [
            surveyed("example.org", Some("basic")),
            surveyed("xn--mller-kva.example", None),
        ];
        for (q, plan, found) in [
            ("", "", 2),
            (" Joe@Example.ORG. ", "", 1),
            ("MÜLL", "", 1),
            ("xn--mller", "", 1),
            ("example", "basic", 1),
            ("org", NO_PLAN, 0),
        ] {
            let asked = DomainFilter {
                q: q.to_owned(),
                plan: plan.to_owned(),
                ..DomainFilter::default()
            };
            assert_eq!(asked.by_name_and_plan(&all).len(), found, "{}", asked.q);
        }
    }

    #[test]
    fn a_whole_name_finds_its_domain_and_none_that_only_begins_like_it() {
        let names = ["acme.test", "shop.acme.test", "acme.test.example"];
        let all = names.map(|name| surveyed(name, None));
        for (q, expected) in [
            ("Joe <joe@acme.test>", &names[..1]),
            ("<prof@pc.acme.test>", &names[..1]),
            ("pc.shop.acme.test", &names[1..2]),
            ("acme.test", &names[..2]),
            ("acme.te", &names[..]),
            ("joe@acme.te", &[]),
        ] {
            let asked = DomainFilter {
                q: q.to_owned(),
                ..DomainFilter::default()
            };
            let found = asked.by_name_and_plan(&all).into_iter();
            assert_eq!(
                Vec::from_iter(found.map(|it| it.name.as_str())),
                expected,
                "{q}"
            );
        }
    }

    #[test]
    fn pages_keep_the_search_and_end_at_the_last_domain() {
        let all = Vec::from_iter((0..120).map(|at| surveyed(&format!("d{at}.test"), None)));
        for (page, says, next) in [
            (
                "",
                "1 to 50 of 120 domains",
                Some("/domains?q=d&state=&plan=&page=2"),
            ),
            ("99", "101 to 120 of 120 domains", None),
        ] {
            let asked = DomainFilter {
                q: "d".to_owned(),
                page: page.to_owned(),
                ..DomainFilter::default()
            };
            let found = asked.page_of(&asked.by_name_and_plan(&all));
            assert_eq!((found.says.as_str(), found.next.as_deref()), (says, next));
        }
    }
}
