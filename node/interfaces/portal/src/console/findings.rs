//! The page "Problems": the faults that `holdfast events` reports, grouped by kind, with their runbooks.
//!
//! A search for problems reads all domains. So all pages share one result, and the node searches only when a page asks.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::State;
use holdfast_cluster::now;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::address::to_unicode;
use holdfast_mail::{Domain, Sentence, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::domains::state::Colour;
use holdfast_operations::whereabouts::why_down;
use holdfast_reports::Event;
use holdfast_reports::events::{Grouping, events};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::markdown::Prose;
use super::page::{Answer, Frame, label, plain_words, render, sentence};
use super::session::SignedIn;
use super::{Console, domain_page, nodes, runbooks};
use crate::web::filters;

/// A result of less than this age is reused without a new search.
const FRESH: Duration = Duration::from_secs(2);

/// If the last search took longer than this, a page shows the last result and does not wait for a new one.
const QUICK: Duration = Duration::from_millis(200);

/// A result of this age is never shown. The page waits up to [`WAIT_MAX`] for a new one.
const OLD: Duration = Duration::from_secs(60);
const WAIT_MAX: Duration = Duration::from_secs(5);

/// After a search the node pauses this many times as long as the search took, up to [`DELAY_MAX`].
const DELAY_FACTOR: u32 = 8;
const DELAY_MAX: Duration = Duration::from_secs(30);

/// Findings of one kind that are listed.
const LISTED_MAX: usize = 10;

/// Titles for the kinds of events whose names do not say enough.
const TITLES: [(&str, &str); 17] = [
    (
        "node_diverged",
        "A node has stopped, because its copy differs",
    ),
    ("self_test_failed", "A node fails its self-test"),
    ("link_broken", "A node cannot reach another"),
    ("node_unreachable", "Node does not answer"),
    ("node_blocked", "Servers accept no mail from a node"),
    ("no_tolerance", "No fault tolerance"),
    ("quorum_lost", "No quorum"),
    ("drill_begun", "A drill is running"),
    ("drill_ended", "A drill did not pass"),
    ("unprotected", "Not protected"),
    ("dns_fault", "DNS fault"),
    ("primary_down", "Primary is down"),
    ("primary_demands", "Primary refuses the nodes"),
    ("mail_held", "Mail is queued"),
    ("mail_of_host_held", "Mail for a host is queued"),
    ("mail_expires", "Mail expires soon"),
    ("mail_given_back", "Mail has bounced"),
];

/// Searches for problems when a page asks, and caches the result.
#[derive(Default)]
pub(super) struct Finder {
    wanted: Notify,
    last: watch::Sender<Option<Arc<Findings>>>,
}

pub(super) struct Findings {
    /// The gravest first.
    pub(super) groups: Vec<Group>,
    /// Why the search failed. Empty: the groups are complete.
    pub(super) error: String,
    at: Timestamp,
    ended: Instant,
    took: Duration,
}

/// The findings of one kind.
pub(super) struct Group {
    kind: String,
    pub(super) colour: Colour,
    pub(super) title: String,
    /// The name of the alert and of its runbook. Empty: there is none.
    pub(super) alert: String,
    pub(super) is_of_domains: bool,
    pub(super) count: u64,
    pub(super) listed: Vec<Finding>,
}

pub(super) struct Finding {
    pub(super) text: Prose,
    /// Empty if the finding is not about a domain.
    domain: String,
    /// Empty if the finding is not about a node.
    node: String,
}

#[derive(Template)]
#[template(path = "console/problems.html")]
struct Page {
    frame: Frame,
    findings: Arc<Findings>,
}

pub(super) async fn show(State(console): State<Arc<Console>>, who: SignedIn) -> Answer {
    let findings = console.finder.recent().await;
    let frame = Frame::new(&who, "/problems");
    render(&Page { frame, findings })
}

impl Finder {
    /// Runs a search whenever [`Self::recent`] asks for one. Never returns.
    pub(super) async fn serve(&self, console: &Console) {
        loop {
            self.wanted.notified().await;
            let began = Instant::now();
            let findings = Findings::new(find(console).await, began);
            self.last.send_replace(Some(Arc::new(findings)));
            sleep((began.elapsed() * DELAY_FACTOR).min(DELAY_MAX)).await;
        }
    }

    pub(super) async fn recent(&self) -> Arc<Findings> {
        let mut answers = self.last.subscribe();
        let last = answers.borrow_and_update().clone();
        let younger = |age| last.clone().filter(|it| it.ended.elapsed() < age);
        if let Some(fresh) = younger(FRESH) {
            return fresh;
        }
        self.wanted.notify_one();
        if let Some(slow) = younger(OLD).filter(|it| it.took > QUICK) {
            return slow;
        }
        let _is_late = timeout(WAIT_MAX, answers.changed()).await;
        let last = answers.borrow().clone();
        last.filter(|it| it.ended.elapsed() < OLD)
            .unwrap_or_else(|| {
                let unknown = Error::unavailable("this node is still reading the states");
                Arc::new(Findings::new(Err(unknown), Instant::now()))
            })
    }
}

async fn find(console: &Console) -> Result<Vec<Group>, Error> {
    let (cluster, surveys) = (console.cluster.clone(), console.surveys.clone());
    let mut events = events(cluster, surveys, false, Grouping::PerDomain);
    let mut groups = Vec::new();
    while let Some(event) = events.recv().await {
        add(&mut groups, event?);
    }
    reword(&console.cluster.view(), &mut groups)?;
    groups.sort_by_key(Group::rank);
    Ok(groups)
}

/// Replaces the lines that quote a connection's error, name a time in UTC, or repeat their title. The domain's page
/// has the details.
fn reword(view: &dyn KvRead, groups: &mut [Group]) -> Result<(), KvError> {
    for group in groups {
        for finding in &mut group.listed {
            let (name, domain) = (
                to_unicode(&finding.domain),
                Domain::from_stored(&finding.domain),
            );
            let text: Option<Sentence> = match (group.kind.as_str(), domain) {
                ("primary_down", Ok(domain)) => query::reach(view, &domain)?
                    .filter(|reach| reach.down.is_some())
                    .map(|reach| format!("The server of {name} {}.", why_down(reach.how)).into()),
                ("delivery_paused", Ok(domain)) => {
                    query::policy(view, &domain)?.pause().map(|pause| {
                        Sentence::from(format!("Mail for {name} stays here until "))
                            + pause.until
                            + "."
                    })
                }
                ("server_change", _) => {
                    Some(format!("The customer has asked for another server for {name}.").into())
                }
                ("no_tolerance", _) => Some("If one more node fails, mail may stop.".into()),
                _ => None,
            };
            if let Some(text) = text {
                finding.text = Prose::with_commands(text);
            }
        }
    }
    Ok(())
}

fn add(groups: &mut Vec<Group>, event: Event) {
    if event.good {
        return;
    }
    let colour = Colour::ALL.into_iter().find(|it| it.word() == event.colour);
    let is_same_kind = |group: &Group| group.kind == event.kind && group.alert == event.alert;
    let at = groups.iter().position(is_same_kind).unwrap_or_else(|| {
        let title = TITLES.iter().find(|(kind, _)| *kind == event.kind);
        groups.push(Group {
            title: title.map_or_else(|| label(&event.kind), |(_, title)| (*title).to_owned()),
            kind: event.kind.clone(),
            colour: colour.unwrap_or(Colour::Grey),
            alert: event.alert.clone(),
            is_of_domains: !event.domain.is_empty(),
            count: 0,
            listed: Vec::new(),
        });
        groups.len() - 1
    });
    let group = &mut groups[at];
    group.count += 1;
    if group.listed.len() < LISTED_MAX {
        group.listed.push(Finding {
            text: in_words(
                &event
                    .text
                    .replace(&event.domain, &to_unicode(&event.domain)),
            ),
            node: event.node,
            domain: event.domain,
        });
    }
}

/// A line of `holdfast events` as a sentence.
pub(super) fn in_words(line: &str) -> Prose {
    Prose::with_commands(sentence(line))
}

impl Finding {
    /// The URL and the name of the domain or node that the finding is about.
    pub(super) fn page(&self) -> Option<(String, Cow<'_, str>)> {
        match (self.domain.as_str(), self.node.as_str()) {
            ("", "") => None,
            ("", node) => Some((nodes::link(node), node.into())),
            (domain, _) => Some((domain_page::link(domain), to_unicode(domain))),
        }
    }
}

impl Findings {
    fn new(found: Result<Vec<Group>, Error>, began: Instant) -> Self {
        let error = found
            .as_ref()
            .err()
            .map(|error| plain_words(&error.to_string()));
        Self {
            groups: found.unwrap_or_default(),
            error: error.unwrap_or_default(),
            at: now(),
            ended: Instant::now(),
            took: began.elapsed(),
        }
    }
}

impl Group {
    /// A drill explains all that follows, and a primary that is down explains the other warnings of its domain.
    fn rank(&self) -> impl Ord + use<> {
        (
            self.kind != "drill_begun",
            Reverse(self.colour),
            self.is_of_domains,
            self.kind != "primary_down",
            self.alert.is_empty(),
        )
    }

    pub(super) fn runbook(&self) -> String {
        runbooks::title(&self.alert)
    }

    fn unlisted(&self) -> Option<u64> {
        let more = self.count - self.listed.len() as u64;
        (more > 0).then_some(more)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_news_of_one_kind_is_counted_and_only_the_first_is_kept() {
        let event = |kind: &str, good| Event {
            kind: kind.to_owned(),
            good,
            ..Event::default()
        };
        let mut groups = Vec::new();
        add(&mut groups, event("level_to_finalize", true));
        add(&mut groups, event("quota_full", false));
        for _ in 0..5000 {
            add(&mut groups, event("primary_down", false));
        }
        let shown = groups
            .iter()
            .map(|it| (it.title.as_str(), it.listed.len(), it.unlisted()));
        let expected = [
            ("Quota full", 1, None),
            ("Primary is down", LISTED_MAX, Some(4_990)),
        ];
        assert_eq!(Vec::from_iter(shown), expected);
    }

    #[test]
    fn the_gravest_comes_first_and_a_dead_primary_before_a_refused_recipient() {
        let mut groups = Vec::new();
        for (kind, colour, domain, alert) in [
            (
                "mail_refused",
                "yellow",
                "a.example",
                "HoldfastPrimaryRefuses",
            ),
            ("primary_down", "yellow", "a.example", ""),
            ("no_tolerance", "yellow", "", "HoldfastNoFailureTolerance"),
            ("mail_missed", "red", "b.example", ""),
        ] {
            let event = Event {
                kind: kind.to_owned(),
                colour: colour.to_owned(),
                domain: domain.to_owned(),
                alert: alert.to_owned(),
                ..Event::default()
            };
            add(&mut groups, event);
        }
        groups.sort_by_key(Group::rank);
        let shown = groups.iter().map(|it| (it.kind.as_str(), it.colour.word()));
        let expected = [
            ("mail_missed", "red"),
            ("no_tolerance", "yellow"),
            ("primary_down", "yellow"),
            ("mail_refused", "yellow"),
        ];
        assert_eq!(Vec::from_iter(shown), expected);
    }

    #[test]
    fn a_domain_is_named_as_people_write_it() {
        let event = Event {
            text: "xn--mller-kva.test accepts no more mail".to_owned(),
            domain: "xn--mller-kva.test".to_owned(),
            ..Event::default()
        };
        let mut groups = Vec::new();
        add(&mut groups, event);
        let finding = &groups[0].listed[0];
        assert_eq!(
            finding.text.to_string(),
            "müller.test accepts no more mail."
        );
        let (link, name) = finding.page().unwrap();
        assert_eq!(
            (&*link, &*name),
            ("/domains/xn--mller-kva.test", "müller.test")
        );
    }
}
