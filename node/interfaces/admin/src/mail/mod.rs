//! What operators do with mail, and how they select it.

pub(crate) mod listing;
pub(crate) mod message;

use std::collections::BTreeSet;

use futures::{StreamExt as _, stream};
use holdfast_admin_proto as wire;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::{Disposal, Refusal, query};
use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_operations::domains::names;
use holdfast_operations::mail_action::{self, Action, Selection, SomeNames};
use holdfast_operations::mail_search::{MailFilter, Rights, Search, State, Walk, parse_state};
use holdfast_operations::{Error, is_no_rehearsal};
use holdfast_reports::trace::message_id;

use super::{Call, pages};

pub(super) const PAGE: usize = 256;

pub(super) async fn dispose(
    call: &Call,
    request: wire::MailDisposeRequest,
) -> Result<wire::MailDisposeReply, Error> {
    let cluster = call.cluster()?;
    let how = mail_action::named(&request.how).ok_or_else(|| {
        Error::wrong(format!(
            "{:?} is not one of requeue, discard, bounce, hold, release, delete, undelete, redeliver, dismiss, purge",
            request.how
        ))
    })?;
    let which = request.which.unwrap_or_default();
    let states = match (request.also_queued, how) {
        (false, _) => filter(&which)?.states,
        (true, Disposal::Discard) => State::OPEN.to_vec(),
        // Deleted mail is mostly spam with forged senders.
        (true, Disposal::Bounce) => vec![State::Queued, State::Refused, State::OnHold],
        (true, _) => {
            let text = format!("`held` has no meaning with {}", request.how);
            return Err(Error::wrong(text));
        }
    };
    // A script may name the person that it acts for. The caller is named too.
    let caller = &call.person;
    let by = match &request.by[..] {
        "" => caller.who.clone(),
        by => format!("{by} ({})", caller.who),
    };
    let action = Action {
        how,
        states,
        by: format!("{by}, at {}", cluster.me().name),
        dry_run: request.dry_run,
    };
    let now_ms = now().0;
    let selection = if request.ids.is_empty() {
        Selection::Search(required_filter(&which)?)
    } else {
        let ids = known_ids(&cluster, &request.ids, how.is_for_finished_mail())?;
        Selection::FittingIds(ids, filter(&which)?)
    };
    let only = domain_filter(&cluster, &which.domain).await?;
    let done = mail_action::run(&cluster, caller, &action, only.as_ref(), selection).await?;
    Ok(wire::MailDisposeReply {
        messages: done.messages,
        bytes: done.bytes,
        now_ms,
        without_content: done.without_content,
        forged: done.forged,
        shared: done.shared,
        shared_ids: done.shared_ids.iter().map(MessageId::to_string).collect(),
        domains: Some(some_names(done.sample.domains)),
        senders: Some(some_names(done.sample.senders)),
        recipients: Some(some_names(done.sample.recipients)),
    })
}

fn some_names(names: SomeNames) -> wire::SomeNames {
    wire::SomeNames {
        first: names.first.into_iter().collect(),
        has_more: names.has_more,
    }
}

/// Parses the ids. Fails if a message is unknown, or is finished although `may_be_finished` is false.
fn known_ids(
    cluster: &Cluster,
    ids: &[String],
    may_be_finished: bool,
) -> Result<Vec<MessageId>, Error> {
    let view = cluster.view();
    let known = |text: &String| {
        let id = message_id(text)?;
        let is_open = !Search::open_for_operator()
            .message_rows(&view, id)?
            .is_empty();
        let is_finished = !query::finished_message(&view, id)?.is_empty();
        if is_open || is_finished && may_be_finished {
            Ok(id)
        } else if is_finished {
            let why = format!("message {id} is finished");
            let fix = format!(
                "`holdfast mail show {id}` shows its outcome, and `holdfast mail redeliver {id}` queues it again"
            );
            Err(Error::not_found(why).operator_fix(fix))
        } else {
            Err(unknown_message(id))
        }
    };
    ids.iter().map(known).collect()
}

pub(super) fn unknown_message(id: MessageId) -> Error {
    let why = format!("no message {id} is queued, refused, on hold, deleted or listed as finished");
    let fix = format!("`holdfast mail trace {id}` shows what happened to it");
    Error::not_found(why).operator_fix(fix)
}

/// What a request selects without ids. An empty selection is an error, so that a forgotten option does not select all
/// mail.
fn required_filter(which: &wire::MailListRequest) -> Result<MailFilter, Error> {
    let conditions = wire::MailListRequest {
        received_before_ms: 0,
        limit: 0,
        with_progress: false,
        ..which.clone()
    };
    if conditions == wire::MailListRequest::default() {
        return Err(Error::wrong(
            "name messages, or say which: by domain, state, sender, recipient, age, size or reply",
        ));
    }
    filter(which)
}

/// The command line of 0.6.0 asks for two states by other words.
fn state_from_wire(word: &str) -> Result<State, Error> {
    match word {
        "held" => Ok(State::Queued),
        "aside" => Ok(State::OnHold),
        word => parse_state(word).map_err(Error::wrong),
    }
}

/// The command line of 0.6.0 knows two states of a reply only by these words.
fn state_to_wire(state: State) -> String {
    let word = match state {
        State::Queued => "held",
        State::OnHold => "kept back",
        state => state.word(),
    };
    word.to_owned()
}

