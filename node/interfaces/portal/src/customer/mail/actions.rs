//! The buttons of the lists of mail. An action changes the recipients that its rows show, and no others.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use holdfast_ledger::{Cause, DISPOSE_MAX, Disposal, KvError, KvRead, Silence, query};
use holdfast_mail::{Domain, MessageId, Sentence, Timestamp};
use holdfast_operations::mail_action::by_customer::{self, disposal, message_ids};
use holdfast_operations::mail_action::{Action, ActionResult, Selection};
use holdfast_operations::mail_search::{
    MailFilter, MailRow, Order, Rights, Search, State as MailState,
};
use tokio::time::Instant;

use super::{List, Note};
use crate::Portal;
use crate::customer::question::Question;
use crate::customer::session::{Fields, Posted};
use crate::page::{Frame, Problem, count, count_is, moment};
use crate::reading::HEADERS_TIME_MAX;
use crate::web::Done;
use crate::web::outcome::{self, Outcome};

/// An action on all results of a search is refused if it has not found them all within this time.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) struct Button {
    pub(super) verb: &'static str,
    pub(super) name: &'static str,
    pub(super) is_danger: bool,
}

pub(super) fn buttons(state: MailState, has_missed: bool, may_purge: bool) -> Vec<Button> {
    const HOLD: (&str, &str) = ("hold", "Put on hold");
    const DELETE: (&str, &str) = ("delete", "Delete");
    const REDELIVER: (&str, &str) = ("redeliver", "Deliver again");
    let offered: &[(&str, &str)] = match state {
        MailState::Queued => &[HOLD, DELETE],
        MailState::Refused => &[("requeue", "Try again"), HOLD, ("bounce", "Bounce"), DELETE],
        MailState::OnHold => &[("release", "Release"), DELETE],
        MailState::Deleted => &[("undelete", "Restore")],
        MailState::Dropped if has_missed => &[REDELIVER, ("dismiss", "Dismiss")],
        MailState::Delivered | MailState::Bounced | MailState::Dropped | MailState::Discarded => {
            &[REDELIVER]
        }
    };
    let button = |&(verb, name): &(&'static str, &'static str)| Button {
        verb,
        name,
        is_danger: matches!(verb, "bounce" | "delete" | "purge"),
    };
    let purge =
        (may_purge && MailState::UNDELIVERED.contains(&state)).then_some(&("purge", "Purge"));
    offered.iter().chain(purge).map(button).collect()
}

/// The confirmation of an action that can be undone, on the page that follows it.
pub(super) struct LastAction {
    pub(super) text: String,
    pub(super) verb: String,
    /// The ids that "Undo" posts, with commas.
    pub(super) undo_ids: String,
}

impl LastAction {
    pub(super) fn current() -> Option<Self> {
        let carried = outcome::carried()?;
        let (verb, ids) = carried.split_once(' ')?;
        let Outcome::Done(done) = outcome::current()? else {
            return None;
        };
        Some(Self {
            text: done.text,
            verb: verb.to_owned(),
            undo_ids: ids.to_owned(),
        })
    }
}

/// Adds the words for the result of an action.
fn confirmed(done: Done, how: Disposal, result: &ActionResult) -> Done {
    let (changed, gone) = (result.messages, result.without_content);
    let (messages, are) = (count(changed, "message"), count_is(changed, "message"));
    let text = match how {
        _ if changed == 0 && gone == 0 => {
            "Nothing was changed: the mail has left this list, or needs no such action.".to_owned()
        }
        _ if changed == 0 => "Nothing was changed.".to_owned(),
        Disposal::Hold => {
            format!("{messages} on hold. Mail on hold is not delivered until you release it.")
        }
        Disposal::Delete => {
            format!("{messages} deleted. You can restore deleted mail for 24 hours.")
        }
        Disposal::Release => format!("{messages} will be delivered."),
        Disposal::Undelete => format!("{messages} restored."),
        Disposal::Requeue => format!("{are} being tried again."),
        Disposal::Bounce => format!("{messages} bounced."),
        Disposal::Redeliver => format!("{are} queued again."),
        Disposal::Dismiss => format!("{messages} dismissed. Dismissed mail stays in this list."),
        Disposal::Purge | Disposal::Discard => format!("{messages} permanently removed."),
    };
    match (changed, gone) {
        (1.., 0) => done.saying(text),
        (0, 0) => done.warning(text),
        _ => done.warning(format!(
            "{text} The content of {} is no longer kept.",
            count(gone, "message")
        )),
    }
}

