//! Reads an entry of the sender list that a person has typed or pasted.

use std::net::IpAddr;

use holdfast_ledger::ListedSender;
use holdfast_mail::ip::network::NetworkError;
use holdfast_mail::typed::bare;
use holdfast_mail::{Address, Domain, Network};

use crate::Error;

pub(super) fn parse(typed: &str) -> Result<ListedSender, Error> {
    let text = bare(typed);
    if text == "<>" {
        let why = "the null sender cannot be listed, because all bounces have it";
        return Err(Error::wrong(why).operator_fix("name the clients' network"));
    }
    refuse_pattern(text)?;
    let name = text.strip_prefix('@').unwrap_or(text);
    let sender = if name.contains('@') {
        let address = Address::parse(text, true).ok();
        address.as_ref().map(ListedSender::of_address)
    } else if let Some(network) = network(name)? {
        Some(ListedSender::Network(network))
    } else {
        domain(name).map(ListedSender::Domain)
    };
    let sender = sender.ok_or_else(|| {
        Error::wrong(format!(
            "{typed:?} is not an address, a domain or a network, such as ann@example.org, example.org or 192.0.2.0/24"
        ))
    })?;
    // Quotes can hide a pattern, and the entry could then not be removed by the text that the list shows.
    refuse_pattern(&sender.to_string())?;
    Ok(sender)
}

/// Addresses may contain these characters, but a person who types them means a pattern.
fn refuse_pattern(text: &str) -> Result<(), Error> {
    if text.contains(['*', '\\']) || text.starts_with(['/', '^', '.']) && !is_subdomains(text) {
        let why = format!("{text:?} is a pattern, and the sender list has none");
        let fix = "name an address, a network, or a domain, which includes its subdomains";
        return Err(Error::wrong(why).operator_fix(fix));
    }
    Ok(())
}

/// Postfix's access tables have `.example.org` for the subdomains of a domain.
fn is_subdomains(text: &str) -> bool {
    text.starts_with('.') && domain(text).is_some()
}

fn domain(text: &str) -> Option<Domain> {
    let domain = Domain::parse(text.strip_prefix('.').unwrap_or(text)).ok()?;
    // `192.0.2` is a network in Postfix's access tables, and no top-level domain is a number.
    let top = domain.as_str().rsplit('.').next()?;
    let is_name = !domain.is_literal() && !top.bytes().all(|byte| byte.is_ascii_digit());
    is_name.then_some(domain)
}

/// Also reads the forms of logs and `Received` fields: `host[192.0.2.1]`, `[IPv6:2001:db8::1]`, `[2001:db8::]/32`.
fn network(typed: &str) -> Result<Option<Network>, Error> {
    let text = typed.rsplit_once('[').map_or(typed, |(_, inside)| inside);
    let text = text.to_ascii_lowercase().replace(']', "");
    let text = text.strip_prefix("ipv6:").unwrap_or(&text);
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(Some(address.to_canonical().into()));
    }
    match Network::parse(text) {
        // Such a network of mapped IPv4 addresses would match no client.
        Ok(network) if network.address().to_canonical() != network.address() => Ok(None),
        Ok(network) => Ok(Some(network)),
        Err(NetworkError::Syntax) => Ok(None),
        Err(error @ NetworkError::HostBits) => {
            let why = format!("{typed:?} is not a network: {error}");
            let fix = "name the one address, or the first address of the network with its prefix";
            Err(Error::wrong(why).operator_fix(fix))
        }
    }
}
