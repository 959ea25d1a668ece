//! Fetches recipients or people from Microsoft Graph, which has them in several collections.

use std::collections::{HashSet, VecDeque};

use axum::http::Uri;
use holdfast_ledger::Source;
use holdfast_mail::Domain;
use holdfast_recipient_files::graph::{Collection, Page};
use holdfast_recipient_files::paging::{Gap, List, NoList};
use holdfast_transport::http_client::redirected;
use url::Url;

use super::budget::Budget;
use super::follow::{ALL_PAGES_BYTES_MAX, is_same_server};
use super::{ENTRIES_MAX, FetchKind, check_length};

const HOST: &str = "graph.microsoft.com";
const VERSION: &str = "/v1.0";

/// The members of each group need a page of their own.
const PAGES_MAX: usize = 20_000;

pub(super) trait Tenant {
    fn collection_page(
        &self,
        url: Uri,
        collection: Collection,
        budget: &mut Budget,
    ) -> impl Future<Output = Result<Answer, String>> + Send;
}

pub(super) struct Answer {
    pub(super) bytes: usize,
    pub(super) page: Page,
    /// See [`List::entries`].
    pub(super) entries: String,
}

/// `https://HOST`, if the source is Graph. The path decides, because national clouds have other hosts.
pub(super) fn origin(source: &Source) -> Option<String> {
    let url = Url::parse(&source.url).ok()?;
    let is_root = url.path().trim_end_matches('/') == VERSION && url.query().is_none();
    (is_root && !source.token_url.is_empty()).then(|| url.origin().ascii_serialization())
}

/// Refuses a single collection. It would count as the whole list, and mail for the others would be rejected.
pub(super) fn check(source: &Source) -> Result<(), String> {
    let is_graph = Url::parse(&source.url).is_ok_and(|it| it.host_str() == Some(HOST));
    if is_graph && origin(source).is_none() {
        return Err(format!(
            "name https://{HOST}{VERSION} itself, so that aliases and groups are read too"
        ));
    }
    Ok(())
}

pub(super) async fn all_pages(
    tenant: &impl Tenant,
    origin: &str,
    domain: &Domain,
    wanted: FetchKind,
    budget: &mut Budget,
) -> Result<List, String> {
    let root = format!("{origin}{VERSION}/").parse::<Uri>();
    let mut walk = Walk::new(root.map_err(|error| error.to_string())?, wanted);
    let deadline = budget.deadline;
    let mut page = 0;
    let failure = loop {
        let Some((link, collection)) = walk.open.pop_front() else {
            break None;
        };
        page += 1;
        if page > PAGES_MAX || walk.records > ENTRIES_MAX || walk.bytes > ALL_PAGES_BYTES_MAX {
            break Some(Gap::TooLong {
                pages: PAGES_MAX,
                records: ENTRIES_MAX,
                mebibytes: ALL_PAGES_BYTES_MAX >> 20,
            });
        }
        let asked = deadline
            .limit(walk.ask(tenant, &link, collection, budget))
            .await;
        match asked {
            Ok(Ok(())) => check_length(walk.list.names.len(), domain)?,
            Ok(Err(why)) if page == 1 => return Err(why),
            Ok(Err(why)) => break Some(Gap::PageFailed { page, why }),
            Err(too_slow) => break Some(too_slow),
        }
    };
    if failure.is_none() && walk.list.names.is_empty() {
        return Err(NoList::NoRecipient(domain.to_string()).to_string());
    }
    let gap = failure.or((wanted == FetchKind::Recipients).then_some(Gap::NotInGraph));
    Ok(List { gap, ..walk.list })
}

struct Walk {
    root: Uri,
    wanted: FetchKind,
    /// The link to the next page of each unfinished collection.
    open: VecDeque<(String, Collection)>,
    asked: HashSet<blake3::Hash>,
    records: usize,
    bytes: usize,
    list: List,
}

