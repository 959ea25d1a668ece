//! The choice whether the source of a domain's recipients also feeds its people. Pages call it "your directory".

use axum::response::{IntoResponse, Response};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::own_sentences::without_error_numbers;
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::domains::recipient_source::shown_url;

use super::{Admin, back, people};
use crate::customer::question::Question;
use crate::customer::session::{Fields, Posted};
use crate::page::Problem;

pub(super) struct Source {
    pub(super) url: String,
    /// The consent is for the source that the page showed.
    pub(super) version: u64,
    /// `None`: the source does not feed the people.
    pub(super) feed: Option<Feed>,
}

pub(super) struct Feed {
    pub(super) fed_at: Option<Timestamp>,
    /// Why the people are not up to date. Empty: they are.
    pub(super) fault: String,
    /// People whom the source lacks, and who stay until an account confirms their removal.
    pub(super) missing: u64,
}

impl Feed {
    pub(super) fn missing_people(&self) -> String {
        people(self.missing)
    }
}

impl Source {
    /// `None`: the domain has no source that could feed its people.
    pub(super) fn read(view: &dyn KvRead, domain: &Domain) -> Result<Option<Self>, KvError> {
        let Some(record) = query::source(view, domain)? else {
            return Ok(None);
        };
        let has_consent = query::people_feeder(view, domain)?.is_some();
        let feed = record.people.as_ref().filter(|_| has_consent);
        Ok(Some(Self {
            url: shown_url(&record.source),
            version: record.version,
            feed: feed.map(|feed| Feed {
                fed_at: (feed.fed_at_ms > 0).then_some(Timestamp(feed.fed_at_ms)),
                fault: match &record.failure {
                    Some((_, why)) if feed.error.is_empty() => without_error_numbers(why),
                    _ => without_error_numbers(&feed.error),
                },
                missing: feed.missing,
            }),
        }))
    }
}

pub(super) async fn change(admin: Admin, posted: Posted) -> Result<Response, Problem> {
    let fields = &posted.fields;
    let text = match fields.get("do") {
        "ask" => return ask_before_removal(&admin, fields),
        "follow" => {
            let (version, missing) = (fields.number("source")?, fields.number("missing")?);
            admin.editor()?.follow_source(version, missing).await?;
            "Users are being synced from your directory. Reload this page in a moment."
        }
        "unfollow" => {
            admin.editor_to_remove().leave_source().await?;
            "Your directory no longer changes this list."
        }
        _ => return Err(Problem::damaged_form()),
    };
    Ok(back(&admin.domain).saying(text).into_response())
}

fn ask_before_removal(admin: &Admin, fields: &Fields) -> Result<Response, Problem> {
    let missing = people(fields.number("missing")?);
    let effect = "Users who are no longer in your directory are removed, and their links are permanently revoked. \
     No mail is lost.";
    Question {
        frame: admin.frame(),
        title: format!("Remove {missing}?"),
        sentences: vec![effect.into()],
        messages: Vec::new(),
        path: "inboxes/source",
        fields: fields.again(&[("do", "follow".to_owned())]),
        yes: format!("Remove {missing}"),
        back: "inboxes".to_owned(),
    }
    .show()
}
