//! Turns a route into a domain's primary, protocol and TLS, as Postfix's SMTP and LMTP client reads it (smtp(8)).

use std::net::{IpAddr, SocketAddr};

use holdfast_mail::Domain;
use holdfast_net::dns::Exchangers;
use holdfast_smtp::PORT;

use super::Postfix;
use super::domains::{domain, is_own_host};
use super::main_cf::items;
use super::master_cf::Service;
use super::relay::text;
use super::report::Report;
use super::transport::Route;
use crate::domain::Keys;

/// The only port at which the nodes begin with TLS.
const TLS_PORT: u16 = 465;

/// Service names that a next hop can have instead of a port number.
const PORTS: [(&str, u16); 5] = [
    ("smtp", PORT),
    ("lmtp", 24),
    ("submission", 587),
    ("submissions", TLS_PORT),
    ("smtps", TLS_PORT),
];

/// Why a route gives no primary. The text continues a sentence that begins with the route.
pub(super) enum NoPrimary {
    /// The mail stays on the Postfix machine.
    Local(&'static str),
    Unknown(String),
}

/// The delivery of one domain's mail by Postfix.
pub(super) struct Delivery<'a> {
    postfix: &'a Postfix<'a>,
    service: Service,
    route: &'a Route,
    domain: &'a Domain,
}

/// `[host]:port`, `host:port`, `[host]` or `host`.
struct NextHop {
    host: String,
    port: u16,
    /// Whether Postfix looks the host's MX records up.
    is_by_mx: bool,
}

impl<'a> Delivery<'a> {
    pub(super) fn new(postfix: &'a Postfix<'a>, route: &'a Route, domain: &'a Domain) -> Self {
        Self {
            postfix,
            service: Service::of_transport(&postfix.services, &route.transport),
            route,
            domain,
        }
    }

    /// Whether each recipient's mail goes to the MX hosts of its own domain.
    pub(super) fn is_direct(&self) -> bool {
        let is_by_mx = |hop: NextHop| hop.is_by_mx && hop.port == PORT;
        self.route.next_hops.is_empty() && self.next_hop().is_ok_and(is_by_mx)
    }

    pub(super) fn keys(&self, report: &mut Report) -> Result<Keys, NoPrimary> {
        let route = self.route;
        let hop = self.next_hop()?;
        let is_own = Domain::parse(&hop.host).is_ok_and(|host| host == *self.domain);
        let is_mx = hop.is_by_mx && is_own && hop.port == PORT;
        let primary = if is_mx {
            let note = "Postfix looks its server up in the MX records. Name it as `primary`, or take the Postfix \
                        machine out of the MX records before you apply the file.";
            report.note(note).about(self.domain);
            "mx".to_owned()
        } else if hop.is_by_mx {
            format!("{}:{}", self.exchanger(&hop.host, report)?, hop.port)
        } else if let Ok(address) = hop.host.parse() {
            SocketAddr::new(address, hop.port).to_string()
        } else {
            format!("{}:{}", hop.host, hop.port)
        };
        if items(&route.next_hops).len() > 1 {
            let note = format!("only the first server of {route} is converted.");
            report.note(note).about(self.domain);
        }
        if route.set_by == "relayhost" {
            let note = format!(
                "the primary comes from relayhost = {}. If that server only passes mail on, name the one with the \
                 mailboxes.",
                route.next_hops
            );
            report.note(note).about(self.domain);
        }
        self.report_wrapper_mode(hop.port, report);
        let mut keys = Keys::from([text("primary", &primary)]);
        keys.extend((self.service.command == "lmtp").then(|| text("protocol", "lmtp")));
        keys.extend(
            self.tls(hop.is_by_mx, is_mx, report)
                .map(|tls| text("tls", tls)),
        );
        Ok(keys)
    }

    /// What is known of a domain whose primary the operator has to name.
    pub(super) fn keys_without_primary(&self, report: &mut Report) -> Keys {
        Keys::from_iter(self.tls(false, false, report).map(|tls| text("tls", tls)))
    }