impl Walk {
    fn new(root: Uri, wanted: FetchKind) -> Self {
        let contacts = (wanted == FetchKind::Recipients).then_some(Collection::Contacts);
        let all = [Collection::Users, Collection::Groups]
            .into_iter()
            .chain(contacts);
        Self {
            root,
            wanted,
            open: all.map(|it| (it.first_page(), it)).collect(),
            asked: HashSet::new(),
            records: 0,
            bytes: 0,
            list: List::default(),
        }
    }

    /// A link that cannot be followed is an error, so that it also counts if the source is declared whole.
    async fn ask(
        &mut self,
        tenant: &impl Tenant,
        link: &str,
        collection: Collection,
        budget: &mut Budget,
    ) -> Result<(), String> {
        let url = redirected(&self.root, link).filter(|it| is_same_server(it, &self.root));
        let url = url.ok_or("it is not on the same server")?;
        if !self.asked.insert(blake3::hash(link.as_bytes())) {
            return Err("it was read before".to_owned());
        }
        budget
            .reserve_entries(self.records.max(self.list.names.len()))
            .await;
        let Answer {
            bytes,
            page,
            entries,
        } = tenant
            .collection_page(url, collection.clone(), budget)
            .await?;
        self.bytes += bytes;
        self.records += page.records;
        self.list.names.extend(page.names);
        if let Some(next) = page.next {
            self.open.push_front((next, collection));
        }
        if self.wanted == FetchKind::People {
            self.list.entries.extend(entries.into_bytes());
            let members = page.members.into_iter().map(|it| (it.first_page(), it));
            self.open.extend(members);
            // A fetch with more pages ends as too long.
            self.open.truncate(PAGES_MAX);
        }
        budget.reserve_people(&self.list.entries).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each page of groups has so many groups, and this link.
    struct Groups(usize, Option<&'static str>);

    impl Tenant for Groups {
        async fn collection_page(
            &self,
            url: Uri,
            collection: Collection,
            _: &mut Budget,
        ) -> Result<Answer, String> {
            assert_eq!(url.host(), Some("graph.example"));
            let mut page = Page::default();
            if collection == Collection::Groups {
                page.names.extend((0..self.0).map(|it| format!("g{it}")));
                page.members
                    .extend(page.names.iter().map(|it| Collection::Members {
                        id: it.clone(),
                        address: format!("{it}@a.example"),
                    }));
                page.next = self.1.map(str::to_owned);
            }
            Ok(Answer {
                bytes: 1,
                page,
                entries: " ".to_owned(),
            })
        }
    }

    async fn fetched(tenant: Groups, wanted: FetchKind) -> Result<List, String> {
        let domain = Domain::parse("a.example").unwrap();
        all_pages(
            &tenant,
            "https://graph.example",
            &domain,
            wanted,
            &mut Budget::new(),
        )
        .await
    }

    #[tokio::test]
    async fn the_members_of_ten_thousand_groups_are_read_but_not_of_any_number() {
        let list = fetched(Groups(10_000, None), FetchKind::People)
            .await
            .unwrap();
        assert_eq!((list.entries.len(), list.gap), (10_002, None));
        let list = fetched(Groups(30_000, None), FetchKind::People)
            .await
            .unwrap();
        assert!(matches!(list.gap, Some(Gap::TooLong { .. })));
    }

    #[tokio::test]
    async fn no_declaration_makes_a_list_whole_that_is_empty_or_has_a_bad_link() {
        assert!(
            fetched(Groups(0, None), FetchKind::Recipients)
                .await
                .is_err()
        );
        for link in [
            "https://far.example/2",
            "http://graph.example/2",
            "https://graph.example/again",
        ] {
            let list = fetched(Groups(1, Some(link)), FetchKind::Recipients).await;
            assert!(list.unwrap().declared_whole().gap.is_some(), "{link}");
        }
    }
}