pub(super) fn filter(request: &wire::MailListRequest) -> Result<MailFilter, Error> {
    let state = |word: &String| state_from_wire(word);
    let ago = |ms: u64| (ms > 0).then(|| Timestamp(now().0.saturating_sub(ms)));
    let seen = (request.received_before_ms > 0).then_some(Timestamp(request.received_before_ms));
    let older = ago(request.older_than_ms);
    Ok(MailFilter {
        states: request.states.iter().map(state).collect::<Result<_, _>>()?,
        from: request.from.clone(),
        to: request.to.clone(),
        is_exact: false,
        received_before: [seen, older].into_iter().flatten().min(),
        received_after: ago(request.newer_than_ms),
        larger_than: request.larger_than,
        smaller_than: (request.smaller_than > 0).then_some(request.smaller_than),
        reply: request.reply.clone(),
        ended_after: (request.ended_since_ms > 0).then_some(Timestamp(request.ended_since_ms)),
        ended_before: seen,
        only_missed: request.missed,
    })
}

/// The domain that a request is limited to, if any. It need not be a customer's: outgoing mail is queued too.
pub(super) async fn domain_filter(
    cluster: &Cluster,
    domain: &str,
) -> Result<Option<Domain>, Error> {
    if domain.is_empty() {
        return Ok(None);
    }
    let view = cluster.view();
    let domain = names::parse(cluster, domain)?;
    let is_known = query::domain(&view, &domain)?.is_some()
        || query::parent_domain(&view, &domain)?.is_some()
        || query::counts(&view, &domain)?.messages > 0
        || !query::finished(&view, &domain, None, 1)?.is_empty()
        || has_notification(cluster, &domain).await?;
    if !is_known {
        return Err(Refusal::UnknownDomain.into());
    }
    Ok(Some(domain))
}

async fn has_notification(cluster: &Cluster, domain: &Domain) -> Result<bool, Error> {
    let mut walk = Walk::new(Search::open_for_operator(), Some(domain.clone()));
    while let Some(page) = walk.next_in(cluster, PAGE).await? {
        if !page.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Starts delivery for the domains of the selected mail.
pub(super) async fn deliver(
    call: &Call,
    request: wire::DeliverRequest,
) -> Result<wire::DeliverReply, Error> {
    is_no_rehearsal(&call.cluster()?)?;
    let cluster = call.cluster()?;
    let mut domains = BTreeSet::new();
    if !request.ids.is_empty() {
        for id in known_ids(&cluster, &request.ids, false)? {
            let queued = Search::new(Rights::operator(), MailFilter::in_states([State::Queued]));
            let rows = queued.message_rows(&cluster.view(), id)?;
            domains.extend(rows.into_iter().map(|row| row.domain));
        }
        if domains.is_empty() {
            let why = "none of it waits for delivery";
            let fix = "`holdfast mail release` for mail on hold, `holdfast mail requeue` for what was refused, \
                       `holdfast mail undelete` for what was deleted";
            return Err(Error::not_found(why).operator_fix(fix));
        }
    } else {
        let which = request.which.unwrap_or_default();
        let read = if request.all { filter } else { required_filter };
        let queued = MailFilter {
            states: vec![State::Queued],
            is_exact: true,
            ..read(&which)?
        };
        let search = Search::new(Rights::operator(), queued);
        let mut walk = Walk::new(search, domain_filter(&cluster, &which.domain).await?);
        while let Some(page) = walk.next_in(&cluster, 1).await? {
            if let Some(row) = page.into_iter().next() {
                domains.insert(row.domain);
                walk.skip_domain();
            }
        }
    }
    let is_alone = domains.len() == 1 && !request.all;
    let mut reply = wire::DeliverReply::default();
    let mut due = Vec::new();
    for domain in domains {
        // Skip a domain whose delivery is stopped. That is an error only if no other domain is selected.
        if let Some(stop) = cluster.may_leave(&domain)?.stop() {
            if is_alone {
                return Err(stop.refusal().into());
            }
            reply.paused += 1;
            continue;
        }
        reply.domains.push(domain.to_string());
        if request.dry_run {
            reply.messages += query::pending(&cluster.view(), &domain)?;
        } else {
            due.push(mail_action::deliver(&cluster, &call.person, domain));
        }
    }
    let mut begun = stream::iter(due).buffer_unordered(PAGE);
    while let Some(messages) = begun.next().await {
        reply.messages += messages?;
    }
    Ok(reply)
}

/// The domains in pages. The first page has the numbers.
pub(super) fn in_pages(reply: wire::DeliverReply) -> Vec<wire::DeliverReply> {
    let (mut messages, mut paused) = (reply.messages, reply.paused);
    let page = |domains| wire::DeliverReply {
        messages: std::mem::take(&mut messages),
        paused: std::mem::take(&mut paused),
        domains,
    };
    let mut pages = pages::paginate(reply.domains);
    // The numbers need a page, also if no domain is left.
    pages.resize(pages.len().max(1), Vec::new());
    pages.into_iter().map(page).collect()
}

/// A trace in pages. The last page says what may be missing.
pub(super) fn trace_in_pages(mut reply: wire::MailTraceReply) -> Vec<wire::MailTraceReply> {
    let story = pages::paginate(std::mem::take(&mut reply.story));
    let page = |story| wire::MailTraceReply {
        story,
        now_ms: reply.now_ms,
        ..wire::MailTraceReply::default()
    };
    let mut pages: Vec<_> = story.into_iter().map(page).collect();
    pages.push(reply);
    pages
}
