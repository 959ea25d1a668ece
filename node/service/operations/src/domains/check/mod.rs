//! Checks what the DNS says about a domain, and whether the domain's primary answers, from this node.

mod all_nodes;
pub(crate) mod certificates;
mod new_primary;
pub(crate) mod node_locator;
pub(crate) mod relay_denial;
pub mod zone;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use holdfast_context::Cluster;
use holdfast_ledger::{ClientInfo, KvError, Member, query};
use holdfast_mail::Domain;
use holdfast_mail::checkup::{About, Evidence, Finding, Host, Mail, Weight, hosts_wanted, judge};
use holdfast_net::dns::{Exchangers, Resolver, ascii};
use holdfast_transport::primary::dial::{NoSession, literal};
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::{Destination, Unreachable};
use holdfast_transport::primary::{health, mta_sts};

use crate::readiness::mx_hosts;
pub(crate) use new_primary::{FedZone, fed_zone, is_first_mx};
pub use new_primary::{leads_to_us, names_a_node, primary_warning};

/// How long a name server may take to answer at all.
const RESOLVER_TIME_MAX: Duration = Duration::from_secs(5);

/// Answers the requests of other nodes that check a domain.
pub fn answer_others(cluster: &Cluster) {
    all_nodes::answer_others(cluster);
    certificates::answer_others(cluster);
}

/// Looks up the domain's records, and checks the nodes' certificates by MTA-STS and DANE. Does not probe the primary.
///
/// # Errors
/// The domain's record cannot be read, or there is none.
pub(crate) async fn zone_evidence(
    cluster: &Cluster,
    resolver: &Resolver,
    domain: &Domain,
) -> Result<Evidence, String> {
    let unreadable = |error: KvError| error.to_string();
    let record = query::domain(&cluster.view(), domain).map_err(unreadable)?;
    let record = record.ok_or("the domain is not configured here yet")?;
    let route = query::route(&cluster.view(), domain).map_err(unreadable)?;
    let members = cluster.members();
    // The DNS answers with A-labels, so the nodes' names are compared in that form.
    let ours: Vec<String> = members
        .iter()
        .map(|member| ascii(&member.smtp_name))
        .collect();
    let mail = match resolver.exchangers(domain.as_str()).await {
        Ok(Exchangers::Mx(list)) => Mail::Exchangers(list),
        Ok(Exchangers::Implicit) => Mail::NoRecord,
        Ok(Exchangers::NoDomain) => Mail::NoDomain,
        Err(error) => Mail::Unknown(error.to_string()),
    };
    let me = ascii(&cluster.me().smtp_name);
    let primary = (!route.by_mx).then(|| ascii(&record.primary.host));
    let named = primary.iter().filter(|host| literal(host).is_none());
    // Every MX host is resolved, because a customer's own host name may point to a node.
    let mut names: BTreeSet<String> = ours.iter().chain(named).cloned().collect();
    names.insert(me.clone());
    if let Mail::Exchangers(list) = &mail {
        names.extend(list.iter().map(|mx| mx.host.clone()));
    }
    let looks = names.into_iter().map(|name| async move {
        let found = host(cluster, resolver, &name).await;
        (name, found)
    });
    let hosts: BTreeMap<String, Host> = join_all(looks).await.into_iter().collect();
    let policy = query::policy(&cluster.view(), domain).map_err(unreadable)?;
    let former = query::former_names(&cluster.view()).map_err(unreadable)?;
    let mut evidence = Evidence {
        domain: domain.clone(),
        is_first_mx: policy.first_mx && primary.is_some(),
        was_primary_first: query::zone_of_primary(&cluster.view(), &record)
            .map_err(unreadable)?
            .is_some(),
        primary,
        leaves: health::leaves(&policy),
        out_of_service: Vec::new(),
        former: former.iter().map(|name| ascii(name)).collect(),
        ours,
        hosts_wanted: hosts_wanted(query::mx_hosts(&cluster.view(), domain).map_err(unreadable)?),
        mail,
        hosts,
        greeted: Ok(()),
        mta_sts: mta_sts::look(resolver, domain, route.private).await,
        me,
        my_pointers: Vec::new(),
        untrusted: Vec::new(),
        unverified: Vec::new(),
    };
    certificates::check(cluster, resolver, &mut evidence).await;
    Ok(evidence)
}

