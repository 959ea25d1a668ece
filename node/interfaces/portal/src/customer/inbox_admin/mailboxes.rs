//! Parses typed or pasted lists of mailboxes, and proposes the mailboxes that need a link.

use std::collections::BTreeSet;

use holdfast_decoder::lists::Uploaded;
use holdfast_ledger::customers::inbox::{INBOXES_MAX, Inbox, LinkState, is_name};
use holdfast_ledger::{KvError, KvRead, Seq, State, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::mail_search::{MailFilter, MailRow, Rights, Search};
use holdfast_operations::people::{local_part, typed_mailboxes};

use crate::page::Problem;
use crate::web::{Reservation, bulk};

/// The newest queued messages whose recipients are proposed.
const PROPOSED_FROM: usize = 5_000;

/// Parses mailboxes as [`typed_mailboxes`] does. A pasted table goes through the parser for files of recipients first.
pub(super) async fn pasted(
    memory: &Reservation,
    domain: &Domain,
    text: &str,
    most: usize,
) -> Result<Vec<String>, Problem> {
    let is_table = text.contains('@') && text.lines().any(|line| line.contains([',', ';', '\t']));
    if !is_table {
        return Ok(typed_mailboxes(domain, text, most)?);
    }
    let job = Uploaded {
        domain: domain.to_string(),
        names_max: INBOXES_MAX,
        is_typed: true,
    };
    let found = bulk::decode(memory, job, text.to_owned().into())
        .await?
        .answer
        .map_err(Problem::Wrong)?;
    let names = Vec::from_iter(found.names).join("\n");
    Ok(typed_mailboxes(domain, &names, most)?)
}

/// Which mailboxes are proposed.
#[derive(Clone, Copy, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Fill {
    #[serde(rename = "true")]
    WithMail,
    All,
    Unreached,
}

/// In these states, a person gets no link by mail.
pub(super) const UNREACHED: [LinkState; 3] = [
    LinkState::NoPrivateAddress,
    LinkState::Unconfirmed,
    LinkState::Bounced,
];

pub(super) fn proposed(
    view: &dyn KvRead,
    domain: &Domain,
    fill: Fill,
    now: Timestamp,
) -> Result<Vec<String>, KvError> {
    match fill {
        Fill::WithMail => recipients(view, domain, false, now),
        Fill::All => recipients(view, domain, true, now),
        Fill::Unreached => unreached(view, domain, now),
    }
}

/// Whether more is known of a person than a link tells. A domain with such a person keeps a list of its people.
pub(super) fn is_described(inbox: &Inbox) -> bool {
    inbox.private.is_some() || !inbox.display_name.is_empty() || inbox.is_from_source
}

fn unreached(view: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<Vec<String>, KvError> {
    let mut names = Vec::new();
    for inbox in query::each_inbox(view, domain) {
        let inbox = inbox?;
        if UNREACHED.contains(&query::link_state(view, domain, &inbox, now)?)
            && query::takes_mail_for(view, domain, &inbox.name)?
        {
            names.push(inbox.name);
        }
    }
    Ok(names)
}

/// The mailboxes without a link in use: those with queued mail or, with `all`, every listed recipient. Aliases and
/// sub-addresses are replaced by their mailboxes. If the domain lists its recipients, other names are left out, because
/// they may be a spammer's guesses.
fn recipients(
    view: &dyn KvRead,
    domain: &Domain,
    all: bool,
    now: Timestamp,
) -> Result<Vec<String>, KvError> {
    let listed = BTreeSet::from_iter(
        query::recipients(view, domain, None, usize::MAX)?
            .into_iter()
            .filter(|it| is_name(it)),
    );
    let mut names = if all { listed.clone() } else { BTreeSet::new() };
    let states = [State::Queued, State::Refused];
    let search = Search::new(Rights::operator(), MailFilter::in_states(states));
    for seq in query::positions(
        view,
        domain,
        &states,
        Seq(u64::MAX),
        if all { 0 } else { PROPOSED_FROM },
    )? {
        for to in search
            .rows_at(view, domain, seq)?
            .iter()
            .flat_map(MailRow::addresses)
        {
            let Some(name) = local_part(domain, to) else {
                continue;
            };
            let base = name
                .split('+')
                .next()
                .filter(|it| !it.is_empty() && !listed.contains(&name));
            names.insert(base.map_or(name.clone(), str::to_owned));
        }
    }
    let inboxes = query::inboxes(view, domain)?;
    let receivers = inboxes
        .iter()
        .filter(|it| it.aliases.iter().any(|alias| names.contains(alias)));
    let receivers = Vec::from_iter(receivers.map(|it| it.name.clone()));
    names.retain(|it| listed.is_empty() || listed.contains(it));
    for alias in inboxes.iter().flat_map(|it| &it.aliases) {
        names.remove(alias);
    }
    names.extend(receivers);
    // A person who has left usually stays a recipient, and still gets mail.
    if inboxes.iter().any(is_described) {
        let people = BTreeSet::from_iter(inboxes.iter().map(|it| it.name.as_str()));
        names.retain(|name| people.contains(name.as_str()));
    }
    for inbox in &inboxes {
        let state = query::link_state(view, domain, inbox, now)?;
        if matches!(
            state,
            LinkState::InUse | LinkState::Revoked | LinkState::Disabled
        ) {
            names.remove(&inbox.name);
        }
    }
    Ok(names.into_iter().take(INBOXES_MAX).collect())
}
