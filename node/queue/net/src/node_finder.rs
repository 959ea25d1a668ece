//! Finds the cluster listener of a node by its `cluster.address`.
//!
//! The system's resolver is asked first, because `/etc/hosts` may lead to a private network. Then come the name servers
//! of the configuration, and then the last answer. So the nodes stay one cluster while their zone is down. An old
//! answer does no harm: a node is recognised by its certificate.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::connect;
use crate::dns::{Memory, Resolver};

/// How long a source may be silent before the next one is asked. Two of them leave time to connect.
const WAIT_MAX: Duration = Duration::from_millis(1500);

/// How long the system's resolver may take if no other source has an answer.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(10);

/// Names whose last answer is kept. No cluster has so many nodes.
const NAMES_MAX: usize = 1024;

/// Looks up the addresses of nodes. Clones share the last answers.
#[derive(Clone, Debug, Default)]
pub struct NodeFinder {
    servers: Vec<SocketAddr>,
    last: Arc<Mutex<HashMap<String, Vec<SocketAddr>>>>,
}

impl NodeFinder {
    /// `servers` are those of `dns.servers`.
    pub fn new(servers: &[SocketAddr]) -> Self {
        Self {
            servers: servers.to_vec(),
            last: Arc::default(),
        }
    }

    /// Resolves `host:port`.
    ///
    /// # Errors
    /// No source has an address. The error is that of the system's resolver.
    pub fn find<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            if let Ok(literal) = address.parse() {
                return Ok(vec![literal]);
            }
            // A task of its own, so that a late answer is there for the next time.
            let mut by_machine = spawn(self.clone().by_machine(address.to_owned()));
            let failure = match timeout(WAIT_MAX, &mut by_machine).await {
                Ok(ended) => match ended? {
                    Ok(found) => return Ok(found),
                    Err(error) => Some(error),
                },
                Err(_) => None,
            };
            let found = self.by_servers(address).await;
            let found = found.or_else(|| self.last.lock().get(address).cloned());
            match (found, failure) {
                (Some(found), _) => Ok(found),
                (None, Some(error)) => Err(error),
                (None, None) => by_machine.await?,
            }
        })
    }

    async fn by_machine(self, address: String) -> io::Result<Vec<SocketAddr>> {
        let found = connect::found(&address, LOOK_UP_TIME_MAX).await?;
        Ok(self.remember(&address, found))
    }

    async fn by_servers(&self, address: &str) -> Option<Vec<SocketAddr>> {
        if self.servers.is_empty() {
            return None;
        }
        let (host, port) = address.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        let resolver = Resolver::new(&self.servers, Memory::None).ok()?;
        let found = resolver.last_known_addresses(host, WAIT_MAX).await;
        let found: Vec<_> = found.into_iter().map(|ip| (ip, port).into()).collect();
        (!found.is_empty()).then(|| self.remember(address, found))
    }

    fn remember(&self, address: &str, found: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let mut last = self.last.lock();
        if last.len() < NAMES_MAX || last.contains_key(address) {
            last.insert(address.to_owned(), found.clone());
        }
        found
    }
}
