//! The primary of a domain, and how mail goes there.

use holdfast_proto::ledger as proto;

use crate::Undecodable;
use crate::wire::exactly;

/// Bytes of a name or a secret for AUTH. RFC 4616 section 2 asks servers to accept 255.
pub const LOGIN_BYTES_MAX: usize = 255;

/// The customer's own server, for which a domain's mail is queued.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Primary {
    pub host: String,
    pub port: u16,
}

impl Primary {
    pub(crate) fn to_proto(&self) -> proto::Primary {
        proto::Primary {
            host: self.host.clone(),
            port: self.port.into(),
        }
    }

    pub(crate) fn from_proto(primary: proto::Primary) -> Result<Self, Undecodable> {
        let port = u16::try_from(primary.port).map_err(|_| Undecodable::field("port"))?;
        Ok(Self {
            host: primary.host,
            port,
        })
    }
}

/// The default is SMTP to the configured host, with TLS and XCLIENT if the host offers them.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Route {
    /// Mail goes to the hosts that the MX records name before the cluster's, not to the configured host.
    pub by_mx: bool,
    /// RFC 2033.
    pub lmtp: bool,
    pub tls: RouteTls,
    /// The name and the secret for AUTH.
    pub login: Option<(String, String)>,
    /// Whether a host's name is allowed to resolve to a private address. A configured IP address is always allowed.
    pub private: bool,
    /// SHA-256 of the primary's public key (its SubjectPublicKeyInfo). A server with another key gets no mail.
    pub key: Option<[u8; 32]>,
    pub client_info: ClientInfo,
    /// Whether the node offers a TLS client certificate. Microsoft 365 can identify a partner by it.
    pub certificate: bool,
    /// Whether mail for hosts below the domain without a record is accepted. It goes to the host with that name.
    pub direct: bool,
}

/// How the primary learns the address that a message came from.
pub use proto::ClientInfo;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum RouteTls {
    /// TLS as the domain's MTA-STS and DANE demand it for its MX hosts, or else where it is offered.
    #[default]
    Auto,
    /// TLS where it is offered.
    Opportunistic,
    /// TLS with any certificate.
    Required,
    /// TLS with a certificate that is valid for the host's name.
    Verified,
}

impl RouteTls {
    /// Whether the route itself lets mail go in clear text.
    pub fn is_optional(self) -> bool {
        matches!(self, Self::Auto | Self::Opportunistic)
    }
}

/// Leaves the secret out, because logs and the audit show this text.
impl std::fmt::Debug for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let words = [
            if self.by_mx { "mx" } else { "host" },
            if self.lmtp { "lmtp" } else { "smtp" },
            match self.tls {
                // The audit stores this text, so entries of level 10 must give the same words as they did then.
                RouteTls::Auto => "tls opportunistic",
                RouteTls::Opportunistic => "tls opportunistic without policies",
                RouteTls::Required => "tls required",
                RouteTls::Verified => "tls verified",
            },
        ];
        f.write_str(&words.join(", "))?;
        if let Some((user, _)) = &self.login {
            write!(f, ", login {user}")?;
        }
        if let Some(key) = &self.key {
            f.write_str(", key ")?;
            for byte in key {
                write!(f, "{byte:02x}")?;
            }
        }
        if self.private {
            f.write_str(", private addresses")?;
        }
        if self.direct {
            f.write_str(", hosts directly")?;
        }
        match self.client_info {
            ClientInfo::Auto => {}
            ClientInfo::Never => f.write_str(", without clients")?,
            ClientInfo::Xclient => f.write_str(", clients by XCLIENT")?,
            ClientInfo::Proxy => f.write_str(", clients by PROXY")?,
        }
        if self.certificate {
            f.write_str(", with our certificate")?;
        }
        Ok(())
    }
}

impl Route {
    /// Whether the settings are valid: a login or pinned key needs TLS, and LMTP uses no MX (RFC 2033 section 5).
    pub fn is_sound(&self) -> bool {
        let encrypted = !self.tls.is_optional();
        let short = |text: &str| {
            (1..=LOGIN_BYTES_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
        };
        let login = self.login.as_ref();
        let login = login.is_none_or(|(user, secret)| encrypted && short(user) && short(secret));
        login && (self.key.is_none() || encrypted) && !(self.by_mx && self.lmtp)
    }

    pub(crate) fn to_proto(&self) -> proto::Route {
        let (user, secret) = self.login.clone().unwrap_or_default();
        proto::Route {
            by_mx: self.by_mx,
            lmtp: self.lmtp,
            tls: match self.tls {
                RouteTls::Auto => proto::RouteTls::Auto,
                RouteTls::Opportunistic => proto::RouteTls::Opportunistic,
                RouteTls::Required => proto::RouteTls::Required,
                RouteTls::Verified => proto::RouteTls::Verified,
            }
            .into(),
            user,
            secret,
            private: self.private,
            key: self.key.map(|key| key.to_vec()).unwrap_or_default().into(),
            direct: self.direct,
            client_info: self.client_info.into(),
            certificate: self.certificate,
        }
    }

    pub(crate) fn from_proto(route: proto::Route) -> Result<Self, Undecodable> {
        let tls = match route.tls() {
            proto::RouteTls::Auto if route.tls != 0 => return Err(Undecodable::unknown("TLS")),
            proto::RouteTls::Auto => RouteTls::Auto,
            proto::RouteTls::Opportunistic => RouteTls::Opportunistic,
            proto::RouteTls::Required => RouteTls::Required,
            proto::RouteTls::Verified => RouteTls::Verified,
        };
        if ClientInfo::try_from(route.client_info).is_err() {
            return Err(Undecodable::unknown("client information"));
        }
        let key = (!route.key.is_empty()).then(|| exactly("key", &route.key));
        Ok(Self {
            client_info: route.client_info(),
            certificate: route.certificate,
            by_mx: route.by_mx,
            lmtp: route.lmtp,
            tls,
            login: (!route.user.is_empty()).then_some((route.user, route.secret)),
            private: route.private,
            key: key.transpose()?,
            direct: route.direct,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_never_shown_and_never_sent_in_clear() {
        let mut route = Route {
            login: Some(("backup".to_owned(), "s3cret".to_owned())),
            ..Route::default()
        };
        assert!(!route.is_sound());
        route.tls = RouteTls::Required;
        assert!(route.is_sound());
        assert_eq!(
            format!("{route:?}"),
            "host, smtp, tls required, login backup"
        );
        route.login = Some(("backup".to_owned(), "s3\r\nRSET".to_owned()));
        assert!(!route.is_sound());
    }

    #[test]
    fn a_key_is_pinned_under_tls_and_lmtp_goes_by_no_mx() {
        let pinned = Route {
            key: Some([7; 32]),
            ..Route::default()
        };
        assert!(!pinned.is_sound());
        let by_mx = Route {
            by_mx: true,
            lmtp: true,
            ..Route::default()
        };
        assert!(!by_mx.is_sound());
    }
}
