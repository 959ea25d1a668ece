//! `holdfast access`: grants, revokes and lists the client certificates of remote operators.

pub(crate) mod authentication;
pub(crate) mod operator_tokens;
pub(crate) mod roles;

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_ledger::{Command, PERSON_NAME_BYTES_MAX, Role, is_person_name, query};
use holdfast_net::authority::{self, Authority};
use holdfast_operations::Error;

use super::Call;

const VALIDITY_DEFAULT: Duration = Duration::from_secs(90 * 86_400);

const VALIDITY_MAX: Duration = Duration::from_secs(366 * 86_400);

pub(super) async fn grant(
    call: &Call,
    request: wire::GrantRequest,
) -> Result<wire::GrantReply, Error> {
    let cluster = call.cluster()?;
    let name = request.name;
    if !is_person_name(&name) {
        return Err(Error::wrong(format!(
            "`{name}` is not a valid name: use at most {PERSON_NAME_BYTES_MAX} lower-case letters, digits and hyphens, a \
             letter first"
        )));
    }
    let role = Role::parse(&request.role)
        .ok_or_else(|| Error::wrong("a role is viewer, operator or admin"))?;
    let valid = match request.valid_seconds {
        0 => VALIDITY_DEFAULT,
        seconds => Duration::from_secs(seconds),
    };
    if valid > VALIDITY_MAX {
        return Err(Error::wrong("an identity is valid for a year at most"));
    }
    let view = cluster.view();
    let known = query::cluster(&view)?;
    let known = known.ok_or_else(|| Error::unavailable("this node is still catching up"))?;
    let replaced = query::granted(&view, &name)?.is_some();
    // During a rotation, the new authority signs as soon as all nodes trust it.
    let signer = match query::rotation(&view)? {
        Some(rotation) if rotation.not_trusting.is_empty() => Authority {
            certificate: rotation.certificate,
            key: rotation.key,
        },
        _ => Authority {
            certificate: known.ca_certificate,
            key: known.ca_key,
        },
    };
    let unfit = |e: authority::AuthorityError| Error::wrong(e.to_string());
    let certificate = signer
        .sign_person(&request.certificate_request, &name, known.id, valid)
        .map_err(unfit)?;
    let expires_at = holdfast_cluster::now().plus(valid);
    let command = Command::Grant {
        name,
        role,
        certificate: authority::digest(&certificate),
        authority: authority::fingerprint(&signer.certificate).map_err(unfit)?,
        expires_at,
    };
    call.propose(command).await?;
    Ok(wire::GrantReply {
        certificate: certificate.into(),
        ca_certificate: signer.certificate.into(),
        expires_at_ms: expires_at.0,
        replaced,
    })
}

pub(super) async fn revoke(
    call: &Call,
    request: wire::RevokeRequest,
) -> Result<wire::Empty, Error> {
    let view = call.cluster()?.view();
    if query::granted(&view, &request.name)?.is_none() {
        return Err(holdfast_ledger::Refusal::NotGranted.into());
    }
    if !request.dry_run {
        let name = request.name;
        call.propose(Command::Revoke { name }).await?;
    }
    Ok(wire::Empty {})
}

pub(super) fn list(call: &Call) -> Result<wire::AccessList, Error> {
    let view = call.cluster()?.view();
    let rotation = query::rotation(&view)?;
    let known = query::cluster(&view)?;
    let newest = match (&rotation, &known) {
        (Some(rotation), _) => Some(rotation.authority),
        (None, Some(known)) => authority::fingerprint(&known.ca_certificate).ok(),
        (None, None) => None,
    };
    let list = query::all_granted(&view)?;
    Ok(wire::AccessList {
        list: list
            .into_iter()
            .map(|granted| wire::Access {
                name: granted.name,
                role: granted.role.to_string(),
                granted_at_ms: granted.granted_at.0,
                expires_at_ms: granted.expires_at.0,
                old_authority: Some(granted.authority) != newest,
            })
            .collect(),
    })
}
