//! The calls that show, list, change, pause and erase customers' domains.

pub(crate) mod feeds;
pub(crate) mod recipients;
pub(crate) mod route;
pub(crate) mod setup;
pub(crate) mod signing;
pub(crate) mod source;
pub(crate) mod verify_cache;
pub(crate) mod zone;

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::Filter;
use holdfast_ledger::{
    Command, KvError, KvRead, NETWORKS_MAX, PickupAcl, Probation, ReadAhead, Route, query,
};
use holdfast_mail::{Domain, Network};
use holdfast_operations::accounts::issuer;
use holdfast_operations::domains::by_primary::PrimarySelector;
use holdfast_operations::domains::change::{self, Change, Changed};
use holdfast_operations::domains::consequences::with_follow_plan;
use holdfast_operations::domains::contract::retired;
use holdfast_operations::domains::explain::{BY_MX, REFUSED_MAX, Units, primary_text};
use holdfast_operations::domains::lifetime::Shortened;
use holdfast_operations::domains::names::{current_record, parse};
use holdfast_operations::domains::state::{Audience, DomainState};
use holdfast_operations::domains::summary::{Listing, Stage, Summary};
use holdfast_operations::domains::{check, moved};
use holdfast_operations::provider::plans;
use holdfast_operations::readiness;
use holdfast_operations::self_service::DomainActor;
use holdfast_operations::{Error, erasure};
use holdfast_reports::{ResultStream, domain as report};

use super::{Call, pages};

pub(super) fn state_to_wire(domain: &Domain, state: &DomainState) -> wire::DomainState {
    let problems = state.problems.iter().map(|problem| wire::Problem {
        word: problem.kind.word().to_owned(),
        since_ms: problem.since.map_or(0, |since| since.0),
        what: problem.kind.what(now()).to_string(),
        fix: problem.kind.fix(domain, Audience::Operator),
    });
    wire::DomainState {
        problems: problems.collect(),
        ..brief_state_to_wire(state)
    }
}

fn brief_state_to_wire(state: &DomainState) -> wire::DomainState {
    wire::DomainState {
        word: state.word().to_owned(),
        colour: state.colour().word().to_owned(),
        problems: Vec::new(),
        listed_mx_hosts: state.mx.listed.clone(),
        missing_mx_hosts: state.mx.missing.clone(),
    }
}

fn to_wire(view: &dyn KvRead, summary: Summary) -> Result<wire::Domain, KvError> {
    let says = report::sentences(view, &summary, Units::AsTyped)?;
    Ok(wire::Domain {
        says: says.iter().map(ToString::to_string).collect(),
        state: Some(state_to_wire(&summary.name, &summary.state)),
        ..brief_to_wire(view, summary)?
    })
}

/// Leaves out the sentences, which are most of the work and of the bytes.
fn brief_to_wire(view: &dyn KvRead, summary: Summary) -> Result<wire::Domain, KvError> {
    let mut domain = wire::Domain {
        name: summary.name.own_name().to_string(),
        state: Some(brief_state_to_wire(&summary.state)),
        primary: summary.primary,
        reference: summary.reference,
        plan: summary.plan,
        extra_steps: summary.extra_steps,
        policy: Some(summary.policy),
        own: Some(summary.own),
        source: summary.source.map(source::to_wire),
        suspended_since_ms: summary.suspended.map_or(0, |since| since.0),
        created_at_ms: summary.created_at.0,
        stored_messages: summary.open.messages,
        stored_bytes: summary.open.bytes,
        now_ms: now().0,
        ..wire::Domain::default()
    };
    let record = match summary.stage {
        Stage::Proven(record) => record,
        Stage::Ordered(proof) => {
            let by_mx = domain.primary == BY_MX;
            domain.route = Some(route::to_wire(&Route {
                by_mx,
                ..Route::default()
            }));
            domain.proof = Some(setup::record(proof));
            return Ok(domain);
        }
    };
    let name = &record.name;
    let used = query::quota_used(view, &record.name)?;
    let mx_server = query::domain_server(view, &record)?.filter(|_| domain.primary == BY_MX);
    Ok(wire::Domain {
        mx_server: mx_server
            .map(|it| primary_text(&it.primary))
            .unwrap_or_default(),
        shortened: Shortened::running(view, name, now())?
            .as_ref()
            .map(shortened_to_wire),
        lost_names: query::loss(view, name)?.map_or(0, |loss| loss.names),
        queued_messages: Some(query::pending(view, name)?),
        has_recipients: Some(!query::recipients(view, name, None, 1)?.is_empty()),
        quota_used_messages: used.messages,
        quota_used_bytes: used.bytes,
        refused_messages: query::refused(view, name, REFUSED_MAX)?.len() as u64,
        route: Some(route::to_wire(&query::route(view, name)?)),
        paused_until_ms: query::policy(view, name)?
            .pause()
            .map_or(0, |it| it.until.0),
        pickup_acl: Some(pickup_acl_to_wire(&query::pickup_acl(view, name)?)),
        ..domain
    })
}

