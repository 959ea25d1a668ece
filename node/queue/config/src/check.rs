//! Validates the settings after parsing: names, ranges, and settings that need each other.

use std::net::SocketAddr;

use axum::http::Uri;
use holdfast_cluster::SNAPSHOT_EVERY;
use holdfast_ledger::level::{NEWEST, PREVIOUS};
use holdfast_mail::{Address, Domain};

use super::{Config, RelayTls};

/// The longest path of a unix socket: `sun_path` has 108 bytes with its final NUL (unix(7)).
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// The longest name of a node or region: a DNS label (RFC 1035 section 2.3.4).
const LABEL_BYTES_MAX: usize = 63;

/// RFC 5321 section 4.5.3.1.7: at least 64K bytes must be accepted.
const MESSAGE_BYTES_MIN: u64 = 64 << 10;

/// This is more than primaries accept, and small enough to replicate in one stream.
const MESSAGE_BYTES_MAX: u64 = 1 << 30;

pub(super) struct Invalid {
    pub(super) key: &'static str,
    pub(super) why: String,
}

impl Invalid {
    pub(super) fn new(key: &'static str, why: impl Into<String>) -> Self {
        Self {
            key,
            why: why.into(),
        }
    }
}

impl Config {
    pub(super) fn check(&self) -> Result<(), Invalid> {
        check_label("name", &self.name)?;
        check_label("region", &self.region)?;
        self.check_sandbox()?;
        self.check_sandbox_key()?;
        self.check_relay()?;
        self.check_hosts()?;
        self.check_console()?;
        self.check_postmaster()?;
        self.check_files()?;
        self.filters.check()?;
        if self.history.keep.as_secs() < 86_400 {
            return Err(Invalid::new("history.keep", "must be a day or more"));
        }
        for (key, listen) in [
            ("smtp.listen", &self.smtp.listen),
            ("cluster.listen", &self.cluster.listen),
        ] {
            if listen.is_empty() {
                return Err(Invalid::new(key, "at least one address is needed"));
            }
        }
        self.check_limits()
    }

    fn check_sandbox(&self) -> Result<(), Invalid> {
        let check = |key, value: Option<u64>, least, most| match value {
            None => Ok(()),
            Some(_) if self.sandbox_clock.is_none() => {
                let why = "is for sandboxes, which have a sandbox_clock; remove it";
                Err(Invalid::new(key, why))
            }
            Some(value) => check_range(key, value, least, most),
        };
        let level = self.sandbox_level.map(u64::from);
        check("sandbox_level", level, PREVIOUS.into(), NEWEST.into())?;
        let entries = self.sandbox_snapshot_every;
        check("sandbox_snapshot_every", entries, 2, SNAPSHOT_EVERY)?;
        let life = self.sandbox_certificate_life_seconds.map(u64::from);
        check("sandbox_certificate_life_seconds", life, 1, u32::MAX.into())
    }

    fn check_sandbox_key(&self) -> Result<(), Invalid> {
        let Some(key) = &self.sandbox_key else {
            return Ok(());
        };
        let mut listeners = [&self.smtp.listen, &self.portal.listen, &self.console.listen]
            .into_iter()
            .flat_map(|listen| listen.iter());
        let why = if self.sandbox_clock.is_none() || listeners.any(|it| !it.ip().is_loopback()) {
            "signs in without a password, so it is only for a sandbox on loopback; remove it"
        } else if key.len() < 16 {
            "must have at least 16 characters"
        } else {
            return Ok(());
        };
        Err(Invalid::new("sandbox_key", why))
    }

    fn check_hosts(&self) -> Result<(), Invalid> {
        check_host_name("smtp.name", &self.smtp.name)?;
        if let Some(url) = &self.portal.url {
            parse_portal_url(url).map_err(|why| Invalid::new("portal.url", why))?;
        }
        for (key, address) in [
            ("smtp.public_address", self.smtp.public_address.as_ref()),
            ("courier.relay_via", self.courier.relay_via.as_ref()),
            ("traces.collector", self.traces.collector.as_ref()),
            ("cluster.address", Some(&self.cluster.address)),
        ] {
            if let Some(address) = address {
                check_host_and_port(key, address)?;
            }
        }
        Ok(())
    }

