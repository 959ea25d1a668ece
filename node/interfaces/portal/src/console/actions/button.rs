//! The form of an action, which pages put beside the fact that it changes.

use askama::Template;
use holdfast_ledger::{Disposal, KvError, KvRead, State, query};
use holdfast_mail::{Domain, MessageId};
use holdfast_operations::mail_search::Search;

use super::Action;
use crate::console::session::SignedIn;

/// Renders as nothing for an account that may not act.
#[derive(Template)]
#[template(path = "console/actions/button.html")]
pub(in crate::console) struct Button {
    /// The session's CSRF token. `None`: the account may not act.
    token: Option<String>,
    verb: &'static str,
    label: String,
    name: String,
    message: Option<MessageId>,
    asks_first: bool,
    needs_time: bool,
    /// The URL then names the domain, so that a reload finds its page.
    answers_with_page: bool,
}

impl Button {
    pub(in crate::console) fn new(who: &SignedIn, action: Action) -> Self {
        let (verb, label, name, message) = match &action {
            Action::Deliver(domain) => ("deliver", "Deliver now", domain.as_str(), None),
            Action::Check(domain) => ("check", "Check the domain", domain.as_str(), None),
            Action::Pause(domain) => ("pause", "Pause delivery", domain.as_str(), None),
            Action::EndPause(domain) => ("end-pause", "End the pause", domain.as_str(), None),
            Action::Hold(id, domain) => ("hold", "Hold", domain.as_str(), Some(*id)),
            Action::Release(id, domain) => ("release", "Release", domain.as_str(), Some(*id)),
            Action::Retry(id, domain) => ("retry", "Retry", domain.as_str(), Some(*id)),
            Action::RetryAll(domain) => ("retry-all", "Retry refused mail", domain.as_str(), None),
            Action::Drain(node) => ("drain", "Drain", node.as_str(), None),
            Action::Undrain(node) => ("undrain", "Undrain", node.as_str(), None),
            Action::Unlock(account) => ("unlock", "Unlock", account.as_str(), None),
        };
        Self {
            token: who.may_act().is_ok().then(|| who.session.form_key.clone()),
            verb,
            label: label.to_owned(),
            name: name.to_owned(),
            message,
            asks_first: matches!(action, Action::Drain(_) | Action::EndPause(_)),
            needs_time: matches!(action, Action::Pause(_)),
            answers_with_page: matches!(action, Action::Check(_)),
        }
    }

    /// The buttons that fit a message now. If it is open in several domains, each button names its domain.
    pub(in crate::console) fn for_mail(
        who: &SignedIn,
        view: &dyn KvRead,
        id: MessageId,
    ) -> Result<Vec<Self>, KvError> {
        let mut buttons = Vec::new();
        if who.may_act().is_err() {
            return Ok(buttons);
        }
        let places = Search::open_for_operator().message_rows(view, id)?;
        for rows in places.chunk_by(|a, b| a.domain == b.domain) {
            let domain = &rows[0].domain;
            let states = Vec::from_iter(rows.iter().map(|row| row.state));
            for action in fitting(view, id, domain, &states)? {
                let mut button = Self::new(who, action);
                button.message = Some(id);
                if rows.len() < places.len() {
                    button.label += &format!(" for {}", domain.to_unicode());
                }
                buttons.push(button);
            }
        }
        Ok(buttons)
    }
}

/// The actions for a message whose recipients in `domain` have these states.
fn fitting(
    view: &dyn KvRead,
    id: MessageId,
    domain: &Domain,
    states: &[State],
) -> Result<Vec<Action>, KvError> {
    let mut actions = Vec::new();
    if states.contains(&State::Queued) {
        actions.extend(Action::for_queue(view, domain)?);
    }
    let fits = |how: Disposal| states.iter().any(|state| how.states().contains(state));
    actions.extend(fits(Disposal::Requeue).then(|| Action::Retry(id, domain.clone())));
    actions.extend(fits(Disposal::Hold).then(|| Action::Hold(id, domain.clone())));
    let is_releasable = fits(Disposal::Release) && !query::is_damaged(view, id)?;
    actions.extend(is_releasable.then(|| Action::Release(id, domain.clone())));
    Ok(actions)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_fixtures::ledger::{TestState, domain};
    use holdfast_ledger::{Command, level};

    use super::*;

    #[test]
    fn a_message_has_only_the_buttons_that_change_something() {
        let mut state = TestState::at_level(level::NEWEST);
        state.add("a.example");
        let id = MessageId::new(state.now, 1);
        let of = |state: &TestState, mail| {
            fitting(&state.kv, id, &domain("a.example"), &[mail]).unwrap()
        };
        assert!(matches!(
            of(&state, State::Queued)[..],
            [Action::Deliver(_), Action::Hold(..)]
        ));
        assert!(matches!(
            of(&state, State::Refused)[..],
            [Action::Retry(..), Action::Hold(..)]
        ));
        assert!(matches!(
            of(&state, State::OnHold)[..],
            [Action::Release(..)]
        ));
        assert!(of(&state, State::Deleted).is_empty());
        let until = state.now.plus(Duration::from_secs(60));
        state.enter(Command::PauseDelivery {
            domain: domain("a.example"),
            until,
        });
        assert!(matches!(
            of(&state, State::Queued)[..],
            [Action::EndPause(_), Action::Hold(..)]
        ));
    }
}
