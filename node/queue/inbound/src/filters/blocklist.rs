//! Asks DNS blocklists (RFC 5782): zones with the addresses of hosts that send spam.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use holdfast_mail::ip::blocklist::Blocklist;
use holdfast_net::dns::Resolver;
use tokio::time::timeout;

use super::availability::Availability;

/// How long the reply to RCPT waits for a list. All lists are asked at once.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

pub(super) struct AskedList {
    pub(super) list: Blocklist,
    availability: Availability,
}

impl AskedList {
    pub(super) fn new(list: Blocklist) -> Self {
        let availability = Availability::default();
        Self { list, availability }
    }

    /// Whether the client is listed. `None`: the list does not answer, or is in its back-off.
    pub(super) async fn has(&self, resolver: &Resolver, client: IpAddr) -> Option<bool> {
        if self.availability.is_backing_off() {
            return None;
        }
        let asked = timeout(ANSWER_TIME_MAX, self.ask(resolver, client)).await;
        let answer = asked.unwrap_or_else(|_| Err("no answer in time".to_owned()));
        self.availability.note(self.list.name(), answer)
    }

    async fn ask(&self, resolver: &Resolver, client: IpAddr) -> Result<bool, String> {
        if !self.lists(resolver, client).await? {
            return Ok(false);
        }
        // No working list has 127.0.0.1 (RFC 5782 section 5). Some lists that were shut down list every address.
        if self.lists(resolver, Ipv4Addr::LOCALHOST.into()).await? {
            Err("it lists every address".to_owned())
        } else {
            Ok(true)
        }
    }

    async fn lists(&self, resolver: &Resolver, address: IpAddr) -> Result<bool, String> {
        let answers = resolver.ipv4(&self.list.question(address)).await;
        let answers = answers.map_err(|error| self.list.hide_key(&error.to_string()))?;
        let refusal = |code| format!("it refuses the questions of this node ({code})");
        self.list.is_listing(&answers).map_err(refusal)
    }
}
