//! Connections on which client and server have changed roles (ATRN, RFC 2645). `operations/src/pickup/atrn.rs` hands
//! them over to the delivery here.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use holdfast_mail::Domain;
use parking_lot::Mutex;

use crate::smtp_io::client::Connection;

/// This node's ATRN connections that wait for mail, by domain. Cheap to clone.
#[derive(Clone, Default)]
pub struct ReversedConnections(Arc<Mutex<HashMap<Domain, Connection>>>);

impl fmt::Debug for ReversedConnections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.lock().keys()).finish()
    }
}

impl ReversedConnections {
    /// Mail for `domain` may go over this connection. At most one waits, because a domain has one receive session.
    pub fn offer(&self, domain: Domain, connection: Connection) {
        self.0.lock().insert(domain, connection);
    }

    pub fn take(&self, domain: &Domain) -> Option<Connection> {
        self.0.lock().remove(domain)
    }
}
