//! For a primary that is told each message's original client (XCLIENT or PROXY): looks up the client's names, and
//! reclassifies the answers that are about that client.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_mail::Domain;
use holdfast_mail::answer::{Demand, Subject};
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_net::dns::Resolver;
use holdfast_smtp::client::{
    ClientNames, HostName, OriginalClient, RcptStatus, RecipientResult, SmtpResult,
};
use tokio::time::timeout;

/// PTR records of one address that are checked.
const NAMES_MAX: usize = 3;

/// Whether a primary may be told this client. A private address is never passed on, because the primary may trust it
/// (as Postfix does `mynetworks`) and skip its checks.
pub fn may_be_named(client: &OriginalClient) -> bool {
    is_public(client.address)
}

/// The client's reverse DNS name and its forward-confirmed name. A failed look-up leaves a name `Unknown`.
pub async fn names(resolver: &Resolver, address: IpAddr, wait_max: Duration) -> ClientNames {
    let mut names = ClientNames::both(HostName::Unknown);
    let _is_late = timeout(wait_max, look_up(resolver, address, &mut names)).await;
    names
}

/// Sets each name as soon as it is known.
async fn look_up(resolver: &Resolver, address: IpAddr, names: &mut ClientNames) {
    let Ok(mut pointers) = resolver.pointers(address).await else {
        return;
    };
    pointers.retain(|name| is_host_name(name));
    names.reverse = pointers
        .first()
        .cloned()
        .map_or(HostName::Missing, HostName::Known);
    for name in pointers.into_iter().take(NAMES_MAX) {
        let found = resolver.look_up(&name).await;
        if found.known.contains(&address) {
            return *names = ClientNames::both(HostName::Known(name));
        }
        if found.missing.is_some() {
            return;
        }
    }
    names.confirmed = HostName::Missing;
}

/// Some PTR records have the address itself, or any text.
fn is_host_name(name: &str) -> bool {
    let is_numeric = name
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.');
    !is_numeric && Domain::parse(name).is_ok_and(|name| !name.is_literal())
}

/// Whether this answer of a primary that knows the original client is about that client.
pub fn is_about_client(about: Subject, reply: &str) -> bool {
    match about {
        Subject::Rate
        | Subject::Us(
            Demand::SenderPolicy | Demand::Reputation | Demand::HostName | Demand::Unclear,
        ) => true,
        // Postfix's postscreen says so to each client that it sees for the first time.
        Subject::Server => reply.starts_with("450 4.3.2 "),
        _ => false,
    }
}

/// A primary that knows the original client checks that client instead of this cluster. So its answers about an
/// address, a host name or a rate are reclassified as being about this message only.
pub fn judge(outcome: &mut SmtpResult) {
    let is_answered =
        |result: &RecipientResult| result.about.is_some() || result.fate != RcptStatus::Deferred;
    let is_lost = !outcome.results.iter().all(is_answered);
    for result in &mut outcome.results {
        let Some(about) = result
            .about
            .filter(|it| is_about_client(*it, &result.reply))
        else {
            continue;
        };
        let is_refusal = matches!(about, Subject::Us(_)) && result.reply.starts_with('5');
        result.about = Some(Subject::Message);
        if is_refusal {
            result.fate = RcptStatus::Refused;
        }
        // The primary is up, and a new session would get the same answer.
        outcome.connection_failed &= is_lost;
        outcome.is_untried = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_learns_no_private_address() {
        for (address, is_named) in [
            ("192.0.2.7", true),
            ("2001:db8::7", true),
            ("127.0.0.1", false),
            ("10.1.2.3", false),
            ("fd00::7", false),
        ] {
            let client = OriginalClient {
                address: address.parse().unwrap(),
                helo: "client.example".to_owned(),
            };
            assert_eq!(may_be_named(&client), is_named, "{address}");
        }
    }

    #[test]
    fn a_refusal_of_the_original_client_is_one_of_its_message() {
        let blocked = Some(Subject::Us(Demand::Reputation));
        let own_domain = Some(Subject::Us(Demand::OwnDomain));
        let (rate, server) = (Some(Subject::Rate), Some(Subject::Server));
        let message = Some(Subject::Message);
        for (reply, about, fate, about_then) in [
            (
                "554 5.7.1 client blocked",
                blocked,
                RcptStatus::Refused,
                message,
            ),
            (
                "450 4.7.1 client blocked",
                blocked,
                RcptStatus::Deferred,
                message,
            ),
            (
                "421 4.7.0 too many connections",
                rate,
                RcptStatus::Deferred,
                message,
            ),
            (
                "450 4.3.2 Service currently unavailable",
                server,
                RcptStatus::Deferred,
                message,
            ),
            (
                "452 4.3.1 Insufficient system storage",
                server,
                RcptStatus::Deferred,
                server,
            ),
            (
                "554 5.7.1 Relay access denied",
                own_domain,
                RcptStatus::Deferred,
                own_domain,
            ),
        ] {
            let mut outcome = SmtpResult {
                results: vec![RecipientResult {
                    recipient: 0,
                    fate: RcptStatus::Deferred,
                    about,
                    reply: reply.to_owned(),
                    is_for_content: false,
                }],
                in_doubt: false,
                connection_failed: true,
                asked: true,
                is_untried: true,
                is_sender_accepted: false,
            };
            judge(&mut outcome);
            let result = &outcome.results[0];
            assert_eq!((result.fate, result.about), (fate, about_then), "{reply}");
            assert_eq!(outcome.connection_failed, about_then != message, "{reply}");
        }
    }
}