pub(super) fn shortened_to_wire(shortened: &Shortened) -> wire::Shortened {
    let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    wire::Shortened {
        messages: shortened.messages,
        domains: shortened.domains,
        in_grace: shortened.in_grace,
        ending: shortened.ending,
        lifetime_ms: ms(shortened.lifetime),
        lifetime_before_ms: shortened.before.map_or(0, ms),
        first_expires_ms: shortened.first.unwrap_or_else(now).0,
        grace_until_ms: shortened.grace_until.map_or(0, |until| until.0),
        says: shortened
            .sentences()
            .iter()
            .map(ToString::to_string)
            .collect(),
    }
}

fn pickup_acl_to_wire(pickup_acl: &PickupAcl) -> holdfast_proto::ledger::PickupAcl {
    match pickup_acl {
        PickupAcl::Anybody => holdfast_proto::ledger::PickupAcl {
            anybody: true,
            networks: Vec::new(),
        },
        PickupAcl::Networks(networks) => holdfast_proto::ledger::PickupAcl {
            anybody: false,
            networks: networks.iter().map(ToString::to_string).collect(),
        },
    }
}

pub(super) async fn get(cluster: &Cluster, name: &str) -> Result<wire::Domain, Error> {
    let summary = report::summary(cluster, name).await?;
    // This can take long: during the grace after a shortened queue lifetime, it reads the domain's whole queue.
    let read = cluster.read_long(|view| to_wire(view, summary));
    Ok(read.await?)
}

pub(super) async fn set(
    call: &Call,
    request: wire::DomainSetRequest,
    route: wire::RouteSetRequest,
) -> Result<wire::Domain, Error> {
    let cluster = call.cluster()?;
    let change = Change {
        name: request.name.clone(),
        primary: request.primary.clone(),
        route: route::change(&route)?,
        policy: request.policy.unwrap_or_default(),
        plan: request.plan.clone(),
        extra_steps: request.extra_steps,
        follow_plan: request.follow_plan,
        must_be_new: request.must_be_new,
        must_exist: request.must_exist,
        expire_now: request.expire_now,
        dry_run: request.dry_run,
    };
    let look_up = request
        .look_up_primary
        .then(|| check::primary_warning(&cluster, &change));
    let filter_warning = if change.policy.filter() == Filter::Off {
        None
    } else {
        readiness::filter_warning(&cluster).await
    };
    // Both ask the DNS, so a silent name server costs its time once.
    let (changed, primary_warning) =
        tokio::join!(change::set(&cluster, &call.person, change), async {
            look_up?.await
        });
    let changed = changed?;
    if !request.primary.is_empty() && !request.dry_run {
        moved::dismiss(&cluster, parse(&cluster, &request.name)?).await?;
    }
    let warnings = [primary_warning, filter_warning];
    Ok(match changed {
        Changed::Order(order) => {
            let (view, terms) = (cluster.view(), &order.terms);
            let overrides = plans::overrides(&view, &terms.plan, terms.extra_steps, &terms.policy)?;
            let overrides =
                overrides.filter(|_| request.plan.is_some() || request.extra_steps.is_some());
            wire::Domain {
                consequences: Vec::from_iter(
                    overrides.map(|it| with_follow_plan(&it, &order.name)),
                ),
                ..to_wire(&view, Summary::of_order(&view, &order)?)?
            }
        }
        Changed::Domain {
            name,
            primary,
            shortened,
            consequences,
        } => wire::Domain {
            consequences,
            name,
            primary,
            shortened: shortened.as_ref().map(shortened_to_wire),
            warning: Vec::from_iter(warnings.into_iter().flatten()).join("; "),
            ..wire::Domain::default()
        },
    })
}

