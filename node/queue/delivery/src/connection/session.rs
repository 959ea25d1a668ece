//! An SMTP session with the primary, and which messages it may carry.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_mail::Envelope;
use holdfast_smtp::client::OriginalClient;
use holdfast_system::select;
use holdfast_transport::primary::original_client;
use holdfast_transport::primary::target::{NextHop, Purpose, Unreachable};
use holdfast_transport::smtp_io::client::Connection;
use tokio::time::Instant;

use crate::domain_delivery::state::DeliveryState;

/// A session ends after this many failed messages in a row. Each can count as two errors, and from its tenth error on,
/// Postfix delays every reply of a session (`smtpd_soft_error_limit`).
const FAILURES_MAX: u32 = 4;

/// An open session, and the next hop for which it was opened. The domain's next hop can change meanwhile.
pub(crate) struct Session {
    pub(crate) next_hop: Option<NextHop>,
    avoids_tls: bool,
    pub(crate) opened: Instant,
    /// Messages since the last one that was accepted.
    pub(crate) failures: u32,
    pub(crate) connection: Connection,
}

/// What a message needs of a session. The default is for probes, and for a connection without a message.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionNeeds {
    /// The original client, to be passed on by XCLIENT or PROXY.
    client: Option<OriginalClient>,
    pub(crate) avoid_tls: bool,
    /// The addresses that have deferred the message in this attempt.
    pub(crate) tried: Vec<SocketAddr>,
}

impl Session {
    /// Returns `None` as soon as the route changes, so that a silent former host does not delay the new one.
    pub(crate) async fn open(
        state: &DeliveryState,
        opening_wait_max: Duration,
        needs: &SessionNeeds,
    ) -> Result<Option<Self>, Unreachable> {
        let next_hop = state.destination.next_hop();
        let mut opening = pin!(state.destination.open_for(Purpose {
            opening_wait_max,
            client: needs.client.as_ref(),
            avoid_tls: needs.avoid_tls,
            tried: &needs.tried,
            reads_zone: true,
        }));
        loop {
            let changed = state.work.notified();
            select! {
                opened = &mut opening => {
                    let connection = opened?;
                    let activity = state.cluster().activity();
                    activity.client_refused(state.domain(), connection.client_refusal());
                    return Ok(Some(Self {
                        next_hop,
                        avoids_tls: needs.avoid_tls,
                        opened: Instant::now(), failures: 0,
                        connection,
                    }));
                }
                () = changed => {}
            }
            if next_hop.is_some() && !state.destination.is_next_hop(&next_hop) {
                return Ok(None);
            }
        }
    }

    pub(crate) fn is_usable(&self, state: &DeliveryState) -> bool {
        // This node cannot reopen an ATRN connection.
        let is_used_up = self.failures >= FAILURES_MAX && !self.connection.host().is_empty();
        state.destination.is_next_hop(&self.next_hop) && self.connection.is_ready() && !is_used_up
    }

    pub(crate) fn needs(
        &self,
        state: &DeliveryState,
        message: Seq,
        envelope: &Envelope,
    ) -> SessionNeeds {
        let Some(next_hop) = &self.next_hop else {
            return SessionNeeds::default();
        };
        let client = OriginalClient::from_envelope(envelope).filter(original_client::may_be_named);
        SessionNeeds {
            client: client.filter(|_| next_hop.names_clients()),
            avoid_tls: next_hop.is_tls_optional() && state.avoids_tls(message),
            tried: Vec::new(),
        }
    }

    pub(crate) fn fits(&self, needs: &SessionNeeds) -> bool {
        let has_right_security = if needs.avoid_tls {
            !self.connection.is_encrypted()
        } else {
            !self.avoids_tls
        };
        has_right_security && self.connection.is_for(needs.client.as_ref())
    }
}