/// Checks the domain's DNS and its primary from this node.
///
/// # Errors
/// The domain's record cannot be read, or there is none.
pub fn findings<'a>(
    cluster: &'a Cluster,
    resolver: &'a Resolver,
    domain: &'a Domain,
) -> BoxFuture<'a, Result<Vec<Finding>, String>> {
    Box::pin(async move {
        if !resolver.answers(RESOLVER_TIME_MAX).await {
            return Err(
                "its name servers do not answer: see dns.servers in its configuration file"
                    .to_owned(),
            );
        }
        let mut evidence = zone_evidence(cluster, resolver, domain).await?;
        let mine = evidence.hosts.get(&evidence.me);
        let mine = mine.into_iter().flat_map(|host| &host.addresses);
        for address in mine.filter(|it| !it.is_loopback()) {
            let names = resolver.pointers(*address).await;
            evidence
                .my_pointers
                .push((*address, names.map_err(|why| why.to_string())));
        }
        let destination = Destination {
            cluster: cluster.clone(),
            resolver: Arc::new(resolver.clone()),
            domain: domain.clone(),
            reversed: ReversedConnections::default(),
            relay: None,
        };
        let (reached, in_service) =
            tokio::join!(health::check_now(&destination), in_service(cluster));
        let unreadable = |error: KvError| error.to_string();
        let route = query::route(&cluster.view(), domain).map_err(unreadable)?;
        let policy = query::policy(&cluster.view(), domain).map_err(unreadable)?;
        let refusal = reached
            .as_ref()
            .ok()
            .and_then(|it| it.client_refusal.as_ref());
        let client_unknown = refusal.map(|why| client_unknown(domain, route.client_info, why));
        let is_out = |name: &&String| !in_service.iter().any(|it| ascii(&it.smtp_name) == **name);
        evidence.out_of_service = evidence.ours.iter().filter(is_out).cloned().collect();
        let is_private = matches!(
            reached,
            Err(Unreachable::NoSession(NoSession::Private { .. }))
        );
        let may_be_blocked =
            matches!(&reached, Err(Unreachable::NoSession(why)) if why.may_be_blocked_port_25());
        evidence.greeted = reached.map(|_| ()).map_err(|why| why.to_string());
        let mut found = judge(&evidence);
        let is_unreached = |it: &&mut Finding| it.is_about_primary() && it.weight == Weight::Fault;
        match found.iter_mut().find(is_unreached) {
            Some(unreached) if is_private => {
                let allow = allow_private(domain);
                unreached.fix =
                    format!("give it a public address, or have an operator run `{allow}`");
            }
            Some(unreached) if may_be_blocked => {
                unreached.fix +=
                    "; the hosting provider of our nodes may also block outgoing port 25";
            }
            _ => {}
        }
        found.extend(client_unknown);
        if policy.first_mx && route.by_mx {
            found.push(Finding::warning(
                "--first-mx has no effect, because the MX records name the primary".to_owned(),
                format!("`domain set {domain} --primary HOST`"),
            ));
        }
        found.sort();
        Ok(found)
    })
}

/// The command that lets a domain's mail go to private addresses.
fn allow_private(domain: &Domain) -> String {
    format!("holdfast domain route {domain} --private-addresses allow")
}

/// The members that answer, and that take mail.
pub fn in_service(cluster: &Cluster) -> BoxFuture<'_, Vec<Member>> {
    Box::pin(async move { cluster.note_reports(&cluster.reports().await) })
}

/// The warning for a primary that refuses XCLIENT or PROXY. Mail is still delivered, but the primary sees the node's
/// address instead of the sender's.
fn client_unknown(domain: &Domain, wanted: ClientInfo, why: &str) -> Finding {
    let needed = match wanted {
        ClientInfo::Proxy => "give the domain a primary with a port for the PROXY protocol",
        _ => "allow our nodes to use XCLIENT there (Postfix: smtpd_authorized_xclient_hosts)",
    };
    Finding::warning(
        format!("the primary does not learn which client sent a message: {why}"),
        format!("{needed}, or turn it off: `domain route {domain} --tell-client none`"),
    )
    .about(About::Primary)
}

async fn host(cluster: &Cluster, resolver: &Resolver, name: &str) -> Host {
    let (found, alias) = tokio::join!(resolver.look_up(name), resolver.alias(name));
    let found = mx_hosts::as_senders_see(cluster, name, found).await;
    let (alias_of, alias_unknown) = match alias {
        Ok(alias_of) => (alias_of, None),
        Err(why) => (None, Some(why.to_string())),
    };
    Host {
        alias_of,
        addresses: found.known,
        unknown: found.missing.or(alias_unknown),
    }
}