fn unsearched_sentence(unsearched: u64) -> Option<String> {
    (unsearched > 0).then(|| {
        format!(
            "This leaves out {} whose long header cannot be read now. Search again later.",
            count(unsearched, "message")
        )
    })
}

/// Turns a confirmation into a warning if the search has skipped messages.
fn with_unsearched(done: Done, unsearched: u64) -> Done {
    let Some(sentence) = unsearched_sentence(unsearched) else {
        return done;
    };
    let text = format!("{} {sentence}", done.text);
    done.warning(text)
}

/// The word of the action that undoes this one, and the states that the recipients can be in by then.
fn opposite(how: Disposal) -> Option<(&'static str, &'static [MailState])> {
    use MailState::{Deleted, OnHold, Queued, Refused};
    match how {
        Disposal::Hold => Some(("release", &[OnHold])),
        Disposal::Delete => Some(("undelete", &[Deleted])),
        Disposal::Release => Some(("hold", &[Queued, Refused])),
        Disposal::Undelete => Some(("delete", &[Queued, Refused, OnHold])),
        _ => None,
    }
}

/// A posted form of a list.
struct Form<'a> {
    portal: &'a Portal,
    posted: &'a Posted,
    domain: Domain,
    /// `/d/DOMAIN`
    base: String,
    list: List,
    rights: Rights,
    verb: &'a str,
    how: Disposal,
}

pub(crate) async fn post(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let fields = &posted.fields;
    let verb = fields.get("do");
    let no_action = || Problem::Wrong("the form names no action".to_owned());
    let domain = posted.who.domain(&portal, &name)?.name;
    let form = Form {
        portal: &portal,
        posted: &posted,
        base: format!("/d/{}", domain.own_name()),
        rights: Rights::account(&portal.cluster.view(), &domain, &posted.who.session.account)?,
        domain,
        list: List::parse(fields.get("state"), fields.get("missed"), fields.get("q"))?,
        verb,
        how: disposal(verb).ok_or_else(no_action)?,
    };
    if fields.get("all") == "yes" {
        return form.all().await;
    }
    let given = fields.all("id").flat_map(|ids| ids.split(','));
    let given: Vec<&str> = given.filter(|id| !id.is_empty()).collect();
    if given.is_empty() {
        let why = "no message was ticked. Tick the messages first";
        return Err(Problem::Wrong(why.to_owned()));
    }
    let ids = message_ids(&given)?;
    if fields.get("undo") == "yes" {
        let (verb, states) = opposite(form.how).ok_or_else(no_action)?;
        let how = disposal(verb).ok_or_else(no_action)?;
        let done = form.run(how, states, Selection::Ids(ids), false).await?;
        return Ok(form.back(how, &done, &[]));
    }
    form.selected(ids).await
}

