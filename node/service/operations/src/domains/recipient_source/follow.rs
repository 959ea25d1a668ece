//! Fetches all pages of a list. If a later page fails, the result has the names so far, and a [`Gap`].

use std::collections::HashSet;

use axum::http::Uri;
use holdfast_mail::Domain;
use holdfast_recipient_files::paging::{Field, Form, Gap, List, Next, Page, Pages, Step};
use holdfast_transport::http_client::{UrlOrigin, redirected};
use url::form_urlencoded;

use super::budget::Budget;
use super::{ENTRIES_MAX, check_length};

/// These limits allow 100,000 people in pages of 50, with 2,500 bytes for each person.
const PAGES_MAX: usize = 2_000;
pub(super) const ALL_PAGES_BYTES_MAX: usize = 256 << 20;

pub(super) trait Server {
    fn page(
        &self,
        url: Uri,
        first: Option<&Form>,
        budget: &mut Budget,
    ) -> impl Future<Output = Result<Answer, String>> + Send;
}

pub(super) struct Answer {
    /// The URL that answered, after any redirects.
    pub(super) url: Uri,
    pub(super) bytes: usize,
    pub(super) page: Page,
    /// See [`List::entries`].
    pub(super) entries: String,
}

pub(super) async fn all_pages(
    server: &impl Server,
    mut url: Uri,
    domain: &Domain,
    is_declared_whole: bool,
    budget: &mut Budget,
) -> Result<List, String> {
    let query = form_urlencoded::parse(url.query().unwrap_or_default().as_bytes());
    let query = Vec::from_iter(query.map(|(name, value)| Field {
        name: name.into(),
        value: value.into(),
    }));
    let mut pages = Pages::new(&query, is_declared_whole);
    let mut asked = HashSet::new();
    let mut bytes = 0;
    let mut entries = Vec::new();
    let deadline = budget.deadline;
    let end = loop {
        if asked.len() == PAGES_MAX || pages.records() > ENTRIES_MAX || bytes > ALL_PAGES_BYTES_MAX
        {
            break Some(Gap::TooLong {
                pages: PAGES_MAX,
                records: ENTRIES_MAX,
                mebibytes: ALL_PAGES_BYTES_MAX >> 20,
            });
        }
        if !asked.insert(blake3::hash(url.to_string().as_bytes())) {
            break Some(Gap::Circle);
        }
        let asking = async {
            budget
                .reserve_entries(pages.names().max(pages.records()))
                .await;
            budget.reserve_people(&entries).await?;
            server.page(url, pages.form(), budget).await
        };
        let answer = match deadline.limit(asking).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(why)) if asked.len() == 1 => return Err(why),
            Ok(Err(why)) => {
                break Some(Gap::PageFailed {
                    page: asked.len(),
                    why,
                });
            }
            Err(too_slow) => break Some(too_slow),
        };
        bytes += answer.bytes;
        entries.extend(answer.entries.into_bytes());
        let step = pages.add(answer.page);
        check_length(pages.names(), domain)?;
        let link = match step {
            Step::End(gap) => break gap,
            Step::Ask(Next::Link(link)) => link,
            Step::Ask(Next::Parameter(parameter)) => query_with(&answer.url, &parameter),
        };
        url = match redirected(&answer.url, &link) {
            Some(next) if is_same_server(&next, &answer.url) => next,
            _ => break Some(Gap::OtherServer),
        };
    };
    let list = pages.finish(end, domain).map_err(|why| why.to_string())?;
    Ok(List { entries, ..list })
}

pub(super) fn is_same_server(one: &Uri, other: &Uri) -> bool {
    let server = |url| {
        UrlOrigin::from_url(url)
            .ok()
            .map(|it| (it.host.to_ascii_lowercase(), it.port))
    };
    server(one) == server(other)
}

/// Sets one parameter in the URL's query. The others stay as they are written: not every server reads `+` as a space.
fn query_with(url: &Uri, Field { name, value }: &Field) -> String {
    let is_other =
        |pair: &&str| form_urlencoded::parse(pair.as_bytes()).any(|(own, _)| own != *name);
    let others = Vec::from_iter(url.query().unwrap_or_default().split('&').filter(is_other));
    let mut query = form_urlencoded::Serializer::for_suffix(others.join("&"), 0);
    format!("?{}", query.append_pair(name, value).finish())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;
    use tokio::time::{Instant, sleep};

    use super::*;

    fn domain() -> Domain {
        Domain::parse("a.example").unwrap()
    }

    /// SCIM with 50,000 people in pages of 100.
    struct Directory {
        delay: Duration,
        fails_at: Option<usize>,
    }

    impl Server for Directory {
        async fn page(
            &self,
            url: Uri,
            first: Option<&Form>,
            _: &mut Budget,
        ) -> Result<Answer, String> {
            sleep(self.delay).await;
            let start = url.query().map_or(1, |query| {
                query.strip_prefix("startIndex=").unwrap().parse().unwrap()
            });
            if Some(start) == self.fails_at {
                return Err("502".to_owned());
            }
            let people = Vec::from_iter(
                (start..start + 100).map(|it| json!({"userName": format!("p{it}@a.example")})),
            );
            let body = json!({"totalResults": 50_000, "startIndex": start, "Resources": people})
                .to_string();
            let page = Page::read(body.as_bytes(), &[], &domain(), first).unwrap();
            Ok(Answer {
                url,
                bytes: body.len(),
                page,
                entries: String::new(),
            })
        }
    }

    async fn fetched(seconds: u64, fails_at: Option<usize>) -> List {
        let server = Directory {
            delay: Duration::from_secs(seconds),
            fails_at,
        };
        let url = Uri::from_static("https://a.example/Users");
        all_pages(&server, url, &domain(), false, &mut Budget::new())
            .await
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn fifty_thousand_people_come_whole_from_a_server_that_needs_seconds_for_a_page() {
        let list = fetched(3, None).await;
        assert_eq!((list.names.len(), list.gap), (50_000, None));
    }

    #[tokio::test(start_paused = true)]
    async fn after_half_an_hour_a_fetch_ends_with_the_names_that_came() {
        let begun = Instant::now();
        let list = fetched(55, None).await.declared_whole();
        assert_eq!(begun.elapsed().as_secs(), 30 * 60);
        assert_eq!(
            (list.names.len(), list.gap),
            (3_200, Some(Gap::TooSlow { minutes: 30 }))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_that_fails_leaves_a_partial_list_whatever_was_declared() {
        let list = fetched(0, Some(201)).await.declared_whole();
        assert_eq!(list.names.len(), 200);
        assert_eq!(list.gap.unwrap().to_string(), "page 3 has failed: 502");
    }

    #[test]
    fn the_next_request_differs_in_one_parameter() {
        let url = Uri::from_static("https://a.example/users?pageToken=1&$filter=a%20b");
        let token = Field {
            name: "pageToken".to_owned(),
            value: "a+b".to_owned(),
        };
        assert_eq!(query_with(&url, &token), "?$filter=a%20b&pageToken=a%2Bb");
    }
}