pub(super) async fn remove(
    call: &Call,
    request: wire::DomainName,
) -> Result<wire::DomainRemoveReply, Error> {
    let cluster = call.cluster()?;
    let (name, dry_run) = (&request.name, request.dry_run);
    Ok(wire::DomainRemoveReply {
        is_order: query::order(&cluster.view(), &parse(&cluster, name)?)?.is_some(),
        finished_messages: retired::purge_or_remove(&cluster, &call.person, name, dry_run).await?,
        is_in_zone: dry_run && check::names_a_node(&cluster, &parse(&cluster, name)?).await?,
    })
}

pub(super) fn networks(texts: &[String]) -> Result<Vec<Network>, Error> {
    let parse = |text: &String| {
        Network::parse(text).map_err(|why| Error::wrong(format!("{text:?}: {why}")))
    };
    texts.iter().map(parse).collect()
}

/// Sets the clients that may ask for a domain's queued mail.
pub(super) async fn set_pickup_acl(
    call: &Call,
    request: wire::PickupAclSetRequest,
) -> Result<wire::Empty, Error> {
    let domain = parse(&call.cluster()?, &request.domain)?;
    if request.networks.len() > NETWORKS_MAX {
        return Err(Error::wrong(format!(
            "at most {NETWORKS_MAX} networks may ask for one domain"
        )));
    }
    let pickup_acl = if request.anybody {
        PickupAcl::Anybody
    } else {
        PickupAcl::Networks(networks(&request.networks)?)
    };
    call.propose(Command::SetPickupAcl { domain, pickup_acl })
        .await?;
    Ok(wire::Empty {})
}

pub(super) async fn restart_probation(
    call: &Call,
    request: &wire::DomainName,
) -> Result<wire::Domain, Error> {
    let cluster = call.cluster()?;
    let domain = current_record(&cluster, &request.name).await?.name;
    let policy = query::policy(&cluster.view(), &domain)?;
    if policy.probation == Probation::For(Duration::ZERO) {
        let why = "the domain has no probation, so every refusal counts";
        let fix = format!("holdfast domain set {domain} --probation 10m");
        return Err(Error::conflict(why).operator_fix(fix));
    }
    if !request.dry_run {
        call.propose(Command::RestartProbation { domain }).await?;
    }
    get(&cluster, &request.name).await
}

pub(super) async fn pause(
    call: &Call,
    request: wire::DomainPauseRequest,
) -> Result<wire::Domain, Error> {
    let cluster = call.cluster()?;
    let domain = current_record(&cluster, &request.name).await?.name;
    let act = DomainActor::new(&cluster, &call.person, &domain);
    match request.for_ms {
        Some(ms) => act.pause(Duration::from_millis(ms)).await?,
        None => act.end_pause().await?,
    }
    get(&cluster, &request.name).await
}

pub(super) async fn cancel_server_change(
    call: &Call,
    request: wire::DomainName,
) -> Result<wire::Domain, Error> {
    if request.dry_run {
        return Err(Error::wrong("this call has no dry run"));
    }
    let cluster = call.cluster()?;
    let domain = current_record(&cluster, &request.name).await?.name;
    let act = DomainActor::new(&cluster, &call.person, &domain);
    act.cancel_server_change().await?;
    get(&cluster, &request.name).await
}