impl Form<'_> {
    async fn selected(&self, ids: Vec<MessageId>) -> Result<Response, Problem> {
        let fields = &self.posted.fields;
        let state = self.list.state;
        self.portal.cluster.read_barrier().await;
        let search = Search::all(self.rights.clone());
        let rows = search.selected_rows(&self.portal.cluster.view(), &ids)?;
        let (rows, others): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| row.state == state);
        if rows.iter().any(|row| has_new_recipient(row, fields)) {
            return Err(Problem::Wrong(
                "a selected message has more recipients in this list than the page showed. Check it, and tick it again"
                    .to_owned(),
            ));
        }
        if self.how == Disposal::Bounce && fields.get("confirmed") != "yes" && !rows.is_empty() {
            return self.ask_to_bounce(rows).await?.show();
        }
        if self.how == Disposal::Purge && fields.get("confirmed") != "yes" && !rows.is_empty() {
            let (yes, then) = consequence(self.how, state, &count(rows.len() as u64, "message"));
            let confirmed = [("confirmed", "yes".to_owned())];
            return self
                .question(format!("{yes}?"), vec![then.into()], yes, &confirmed)
                .show();
        }
        // Offer no undo if it would also change other recipients of these messages.
        let can_undo = opposite(self.how)
            .is_some_and(|(_, states)| others.iter().all(|row| !states.contains(&row.state)));
        let ids: Vec<MessageId> = rows.iter().map(|row| row.id).collect();
        if ids.is_empty() {
            return Ok(self.back(self.how, &ActionResult::default(), &[]));
        }
        let selection = Selection::Ids(ids.clone());
        let done = self.run(self.how, &[state], selection, false).await?;
        Ok(self.back(self.how, &done, if can_undo { &ids } else { &[] }))
    }

    async fn ask_to_bounce(&self, rows: Vec<MailRow>) -> Result<Question, KvError> {
        let mut messages = Vec::new();
        let until = Instant::now() + HEADERS_TIME_MAX;
        for mut row in rows {
            row.read_summary(&self.portal.cluster, until).await?;
            let note = unnotified_by_hand(&self.portal.cluster.view(), &row)?;
            messages.push((row, note));
        }
        let number = count(messages.len() as u64, "message");
        let named: Vec<String> = messages.iter().map(|(row, _)| row.id.to_string()).collect();
        Ok(Question {
            messages,
            ..self.question(
                format!("Bounce {number}?"),
                vec![
                    "The senders are notified that their mail was not delivered to these recipients. You cannot undo \
                     this. The mail is then listed under Bounced, or under Dropped if its sender cannot be notified."
                        .into(),
                ],
                format!("Bounce {number}"),
                &[("confirmed", "yes".to_owned()), ("id", named.join(","))],
            )
        })
    }

    /// Acts on all pages of the list. Asks first, unless the customer has seen how many messages that is.
    async fn all(&self) -> Result<Response, Problem> {
        let fields = &self.posted.fields;
        let state = self.list.state;
        if self.how == Disposal::Bounce {
            return Err(Problem::Wrong(
                "to bounce mail, tick each message".to_owned(),
            ));
        }
        let since = match fields.get("since") {
            "" if state != MailState::Delivered || !self.list.search.is_empty() => None,
            text => Some(moment(text).map_err(Problem::Wrong)?),
        };
        // The action excludes mail that arrives while the customer reads the question.
        let before = match fields.get("before") {
            "" => self.portal.cluster.time().plus(Duration::from_millis(1)),
            _ => Timestamp(fields.number("before")?),
        };
        let (selection, unsearched) = self.selection(since, before).await?;
        let found = self
            .run(self.how, &[state], selection.clone(), true)
            .await?;
        if found.messages <= fields.get("shown").parse().unwrap_or(0) {
            let done = self.run(self.how, &[state], selection, false).await?;
            let done = confirmed(self.at_list(), self.how, &done);
            return Ok(with_unsearched(done, unsearched).into_response());
        }
        let (yes, then) = consequence(self.how, state, &count(found.messages, "message"));
        let what = state.word();
        let which = since.map(|at| {
            Sentence::from(format!("This is the mail that was {what} since "))
                + at
                + ", as far as it is still kept."
        });
        let search = Some(&self.list.search).filter(|it| !it.is_empty());
        let search = search.map(|words| {
            format!(
                "This is all {} mail that the search for \"{words}\" finds.",
                state.title().to_lowercase()
            )
        });
        let sentences = which
            .into_iter()
            .chain(search.map(Sentence::from))
            .chain(unsearched_sentence(unsearched).map(Sentence::from))
            .chain([then.into()])
            .collect();
        let seen = [
            ("shown", found.messages.to_string()),
            ("before", before.0.to_string()),
        ];
        self.question(format!("{yes}?"), sentences, yes, &seen)
            .show()
    }

    /// The mail of the whole list, and the number of messages that the search had to skip.
    async fn selection(
        &self,
        since: Option<Timestamp>,
        before: Timestamp,
    ) -> Result<(Selection, u64), Problem> {
        if self.list.search.is_empty() {
            let filter = MailFilter {
                ended_after: since,
                ended_before: Some(before),
                received_before: Some(before),
                ..self.list.filter()
            };
            return Ok((Selection::Search(filter), 0));
        }
        let search =
            Search::new(self.rights.clone(), self.list.filter()).with_words(&self.list.search);
        let (cluster, domain) = (&self.portal.cluster, &self.domain);
        let until = Instant::now() + SEARCH_TIME_MAX;
        let (mut ids, mut unsearched) = (Vec::new(), 0);
        let mut next = None;
        while Instant::now() < until {
            let page = search
                .page(cluster, domain, Order::NewestFirst, next, DISPOSE_MAX)
                .await?;
            let rows = page.rows.iter().filter(|row| row.received_at < before);
            ids.extend(rows.map(|row| row.id));
            unsearched += page.unsearched.len() as u64;
            next = page.next;
            if next.is_none() {
                return Ok((Selection::Ids(ids), unsearched));
            }
            tokio::task::yield_now().await;
        }
        let why = "searching the whole list takes too long. Tick the messages on each page instead";
        Err(Problem::Wrong(why.to_owned()))
    }

    /// A confirmation page that posts this form again, with the fields in `added`.
    fn question(
        &self,
        title: String,
        sentences: Vec<Sentence>,
        yes: String,
        added: &[(&str, String)],
    ) -> Question {
        Question {
            frame: Frame::new(&self.posted.who, self.domain.as_str(), "mail"),
            title,
            sentences,
            messages: Vec::new(),
            path: "mail",
            fields: self.posted.fields.again(added),
            yes,
            back: self.list.path(),
        }
    }

    async fn run(
        &self,
        how: Disposal,
        states: &[MailState],
        selection: Selection,
        dry_run: bool,
    ) -> Result<ActionResult, Problem> {
        let person = self.posted.who.person();
        let action = Action {
            dry_run,
            ..Action::by_customer(&person, how, states)
        };
        let cluster = &self.portal.cluster;
        let done = by_customer::run(cluster, &person, &action, &self.domain, selection).await;
        self.portal.tallies.forget(&self.domain);
        Ok(done?)
    }

    fn at_list(&self) -> Done {
        Done::at(format!("{}/{}", self.base, self.list.path()))
    }

    fn back(&self, how: Disposal, result: &ActionResult, undo: &[MessageId]) -> Response {
        let done = confirmed(self.at_list(), how, result);
        if undo.is_empty() || done.is_warning {
            return done.into_response();
        }
        let ids: Vec<String> = undo.iter().map(ToString::to_string).collect();
        let undo = format!("{} {}", self.verb, ids.join(","));
        done.carrying(undo).into_response()
    }
}

