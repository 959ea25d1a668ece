//! The table of a domain's people: a count for each state of their links, and one page of the rows that a filter selects.

use holdfast_ledger::customers::inbox::{Inbox, LinkState};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::address::to_unicode;
use holdfast_mail::{Domain, Timestamp};
use holdfast_message::shown;

use super::pager::{PAGE_ROWS, Pager, rows_before};
use super::some_of;
use crate::page::with_parameter;

/// The aliases and groups that a row names. The person's page has all.
const ADDRESSES_SHOWN: usize = 3;

/// The words of a search. Each is compared with every person.
const WORDS_MAX: usize = 8;

/// How pages show a [`LinkState`].
#[derive(Clone, Copy)]
pub(super) struct Label {
    /// The position among the counts.
    rank: u8,
    /// For URLs and the style sheet.
    pub(super) id: &'static str,
    pub(super) text: &'static str,
}

impl Label {
    pub(super) fn from_state(state: LinkState) -> Self {
        let (rank, id, text) = match state {
            LinkState::InUse => (0, "in-use", "In use"),
            LinkState::Mailed => (1, "mailed", "Mailed"),
            LinkState::NotMailed => (2, "not-mailed", "Not mailed"),
            LinkState::Unconfirmed => (3, "unconfirmed", "Address not confirmed"),
            LinkState::Bounced => (4, "bounced", "Bounced"),
            LinkState::NoPrivateAddress => (5, "no-address", "No private address"),
            LinkState::Unlisted => (6, "unlisted", "Not a recipient"),
            LinkState::Revoked => (7, "revoked", "Revoked"),
            LinkState::Disabled => (8, "disabled", "Disabled"),
        };
        Self { rank, id, text }
    }
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Filter {
    /// A [`Label::id`]. Empty: all states.
    pub(super) state: String,
    pub(super) q: String,
    page: usize,
}

impl Filter {
    pub(super) fn is_set(&self) -> bool {
        !self.state.is_empty() || !self.q.is_empty()
    }
}

#[derive(Default)]
pub(super) struct Table {
    pub(super) filter: Filter,
    pub(super) counts: Vec<Count>,
    pub(super) rows: Vec<Row>,
    pub(super) pager: Pager,
}

pub(super) struct Count {
    state: LinkState,
    pub(super) label: Label,
    pub(super) number: u64,
    /// The sum of the counts before this one, where its part of the bar begins.
    pub(super) offset: u64,
}

impl Count {
    /// The rare states are shown only if a person is in them.
    pub(super) fn all(number_in: impl Fn(LinkState) -> u64) -> Vec<Self> {
        let mut states = LinkState::ALL;
        states.sort_by_key(|state| Label::from_state(*state).rank);
        let mut counts = Vec::new();
        let mut offset = 0;
        for state in states {
            let number = number_in(state);
            let is_rare = matches!(
                state,
                LinkState::Unconfirmed
                    | LinkState::Unlisted
                    | LinkState::Revoked
                    | LinkState::Disabled
            );
            if number > 0 || !is_rare {
                counts.push(Self {
                    state,
                    label: Label::from_state(state),
                    number,
                    offset,
                });
            }
            offset += number;
        }
        counts
    }
}

pub(super) struct Row {
    pub(super) mailbox: String,
    /// The path of the person's page.
    pub(super) path: String,
    pub(super) name: String,
    /// Aliases and groups.
    pub(super) addresses: String,
    pub(super) private: String,
    /// The private address is from an account that may no longer read.
    pub(super) is_waiting: bool,
    pub(super) is_handed_out: bool,
    /// The person has signed in at the domain's issuer.
    pub(super) is_bound: bool,
    pub(super) label: Label,
}

impl Row {
    pub(super) fn new(domain: &Domain, inbox: &Inbox, state: LinkState) -> Self {
        let aliases = Vec::from_iter(inbox.aliases.iter().map(|it| shown(&to_unicode(it))));
        let private = inbox.private.as_ref();
        Self {
            mailbox: inbox.name.clone(),
            path: person_path(domain, &inbox.name),
            name: shown(&inbox.display_name),
            is_waiting: private.is_some() && state == LinkState::NoPrivateAddress,
            is_handed_out: false,
            is_bound: false,
            addresses: some_of(&aliases, ADDRESSES_SHOWN),
            private: private.map_or_else(String::new, |it| shown(&to_unicode(&it.address))),
            label: Label::from_state(state),
        }
    }
}

/// Whether a valid link was made after the last one that was mailed.
fn is_handed_out(
    view: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    now: Timestamp,
) -> Result<bool, KvError> {
    for key in &inbox.keys {
        if !key.is_requested
            && key.issuer.is_none()
            && inbox.mailed_at().is_none_or(|at| at < key.made_at)
            && query::key_maker(view, domain, key, now)?.is_some()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn person_path(domain: &Domain, mailbox: &str) -> String {
    with_parameter(&format!("/d/{domain}/inboxes/person"), "mailbox", mailbox)
}

impl Table {
    pub(super) fn read(
        view: &dyn KvRead,
        domain: &Domain,
        filter: Filter,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let search = Search::new(domain, &filter.q);
        let is_wanted = |inbox: &Inbox, state: LinkState| {
            (filter.state.is_empty() || filter.state == Label::from_state(state).id)
                && search.finds(inbox)
        };
        let read = |skipped| query::people_page(view, domain, now, is_wanted, skipped, PAGE_ROWS);
        let mut page = read(rows_before(filter.page))?;
        let path = with_parameter(&format!("/d/{domain}/inboxes"), "state", &filter.state);
        let path = with_parameter(&path, "q", &filter.q);
        let pager = Pager::new(&path, filter.page, page.matching);
        if pager.skipped != rows_before(filter.page) {
            page = read(pager.skipped)?;
        }
        let issuer = query::issuer(view, domain)?.map(|it| it.id);
        let mut rows = Vec::new();
        for (inbox, state) in &page.rows {
            let needs_link = !matches!(state, LinkState::InUse | LinkState::Mailed);
            rows.push(Row {
                is_handed_out: needs_link && is_handed_out(view, domain, inbox, now)?,
                is_bound: issuer.is_some_and(|id| inbox.bound_since(&id).is_some()),
                ..Row::new(domain, inbox, *state)
            });
        }
        Ok(Self {
            counts: Count::all(|state| page.counts.in_state(state)),
            rows,
            pager,
            filter,
        })
    }

    pub(super) fn total(&self) -> u64 {
        self.counts.iter().map(|count| count.number).sum()
    }

    pub(super) fn number_in(&self, state: LinkState) -> u64 {
        let count = self.counts.iter().find(|count| count.state == state);
        count.map_or(0, |count| count.number)
    }
}

/// Finds the people who have each of its words in their name or in an address.
struct Search {
    domain: String,
    words: Vec<String>,
}

impl Search {
    fn new(domain: &Domain, typed: &str) -> Self {
        let words = typed.split(|it: char| it.is_whitespace() || ",<>".contains(it));
        let words = words.filter(|word| !word.is_empty()).take(WORDS_MAX);
        Self {
            domain: domain.to_unicode().into_owned(),
            words: words.map(str::to_lowercase).collect(),
        }
    }

    fn finds(&self, inbox: &Inbox) -> bool {
        self.words.iter().all(|word| {
            let has_word = |address: &String| {
                // All people share the domain, so it counts only for a word with an @.
                if word.contains('@') && !address.contains('@') {
                    return format!("{address}@{}", self.domain).contains(word.as_str());
                }
                to_unicode(address).to_lowercase().contains(word.as_str())
            };
            inbox.display_name.to_lowercase().contains(word.as_str())
                || has_word(&inbox.name)
                || inbox.aliases.iter().any(has_word)
                || inbox.private.iter().any(|it| has_word(&it.address))
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::customers::inbox::PrivateAddress;

    use super::*;

    #[test]
    fn a_person_is_found_by_name_and_by_each_address() {
        let domain = Domain::parse("example.org").unwrap();
        let mut inbox = Inbox::new("aberg", vec!["sales".to_owned()]);
        inbox.display_name = "Åsa Berg".to_owned();
        inbox.private = Some(PrivateAddress {
            address: "Sailor@home.test".to_owned(),
            ..PrivateAddress::default()
        });
        let finds = |typed| Search::new(&domain, typed).finds(&inbox);
        for typed in [
            "",
            "berg, åsa",
            "Åsa <ABerg@example.org>",
            "sales@",
            "sailor@home",
        ] {
            assert!(finds(typed), "{typed}");
        }
        for typed in ["ben berg", "example", "aberg@other.org"] {
            assert!(!finds(typed), "{typed}");
        }
    }
}
