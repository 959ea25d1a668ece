//! The certificate that is ordered for all nodes by ACME.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_cluster::now;
use holdfast_ledger::members::acme::{
    ACME_AUTHORITIES_BYTES_MAX, ACME_CONTACT_BYTES_MAX, ACME_CONTACTS_MAX, ACME_NAMES_MAX,
    ACME_URL_BYTES_MAX, AcmeChange, AcmeDirectory, AcmeNextKey,
};
use holdfast_ledger::{Command, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_net::authority;
use holdfast_net::tls::Authorities;
use holdfast_operations::acme::{self, Plan, TlsaRecords};
use holdfast_operations::{Error, is_no_rehearsal};

use super::Call;

/// The shortest time between the announcement of a key and its use: a day is a usual TTL of TLSA records.
const ANNOUNCED_MIN: Duration = Duration::from_secs(24 * 3600);

/// Sets the ACME directory, or stops the orders if the request has none. A dry run only validates the request.
pub(super) async fn set(call: &Call, request: wire::AcmeSetRequest) -> Result<wire::Empty, Error> {
    is_no_rehearsal(&call.cluster()?)?;
    let view = call.cluster()?.view();
    let change = match request.directory {
        Some(directory) => {
            // An operator repeats the command to order at once, which must not cost the certificate a name.
            let mx_names = if request.mx_names.is_empty() {
                let known = query::acme(&view)?;
                known.map(|it| it.directory.mx_names).unwrap_or_default()
            } else {
                mx_names_from(&request.mx_names)?
            };
            AcmeChange::Use(directory_from(directory, mx_names)?)
        }
        None => {
            if query::acme(&view)?.is_none() {
                return Err(holdfast_ledger::Refusal::NoAcme.into());
            }
            AcmeChange::Stop
        }
    };
    drop(view);
    if !request.dry_run {
        call.propose(Command::Acme { change }).await?;
    }
    Ok(wire::Empty {})
}

/// The names in A-labels and lower case, sorted. The word `none` stands for an empty list.
fn mx_names_from(asked: &[String]) -> Result<Vec<String>, Error> {
    let parse = |text: &String| {
        let name = Domain::parse(text).ok().filter(|it| !it.is_literal());
        let is_host = |name: &String| name.contains('.') && name.parse::<IpAddr>().is_err();
        name.map(|it| it.to_string())
            .filter(is_host)
            .ok_or_else(|| {
                Error::wrong(format!(
                    "`{text}` is not a host name, such as backup.example.org"
                ))
            })
    };
    let names = asked.iter().filter(|it| *it != "none").map(parse);
    let names = names.collect::<Result<BTreeSet<_>, _>>()?;
    if names.len() > ACME_NAMES_MAX {
        return Err(Error::wrong(format!(
            "a certificate has at most {ACME_NAMES_MAX} names"
        )));
    }
    Ok(Vec::from_iter(names))
}

fn directory_from(
    asked: wire::AcmeDirectory,
    mx_names: Vec<String>,
) -> Result<AcmeDirectory, Error> {
    let wrong = |why: String| Err(Error::wrong(why));
    if !asked.url.starts_with("https://") || asked.url.len() > ACME_URL_BYTES_MAX {
        return wrong(format!(
            "`{}` is not a directory: use an https:// URL of at most {ACME_URL_BYTES_MAX} characters",
            asked.url
        ));
    }
    if asked.contacts.len() > ACME_CONTACTS_MAX {
        return wrong(format!(
            "an account has at most {ACME_CONTACTS_MAX} contacts"
        ));
    }
    for contact in &asked.contacts {
        let is_contact = contact.starts_with("mailto:") && contact.contains('@');
        if !is_contact || contact.len() > ACME_CONTACT_BYTES_MAX {
            return wrong(format!(
                "`{contact}` is not a contact, such as mailto:ops@example.org"
            ));
        }
    }
    if asked.authorities.len() > ACME_AUTHORITIES_BYTES_MAX {
        return wrong(format!(
            "the authorities to trust have more than {ACME_AUTHORITIES_BYTES_MAX} bytes"
        ));
    }
    if !asked.authorities.is_empty()
        && let Err(error) = Authorities::parse(&asked.authorities)
    {
        return wrong(format!("the authorities to trust cannot be read: {error}"));
    }
    Ok(AcmeDirectory {
        url: asked.url,
        contacts: asked.contacts,
        authorities: asked.authorities,
        mx_names,
    })
}

/// Schedules a rollover of the certificate's private key, and returns the TLSA records to publish before it.
pub(super) async fn new_key(
    call: &Call,
    request: &wire::AcmeNewKeyRequest,
) -> Result<wire::AcmeNextKey, Error> {
    let after = Duration::from_millis(request.after_ms);
    if after < ANNOUNCED_MIN {
        return Err(Error::wrong(format!(
            "a new key is announced at least {} h before it is used, because resolvers keep the old TLSA records for \
             so long",
            ANNOUNCED_MIN.as_secs() / 3600
        )));
    }
    let cluster = call.cluster()?;
    if query::acme(&cluster.view())?.is_none() {
        return Err(holdfast_ledger::Refusal::NoAcme.into());
    }
    let use_at = now().plus(after);
    if request.dry_run {
        return Ok(wire::AcmeNextKey {
            use_at_ms: use_at.0,
            tlsa: Vec::new(),
        });
    }
    let key = authority::server_key().map_err(Error::broken)?;
    let change = AcmeChange::NextKey(AcmeNextKey { key, use_at });
    call.propose(Command::Acme { change }).await?;
    // If a key was announced before, the ledger keeps that one. So read back which key counts.
    let announced = show(call)?.next_key;
    announced
        .ok_or_else(|| Error::unavailable("this node does not have the new key yet; try again"))
}

pub(super) fn show(call: &Call) -> Result<wire::AcmeReply, Error> {
    let view = call.cluster()?.view();
    let Some(plan) = Plan::read(&view, now())? else {
        return Ok(wire::AcmeReply::default());
    };
    let due_at = plan.due_at();
    let tlsa = TlsaRecords::read(&view, &plan.mx_hosts())?;
    let certificate = plan.ordered.map(|(issued, at)| wire::AcmeCertificate {
        ends_at_ms: acme::ends_at(&issued).map_or(0, |ends| ends.0),
        directory: issued.directory,
        names: issued.names,
        issued_at_ms: at.0,
    });
    let time = |at: Option<Timestamp>| at.map_or(0, |at| at.0);
    let directory = plan.acme.directory;
    Ok(wire::AcmeReply {
        directory: Some(wire::AcmeDirectory {
            url: directory.url,
            contacts: directory.contacts,
            authorities: directory.authorities,
        }),
        has_account: plan.acme.credentials.is_some(),
        names: plan.names,
        certificate,
        tries: plan.acme.tries,
        tried_at_ms: time(plan.acme.tried_at),
        why: plan.acme.why,
        due_at_ms: due_at.0,
        portal_names: plan.acme.portal_names,
        mx_names: directory.mx_names,
        left_out: plan.acme.left_out.map(|it| it.why).unwrap_or_default(),
        tlsa: tlsa.now,
        next_key: tlsa.next.map(|(use_at, tlsa)| wire::AcmeNextKey {
            use_at_ms: use_at.0,
            tlsa,
        }),
    })
}