/// The button that confirms an action on a whole list, and what follows from it.
fn consequence(how: Disposal, state: MailState, number: &str) -> (String, &'static str) {
    match (how, state) {
        (Disposal::Hold, _) => (
            format!("Put {number} on hold"),
            "Mail on hold is not delivered until you release it.",
        ),
        (Disposal::Purge, _) => (
            format!("Purge {number}"),
            "The mail is permanently removed. You cannot undo this.",
        ),
        (Disposal::Delete | Disposal::Discard, _) => (
            format!("Delete {number}"),
            "The senders are not notified. You can restore deleted mail for 24 hours.",
        ),
        (Disposal::Bounce, _) => (format!("Bounce {number}"), "The senders are notified."),
        (Disposal::Undelete, _) => (
            format!("Restore {number}"),
            "The mail goes back to the list that it came from.",
        ),
        (Disposal::Release | Disposal::Requeue, _) => (
            format!("Deliver {number}"),
            "The mail is delivered as soon as your server accepts it.",
        ),
        (Disposal::Dismiss, _) => (
            format!("Dismiss {number}"),
            "The overview no longer warns of this mail. It stays listed.",
        ),
        (Disposal::Redeliver, MailState::Delivered) => (
            format!("Deliver {number} again"),
            "Your server has accepted this mail before. Copies older than those in this list are gone. \
             A mailbox that still has a message gets a duplicate.",
        ),
        (Disposal::Redeliver, _) => (
            format!("Deliver {number} again"),
            "The mail is queued again, and delivered as soon as your server accepts it.",
        ),
    }
}