    /// `smtp` or `lmtp`, with which the names of the client's parameters begin.
    fn client(&self) -> &'static str {
        if self.service.command == "lmtp" {
            "lmtp"
        } else {
            "smtp"
        }
    }

    /// The value of `smtp_NAME` or `lmtp_NAME` for this service, in lower case.
    fn value(&self, name: &str) -> String {
        let name = format!("{}_{name}", self.client());
        self.service
            .value(&self.postfix.parameters, &name)
            .to_lowercase()
    }

    fn next_hop(&self) -> Result<NextHop, NoPrimary> {
        let unknown = |why: &str| NoPrimary::Unknown(why.to_owned());
        match self.service.command.as_str() {
            "smtp" | "lmtp" => {}
            "" => return Err(unknown("names no service of master.cf")),
            _ => return Err(NoPrimary::Local("is neither SMTP nor LMTP")),
        }
        let hops = items(&self.route.next_hops.to_lowercase());
        let hop = hops.first().map_or(self.domain.as_str(), String::as_str);
        if hop.starts_with("unix:") {
            return Err(NoPrimary::Local("is a local socket"));
        }
        let hop = hop.strip_prefix("inet:").unwrap_or(hop);
        let bracketed = hop.strip_prefix('[').and_then(|hop| hop.split_once(']'));
        let (host, port) = bracketed
            .or_else(|| hop.rsplit_once(':'))
            .unwrap_or((hop, ""));
        let port = match port.trim_start_matches(':') {
            "" => self.value("tcp_port"),
            port => port.to_owned(),
        };
        let named = PORTS.iter().find(|(name, _)| *name == port);
        let number = named.map(|(_, number)| *number).or(port.parse().ok());
        let port = number.ok_or_else(|| unknown(&format!("has the unknown port `{port}`")))?;
        let host = host.trim_start_matches("ipv6:").trim_end_matches('.');
        let address = host.parse::<IpAddr>().ok();
        let is_postfix = self.postfix.parameters.has("myhostname", host);
        if is_postfix
            || host.split('.').next() == Some("localhost")
            || address.is_some_and(|it| it.is_loopback())
        {
            return Err(NoPrimary::Local("is a program on the same machine"));
        }
        if address.is_none() && domain(host).is_none() {
            return Err(unknown("has no full name of a server"));
        }
        Ok(NextHop {
            host: host.to_owned(),
            port,
            is_by_mx: bracketed.is_none() && address.is_none() && self.uses_mx(),
        })
    }

    fn uses_mx(&self) -> bool {
        let older = self
            .service
            .value(&self.postfix.parameters, "disable_dns_lookups");
        let has_dns = match self.value("dns_support_level").as_str() {
            "" => !older.eq_ignore_ascii_case("yes"),
            level => level != "disabled",
        };
        has_dns && self.service.command == "smtp"
    }

    /// The first host that Postfix tries today. The nodes follow only a domain's own MX records, at port 25.
    fn exchanger(&self, host: &str, report: &mut Report) -> Result<String, NoPrimary> {
        let by_mx = format!("goes by the MX records of {host}");
        let unknown = |why: &str| NoPrimary::Unknown(format!("{by_mx}, but {why}"));
        let mut all = match (self.postfix.exchangers)(host) {
            Ok(Exchangers::Mx(all)) => all,
            Ok(Exchangers::Implicit) => return Ok(host.to_owned()),
            Ok(Exchangers::NoDomain) => return Err(unknown("the DNS does not have that name")),
            Err(why) => return Err(unknown(&format!("the look-up has failed: {why}"))),
        };
        // Postfix uses no host that has its own preference, so it is the first of those.
        all.sort_by_key(|mx| {
            (
                mx.preference,
                !is_own_host(&mx.host, self.postfix),
                mx.host.clone(),
            )
        });
        let first = all.first().map_or("", |mx| mx.host.trim_end_matches('.'));
        if Domain::parse(first).is_err() || is_own_host(first, self.postfix) {
            return Err(unknown("they name no server before Postfix"));
        }
        let note = format!(
            "{} {by_mx}. The file has only their first host, {first}: change it when they change.",
            self.route
        );
        report.note(note).about(self.domain);
        Ok(first.to_owned())
    }

    fn report_wrapper_mode(&self, port: u16, report: &mut Report) {
        let is_on = self.value("tls_wrappermode") == "yes";
        if is_on != (port == TLS_PORT) {
            let problem = format!(
                "{}_tls_wrappermode = {} at port {port}, but the nodes begin with TLS at port {TLS_PORT}, and only \
                 there. Name another port.",
                self.client(),
                if is_on { "yes" } else { "no" }
            );
            report.problem(problem).about(self.domain);
        }
    }

    /// The value of `tls`. `None`: TLS where it is offered. `is_mx`: the primary is `mx`.
    fn tls(&self, is_by_mx: bool, is_mx: bool, report: &mut Report) -> Option<&'static str> {
        let (required, verified) = (Some("required"), Some("verified"));
        let level = self.value("tls_security_level");
        let (tls, instead) = match level.as_str() {
            "" if self.value("enforce_tls") != "yes" => return None,
            "" if self.value("tls_enforce_peername") == "no" => return required,
            "" | "verify" => return verified,
            "may" => return None,
            "encrypt" => return required,
            "secure" if !is_by_mx => return verified,
            "secure" => (verified, "want the name of the MX host in the certificate"),
            "dane" if is_mx => return None,
            "none" | "dane" => (None, "use TLS where it is offered"),
            _ => (required, "require TLS; add `pin` to accept only one key"),
        };
        let note = format!(
            "{}_tls_security_level = {level} is not converted: the nodes {instead}.",
            self.client()
        );
        report.note(note).about(self.domain);
        tls
    }
}
