//! Turns an action and a selection into commands for the ledger, page by page.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::{DISPOSE_MAX, Disposal, Ended, KvError, KvRead, Metered, Silence, State};
use holdfast_mail::{Domain, MessageId};

use super::{Action, ActionResult, Error, Selection};
use crate::mail_search::{MailFilter, MailRow, Rights, Search, Walk, list_owner};

/// The skipped messages whose ids a person gets.
const SHARED_IDS_MAX: usize = 1_000;

pub(super) struct Plan {
    how: Disposal,
    /// Its states are those that the action changes.
    filter: MailFilter,
    source: Source,
}

enum Source {
    Ids {
        /// The oldest first.
        left: BTreeSet<MessageId>,
        only: Option<Domain>,
    },
    Search(Box<Walk>),
}

/// The messages of one command.
#[derive(Debug)]
pub(super) struct Piece {
    pub(super) domain: Domain,
    /// The states of the recipients that the command changes.
    pub(super) states: Vec<State>,
    pub(super) messages: Vec<MessageId>,
    pub(super) bytes: u64,
}

impl Plan {
    pub(super) fn new(
        action: &Action,
        only: Option<&Domain>,
        selection: Selection,
    ) -> Result<Self, Error> {
        let how = action.how;
        let states = match (&action.states[..], how) {
            ([], Disposal::Discard | Disposal::Bounce) => vec![State::Refused],
            ([], Disposal::Redeliver) => State::UNDELIVERED.to_vec(),
            ([], _) => how.states().to_vec(),
            (states, _) => states.to_vec(),
        };
        if let Some(wrong) = states.iter().find(|state| !how.states().contains(state)) {
            return Err(wrong_state(*wrong));
        }
        let only = only.cloned();
        let (ids, filter) = match selection {
            Selection::Ids(ids) => (Some(ids), MailFilter::default()),
            Selection::FittingIds(ids, filter) => (Some(ids), filter),
            Selection::Search(filter) => (None, filter),
        };
        let filter = MailFilter { states, ..filter };
        let source = match ids {
            Some(ids) => Source::Ids {
                left: ids.into_iter().collect(),
                only,
            },
            None => {
                let search = Search::for_operator(filter.clone());
                Source::Search(Box::new(Walk::new(search, only)))
            }
        };
        Ok(Self {
            how,
            filter,
            source,
        })
    }

    /// The messages that were searched so far, and about how many there are. Named messages need no search.
    pub(super) fn progress(&self, view: &dyn KvRead) -> Result<(u64, u64), KvError> {
        match &self.source {
            Source::Ids { .. } => Ok((0, 0)),
            Source::Search(walk) => walk.progress(view),
        }
    }

    /// The commands for the next page. `None`: there are no more pages. Notes in `result` what it selects, and what it
    /// leaves out.
    pub(super) fn next(
        &mut self,
        view: &dyn KvRead,
        result: &mut ActionResult,
    ) -> Result<Option<Vec<Piece>>, KvError> {
        let Some(rows) = self.selected(view)? else {
            return Ok(None);
        };
        let is_search = matches!(self.source, Source::Search(_));
        let mut pieces: BTreeMap<(Domain, Vec<State>), Vec<&MailRow>> = BTreeMap::new();
        for shown in rows.chunk_by(|a, b| (a.id, &a.domain) == (b.id, &b.domain)) {
            let message = &shown[0];
            match self.how {
                Disposal::Redeliver if !message.has_content() => result.without_content += 1,
                Disposal::Dismiss
                    if !shown.iter().flat_map(MailRow::fates).any(Ended::is_unseen) => {}
                _ if self.would_hit_others(shown) => {
                    result.shared += 1;
                    let has_room = result.shared_ids.len() < SHARED_IDS_MAX;
                    result.shared_ids.extend(has_room.then_some(message.id));
                }
                // Notifications to forged senders get the nodes on blocklists. They are sent only for messages that a
                // person names.
                Disposal::Bounce if is_search && shown.iter().any(may_be_forged) => {
                    result.forged += 1;
                }
                _ => {
                    let states = self.changed_states(view, shown)?;
                    let piece = pieces.entry((message.domain.clone(), states));
                    piece.or_default().push(message);
                    shown.iter().for_each(|row| result.sample.add(row));
                }
            }
        }
        let piece = |((domain, states), rows): (_, Vec<&MailRow>)| Piece {
            domain,
            states,
            messages: rows.iter().map(|row| row.id).collect(),
            bytes: rows.iter().map(|row| row.bytes).sum(),
        };
        Ok(Some(pieces.into_iter().map(piece).collect()))
    }