/// Whether the row has a recipient that the page did not show.
fn has_new_recipient(row: &MailRow, fields: &Fields) -> bool {
    let seen = fields.get(&format!("to_{}", row.id));
    let positions: Vec<u32> = seen.split('.').filter_map(|at| at.parse().ok()).collect();
    !seen.is_empty()
        && row
            .recipients
            .iter()
            .any(|to| !positions.contains(&to.index))
}

fn unnotified_by_hand(view: &dyn KvRead, row: &MailRow) -> Result<Option<Note>, KvError> {
    let why = query::envelope(view, row.id)?.and_then(|envelope| {
        let mut all = row.recipients.iter();
        all.find_map(|to| Silence::for_recipient(&envelope, to.index, Cause::ByHand, false))
    });
    Ok(why.map(|why| Note {
        text: format!("The sender will not be notified: {why}.").into(),
        is_warning: true,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_button_can_change_the_rows_of_its_list() {
        for state in holdfast_operations::mail_search::all_states() {
            for button in buttons(state, true, true) {
                let how = disposal(button.verb).unwrap();
                assert!(how.states().contains(&state), "{state:?}: {}", button.verb);
            }
        }
    }

    #[test]
    fn an_action_is_undone_by_its_opposite() {
        for how in by_customer::VERBS.map(|verb| disposal(verb).unwrap()) {
            let Some((undo, states)) = opposite(how) else {
                continue;
            };
            let undo = disposal(undo).unwrap();
            assert!(states.iter().all(|state| undo.states().contains(state)));
            assert_eq!(disposal(opposite(undo).unwrap().0), Some(how));
        }
        assert!(opposite(Disposal::Bounce).is_none());
    }

    #[test]
    fn a_customer_removes_no_open_mail_at_once() {
        for verb in ["discard", "<script>"] {
            assert_eq!(disposal(verb), None);
        }
    }

    #[test]
    fn an_action_that_has_skipped_unsearched_mail_warns_of_it() {
        let done = || Done::at("/").saying("2 messages restored.");
        assert_eq!(with_unsearched(done(), 0), done());
        let warned = with_unsearched(done(), 1);
        assert!(warned.is_warning);
        assert!(
            warned
                .text
                .starts_with("2 messages restored. This leaves out 1 message ")
        );
    }

    #[test]
    fn an_action_that_changed_nothing_is_no_success() {
        let after = |messages, without_content| {
            let result = ActionResult {
                messages,
                without_content,
                ..ActionResult::default()
            };
            let done = confirmed(Done::at("/"), Disposal::Redeliver, &result);
            (done.is_warning, done.text)
        };
        assert_eq!(
            after(2, 0),
            (false, "2 messages are queued again.".to_owned())
        );
        assert!(after(0, 0).0);
        let gone = "Nothing was changed. The content of 1 message is no longer kept.";
        assert_eq!(after(0, 1), (true, gone.to_owned()));
    }
}