    fn check_console(&self) -> Result<(), Invalid> {
        let console = &self.console;
        if let Some(url) = &console.url
            && !url.parse().is_ok_and(|url| is_https_root(&url))
        {
            let why =
                "must be an https URL without a path, such as https://console.example.net:8444";
            return Err(Invalid::new("console.url", why));
        }
        if let Some(url) = &console.issuer
            && !url
                .parse::<Uri>()
                .is_ok_and(|url| url.scheme_str() == Some("https"))
        {
            return Err(Invalid::new(
                "console.issuer",
                "must be a URL that begins with https://",
            ));
        }
        let keys = [
            ("console.issuer", console.issuer.is_some()),
            ("console.url", console.url.is_some()),
            ("console.client_id", console.client_id.is_some()),
            (
                "console.client_secret_file",
                console.client_secret_file.is_some(),
            ),
        ];
        let first = |wanted: bool| keys.into_iter().find(|(_, is_set)| *is_set == wanted);
        match (first(true), first(false)) {
            (Some((set, _)), Some((missing, _))) => needs(set, missing),
            _ => Ok(()),
        }
    }

    fn check_relay(&self) -> Result<(), Invalid> {
        let courier = &self.courier;
        let has_user = courier.relay_user.is_some();
        let has_password = courier.relay_password_file.is_some();
        let has_login_inside = courier
            .relay_via
            .as_ref()
            .is_some_and(|it| it.contains('@'));
        if has_login_inside {
            let why =
                "is only host:port; a login is courier.relay_user and courier.relay_password_file";
            Err(Invalid::new("courier.relay_via", why))
        } else if has_user && !has_password {
            needs("courier.relay_user", "courier.relay_password_file")
        } else if has_password && !has_user {
            needs("courier.relay_password_file", "courier.relay_user")
        } else if has_user && courier.relay_via.is_none() {
            needs("courier.relay_user", "courier.relay_via")
        } else if courier.relay_tls.is_some() && courier.relay_via.is_none() {
            needs("courier.relay_tls", "courier.relay_via")
        } else if has_user && courier.relay_tls == Some(RelayTls::Opportunistic) {
            let why = "a login needs `required` or `verified`";
            Err(Invalid::new("courier.relay_tls", why))
        } else {
            Ok(())
        }
    }

    fn check_postmaster(&self) -> Result<(), Invalid> {
        let Some(text) = &self.smtp.postmaster else {
            return Ok(());
        };
        let parsed = parse_postmaster(text).map(drop);
        parsed.map_err(|why| Invalid::new("smtp.postmaster", why))
    }

    fn check_files(&self) -> Result<(), Invalid> {
        match (&self.smtp.tls_cert, &self.smtp.tls_key) {
            (Some(_), None) => return needs("smtp.tls_cert", "smtp.tls_key"),
            (None, Some(_)) => return needs("smtp.tls_key", "smtp.tls_cert"),
            _ => {}
        }
        let socket = self.admin_socket();
        if socket.as_os_str().len() <= SOCKET_PATH_BYTES_MAX {
            return Ok(());
        }
        let key = match self.admin.socket {
            Some(_) => "admin.socket",
            None => "data_dir",
        };
        Err(Invalid::new(
            key,
            format!(
                "the admin socket would be {}, longer than the {SOCKET_PATH_BYTES_MAX} bytes that a unix socket's path \
                 may have; set admin.socket to a shorter path",
                socket.display()
            ),
        ))
    }

