//! Finds mail that was put on hold or deleted too late, because a node is transferring it.
//!
//! A node breaks off such a transfer if it can. Once it has sent all of the content, only the server decides.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Disposal, KvError, KvRead, State, level, query};
use holdfast_mail::{Domain, MessageId};

use super::Selection;
use crate::mail_search::{MailFilter, Search};
use crate::whereabouts::transfers;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LateTransfers {
    /// These messages may still arrive.
    pub messages: BTreeSet<MessageId>,
    /// Nodes that deliver mail, and have not said which. They do not answer, or run the previous release.
    pub unknown_nodes: Vec<String>,
}

impl LateTransfers {
    /// Asks the nodes, after the action `how` has changed the selected mail.
    pub fn find<'a>(
        cluster: &'a Cluster,
        how: Disposal,
        only: Option<&'a Domain>,
        selection: &'a Selection,
    ) -> BoxFuture<'a, Result<Self, KvError>> {
        Box::pin(async move {
            let mut late = Self::default();
            let state = match how {
                Disposal::Hold => State::OnHold,
                Disposal::Delete => State::Deleted,
                _ => return Ok(late),
            };
            let reports = cluster.reports_with_tries().await;
            let (view, now) = (cluster.view(), cluster.time());
            for (id, domain) in transfers(&reports) {
                if only.is_none_or(|only| *only == domain)
                    && is_withdrawn(&view, selection, state, id, &domain)?
                {
                    late.messages.insert(id);
                }
            }
            for report in reports {
                let has_said = report.status.is_ok_and(|it| it.level > level::PREVIOUS);
                if !has_said && query::leases_of(&view, report.member.id, now)? > 0 {
                    late.unknown_nodes.push(report.member.name);
                }
            }
            Ok(late)
        })
    }
}

/// Whether the message is selected, and is now in `state` instead of the domain's queue.
pub(super) fn is_withdrawn(
    view: &dyn KvRead,
    selection: &Selection,
    state: State,
    id: MessageId,
    domain: &Domain,
) -> Result<bool, KvError> {
    let has_row = |state, filter| {
        let states = vec![state];
        let rows = Search::for_operator(MailFilter { states, ..filter }).message_rows(view, id)?;
        Ok::<_, KvError>(rows.iter().any(|row| row.domain == *domain))
    };
    let filter = match selection {
        Selection::Ids(ids) | Selection::FittingIds(ids, _) if !ids.contains(&id) => {
            return Ok(false);
        }
        Selection::Ids(_) => MailFilter::default(),
        Selection::FittingIds(_, filter) | Selection::Search(filter) => filter.clone(),
    };
    Ok(has_row(state, filter)? && !has_row(State::Queued, MailFilter::default())?)
}
