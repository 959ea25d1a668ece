//! A receive session: a customer is signed in on the machine that accepts the mail, or has opened the connection over
//! which the mail goes. The session ends when it is dropped, or when it is not renewed in time.

use std::net::SocketAddr;
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::Command;
use holdfast_mail::{Domain, NodeId};
use holdfast_system::spawn;
use tokio::time::Instant;

use crate::Error;

/// How long a session lasts after its last renewal. If its node crashes, mail waits for so long.
const TTL: Duration = Duration::from_secs(10);

/// How often a session is renewed. Each renewal is a log entry.
pub const RENEW_EVERY: Duration = Duration::from_secs(3);

/// How long a renewal may take. After that, the session may have ended.
const RENEW_TIME_MAX: Duration = Duration::from_secs(6);

pub struct ReceiveSession {
    pub cluster: Cluster,
    pub domain: Domain,
    id: [u8; 16],
    pub account: String,
    pub to: SocketAddr,
    over: Option<NodeId>,
}

impl ReceiveSession {
    /// Begins a session. `over` is the node that has the customer's ATRN connection, if there is one.
    pub async fn begin(
        cluster: Cluster,
        domain: Domain,
        account: &str,
        to: SocketAddr,
        over: Option<NodeId>,
    ) -> Result<Self, Error> {
        let mut id = [0; 16];
        getrandom::fill(&mut id).map_err(Error::unavailable)?;
        let receive_session = Self {
            cluster,
            domain,
            id,
            account: account.to_owned(),
            to,
            over,
        };
        receive_session.renew().await?;
        Ok(receive_session)
    }

    pub async fn renew(&self) -> Result<(), Error> {
        let command = Command::RenewReceiveSession {
            domain: self.domain.clone(),
            session: self.id,
            account: self.account.clone(),
            to: self.to,
            over: self.over,
            ttl_ms: u64::try_from(TTL.as_millis()).unwrap_or(u64::MAX),
        };
        let until = Instant::now() + RENEW_TIME_MAX;
        crate::audit::done(self.cluster.propose(command, until).await?).map(drop)
    }
}

impl Drop for ReceiveSession {
    fn drop(&mut self) {
        let cluster = self.cluster.clone();
        let domain = self.domain.clone();
        let session = self.id;
        tracing::info!(%domain, to = %self.to, "the receive session ended; mail is queued again");
        spawn(async move {
            let until = Instant::now() + TTL;
            let command = Command::EndReceiveSession { domain, session };
            // If this fails, the session ends by itself after the same time.
            if let Err(error) = cluster.propose(command, until).await {
                tracing::debug!("the end of a receive session was not recorded: {error}");
            }
        });
    }
}
