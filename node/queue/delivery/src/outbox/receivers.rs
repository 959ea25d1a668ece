//! Tells the ledger how receivers answer bounces to authenticated senders. `ledger/src/mail/notification/receivers.rs`
//! decides whether that is a problem. Replies and public suffixes are read here, because their lists differ between
//! versions.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_cluster_proto::send_reply::Outcome;
use holdfast_ledger::{Command, KvError, Seq, query, reply_codes};
use holdfast_mail::answer::MailboxState;
use holdfast_mail::auth::dmarc::registered;
use holdfast_mail::auth::spf;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::{Domain, Network, Timestamp};
use tokio::time::timeout;

use super::Context;
use super::turns::Attempted;

const DNS_TIME_MAX: Duration = Duration::from_secs(2);

/// Thousands of bounces may wait for one receiver. The same answer is recorded again only after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(3600);

pub(super) struct Answer {
    bounce: Seq,
    domain: String,
    client: Option<u32>,
    is_refused: bool,
    /// The text of a reply is not stored, because it may have a person's address.
    codes: String,
}

impl Answer {
    /// `None`: the attempt says nothing new about the cluster. The bounce must still be queued.
    pub(super) fn from_attempt(
        context: &Context,
        bounce: Seq,
        to: &Domain,
        attempted: &Attempted,
    ) -> Result<Option<Self>, KvError> {
        let cluster = &context.cluster;
        let view = cluster.view();
        let reply = &attempted.sent.reply;
        let domain = registered(to.as_str());
        let now = cluster.time();
        let known = query::bounce_answers(&view, now)?;
        let is_repeated = known.iter().any(|answer| {
            answer.domain == domain
                && answer.is_refused == attempted.refuses_all_nodes
                && now.since(Timestamp(answer.at_ms)) < REPEAT_AFTER
        });
        let counts = if attempted.sent.outcome == Outcome::Delivered {
            // A cluster whose bounces all arrive records nothing.
            !known.is_empty()
        } else {
            attempted.refuses_all_nodes && MailboxState::from_reply(reply).is_none()
        };
        if !counts || is_repeated {
            return Ok(None);
        }
        Ok(
            query::authenticated_original(&view, bounce)?.map(|original| Self {
                bounce,
                domain: domain.to_owned(),
                client: stranger(&original.client),
                is_refused: attempted.refuses_all_nodes,
                codes: reply_codes(reply),
            }),
        )
    }

    pub(super) async fn record(self, context: &Context) {
        let client = match self.client {
            // The cluster has a fault of its own, so it does not matter whose mail shows it.
            Some(_) if self.is_refused && lacks_spf(context).await => 0,
            client => client.unwrap_or(0),
        };
        let command = Command::NoteBounceAnswer {
            bounce: self.bounce,
            domain: self.domain,
            client,
            is_refused: self.is_refused,
            codes: self.codes,
        };
        if let Err(why) = context.propose(command).await {
            tracing::info!(%why, "a receiver's answer to a bounce was not counted");
        }
    }
}

/// Whether receivers see this node's name, and it certainly has no SPF record.
async fn lacks_spf(context: &Context) -> bool {
    if context.settings.via.is_some() {
        return false;
    }
    let name = &context.cluster.me().smtp_name;
    let texts = timeout(DNS_TIME_MAX, context.settings.resolver.texts(name)).await;
    matches!(texts, Ok(Ok(texts)) if !texts.iter().any(|it| spf::is_record(it)))
}

/// A hash for a client on the internet, too short to reveal its address. One customer of a hoster can have a /48.
fn stranger(client: &str) -> Option<u32> {
    let address = client.parse::<IpAddr>().ok()?.to_canonical();
    let network = Network::around(address, if address.is_ipv4() { 32 } else { 48 })?;
    let [a, b, ..] = *blake3::hash(network.to_string().as_bytes()).as_bytes();
    is_public(address).then_some(u32::from_be_bytes([0, 1, a, b]))
}