    /// Whether the action would end or repeat the mail of a recipient that was not named.
    fn would_hit_others(&self, shown: &[MailRow]) -> bool {
        use Disposal::{
            Bounce, Delete, Discard, Dismiss, Hold, Purge, Redeliver, Release, Requeue, Undelete,
        };
        let mut recipients = shown.iter().flat_map(MailRow::addresses);
        match self.how {
            Delete | Discard | Bounce | Purge | Redeliver => {
                !recipients.all(|it| self.filter.names_recipient(it))
            }
            Hold | Release | Undelete | Requeue | Dismiss => false,
        }
    }

    /// The selected rows of at most [`DISPOSE_MAX`] messages. Those of one message and domain are adjacent.
    fn selected(&mut self, view: &dyn KvRead) -> Result<Option<Vec<MailRow>>, KvError> {
        let (left, only) = match &mut self.source {
            Source::Search(walk) => return walk.next(view, DISPOSE_MAX),
            Source::Ids { left, .. } if left.is_empty() => return Ok(None),
            Source::Ids { left, only } => (left, only),
        };
        let only = match only {
            Some(only) if self.how.is_for_finished_mail() => Some(list_owner(view, only)?),
            only => only.clone(),
        };
        let search = Search::for_operator(self.filter.clone());
        let batch = Metered::new(view);
        let mut selected = Vec::new();
        for id in std::iter::from_fn(|| left.pop_first()).take(DISPOSE_MAX) {
            let mut rows = search.message_rows(&batch, id)?;
            rows.retain(|row| only.as_ref().is_none_or(|only| *only == row.domain));
            selected.extend(rows);
            if batch.is_full() {
                break;
            }
        }
        Ok(Some(selected))
    }

    /// The states that select the shown rows of one message and no others.
    fn changed_states(&self, view: &dyn KvRead, shown: &[MailRow]) -> Result<Vec<State>, KvError> {
        let all = rows_of(view, self.how, shown[0].id)?.into_iter();
        let hidden: Vec<State> = all
            .filter(|row| row.domain == shown[0].domain)
            .map(|row| row.state)
            .filter(|state| shown.iter().all(|row| row.state != *state))
            .collect();
        let states = self.filter.states.iter().copied();
        Ok(states.filter(|state| !hidden.contains(state)).collect())
    }
}

/// The open rows of a message in all domains, or the finished ones if `how` is for finished mail.
fn rows_of(view: &dyn KvRead, how: Disposal, id: MessageId) -> Result<Vec<MailRow>, KvError> {
    let states = if how.is_for_finished_mail() {
        State::FINISHED
    } else {
        State::OPEN
    };
    Search::new(Rights::operator(), MailFilter::in_states(states)).message_rows(view, id)
}

fn may_be_forged(row: &MailRow) -> bool {
    let is_suspect = |(_, why)| matches!(why, Silence::Forged | Silence::Spam);
    // Deleted mail is mostly spam.
    row.state == State::Deleted || row.unnotified().any(is_suspect)
}

fn wrong_state(state: State) -> Error {
    let title = state.title().to_lowercase();
    Error::wrong(format!("this action is not for mail that is {title}"))
}
