//! Real issuers of OpenID Connect: npm's `oidc-provider`, with one issuer for each tenant.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;

use tempfile::TempDir;

use super::debian::{Running, cache, folder};
use crate::harness::{free_port, have_address};
use crate::story::{Certificate, Page};

/// What an issuer does differently in one sign-in.
#[derive(Clone, Copy, Debug)]
pub enum Quirk {
    None,
    /// It replaces its key before it signs.
    NewKey,
    /// It shows the URL of the return in `#return`, and does not send the browser there.
    Stops,
    /// It also accepts the code more than once.
    StopsAndRepeats,
    /// It drops the connection that asks for the token.
    Down,
    /// It does not vouch for the address.
    Unverified,
    Unsigned,
    Expired,
    OtherAudience,
    OtherIssuer,
}

/// They stop when this is dropped. The test needs a network of its own.
pub struct Issuers {
    /// The file with the authority of their certificate.
    pub authority: String,
    origin: String,
    _running: Running,
    _folder: TempDir,
}

impl Issuers {
    pub const HOST: &str = "login.test";
    /// An address for examples, which counts as public.
    pub const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 80));
    pub const CLIENT: &str = "holdfast";
    /// Some of its characters need encoding (RFC 6749 section 2.3.1).
    pub const SECRET: &str = "Quince~8+pear/plum:%";

    /// Each tenant has a name, and the redirect URI of its one client.
    pub fn start(tenants: &[(&str, String)]) -> Self {
        let packages = cache().join("oidc-provider");
        assert!(
            packages.exists(),
            "oidc-provider is missing; `ops/set-up stories` fetches it"
        );
        have_address(Self::ADDRESS);
        let folder = folder("issuers");
        let authority = Certificate::make(folder.path(), "authority.test", None);
        let certificate = Certificate::make(folder.path(), Self::HOST, Some(&authority));
        let address = SocketAddr::new(Self::ADDRESS, free_port());
        let origin = format!("https://{}:{}", Self::HOST, address.port());
        let settings = serde_json::json!({
            "origin": origin,
            "address": Self::ADDRESS,
            "pem": certificate.all,
            "client": Self::CLIENT,
            "secret": Self::SECRET,
            "tenants": BTreeMap::from_iter(tenants.iter().cloned()),
        });
        let mut command = Command::new("node");
        command.args(["--input-type=module", "--eval", include_str!("issuers.mjs")]);
        command
            .current_dir(packages)
            .env("SETTINGS", settings.to_string());
        Self {
            authority: authority.file,
            origin,
            _running: Running::start(&mut command, &[address]),
            _folder: folder,
        }
    }

    pub fn url(&self, tenant: &str) -> String {
        format!("{}/{tenant}", self.origin)
    }

    /// Waits for an issuer's page, and signs in. The subject's address is its text up to a `#`.
    pub fn sign_in(page: &Page<'_>, subject: &str, quirk: Quirk) {
        page.expect("Let me in");
        page.fill("input[name=login]", subject);
        page.fill("input[name=quirk]", &format!("{quirk:?}"));
        page.press("Let me in");
    }
}
