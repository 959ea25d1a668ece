//! Turns a request and its caller's role into the selected mail. Lists, exports and actions all select here.

use std::sync::Arc;

use holdfast_admin_proto as wire;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::{Refusal, query};
use holdfast_mail::typed::AddressPattern;
use holdfast_mail::{Domain, MessageId, Network, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::domains::by_primary::PrimarySelector;
use holdfast_operations::domains::names;
use holdfast_operations::mail_search::{
    MailDescription, MailFilter, Rights, Search, State, Walk, parse_state, with_hosts,
};
use holdfast_reports::described_mail;
use holdfast_reports::trace::message_id;

use super::PAGE;
use crate::Call;

pub(crate) struct MailSelection {
    pub(crate) filter: MailFilter,
    /// The only domain whose mail is read. A domain with hosts is in the filter instead.
    pub(crate) only: Option<Domain>,
}

impl MailSelection {
    pub(crate) fn walk(self) -> Walk {
        Walk::new(Search::for_operator(self.filter), self.only)
    }
}

pub(crate) async fn select(
    call: &Call,
    which: &wire::MailListRequest,
) -> Result<MailSelection, Error> {
    let cluster = call.cluster()?;
    let ago = |ms: u64| (ms > 0).then(|| Timestamp(now().0.saturating_sub(ms)));
    let seen = (which.received_before_ms > 0).then_some(Timestamp(which.received_before_ms));
    let states = which.states.iter().map(|word| state_from_wire(word));
    let with_subject = Rights::shows_subjects_to(call.role);
    let mut filter = MailFilter {
        states: states.collect::<Result<_, _>>()?,
        from: AddressPattern::new(&which.from),
        to: AddressPattern::new(&which.to),
        description: description(which, with_subject)?,
        with_subject,
        client: client(&which.client)?,
        domains: None,
        received_before: [seen, ago(which.older_than_ms)].into_iter().flatten().min(),
        received_after: ago(which.newer_than_ms),
        larger_than: which.larger_than,
        smaller_than: (which.smaller_than > 0).then_some(which.smaller_than),
        reply: which.reply.clone(),
        ended_after: (which.ended_since_ms > 0).then_some(Timestamp(which.ended_since_ms)),
        ended_before: seen,
        only_missed: which.missed,
    };
    if !which.primary.is_empty() {
        let primary = PrimarySelector::parse(&which.primary)?;
        let domains = primary.domains(&cluster).await?;
        filter.domains = Some(Arc::new(domains.into_iter().collect()));
    }
    let only = known_domain(&cluster, &which.domain).await?;
    let (filter, only) = with_hosts(&cluster, filter, only).await?;
    Ok(MailSelection { filter, only })
}

/// Looks up a Message-ID, and says what the search will leave out.
pub(crate) async fn prepare(
    call: &Call,
    request: &wire::MailPrepareRequest,
) -> Result<wire::MailPrepareReply, Error> {
    if request.search.is_empty() {
        return Ok(wire::MailPrepareReply::default());
    }
    let found = described_mail::look_up(&call.cluster()?, call.role, &request.search).await?;
    Ok(wire::MailPrepareReply {
        identified: found.identified.iter().map(MessageId::to_string).collect(),
        unsearched: found.unsearched,
    })
}

/// For an action without ids, an empty selection is an error, so that a forgotten option does not select all mail.
pub(crate) fn require_condition(which: &wire::MailListRequest) -> Result<(), Error> {
    let conditions = wire::MailListRequest {
        received_before_ms: 0,
        limit: 0,
        with_progress: false,
        identified: Vec::new(),
        ..which.clone()
    };
    if conditions == wire::MailListRequest::default() {
        return Err(Error::wrong(
            "name messages, or say which: by domain, primary, state, sender, recipient, words, client, age, size or reply",
        ));
    }
    Ok(())
}

/// The command line of 0.6.0 asks for two states by other words.
fn state_from_wire(word: &str) -> Result<State, Error> {
    match word {
        "held" => Ok(State::Queued),
        "aside" => Ok(State::OnHold),
        word => parse_state(word).map_err(Error::wrong),
    }
}

fn description(
    which: &wire::MailListRequest,
    with_subject: bool,
) -> Result<MailDescription, Error> {
    if which.search.is_empty() {
        return Ok(MailDescription::default());
    }
    let identified = which.identified.iter().map(|id| message_id(id));
    MailDescription::of_operator(
        &which.search,
        with_subject,
        identified.collect::<Result<_, _>>()?,
    )
}

fn client(text: &str) -> Result<Option<Network>, Error> {
    let network = (!text.is_empty()).then(|| Network::parse(text)).transpose();
    network.map_err(|why| Error::wrong(format!("{text:?} is not a client: {why}")))
}

/// The domain need not be a customer's, because outgoing mail is queued too. `None`: the text is empty.
async fn known_domain(cluster: &Cluster, domain: &str) -> Result<Option<Domain>, Error> {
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
