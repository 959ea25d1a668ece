//! The tab's first page: the table of people, and the ways in which they get their links.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use holdfast_ledger::customers::inbox::{AddressCounts, LinkState, Reading};
use holdfast_ledger::customers::outage_mail::AutomaticLinks;
use holdfast_ledger::{KvError, KvRead, level, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::inbox_links::company;
use holdfast_operations::signing::Check;

use super::mailboxes::{self, Fill};
use super::people;
use super::source::Source;
use super::table::{Filter, Table};
use super::validity::Validity;
use crate::Portal;
use crate::costs::INBOXES;
use crate::customer::session::SignedIn;
use crate::page::{Frame, Problem, count, render, span_in_words};
use crate::web::{Reservation, filters, outcome};

/// The minutes of an outage after which the form offers to mail links. 0: never.
const WAITS: [u64; 6] = [0, 15, 30, 60, 120, 240];

/// The people of other domains that the page names.
const OUTSIDE_READERS_MAX: usize = 200;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Parameters {
    fill: Option<Fill>,
}

#[derive(Default, Template)]
#[template(path = "customer/inbox_admin/list.html")]
struct Page {
    frame: Frame,
    reading: Reading,
    may_read: bool,
    /// The cluster's feature level.
    level: u32,
    keeps_readable: bool,
    has_list: bool,
    /// The primary is down, or delivery is paused.
    is_away: bool,
    is_suspended: bool,
    has_private_address: bool,
    /// See [`mailboxes::is_described`].
    keeps_people: bool,
    verdict: Option<Check>,
    /// The mailboxes in the form that makes links, one on each line.
    names: String,
    /// The logged time in milliseconds. That form sends it back, so that a reload makes no further links.
    read_at_ms: u64,
    fill: Option<Fill>,
    table: Table,
    /// Where people sign in, if the domain has an issuer.
    company_url: Option<String>,
    source: Option<Source>,
    automatic: AutomaticLinks,
    /// Of the link that expires first.
    validity: Option<Validity>,
    addresses: AddressCounts,
    /// People of the customer's other domains, each with the names here whose mail they read.
    outside_readers: Vec<(String, Vec<String>)>,
    has_more_readers: bool,
}

/// An option of the form for automatic links.
struct Wait {
    minutes: u64,
    text: String,
    is_chosen: bool,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    memory: Reservation,
    Query(filter): Query<Filter>,
    Query(parameters): Query<Parameters>,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    if parameters.fill.is_some() {
        memory.enlarge(INBOXES.memory).await?;
    }
    let mut page = Page::new(&portal, &who, &domain, filter, parameters.fill).await?;
    // The mailboxes whose links could not be mailed.
    if let Some(names) = outcome::carried() {
        page.names = names;
    }
    render(&page)
}

impl Page {
    async fn new(
        portal: &Portal,
        who: &SignedIn,
        domain: &Domain,
        filter: Filter,
        fill: Option<Fill>,
    ) -> Result<Self, Problem> {
        let verdict = portal.dmarc.awaited(&portal.cluster, domain).await?;
        let issuer = query::issuer(&portal.cluster.view(), domain)?;
        let mut page = Self {
            frame: Frame::new(who, domain.as_str(), "inboxes"),
            may_read: who.session.account.may_read,
            level: portal.cluster.level(),
            verdict,
            company_url: issuer.map(|_| company::url(&portal.url(), domain)),
            fill,
            ..Self::default()
        };
        let (domain, now) = (domain.clone(), portal.cluster.time());
        let addresses = portal.cluster.service().private_addresses;
        let page = portal.cluster.read_long(move |view| {
            let policy = query::policy(view, &domain)?;
            page.read_at_ms = query::now(view)?.0;
            page.reading = policy.inboxes;
            page.is_suspended = policy.suspended.is_some();
            page.keeps_readable = policy.keep_readable;
            if page.shows_people() {
                page.table = Table::read(view, &domain, filter, now)?;
                page.addresses = addresses.counts(view, &domain)?;
                page.read_forms(view, &domain, now)?;
                page.read_links(view, &domain, now)?;
                page.outside_readers =
                    query::outside_readers(view, &domain, OUTSIDE_READERS_MAX + 1)?;
                page.has_more_readers = page.outside_readers.len() > OUTSIDE_READERS_MAX;
                page.outside_readers.truncate(OUTSIDE_READERS_MAX);
            }
            Ok(page)
        });
        Ok(page.await?)
    }

    fn read_forms(
        &mut self,
        view: &dyn KvRead,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<(), KvError> {
        self.has_list = query::has_named_recipients(view, domain)?;
        self.is_away = query::is_away(view, domain)?;
        self.source = Source::read(view, domain)?;
        self.automatic = query::automatic_links(view, domain)?;
        if let Some(fill) = self.fill {
            self.names = mailboxes::proposed(view, domain, fill, now)?.join("\n");
        }
        Ok(())
    }

    fn read_links(
        &mut self,
        view: &dyn KvRead,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<(), KvError> {
        for inbox in query::each_inbox(view, domain) {
            let inbox = inbox?;
            self.keeps_people |= mailboxes::is_described(&inbox);
            self.has_private_address |= inbox.private.is_some();
            // A requested link cannot be prolonged before it is used, and the key of a sign-in never.
            let keys = inbox.keys.iter().filter(|it| it.issuer.is_none());
            for key in keys.filter(|it| !it.is_requested || it.used_at.is_some()) {
                let validity = Validity::read(view, domain, key, now)?;
                self.validity = self.validity.into_iter().chain(validity).min();
            }
        }
        Ok(())
    }

    fn shows_people(&self) -> bool {
        self.may_read && self.reading == Reading::On
    }

    fn heading(&self) -> String {
        people(self.table.total())
    }

    fn waiting_people(&self) -> String {
        people(self.addresses.waiting)
    }

    /// Returns the number of confirmed private addresses, and the total without those that wait for another account to
    /// keep them. `None`: there is nothing to confirm.
    fn confirmations(&self) -> Option<(u64, u64)> {
        let AddressCounts {
            confirmed,
            inherited,
            unconfirmed,
            ..
        } = self.addresses;
        let all = confirmed + inherited + unconfirmed;
        (all > 0 && self.level >= level::CONFIRMED_ADDRESSES).then_some((confirmed, all))
    }

    /// `380 links`, for the people who have none yet.
    fn links_to_mail(&self) -> Option<String> {
        let number = self.table.number_in(LinkState::NotMailed);
        (number > 0).then(|| count(number, "link"))
    }

    fn can_mail_again(&self) -> bool {
        self.table.number_in(LinkState::Mailed) > 0
    }

    fn has_unreached(&self) -> bool {
        mailboxes::UNREACHED
            .into_iter()
            .any(|state| self.table.number_in(state) > 0)
    }

    /// Why links would not be mailed automatically, although that is chosen.
    fn obstacle(&self) -> Option<&'static str> {
        if self.automatic.after.is_none() {
            None
        } else if self.is_suspended {
            Some("Your domain is suspended")
        } else if !self.has_private_address {
            Some("No person has a private address")
        } else if self.addresses.unconfirmed > 0
            && self.addresses.confirmed + self.addresses.inherited == 0
        {
            Some("No user has confirmed their private address")
        } else {
            (!self.automatic.was_up).then_some("We have not reached your server yet")
        }
    }

    fn waits(&self) -> Vec<Wait> {
        let chosen = self.automatic.after.map_or(0, |after| after.as_secs() / 60);
        let wait = |minutes: u64| Wait {
            minutes,
            text: match minutes {
                0 => "never".to_owned(),
                _ => format!("after {}", span_in_words(Duration::from_secs(minutes * 60))),
            },
            is_chosen: minutes == chosen,
        };
        let all = BTreeSet::from_iter(WAITS.into_iter().chain([chosen]));
        all.into_iter().map(wait).collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::customers::inbox::Inbox;

    use super::super::pager::Pager;
    use super::super::table::{Count, Row};
    use super::*;

    /// 400 people in an outage, with every state and every form.
    fn company(not_mailed: u64) -> Page {
        let domain = Domain::parse("example.org").unwrap();
        let mut inbox = Inbox::new("r&d+1", Vec::new());
        inbox.display_name = "<b>Ben".to_owned();
        Page {
            frame: Frame {
                who: "it@example.org".to_owned(),
                domain: domain.to_string(),
                ..Frame::default()
            },
            reading: Reading::On,
            may_read: true,
            level: level::NEWEST,
            keeps_readable: true,
            has_list: true,
            is_away: true,
            has_private_address: true,
            table: Table {
                filter: Filter::default(),
                counts: Count::all(|state| match state {
                    LinkState::NotMailed => not_mailed,
                    LinkState::Mailed => 350 - not_mailed,
                    LinkState::Unconfirmed | LinkState::Unlisted => 0,
                    _ => 10,
                }),
                rows: vec![Row::new(&domain, &inbox, LinkState::Bounced)],
                pager: Pager::new("/", 2, 400),
            },
            automatic: AutomaticLinks {
                after: Some(Duration::from_secs(1_800)),
                tells_return: true,
                was_up: true,
                last_run: Some(Timestamp(1)),
                is_declined: false,
            },
            validity: Some(Validity {
                until: Timestamp(1),
                may_last_longer: true,
            }),
            ..Page::default()
        }
    }

    #[test]
    fn the_page_of_400_people_has_under_300_words_beside_the_rows() {
        let html = company(5).render().unwrap();
        assert!(html.contains("400 people"));
        let (before, rest) = html.split_once("<tbody>").unwrap();
        let (_, after) = rest.split_once("</tbody>").unwrap();
        let tags = before.split('<').chain(after.split('<'));
        let texts = tags.filter_map(|tag| Some(tag.split_once('>')?.1));
        let words = texts.flat_map(str::split_whitespace).count();
        assert!((100..300).contains(&words), "{words}");
    }

    #[test]
    fn the_button_counts_only_the_links_that_it_would_mail() {
        let mut page = company(5);
        page.addresses.waiting = 2;
        let html = page.render().unwrap();
        assert!(html.contains(">Mail 5 links<") && html.contains("to 2 people"));
        assert!(!company(0).render().unwrap().contains("value=\"mail\""));
    }

    #[test]
    fn a_row_keeps_names_as_text_and_needs_the_right_to_read() {
        let mut page = company(0);
        let html = page.render().unwrap();
        assert!(html.contains("Ben") && !html.contains("<b>"));
        assert!(html.contains("person?mailbox=r%26d%2B1"));
        page.may_read = false;
        assert!(!page.render().unwrap().contains("Ben"));
    }
}
