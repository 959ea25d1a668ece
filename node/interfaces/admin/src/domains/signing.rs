//! A domain's keys for DKIM.

use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_mail::Domain;
use holdfast_operations::Error;
use holdfast_operations::domains::names;
use holdfast_operations::signing::{self, ShownKey};

use super::zone::finding_to_wire;
use crate::Call;

pub(crate) async fn show(call: &Call, name: &str) -> Result<wire::SigningKeys, Error> {
    let cluster = call.cluster()?;
    let domain = names::current_record(&cluster, name).await?.name;
    keys(&cluster, &domain)
}

pub(crate) async fn check(call: &Call, name: &str) -> Result<wire::SigningCheckReply, Error> {
    let cluster = call.cluster()?;
    let domain = names::current_record(&cluster, name).await?.name;
    let check = signing::check(&cluster, &domain).await?;
    let findings = check.findings.into_iter();
    Ok(wire::SigningCheckReply {
        keys: keys(&cluster, &domain)?.keys,
        verdict: check.verdict.word().to_owned(),
        passes: check.verdict.passes(),
        sentence: check.sentence.to_owned(),
        findings: findings
            .map(|it| finding_to_wire((it, Vec::new())))
            .collect(),
    })
}

pub(crate) async fn make_key(call: &Call, name: &str) -> Result<wire::SigningKeys, Error> {
    let cluster = call.cluster()?;
    let domain = names::current_record(&cluster, name).await?.name;
    signing::make_key(&cluster, &call.person, &domain).await?;
    keys(&cluster, &domain)
}

pub(crate) async fn stop(call: &Call, name: &str) -> Result<wire::SigningKeys, Error> {
    let cluster = call.cluster()?;
    let domain = names::current_record(&cluster, name).await?.name;
    signing::stop(&cluster, &call.person, &domain).await?;
    keys(&cluster, &domain)
}

fn keys(cluster: &Cluster, domain: &Domain) -> Result<wire::SigningKeys, Error> {
    let to_wire = |key: ShownKey| wire::SigningKey {
        selector: key.selector,
        state: key.state.word().to_owned(),
        record: Some(super::setup::record(key.record)),
        made_at_ms: key.made_at.0,
        signs_from_ms: key.signs_from.map_or(0, |at| at.0),
        remove_from_ms: key.remove_from.map_or(0, |at| at.0),
        sentence: key.sentence.to_string(),
    };
    let keys = signing::keys(cluster, domain)?;
    Ok(wire::SigningKeys {
        keys: keys.into_iter().map(to_wire).collect(),
    })
}
