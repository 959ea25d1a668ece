//! The smarthost for all mail to external domains, if the operator configures one (`courier.relay_via`).

use std::path::PathBuf;

use holdfast_ledger::{Route, RouteTls};

use super::dial::NoSession;
use holdfast_config::{Courier, RelayTls};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relay {
    pub host: String,
    pub port: u16,
    pub tls: RouteTls,
    /// The name for AUTH, and the file with its password.
    pub login: Option<(String, PathBuf)>,
}

impl Relay {
    pub fn from_courier(courier: &Courier) -> Option<Self> {
        let (host, port) = courier.relay_via.as_ref()?.rsplit_once(':')?;
        let login = courier
            .relay_user
            .clone()
            .zip(courier.relay_password_file.clone());
        Some(Self {
            tls: match courier.relay_tls {
                Some(RelayTls::Required) => RouteTls::Required,
                Some(RelayTls::Verified) => RouteTls::Verified,
                None if login.is_some() => RouteTls::Verified,
                Some(RelayTls::Opportunistic) | None => RouteTls::Opportunistic,
            },
            login,
            ..Self::at(host, port.parse().ok()?)
        })
    }

    pub fn at(host: &str, port: u16) -> Self {
        Self {
            host: host.to_owned(),
            port,
            tls: RouteTls::Opportunistic,
            login: None,
        }
    }

    /// The password is read for each session, so that a new one needs no restart.
    pub(super) async fn route(&self) -> Result<Route, NoSession> {
        let mut route = Route {
            tls: self.tls,
            client_info: holdfast_ledger::ClientInfo::Never,
            ..Route::default()
        };
        if let Some((user, file)) = &self.login {
            let password = tokio::fs::read_to_string(file).await.map_err(|error| {
                let file = file.display();
                NoSession::NotNow(format!(
                    "the relay's password in {file} cannot be read: {error}"
                ))
            })?;
            let password = password.trim_start_matches('\u{feff}').trim();
            route.login = Some((user.clone(), password.to_owned()));
        }
        Ok(route)
    }
}
