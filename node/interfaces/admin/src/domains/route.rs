//! How mail goes to a domain's primary.

use holdfast_admin_proto as wire;
use holdfast_ledger::{ClientInfo, LOGIN_OCTETS_MAX, Route, RouteTls, query};
use holdfast_operations::Error;
use holdfast_operations::domains::names::{self, pinned_key};
use holdfast_operations::domains::route::{self, RouteChange};

use crate::Call;

/// Changes the settings that the request names, and returns the new route.
pub(crate) async fn set(call: &Call, request: wire::RouteSetRequest) -> Result<wire::Route, Error> {
    let cluster = call.cluster()?;
    let (domain, change) = (names::parse(&cluster, &request.domain)?, change(&request)?);
    let (old, new) = if request.dry_run {
        // The primary may be about to change too, so its port says nothing yet.
        let old = query::route(&cluster.view(), &domain)?;
        (old.clone(), change.applied_to(old)?)
    } else {
        route::set(&cluster, &call.person, &domain, change).await?
    };
    Ok(answer(&old, &new))
}

fn answer(old: &Route, new: &Route) -> wire::Route {
    wire::Route {
        changed: new != old,
        ..to_wire(new)
    }
}

/// How the admin API names the ways to tell a primary who sent a message.
const CLIENT_INFO: [(ClientInfo, &str); 3] = [
    (ClientInfo::None, "none"),
    (ClientInfo::Xclient, "xclient"),
    (ClientInfo::Proxy, "proxy"),
];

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
        let named = CLIENT_INFO.iter().find(|(_, name)| name == client);
        let Some((info, _)) = named else {
            return Err(Error::wrong(format!(
                "{client:?} is not none, xclient or proxy"
            )));
        };
        route.client_info = Some(*info);
    }
    if let Some(tls) = &request.tls {
        route.tls = Some(match tls.as_str() {
            "opportunistic" => RouteTls::Opportunistic,
            "required" => RouteTls::Required,
            "verified" => RouteTls::Verified,
            other => {
                return Err(Error::wrong(format!(
                    "{other:?} is not opportunistic, required or verified"
                )));
            }
        });
    }
    if let Some(user) = &request.user {
        let fits = |text: &str| {
            (1..=LOGIN_OCTETS_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
        };
        route.login = Some(match user.as_str() {
            "" => None,
            user if fits(user) && fits(&request.secret) => {
                Some((user.to_owned(), request.secret.clone()))
            }
            _ => {
                return Err(Error::wrong(format!(
                    "a name and a secret have 1 to {LOGIN_OCTETS_MAX} octets and no control characters"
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

/// Without the secret.
pub(crate) fn to_wire(route: &Route) -> wire::Route {
    let key = route.key.iter().flatten();
    wire::Route {
        by_mx: route.by_mx,
        lmtp: route.lmtp,
        tls: match route.tls {
            RouteTls::Opportunistic => "opportunistic",
            RouteTls::Required => "required",
            RouteTls::Verified => "verified",
        }
        .to_owned(),
        user: route
            .login
            .as_ref()
            .map(|(user, _)| user.clone())
            .unwrap_or_default(),
        private: route.private,
        key: key.map(|byte| format!("{byte:02x}")).collect(),
        direct: route.direct,
        client: CLIENT_INFO
            .iter()
            .find(|(info, _)| *info == route.client_info)
            .map(|(_, name)| (*name).to_owned())
            .unwrap_or_default(),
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
            .applied_to(Route::default())
            .unwrap();
        let private = wire::RouteSetRequest {
            private: Some(true),
            ..wire::RouteSetRequest::default()
        };
        let route = change(&private).unwrap().applied_to(route).unwrap();
        assert_eq!(route.tls, RouteTls::Verified);
        assert_eq!(route.login, Some(("us".to_owned(), "secret".to_owned())));
        let shown = to_wire(&route);
        assert!(shown.private && shown.user == "us", "{shown:?}");
    }
}
