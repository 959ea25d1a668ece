//! A domain's route: the transport settings for its primary, such as TLS, AUTH, LMTP and XCLIENT.

use holdfast_admin_proto as wire;
use holdfast_ledger::{ClientInfo, LOGIN_BYTES_MAX, Route, RouteTls, query};
use holdfast_operations::Error;
use holdfast_operations::domains::names::{self, pinned_key};
use holdfast_operations::domains::route::{self, RouteChange};
use holdfast_reports::hex;

use crate::Call;

/// Changes the settings that the request names, and returns the new route.
pub(crate) async fn set(call: &Call, request: wire::RouteSetRequest) -> Result<wire::Route, Error> {
    let cluster = call.cluster()?;
    let domain = names::parse(&cluster, &request.domain)?;
    let change = change(&request)?;
    let (old, new) = if request.dry_run {
        // A dry run does not check the route against the primary's port, because the primary may change too.
        let old = query::route(&cluster.view(), &domain)?;
        (old.clone(), change.applied_to(old, false)?)
    } else {
        route::set(&cluster, &call.person, &domain, change).await?
    };
    Ok(wire::Route {
        changed: new != old,
        ..to_wire(&new)
    })
}

const TLS: [(RouteTls, &str); 4] = [
    (RouteTls::Auto, "auto"),
    (RouteTls::Opportunistic, "opportunistic"),
    (RouteTls::Required, "required"),
    (RouteTls::Verified, "verified"),
];

const CLIENT_INFO: [(ClientInfo, &str); 4] = [
    (ClientInfo::Auto, "auto"),
    (ClientInfo::Never, "none"),
    (ClientInfo::Xclient, "xclient"),
    (ClientInfo::Proxy, "proxy"),
];

fn value_of<T: Copy>(table: [(T, &str); 4], word: &str) -> Result<T, Error> {
    let [first, second, third, fourth] = table.map(|(_, name)| name);
    let unknown = || {
        Error::wrong(format!(
            "{word:?} is not {first}, {second}, {third} or {fourth}"
        ))
    };
    let row = table.iter().find(|(_, name)| *name == word);
    Ok(row.ok_or_else(unknown)?.0)
}

fn word_of<T: PartialEq>(table: [(T, &str); 4], value: &T) -> String {
    let row = table.iter().find(|(other, _)| other == value);
    row.map_or("", |(_, name)| name).to_owned()
}

pub(crate) fn change(request: &wire::RouteSetRequest) -> Result<RouteChange, Error> {
    let mut route = RouteChange {
        by_mx: request.by_mx,
        lmtp: request.lmtp,
        direct: request.direct,
        private: request.private,
        certificate: request.certificate,
        ..RouteChange::default()
    };
    if let Some(client) = &request.client {
        route.client_info = Some(value_of(CLIENT_INFO, client)?);
    }
    if let Some(tls) = &request.tls {
        route.tls = Some(value_of(TLS, tls)?);
    }
    if let Some(user) = &request.user {
        let fits = |text: &str| {
            (1..=LOGIN_BYTES_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
        };
        route.login = Some(match user.as_str() {
            "" => None,
            user if fits(user) && fits(&request.secret) => {
                Some((user.to_owned(), request.secret.clone()))
            }
            _ => {
                return Err(Error::wrong(format!(
                    "a name and a secret have 1 to {LOGIN_BYTES_MAX} octets and no control characters"
                )));
            }
        });
    }
    if let Some(key) = &request.key {
        route.key = Some(match key.as_str() {
            "" => None,
            key => Some(pinned_key(key)?),
        });
    }
    Ok(route)
}

/// The reply leaves out the password.
pub(crate) fn to_wire(route: &Route) -> wire::Route {
    let user = route.login.as_ref().map(|(user, _)| user.clone());
    wire::Route {
        by_mx: route.by_mx,
        lmtp: route.lmtp,
        tls: word_of(TLS, &route.tls),
        user: user.unwrap_or_default(),
        private: route.private,
        key: route.key.map(|key| hex(&key)).unwrap_or_default(),
        direct: route.direct,
        client: word_of(CLIENT_INFO, &route.client_info),
        certificate: route.certificate,
        changed: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_named_is_changed() {
        let request = wire::RouteSetRequest {
            tls: Some("verified".to_owned()),
            user: Some("us".to_owned()),
            secret: "secret".to_owned(),
            ..wire::RouteSetRequest::default()
        };
        let route = change(&request)
            .unwrap()
            .applied_to(Route::default(), false)
            .unwrap();
        let private = wire::RouteSetRequest {
            private: Some(true),
            ..wire::RouteSetRequest::default()
        };
        let route = change(&private).unwrap().applied_to(route, false).unwrap();
        assert_eq!(route.tls, RouteTls::Verified);
        assert_eq!(route.login, Some(("us".to_owned(), "secret".to_owned())));
        let shown = to_wire(&route);
        assert!(shown.private && shown.user == "us", "{shown:?}");
    }
}
