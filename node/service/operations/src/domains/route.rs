//! Changes how mail goes to a domain's primary. Every person's change of a primary or a route is planned here.
//!
//! A route has the login and the rule for TLS of one server. So if primary and route change, they do in one entry of
//! the log, and no node ever has one without the other.

use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::{
    ClientInfo, Command, KvRead, Primary, Refusal, Route, RouteTls, level, query,
};
use holdfast_mail::Domain;
use holdfast_smtp::PORT;
use tokio::time::{Instant, sleep};

use crate::{Error, Fix, Person};

/// How long a change waits for this node to have the newest state. It is longer than an election.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(10);
const CATCH_UP_POLL: Duration = Duration::from_millis(100);

/// A change of a [`Route`]. A field that is `None` keeps its value.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RouteChange {
    pub by_mx: Option<bool>,
    pub lmtp: Option<bool>,
    pub tls: Option<RouteTls>,
    pub login: Option<Option<(String, String)>>,
    pub private: Option<bool>,
    pub key: Option<Option<[u8; 32]>>,
    pub client_info: Option<ClientInfo>,
    pub certificate: Option<bool>,
    pub direct: Option<bool>,
}

impl RouteChange {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// `has_new_host`: the primary changes to another host together with the route.
    ///
    /// # Errors
    /// The settings contradict each other.
    pub fn applied_to(self, old: Route, has_new_host: bool) -> Result<Route, Refusal> {
        let by_mx = self.by_mx.unwrap_or(old.by_mx);
        // A secret belongs to the host for which it was given.
        let kept_login = old.login.filter(|_| !has_new_host && by_mx == old.by_mx);
        let has_pin = self.key.unwrap_or(old.key).is_some();
        let tls = match (self.tls, &self.login) {
            (Some(tls), _) => tls,
            // A pinned key identifies the server, whoever has signed its certificate.
            (None, Some(Some(_))) if has_pin && old.tls != RouteTls::Verified => RouteTls::Required,
            // A new login keeps `required` only at the server for which that was chosen. Otherwise it implies
            // `verified`.
            (None, Some(Some(_))) if old.tls.is_optional() || has_new_host => RouteTls::Verified,
            (None, _) => old.tls,
        };
        let new = Route {
            by_mx,
            lmtp: self.lmtp.unwrap_or(old.lmtp),
            tls,
            login: self.login.unwrap_or(kept_login),
            private: self.private.unwrap_or(old.private),
            key: self.key.unwrap_or(old.key),
            client_info: self.client_info.unwrap_or(old.client_info),
            certificate: self.certificate.unwrap_or(old.certificate),
            direct: self.direct.unwrap_or(old.direct),
        };
        new.is_sound().then_some(new).ok_or(Refusal::UnsoundRoute)
    }
}

/// Changes the route only. Returns the route before and after.
pub async fn set(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    change: RouteChange,
) -> Result<(Route, Route), Error> {
    let plan = Plan {
        domain,
        primary: None,
        route: change,
        must_be_new: false,
        must_exist: true,
    };
    let Planned { old, new, commands } = plan.make(cluster, false).await?;
    if !commands.is_empty() {
        person.propose_together(cluster, commands).await?;
    }
    Ok((old, new))
}

/// Waits for the newest state. A command replaces the whole route, so one that is made from a stale state would bring
/// back the login of a former server. And the settings of a new domain would change one that exists already.
async fn catch_up(cluster: &Cluster) -> Result<(), Error> {
    let until = Instant::now() + CATCH_UP_TIME_MAX;
    while !cluster.read_barrier().await {
        if Instant::now() >= until {
            let why = "this node cannot make sure that it knows the newest settings";
            return Err(Error::unavailable(why).with(Fix::TryAgain));
        }
        sleep(CATCH_UP_POLL).await;
    }
    Ok(())
}

/// A change of the primary, of the route, or of both.
pub(super) struct Plan<'a> {
    pub(super) domain: &'a Domain,
    /// The new primary, and whether it is found by MX records. That flag overrides `route.by_mx`.
    pub(super) primary: Option<(Primary, bool)>,
    pub(super) route: RouteChange,
    pub(super) must_be_new: bool,
    pub(super) must_exist: bool,
}

pub(super) struct Planned {
    old: Route,
    pub(super) new: Route,
    /// The caller must propose these commands in one log entry.
    pub(super) commands: Vec<Command>,
}

