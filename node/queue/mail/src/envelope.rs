//! What travels with a message: its sender, its recipients, and where its body is.

use std::collections::BTreeSet;

use crate::auth::authentication_results;
use crate::content::spam_status;
use crate::{Address, Domain, MessageId, ReversePath, Summary, Timestamp};

/// All data of an accepted message except its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub id: MessageId,
    pub reverse_path: ReversePath,
    /// In the order of the RCPT commands; never empty.
    pub recipients: Vec<Recipient>,
    pub body: BodyRef,
    /// When the receiving node read the final dot, by its own clock. For an accepted message: that moment in the
    /// cluster's time, as the Raft log records it.
    pub received_at: Timestamp,
    pub body_type: BodyType,
    /// MAIL carried SMTPUTF8 (RFC 6531 section 3.4).
    pub smtputf8: bool,
    /// RET of RFC 3461 section 4.3.
    pub ret: Option<Ret>,
    /// ENVID of RFC 3461 section 4.4, still in xtext, as received.
    pub envid: Option<String>,
    /// The argument of HELO or EHLO.
    pub helo: String,
    /// The client's address, without port.
    pub client: String,
    /// The account that the client logged in with.
    pub account: Option<String>,
    /// What the receiving node found out about the message. `None`: it was not checked.
    pub authentication: Option<Authentication>,
    /// For lists of mail. `None`: the message was accepted below feature level 6, or the cluster wrote it.
    pub summary: Option<Box<Summary>>,
    /// The cluster's `DKIM-Signature` field, with its line end. It is known only after the content is stored.
    pub signature: Option<String>,
    /// `None`: the message was not written in an inbox, or was accepted below feature level 8.
    pub writer: Option<Box<Writer>>,
}

/// The inbox in which a message was written. The sender does not tell that, because people share addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Writer {
    pub inbox: Address,
    /// So many of the first recipients are in To or Cc. The others are blind copies.
    pub disclosed: u32,
}

impl Envelope {
    /// The envelope of a message that no client sent: from the null reverse-path, received at the time in its id, and
    /// without anything that a client can ask for.
    pub fn new(body: BodyRef, recipients: Vec<Recipient>) -> Self {
        Self {
            id: body.id,
            reverse_path: ReversePath::Null,
            recipients,
            body,
            received_at: body.id.at(),
            body_type: BodyType::SevenBit,
            smtputf8: false,
            ret: None,
            envid: None,
            helo: String::new(),
            client: String::new(),
            account: None,
            authentication: None,
            summary: None,
            signature: None,
            writer: None,
        }
    }

    /// What is known about the sender. One that was not checked counts as authenticated.
    pub fn proof(&self) -> Proof {
        let checked = self.authentication.as_ref();
        checked.map_or(Proof::Authenticated, |it| it.proof)
    }

    /// The domain of the sender, if SPF or DKIM was checked and has authenticated it.
    pub fn authenticated_domain(&self) -> Option<&Domain> {
        let checked = self.authentication.as_ref()?;
        match &self.reverse_path {
            ReversePath::Mailbox(from)
                if checked.proof == Proof::Authenticated && !checked.results.is_empty() =>
            {
                from.domain()
            }
            _ => None,
        }
    }

    /// See [`Authentication::relies_on_spf`].
    pub fn relies_on_spf(&self) -> bool {
        (self.authentication.as_ref()).is_some_and(|it| it.relies_on_spf)
    }

    /// Whether a node has written the message itself. No client can send one like it.
    pub fn is_from_a_node(&self) -> bool {
        self.reverse_path == ReversePath::Null && self.client.is_empty() && !self.helo.is_empty()
    }

    /// Whether the client logged in to send the message.
    pub fn is_submitted(&self) -> bool {
        self.authentication == Some(Authentication::by_login())
    }

    /// The header fields that go before the content when the message leaves.
    pub fn added_fields(&self) -> String {
        let results = self.authentication.as_ref().map(Authentication::fields);
        results.unwrap_or_default() + self.signature.as_deref().unwrap_or_default()
    }

    pub fn domains(&self) -> BTreeSet<Domain> {
        self.recipients
            .iter()
            .filter_map(|to| to.address.domain().cloned())
            .collect()
    }
}

/// Whether a message comes from the domain of its reverse-path. A notification about a forged message would go to a
/// person who never sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// SPF or DKIM confirms the domain, or the client is the domain's own server.
    Authenticated,
    /// The checks neither authenticate the sender nor show that it is forged.
    Unknown,
    /// The DNS gave no answer. The sender is checked again before a notification is written.
    DnsFailed,
    /// SPF says `fail`, and no signature of the domain verifies.
    Forged,
}

/// What SPF, DKIM and DMARC say about the sender of a message, and what filters say about the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authentication {
    /// A sender that was not checked counts as authenticated.
    pub proof: Proof,
    /// The value of the `Authentication-Results` field (RFC 8601), on one line. Empty: the sender was not checked.
    pub results: String,
    /// The value of the `X-Spam-Status` field, on one line. `None`: no filter said anything.
    pub spam_status: Option<String>,
    /// The message passes an enforcing DMARC policy by SPF alone, so it fails that policy when a node forwards it.
    pub relies_on_spf: bool,
}

impl Authentication {
    /// The result for a submitted message, whose sender is authenticated by the login alone.
    pub fn by_login() -> Self {
        Self {
            proof: Proof::Authenticated,
            results: String::new(),
            spam_status: None,
            relies_on_spf: false,
        }
    }

    /// The header fields for the primary.
    fn fields(&self) -> String {
        let results = match self.results.as_str() {
            "" => String::new(),
            results => authentication_results::field(results),
        };
        let status = self.spam_status.as_deref().map(spam_status::field);
        results + &status.unwrap_or_default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    pub address: Address,
    /// NOTIFY of RFC 3461 section 4.1; `None` if the client gave none.
    pub notify: Option<Notify>,
    /// ORCPT of RFC 3461 section 4.2, as received: `addr-type;xtext`.
    pub orcpt: Option<String>,
}

impl Recipient {
    pub fn new(address: Address) -> Self {
        Self {
            address,
            notify: None,
            orcpt: None,
        }
    }
}

/// NOTIFY of RFC 3461 section 4.1. All false is `NEVER`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Notify {
    pub success: bool,
    pub failure: bool,
    pub delay: bool,
}

/// RET of RFC 3461 section 4.3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ret {
    Full,
    Headers,
}

/// BODY of RFC 6152.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BodyType {
    #[default]
    SevenBit,
    EightBitMime,
}

/// Where the content of a message is, and its length and digest. The content includes the `Received` line that the
/// receiving node put before it. The id of a body is the id of its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyRef {
    pub id: MessageId,
    /// Bytes.
    pub len: u64,
    /// BLAKE3 of the content.
    pub digest: [u8; 32],
}
