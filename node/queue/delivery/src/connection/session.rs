//! An SMTP session with the primary, and which messages it may carry.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_mail::Envelope;
use holdfast_smtp::client::OriginalClient;
use holdfast_system::select;
use holdfast_transport::primary::original_client;
use holdfast_transport::primary::target::{CurrentWay, Purpose, Unreachable};
use holdfast_transport::smtp_io::client::Connection;
use tokio::time::Instant;

use crate::domain_delivery::state::DeliveryState;

/// Messages in a row that one session may fail with. Each can count as two errors, and from its tenth error on, Postfix
/// delays every answer of a session (`smtpd_soft_error_limit`).
const FAILURES_MAX: u32 = 4;

/// An open session, with the route (`way`) for which it was opened. The domain's route may change meanwhile.
pub(crate) struct Session {
    pub(crate) way: Option<CurrentWay>,
    avoids_tls: bool,
    pub(crate) opened: Instant,
    /// Messages since the last one that was accepted.
    pub(crate) failures: u32,
    pub(crate) connection: Connection,
}

/// What a message needs of a session. The default is for probes, and for a connection without a message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Terms {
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
        terms: &Terms,
    ) -> Result<Option<Self>, Unreachable> {
        let way = state.destination.way();
        let mut opening = pin!(state.destination.open_for(Purpose {
            opening_wait_max,
            client: terms.client.as_ref(),
            avoid_tls: terms.avoid_tls,
            tried: &terms.tried,
        }));
        loop {
            let changed = state.work.notified();
            select! {
                opened = &mut opening => {
                    let connection = opened?;
                    let activity = state.cluster().activity();
                    activity.client_refused(state.domain(), connection.client_refusal());
                    return Ok(Some(Self {
                        way,
                        avoids_tls: terms.avoid_tls,
                        opened: Instant::now(), failures: 0,
                        connection,
                    }));
                }
                () = changed => {}
            }
            if way.is_some() && !state.destination.is_way(&way) {
                return Ok(None);
            }
        }
    }

    /// Whether the session may carry another message.
    pub(crate) fn is_usable(&self, state: &DeliveryState) -> bool {
        // A connection that the customer has made cannot be replaced.
        let is_used_up = self.failures >= FAILURES_MAX && !self.connection.host().is_empty();
        state.destination.is_way(&self.way) && self.connection.is_ready() && !is_used_up
    }

    pub(crate) fn terms(&self, state: &DeliveryState, message: Seq, envelope: &Envelope) -> Terms {
        let Some(way) = &self.way else {
            return Terms::default();
        };
        let client = OriginalClient::of(envelope).filter(original_client::may_be_named);
        Terms {
            client: client.filter(|_| way.names_clients()),
            avoid_tls: way.is_tls_optional() && state.avoids_tls(message),
            tried: Vec::new(),
        }
    }

    pub(crate) fn fits(&self, terms: &Terms) -> bool {
        let has_right_security = if terms.avoid_tls {
            !self.connection.is_encrypted()
        } else {
            !self.avoids_tls
        };
        has_right_security && self.connection.is_for(terms.client.as_ref())
    }
}
