//! The name and secret that a client sends with AUTH (RFC 4954).

use std::fmt;

#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub secret: String,
}

/// Leaves the secret out.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.user)
    }
}

/// Proves that the client knows a secret, without sending it (CRAM-MD5, RFC 2195).
#[derive(Clone, PartialEq, Eq)]
pub struct Proof {
    pub user: String,
    pub challenge: String,
    /// The digest of challenge and secret, in hexadecimal.
    pub digest: String,
}

impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proof({})", self.user)
    }
}
