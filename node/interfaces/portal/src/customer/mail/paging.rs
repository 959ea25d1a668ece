//! The pages of a list of mail, for accounts and inboxes alike: the links to older and newer mail, the way back from
//! a message, and what a page says at the end of the list.
//!
//! A list is read in one direction only. So the URL of a page also has the positions of the newer pages.

use holdfast_ledger::Seq;

use super::search_text;
use crate::page::with_parameter;

/// From further back, "Newer mail" leads through so many pages, and then to the first one.
const NEWER_PAGES_MAX: usize = 40;

/// The parameters that name one page of one list. The link to a message carries them along.
#[derive(Clone, Default, serde::Deserialize)]
#[serde(default)]
pub(crate) struct ListPlace {
    state: String,
    missed: String,
    pub(crate) show: String,
    q: String,
    before: Option<u64>,
    /// The `before` of each newer page but the first, such as `900.700`.
    newer: String,
}

/// What `paging.html` shows below a list.
pub(crate) struct Paging {
    pub(crate) newer: Option<String>,
    pub(crate) older: Option<String>,
    is_search: bool,
    is_empty: bool,
}

impl ListPlace {
    pub(crate) fn before(&self) -> Option<Seq> {
        self.before.map(Seq)
    }

    /// `path` with these parameters.
    pub(crate) fn link(&self, path: &str) -> String {
        self.link_at(path, &self.positions())
    }

    /// `next`: the position of the next page of the list at `path`.
    pub(crate) fn paging(&self, path: &str, next: Option<Seq>, is_empty: bool) -> Paging {
        let positions = self.positions();
        Paging {
            newer: (positions.split_last()).map(|(_, newer)| self.link_at(path, newer)),
            older: next.map(|next| self.link_at(path, &[&positions[..], &[next.0]].concat())),
            is_search: !search_text(&self.q).is_empty(),
            is_empty,
        }
    }

    /// The positions of the newer pages, and then that of this page. Empty: this is the first page.
    fn positions(&self) -> Vec<u64> {
        let Some(before) = self.before else {
            return Vec::new();
        };
        let newer = self.newer.rsplit('.').take(NEWER_PAGES_MAX);
        let mut positions = vec![before];
        positions.extend(newer.filter_map(|it| it.parse::<u64>().ok()));
        positions.reverse();
        positions
    }

    fn link_at(&self, path: &str, positions: &[u64]) -> String {
        let mut newer = Vec::from_iter(positions.iter().map(u64::to_string));
        let before = newer.pop().unwrap_or_default();
        let parameters = [
            ("state", search_text(&self.state)),
            ("missed", search_text(&self.missed)),
            ("show", search_text(&self.show)),
            ("q", search_text(&self.q)),
            ("before", before),
            ("newer", newer.join(".")),
        ];
        let add = |link: String, (name, value): (&str, String)| with_parameter(&link, name, &value);
        parameters.into_iter().fold(path.to_owned(), add)
    }
}

impl Paging {
    /// What a page without rows says. `None`: the page has looked at the whole list, and may say that it is empty.
    pub(crate) fn why_empty(&self) -> Option<&'static str> {
        match (&self.newer, &self.older) {
            (None, None) => None,
            (None, Some(_)) => Some("Nothing found yet. Continue with older mail."),
            (Some(_), Some(_)) => Some("Nothing more found yet. Continue with older mail."),
            (Some(_), None) => Some(self.no_more()),
        }
    }

    /// What the last of several pages says below its rows.
    pub(crate) fn end(&self) -> Option<&'static str> {
        (self.older.is_none() && !self.is_empty).then(|| self.no_more())
    }

    fn no_more(&self) -> &'static str {
        if self.is_search {
            "No more results."
        } else {
            "No older mail."
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::extract::Query;

    use super::*;

    fn page(link: &str, next: Option<u64>, is_empty: bool) -> Paging {
        let Query(place) = Query::<ListPlace>::try_from_uri(&link.parse().unwrap()).unwrap();
        assert!(place.link("/list").len() <= link.len());
        place.paging("/list", next.map(Seq), is_empty)
    }

    #[test]
    fn newer_mail_leads_back_through_the_same_pages_of_the_same_search() {
        let mut links = vec!["/list?state=all&q=a%26b".to_owned()];
        for (at, next) in [900, 700, 500].into_iter().enumerate() {
            let paging = page(&links[at], Some(next), false);
            assert_eq!(paging.newer.as_ref(), links[..at].last());
            links.extend(paging.older);
        }
        assert_eq!(links[3], "/list?state=all&q=a%26b&before=500&newer=900.700");
    }

    #[test]
    fn a_link_stays_short_and_any_later_page_has_a_way_back() {
        let mut link = "/list?before=5000&newer=x..-1".to_owned();
        assert_eq!(page(&link, None, false).newer.unwrap(), "/list");
        for next in 1000..1200 {
            link = page(&link, Some(next), false).older.unwrap();
        }
        assert!(link.len() < 250, "{link}");
    }

    #[test]
    fn only_a_page_that_has_seen_the_whole_list_calls_it_empty() {
        let says = |link, next| page(link, next, true).why_empty();
        assert_eq!(says("/list?q=a", None), None);
        assert!(says("/list?q=a", Some(1)).is_some());
        assert_eq!(says("/list?before=7", None), Some("No older mail."));
        assert_eq!(says("/list?q=a&before=7", None), Some("No more results."));
        let end = |next| page("/list?before=7", next, false).end();
        assert_eq!([end(None), end(Some(1))], [Some("No older mail."), None]);
    }
}