pub(super) async fn remove_issuer(
    call: &Call,
    request: wire::DomainName,
) -> Result<wire::Domain, Error> {
    if request.dry_run {
        return Err(Error::wrong("this call has no dry run"));
    }
    let cluster = call.cluster()?;
    let domain = current_record(&cluster, &request.name).await?.name;
    issuer::remove_as_operator(&cluster, &call.person, &domain).await?;
    get(&cluster, &request.name).await
}

pub(super) async fn keep_private_addresses(
    call: &Call,
    request: wire::DomainName,
) -> Result<wire::Domain, Error> {
    if request.dry_run {
        return Err(Error::wrong("this call has no dry run"));
    }
    let cluster = call.cluster()?;
    let domain = current_record(&cluster, &request.name).await?.name;
    holdfast_operations::people::waiting::keep_as_operator(&cluster, &call.person, &domain).await?;
    get(&cluster, &request.name).await
}

pub(super) async fn erase(
    call: &Call,
    request: wire::DomainName,
) -> Result<wire::DomainEraseReply, Error> {
    let cluster = call.cluster()?;
    let found = erasure::erase(&cluster, &call.person, &request.name, request.dry_run).await?;
    let node = |(name, is_wiped)| wire::domain_erase_reply::Node { name, is_wiped };
    Ok(wire::DomainEraseReply {
        is_order: found.is_order,
        is_protected: found.is_protected,
        accounts: found.accounts,
        open_messages: found.open.messages,
        open_bytes: found.open.bytes,
        finished_messages: found.finished_messages,
        began_at_ms: found.began_at.map_or(0, |at| at.0),
        ended_at_ms: found.ended_at.map_or(0, |at| at.0),
        nodes: found.nodes.into_iter().map(node).collect(),
        is_complete: found.is_complete,
    })
}

/// With a filter, the list includes domains that are ordered but not yet proven.
pub(super) fn in_pages(
    call: &Call,
    filter: Option<wire::DomainFilter>,
) -> Result<ResultStream<wire::DomainList>, Error> {
    let cluster = call.cluster()?;
    let has_orders = filter.is_some();
    let wire::DomainFilter {
        state,
        plan,
        brief,
        primary,
    } = filter.unwrap_or_default();
    let listing = Listing {
        reference: None,
        state,
        plan,
        primary: primary.as_deref().map(PrimarySelector::parse).transpose()?,
        has_orders,
        after: None,
    };
    listing.check(&cluster.view())?;
    let page = |domains| wire::DomainList { domains };
    let row = if brief { brief_to_wire } else { to_wire };
    Ok(pages::send(reader(cluster, listing, row), page))
}

fn reader(
    cluster: Cluster,
    mut listing: Listing,
    row: fn(&dyn KvRead, Summary) -> Result<wire::Domain, KvError>,
) -> impl FnMut() -> Result<Vec<wire::Domain>, Error> {
    move || {
        // Each page has its own view, so that a slow reader keeps no old state alive.
        let view = cluster.view();
        let view = ReadAhead::new(&view);
        let page = listing.next(&view, &cluster.service())?.into_iter();
        page.map(|summary| Ok(row(&view, summary)?)).collect()
    }
}

pub(super) fn outages(cluster: &Cluster, name: &str) -> Result<wire::OutageList, Error> {
    let all = report::outages(cluster, name)?;
    let outages = all.into_iter().map(|outage| wire::Outage {
        since_ms: outage.since.0,
        until_ms: outage.until.map_or(0, |until| until.0),
        down_ms: outage.downtime(now()).as_millis() as u64,
        returns: outage.returns,
        messages: outage.messages(),
        delivered: outage.delivered,
        bounced: outage.bounced,
        dropped: outage.dropped,
        waiting: outage.waiting,
        why: outage.why,
    });
    Ok(wire::OutageList {
        outages: outages.collect(),
    })
}
