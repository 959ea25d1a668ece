//! How mail goes to a domain's primary: `holdfast domain route`, and the same options of `domain set`.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use holdfast_admin_proto::{Route as Shown, RouteSetRequest};
use holdfast_operations::domains::consequences::login_ends;
use holdfast_operations::domains::explain::BY_MX;
use serde_json::{Value, json};

use crate::cli::values::word;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(crate) struct Route {
    /// Deliver to the configured `primary`, or to the hosts that the domain's `mx` records name before ours
    #[arg(long, value_enum, value_name = "WHERE")]
    pub(crate) to: Option<To>,
    /// The protocol that the primary speaks
    #[arg(long, value_enum)]
    pub(crate) protocol: Option<Protocol>,
    /// `auto` obeys the domain's MTA-STS and DANE if the primary is one of its MX hosts, and is otherwise like
    /// `opportunistic`, which uses TLS if the primary offers it. `required` sends no mail without TLS. `verified` also
    /// needs a certificate that is valid for the host's name [unless set: auto]
    #[arg(long, value_enum, value_name = "WHEN")]
    pub(crate) tls: Option<Tls>,
    /// Log in at the primary with this name, until the primary changes; without --tls, this implies `verified`
    #[arg(long, value_name = "USER", requires = "secret_file")]
    pub(crate) login: Option<String>,
    /// The file whose only line is the login's secret; `-` reads standard input
    #[arg(long, value_name = "FILE", requires = "login")]
    pub(crate) secret_file: Option<PathBuf>,
    /// Do not log in
    #[arg(long, conflicts_with = "login")]
    pub(crate) no_login: bool,
    /// Deliver only to a server with this public key: the SHA-256 of its SubjectPublicKeyInfo
    #[arg(long, value_name = "HEX")]
    pub(crate) pin: Option<String>,
    /// Accept any key
    #[arg(long, conflicts_with = "pin")]
    pub(crate) no_pin: bool,
    /// How to handle mail for subdomains, such as user@pc.example.org: `direct` queues it, and delivers it to that
    /// host; `refuse` rejects it
    #[arg(long, value_enum, value_name = "HOW")]
    pub(crate) hosts: Option<Hosts>,
    /// Tell the primary which client sent a message, so that it can check the sender itself: by Postfix's
    /// XCLIENT command, by the PROXY protocol (version 2), or not; `auto` uses XCLIENT if the primary offers it
    /// [unless set: auto]
    #[arg(long, value_enum, value_name = "HOW")]
    pub(crate) tell_client: Option<TellClient>,
    /// Present the cluster's certificate if the primary asks for one; one from a public authority may no longer
    /// identify a client [unless set: no]
    #[arg(long, value_enum, value_name = "WHETHER")]
    pub(crate) client_certificate: Option<YesNo>,
    /// Whether a host name may resolve to a private or loopback address; one that is configured as an address may
    /// always be used
    #[arg(long, value_enum, value_name = "WHETHER")]
    pub(crate) private_addresses: Option<Permission>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum To {
    Primary,
    Mx,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Protocol {
    Smtp,
    Lmtp,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Tls {
    Auto,
    Opportunistic,
    Required,
    Verified,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Hosts {
    Direct,
    #[value(alias = "reject")]
    Refuse,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum TellClient {
    Auto,
    None,
    Xclient,
    Proxy,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum YesNo {
    Yes,
    No,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Permission {
    Allow,
    Refuse,
}

/// Applies the given options, and prints the resulting route.
pub(crate) async fn run(
    client: &mut Client,
    name: &str,
    asked: &Route,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("the route of {name} was not changed");
    let request = request(name, asked, &failed)?;
    let mut old_user = String::new();
    if asked.to.is_some() && !asked.no_login {
        let before = client::answer(&failed, client.domain_get(client::by_name(name))).await?;
        old_user = before.route.unwrap_or_default().user;
    }
    let route = client::answer(&failed, client.route_set(request)).await?;
    let mut value = as_json(&route);
    value["name"] = name.into();
    let mut lines = lines(&route);
    if !old_user.is_empty() && route.user.is_empty() {
        lines.push(login_ends(&name, &old_user));
    }
    output.result("domain-route/v1", &value, &lines.join("\n"))
}

/// A change of the route that has passed a dry run, with the route that it would give. Nothing is changed yet.
pub(crate) struct RouteChange {
    pub(crate) request: RouteSetRequest,
    pub(crate) new: Shown,
}

impl RouteChange {
    /// `new_primary`: the one that is set together with the route. `primary`: the one that is set now.
    pub(crate) async fn ask(
        client: &mut Client,
        mut request: RouteSetRequest,
        new_primary: Option<&str>,
        primary: Option<&str>,
        failed: &str,
    ) -> Result<Self, Failure> {
        request.by_mx = new_primary
            .map(|primary| primary == BY_MX)
            .or(request.by_mx);
        let trial = RouteSetRequest {
            dry_run: true,
            ..request.clone()
        };
        let new = client::answer(failed, client.route_set(trial)).await?;
        if new.lmtp
            && new_primary
                .or(primary)
                .is_some_and(|primary| !has_port_of_lmtp(primary))
        {
            return Err(Failure::new(failed, "LMTP never uses port 25 (RFC 2033)")
                .exit(Exit::Usage)
                .fix("name the primary with its LMTP port, such as mail.example.org:24"));
        }
        Ok(Self { request, new })
    }
}

/// Whether a primary is named with another port than that of SMTP.
fn has_port_of_lmtp(primary: &str) -> bool {
    let port = primary.rsplit_once(':').map(|(_, port)| port);
    port.is_some_and(|port| port != "25" && port.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The settings that differ: key, old value and new value. `to` is left out, because it is shown as the primary.
pub(crate) fn changes(old: &Shown, new: &Shown) -> Vec<(String, String, String)> {
    let (old, new) = (as_json(old), as_json(new));
    let all = new.as_object().into_iter().flatten();
    let changed = all.filter(|(key, new)| *key != "to" && old[*key] != **new);
    changed
        .map(|(key, new)| (key.clone(), typed(&old[key]), typed(new)))
        .collect()
}

/// A value as it is written in a file.
pub(crate) fn typed(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// The only line of a file, or of standard input.
pub(crate) fn secret_in(file: &Path, failed: &str) -> Result<String, Failure> {
    let text = if file.as_os_str() == "-" {
        std::io::read_to_string(std::io::stdin())
    } else {
        fs::read_to_string(file)
    };
    let text = text.map_err(|error| {
        Failure::new(failed, format!("{}: {error}", file.display()))
            .fix("name a file with the secret as its only line, or - for standard input")
    })?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

pub(crate) fn request(name: &str, asked: &Route, failed: &str) -> Result<RouteSetRequest, Failure> {
    let secret = match &asked.secret_file {
        Some(file) => secret_in(file, failed)?,
        None => String::new(),
    };
    let or_removed = |text: &Option<String>, is_removed: bool| {
        text.clone().or_else(|| is_removed.then(String::new))
    };
    Ok(RouteSetRequest {
        domain: name.to_owned(),
        by_mx: asked.to.map(|to| to == To::Mx),
        lmtp: asked.protocol.map(|protocol| protocol == Protocol::Lmtp),
        tls: asked.tls.map(word),
        user: or_removed(&asked.login, asked.no_login),
        secret,
        private: asked
            .private_addresses
            .map(|permission| permission == Permission::Allow),
        direct: asked.hosts.map(|hosts| hosts == Hosts::Direct),
        client: asked.tell_client.map(word),
        certificate: asked
            .client_certificate
            .map(|whether| whether == YesNo::Yes),
        key: or_removed(&asked.pin, asked.no_pin),
        dry_run: false,
    })
}

/// The settings as they are typed; `null`: none.
pub(crate) fn as_json(route: &Shown) -> Value {
    json!({
        "to": if route.by_mx { "mx" } else { "primary" },
        "protocol": if route.lmtp { "lmtp" } else { "smtp" },
        "tls": route.tls,
        "login": output::non_empty(&route.user),
        "pin": output::non_empty(&route.key),
        "hosts": if route.direct { "direct" } else { "refuse" },
        "tell_client": match route.client.as_str() {
            "" => "auto",
            client => client,
        },
        "client_certificate": route.certificate,
        "private_addresses": if route.private { "allow" } else { "refuse" },
    })
}

fn lines(route: &Shown) -> Vec<String> {
    let to = if route.by_mx {
        "to the hosts that the domain's MX records name before ours"
    } else {
        "to the configured primary"
    };
    let protocol = if route.lmtp { "LMTP" } else { "SMTP" };
    let tls = match (route.tls.as_str(), route.key.as_str()) {
        ("auto", _) => "over TLS where it is offered or the domain's zone demands it".to_owned(),
        ("opportunistic", _) => "over TLS where it is offered".to_owned(),
        (_, key) if !key.is_empty() => format!("only over TLS, to the key {key}"),
        ("required", _) => "only over TLS, whatever the certificate".to_owned(),
        _ => "only over TLS, with a certificate that is valid for the host name".to_owned(),
    };
    let mut lines = vec![format!("Mail goes {to}, by {protocol}, {tls}.")];
    if !route.user.is_empty() {
        lines.push(format!("We log in there as {}.", route.user));
    }
    if route.direct {
        lines.push(
            "Mail for hosts below the domain is accepted too, and goes to the host it names."
                .to_owned(),
        );
    }
    match route.client.as_str() {
        "auto" => lines.push(
            "The primary learns which client sent a message if it offers XCLIENT.".to_owned(),
        ),
        "xclient" => {
            lines.push("The primary learns which client sent a message (XCLIENT).".to_owned())
        }
        "proxy" => lines
            .push("The primary learns which client sent a message (PROXY protocol).".to_owned()),
        _ => {}
    }
    if route.certificate {
        lines.push("The primary may ask for the cluster's certificate.".to_owned());
    }
    if route.private {
        lines.push("A host name may resolve to a private address.".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lmtp_needs_its_own_port() {
        for (primary, is_good) in [
            ("mail.a.example:24", true),
            ("[2001:db8::1]:2003", true),
            ("mail.a.example:25", false),
            ("mail.a.example", false),
            ("[2001:db8::1]", false),
            ("mx", false),
        ] {
            assert_eq!(has_port_of_lmtp(primary), is_good, "{primary}");
        }
    }
}