    fn check_limits(&self) -> Result<(), Invalid> {
        let limits = &self.limits;
        let courier = &self.courier;
        let connections_max = u64::from(limits.connections_max);
        check_range("limits.connections_max", connections_max, 1, 1 << 20)?;
        check_range(
            "limits.connections_per_client_max",
            limits.connections_per_client_max.into(),
            1,
            connections_max,
        )?;
        check_range(
            "limits.message_bytes_max",
            limits.message_bytes_max,
            MESSAGE_BYTES_MIN,
            MESSAGE_BYTES_MAX,
        )?;
        check_range(
            "courier.connections_max",
            courier.connections_max.into(),
            1,
            1_000,
        )?;
        let per_minute = courier.mailbox_per_minute.unwrap_or(1);
        check_range("courier.mailbox_per_minute", per_minute.into(), 1, 60_000)
    }
}

fn needs(key: &'static str, other: &str) -> Result<(), Invalid> {
    Err(Invalid::new(key, format!("needs {other} beside it")))
}

pub(super) fn check_label(key: &'static str, text: &str) -> Result<(), Invalid> {
    let is_good = !text.is_empty()
        && text.len() <= LABEL_BYTES_MAX
        && text
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
        && !text.starts_with('-')
        && !text.ends_with('-')
        // Commands accept the name of a node or its number.
        && !text.bytes().all(|b| b.is_ascii_digit());
    if is_good {
        return Ok(());
    }
    Err(Invalid::new(
        key,
        format!(
            "`{text}` is not a name: a-z, 0-9 and inner hyphens, not only digits, at most {LABEL_BYTES_MAX} characters"
        ),
    ))
}

pub(super) fn check_host_name(key: &'static str, text: &str) -> Result<(), Invalid> {
    match Domain::parse(text) {
        Ok(domain) if !domain.is_literal() => Ok(()),
        _ => Err(Invalid::new(
            key,
            format!("`{text}` is not a host name, such as mx1.holdfast.example"),
        )),
    }
}

/// `host:port`, with an IPv6 address in brackets.
pub(super) fn check_host_and_port(key: &'static str, text: &str) -> Result<(), Invalid> {
    let is_good = text.parse::<SocketAddr>().is_ok_and(|a| a.port() != 0)
        || text.rsplit_once(':').is_some_and(|(host, port)| {
            port.parse::<u16>().is_ok_and(|port| port != 0)
                && Domain::parse(host).is_ok_and(|host| !host.is_literal())
        });
    if is_good {
        return Ok(());
    }
    Err(Invalid::new(
        key,
        format!(
            "`{text}` is not host:port, such as fra1.holdfast.example:7400 or [2001:db8::1]:7400"
        ),
    ))
}

pub(super) fn check_range(
    key: &'static str,
    value: u64,
    least: u64,
    most: u64,
) -> Result<(), Invalid> {
    if (least..=most).contains(&value) {
        return Ok(());
    }
    Err(Invalid::new(
        key,
        format!("{value} is not between {least} and {most}"),
    ))
}

/// Whether the URL has `https`, a host, perhaps a port, and nothing else.
/// The value of `smtp.postmaster`, with its domain in A-labels. The error says why it is not valid.
pub fn parse_postmaster(text: &str) -> Result<String, String> {
    match Address::parse(text, true) {
        Ok(address) if address.domain().is_some() && address.as_str().is_ascii() => {
            Ok(address.to_string())
        }
        _ => Err(format!(
            "`{text}` is not an address with a domain, such as ops@holdfast.example"
        )),
    }
}

/// The value of `portal.url`, without a final slash. The error says why it is not valid.
pub fn parse_portal_url(text: &str) -> Result<String, String> {
    if text.parse().is_ok_and(|url| is_https_root(&url)) {
        return Ok(text.trim_end_matches('/').to_owned());
    }
    Err("must be an https URL without a path, such as https://portal.example.net".to_owned())
}

fn is_https_root(url: &Uri) -> bool {
    let has_host = url.authority().is_some_and(|authority| {
        let is_port_valid = authority.as_str() == authority.host() || authority.port().is_some();
        !authority.host().is_empty() && !authority.as_str().contains('@') && is_port_valid
    });
    url.scheme_str() == Some("https") && has_host && url.path() == "/" && url.query().is_none()
}
