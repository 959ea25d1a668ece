//! The verify cache: the primary's answers to recipient probes.

use holdfast_admin_proto as wire;
use holdfast_cluster::now;
use holdfast_ledger::{
    Command, RECIPIENTS_PER_COMMAND_MAX, RecipientStatus, Refusal, Reply, query,
};
use holdfast_operations::Error;
use holdfast_operations::audit::{commit, deadline};
use holdfast_operations::domains::{names, recipients};
use holdfast_reports::ResultStream;

use crate::{Call, pages};

const PAGE: usize = 500;

pub(crate) fn list(call: &Call, domain: &str) -> Result<ResultStream<wire::CachedAnswers>, Error> {
    let cluster = call.cluster()?;
    let view = cluster.view();
    let domain = names::parse(&cluster, domain)?;
    if query::domain(&view, &domain)?.is_none() {
        return Err(Refusal::UnknownDomain.into());
    }
    let policy = query::policy(&view, &domain)?;
    let members = cluster.members();
    let shown = move |(name, known): (String, holdfast_ledger::CachedAnswer)| wire::CachedAnswer {
        name,
        takes: known.takes,
        at_ms: known.at.0,
        node: holdfast_reports::name_of(&members, known.node),
        status: match known.status(&policy, now()) {
            RecipientStatus::Taken => "taken",
            RecipientStatus::Refused => "refused",
            RecipientStatus::TakenUnlessRefused => "taken, to be asked again",
            RecipientStatus::Unknown => "to be asked again",
        }
        .to_owned(),
        reply: known.reply,
    };
    let mut catch_all = query::cached_answer(&view, &domain, "")?;
    Ok(pages::after(move |after: Option<String>| {
        let page = query::cached_answers(&view, &domain, after.as_deref(), PAGE)?;
        let last = page.get(PAGE - 1).map(|(name, _)| name.clone());
        let first = catch_all.take().map(|known| (String::new(), known));
        let list = first.into_iter().chain(page).map(&shown).collect();
        let now_ms = now().0;
        Ok((wire::CachedAnswers { list, now_ms }, last))
    }))
}

pub(crate) async fn forget(
    call: &Call,
    request: wire::VerifyCacheForgetRequest,
) -> Result<wire::Empty, Error> {
    let cluster = call.cluster()?;
    let domain = names::parse(&cluster, &request.domain)?;
    let names = request.names.iter();
    let names = names.map(|text| recipients::parse(text, &domain));
    let names = names.collect::<Result<Vec<_>, _>>();
    let names = names.map_err(Error::wrong)?;
    if names.len() > RECIPIENTS_PER_COMMAND_MAX {
        return Err(Error::wrong(format!(
            "more than {RECIPIENTS_PER_COMMAND_MAX} names at once; nothing was forgotten"
        )));
    }
    let what = match names.len() {
        0 => format!("{domain}: all that the primary said of recipients forgotten"),
        count => format!("{domain}: what the primary said of {count} recipients forgotten"),
    };
    let command = Command::ForgetAnswers { domain, names };
    // The command writes no entry to the audit by itself.
    while commit(&cluster, command.clone(), deadline()).await? == (Reply::Swept { more: true }) {}
    call.person.notes(&cluster, what).await;
    cluster.read_barrier().await;
    Ok(wire::Empty {})
}