impl Plan<'_> {
    /// Plans against the newest state. A dry run takes the state that this node has.
    pub(super) async fn make(self, cluster: &Cluster, dry_run: bool) -> Result<Planned, Error> {
        if !dry_run && (self.primary.is_some() || !self.route.is_empty()) {
            catch_up(cluster).await?;
        }
        self.against(&cluster.view())
    }

    fn against(mut self, view: &dyn KvRead) -> Result<Planned, Error> {
        let domain = self.domain;
        let record = query::domain(view, domain)?;
        let old = query::route(view, domain)?;
        let port = match (&self.primary, &record) {
            (Some((primary, by_mx)), _) => {
                self.route.by_mx = Some(*by_mx);
                primary.port
            }
            (None, Some(record)) => record.primary.port,
            (None, None) => return Err(Refusal::UnknownDomain.into()),
        };
        // The ledger checks this too, but a dry run does not reach the ledger.
        if self.primary.is_some() && query::is_erasing(view, domain)? {
            return Err(Refusal::Erasing.into());
        }
        if self.must_be_new && record.is_some() {
            return Err(Refusal::DomainExists.into());
        }
        let has_route_change = !self.route.is_empty();
        if query::level(view)? < level::EXPLICIT_CHOICES {
            // Nodes of level 10 store these two choices as the defaults.
            if let Some(tls @ RouteTls::Opportunistic) = &mut self.route.tls {
                *tls = RouteTls::Auto;
            }
            if let Some(how @ ClientInfo::Never) = &mut self.route.client_info {
                *how = ClientInfo::Auto;
            }
        }
        let hosts = self.primary.as_ref().zip(record.as_ref());
        let has_new_host = hosts.is_some_and(|((new, by_mx), old)| {
            !by_mx && !new.host.eq_ignore_ascii_case(&old.primary.host)
        });
        let route = self.route.applied_to(old.clone(), has_new_host)?;
        // RFC 2033 section 5: LMTP "MUST NOT be used on TCP port 25".
        if has_route_change && route.lmtp && port == PORT {
            return Err(Error::wrong(format!(
                "{port} is the port of SMTP, and LMTP never goes there (RFC 2033); name the primary's LMTP port"
            )));
        }
        let set_route = (route != old).then(|| Command::SetRoute {
            domain: domain.clone(),
            route: route.clone(),
        });
        let commands = match self.primary {
            None => Vec::from_iter(set_route),
            Some((primary, _)) if set_route.is_some() => {
                vec![Command::SetPrimary {
                    domain: domain.clone(),
                    primary,
                    route: route.clone(),
                    must_be_new: self.must_be_new,
                    must_exist: self.must_exist,
                }]
            }
            Some((primary, _)) => {
                vec![Command::SetDomain {
                    domain: domain.clone(),
                    primary,
                    must_be_new: self.must_be_new,
                    must_exist: self.must_exist,
                }]
            }
        };
        Ok(Planned {
            old,
            new: route,
            commands,
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain};

    use super::*;

    /// `a.example` has a login for its old server.
    fn state() -> TestState {
        let mut state = TestState::at_level(level::NEWEST);
        state.add("a.example");
        let route = Route {
            tls: RouteTls::Required,
            login: Some(("us".to_owned(), "secret".to_owned())),
            ..Route::default()
        };
        let domain = domain("a.example");
        state.enter(Command::SetRoute { domain, route });
        state
    }

    fn plan(state: &TestState, port: u16, route: RouteChange) -> Result<Planned, Error> {
        let host = "new.example".to_owned();
        let plan = Plan {
            domain: &domain("a.example"),
            primary: Some((Primary { host, port }, false)),
            route,
            must_be_new: false,
            must_exist: true,
        };
        plan.against(&state.kv)
    }

    #[test]
    fn primary_and_route_are_planned_together_in_one_command() {
        let no_login = RouteChange {
            login: Some(None),
            ..RouteChange::default()
        };
        let planned = plan(&state(), 25, no_login).unwrap();
        assert_eq!(format!("{:?}", planned.commands), "[<set_primary>]");
        assert_eq!(format!("{:?}", planned.new), "host, smtp, tls required");
    }

    #[test]
    fn a_login_ends_with_its_host_and_a_new_one_needs_a_verified_server() {
        let state = state();
        assert_eq!(
            plan(&state, 25, RouteChange::default()).unwrap().new.login,
            None
        );
        let old = query::route(&state.kv, &domain("a.example")).unwrap();
        let kept = |change: RouteChange| {
            change
                .applied_to(old.clone(), false)
                .unwrap()
                .login
                .is_some()
        };
        assert!(kept(RouteChange::default()));
        assert!(!kept(RouteChange {
            by_mx: Some(true),
            ..RouteChange::default()
        }));

        let login = RouteChange {
            login: Some(old.login.clone()),
            ..RouteChange::default()
        };
        let pinned = RouteChange {
            key: Some(Some([1; 32])),
            ..login.clone()
        };
        for (change, before, has_new_host, tls) in [
            (&login, Route::default(), false, RouteTls::Verified),
            (&login, old.clone(), true, RouteTls::Verified),
            (&login, old.clone(), false, RouteTls::Required),
            (&pinned, Route::default(), false, RouteTls::Required),
        ] {
            assert_eq!(
                change.clone().applied_to(before, has_new_host).unwrap().tls,
                tls
            );
        }
    }

    #[test]
    fn a_route_that_cannot_be_keeps_the_old_primary() {
        let in_clear = RouteChange {
            tls: Some(RouteTls::Opportunistic),
            login: Some(Some(("us".to_owned(), "new".to_owned()))),
            ..RouteChange::default()
        };
        let lmtp = RouteChange {
            lmtp: Some(true),
            ..RouteChange::default()
        };
        assert!(plan(&state(), 25, in_clear).is_err());
        assert!(plan(&state(), 25, lmtp.clone()).is_err());
        assert!(plan(&state(), 24, lmtp).is_ok());
    }

    #[test]
    fn adding_a_domain_twice_leaves_its_route() {
        let (host, port) = ("a.example".to_owned(), 25);
        let plan = Plan {
            domain: &domain("a.example"),
            primary: Some((Primary { host, port }, true)),
            route: RouteChange::default(),
            must_be_new: true,
            must_exist: false,
        };
        let refused = plan.against(&state().kv).err();
        assert_eq!(refused.unwrap().reason, Some(Refusal::DomainExists));
    }
}
