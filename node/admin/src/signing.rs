//! A domain's keys for DKIM.

use holdfast_mail::Domain;
use holdfast_proto::admin as wire;
use tonic::Status;

use super::zone::finding_to_wire;
use super::{Admin, broken, caller, domains, not_proposed, refused};
use crate::cluster::Cluster;
use crate::signing::{self, Error, ShownKey};

pub(super) async fn check(admin: &Admin, name: &str) -> Result<wire::SigningCheckReply, Status> {
    let cluster = admin.cluster()?;
    let domain = domains::current_record(&cluster, name).await?.name;
    let check = signing::check(&cluster, &domain).await.map_err(status)?;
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

pub(super) async fn make_key(admin: &Admin, name: &str) -> Result<wire::SigningKeys, Status> {
    let cluster = admin.cluster()?;
    let domain = domains::current_record(&cluster, name).await?.name;
    signing::make_key(&cluster, &caller(), &domain)
        .await
        .map_err(status)?;
    keys(&cluster, &domain)
}

pub(super) async fn stop(admin: &Admin, name: &str) -> Result<wire::SigningKeys, Status> {
    let cluster = admin.cluster()?;
    let domain = domains::current_record(&cluster, name).await?.name;
    signing::stop(&cluster, &caller(), &domain)
        .await
        .map_err(status)?;
    keys(&cluster, &domain)
}

fn keys(cluster: &Cluster, domain: &Domain) -> Result<wire::SigningKeys, Status> {
    let to_wire = |key: ShownKey| wire::SigningKey {
        selector: key.selector,
        state: key.state.word().to_owned(),
        record: Some(wire::TxtRecord {
            line: key.record.to_string(),
            name: key.record.name,
            text: key.record.text,
        }),
        made_at_ms: key.made_at.0,
        signs_from_ms: key.signs_from.map_or(0, |at| at.0),
        remove_from_ms: key.remove_from.map_or(0, |at| at.0),
        sentence: key.sentence,
    };
    let keys = signing::keys(cluster, domain).map_err(broken)?;
    Ok(wire::SigningKeys {
        keys: keys.into_iter().map(to_wire).collect(),
    })
}

fn status(error: Error) -> Status {
    match error {
        Error::Refused(refusal) => refused(&refusal),
        Error::TooOften(why) => Status::failed_precondition(why),
        Error::Busy(_) => Status::unavailable(format!("{error}; nothing was changed, try again")),
        Error::NoKey => Status::internal(error.to_string()),
        Error::Propose(error) => not_proposed(error),
        Error::Unreadable(error) => broken(error),
    }
}
