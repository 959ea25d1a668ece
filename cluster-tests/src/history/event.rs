//! What a history can record.

use serde::{Deserialize, Serialize};

use crate::books::{Act, Books, State};

/// One attempt to send a letter. Each attempt has different bytes, so a delivery shows which attempt it comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
pub struct AttemptId(pub u64);

/// The BLAKE3 digest of some bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    pub fn compute(bytes: &[u8]) -> Self {
        Self(*blake3::hash(bytes).as_bytes())
    }
}

/// Where a node says whether all is well: `status` or `/readyz`.
pub type View = &'static str;

/// How far an attempt had come when it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Stage {
    /// The message was not sent completely, so no node may have accepted it.
    BeforeTheDot,
    /// The final dot or the last chunk was sent completely.
    AfterTheDot,
}

/// How the end of a message's content is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
pub enum Framing {
    /// DATA, with a final dot.
    Dot,
    /// BDAT, with the length before each chunk.
    Chunks,
}

/// A primary's answer to the question whether a recipient exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Answer {
    Yes,
    No,
    /// The primary does not know now. Ask again later.
    Later,
}

/// The faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
pub enum Fault {
    Kill,
    Pause,
    PowerCut,
    /// Some nodes cannot reach some others.
    Partition,
    /// The links between the nodes are slow, irregular or stall.
    BadLines,
    DiskFull,
    /// A sync or write fails.
    DiskFails,
    SlowDisk,
    /// A byte on the disk changes, or bodies vanish.
    BitRot,
    /// A node is lost for good and replaced.
    Replaced,
    /// Members join or leave.
    Membership,
    /// More clients, or more harmful ones, than a node can serve.
    Flood,
    /// A wall clock is set to another time.
    ClockJump,
    /// The lines to one node are too slow for the mail.
    SlowLine,
    /// Mail servers refuse a node's address.
    AddressRefused,
    /// Mail servers defer the node's mail, and give no reason.
    AddressDeferred,
    /// A node cannot connect to mail servers.
    PortClosed,
    /// The first of a node's two name servers fails.
    BadNameServer,
    /// A node cannot call another one, which can call it.
    LinkRefused,
    /// Large packets between nodes vanish.
    SmallPackets,
    /// A node gets an older state of its disk.
    SetBack,
    /// A copy of a node runs beside it.
    Cloned,
    /// Syncs or writes do not return.
    DiskHangs,
}

impl Fault {
    pub const ALL: [Self; 23] = [
        Self::Kill,
        Self::Pause,
        Self::PowerCut,
        Self::Partition,
        Self::BadLines,
        Self::DiskFull,
        Self::DiskFails,
        Self::SlowDisk,
        Self::BitRot,
        Self::Replaced,
        Self::Membership,
        Self::Flood,
        Self::ClockJump,
        Self::SlowLine,
        Self::AddressRefused,
        Self::AddressDeferred,
        Self::PortClosed,
        Self::BadNameServer,
        Self::LinkRefused,
        Self::SmallPackets,
        Self::SetBack,
        Self::Cloned,
        Self::DiskHangs,
    ];

    /// Whether mail servers get no mail from the node.
    pub fn is_block(self) -> bool {
        matches!(
            self,
            Self::AddressRefused | Self::AddressDeferred | Self::PortClosed
        )
    }

    /// Whether it can keep the cluster from recording what a node has seen.
    pub(super) fn disturbs(self) -> bool {
        !self.is_block() && self != Self::BadNameServer
    }
}

/// A person's command that keeps mail of a domain from a server.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Stop {
    pub domain: String,
    pub of: Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Stopped {
    /// Delivery is paused.
    Delivery,
    /// The message with this id is on hold or deleted.
    Message(String),
    /// The server at this port is not the primary any more.
    Server(u16),
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub enum Event {
    /// The run has the machine for itself, so its seconds are those of the product. See [`super::Limits`].
    Alone,
    /// A sender has a new letter.
    Letter {
        letter: u64,
        recipients: Vec<String>,
    },
    /// A sender begins to send a message.
    Attempt {
        attempt: AttemptId,
        letter: u64,
        node: String,
        reverse_path: String,
        /// The parameters after the path in MAIL, such as `BODY=8BITMIME`.
        parameters: Vec<String>,
        recipients: Vec<String>,
        digest: Digest,
    },
    /// The attempt got no answer after the dot. So its sender sends the same bytes again, as a mail server does. The
    /// next end of the attempt is that of this repeat.
    Repeated {
        attempt: AttemptId,
        node: String,
    },
    /// The next reply to this attempt has the cluster's id of the message.
    Named {
        attempt: AttemptId,
        id: String,
    },
    /// The attempt ended with this reply.
    Replied {
        attempt: AttemptId,
        stage: Stage,
        code: u16,
    },
    /// The attempt ended without a reply.
    Closed {
        attempt: AttemptId,
        stage: Stage,
    },
    /// A primary accepted a message.
    Delivered {
        /// A unique number for each delivery.
        number: u64,
        /// The attempt, according to the delivered bytes. `None`: the bytes are not from this test.
        attempt: Option<AttemptId>,
        /// The cluster's id of the message, from its `Received` line.
        id: Option<String>,
        /// The domain of the primary.
        primary: String,
        /// The delivering node's name in EHLO.
        by: String,
        reverse_path: String,
        parameters: Vec<String>,
        recipients: Vec<String>,
        /// The digest of the bytes after the `Received` lines.
        digest: Digest,
    },
    /// A primary got the content of a message. `cut`: it closed the connection in the middle.
    Content {
        framing: Framing,
        cut: bool,
    },
    /// The end of a message has reached a server, whatever that answers. The time for which the server has left it unread
    /// is subtracted.
    Arrived {
        primary: String,
        port: u16,
        id: Option<String>,
        by: String,
    },
    /// A server has refused a node's address.
    TurnedAway {
        primary: String,
        node: String,
    },
    /// The state of a domain's server from now on. A former primary has another port than the present one.
    Serves {
        domain: String,
        port: u16,
        is_up: bool,
        is_reliable: bool,
    },
    /// The cluster has confirmed this command.
    Commanded(Stop),
    /// A person is about to undo it.
    Undone(Stop),
    /// After the primary's 250, the delivering node sent another command. So it has read the 250.
    Confirmed {
        number: u64,
    },
    /// A primary deferred a message, or broke a session in which one may have been under way.
    Hindered {
        primary: String,
        /// `None`: the primary did not know yet whose message it was.
        sender: Option<String>,
    },
    /// A primary answered 5xx for this recipient.
    Refused {
        recipient: String,
        as_spam: bool,
    },
    FaultBegan {
        fault: Fault,
        nodes: Vec<String>,
    },
    FaultEnded {
        fault: Fault,
        nodes: Vec<String>,
    },
    /// These nodes cannot reach a quorum, until the next event of this kind.
    Minority {
        nodes: Vec<String>,
    },
    /// A test has had mail accepted that only the sums of the books know.
    OtherMail {
        recipients: usize,
    },
    /// A new cluster was founded from a copy. Its log entries are new ones.
    Founded,
    /// The hash of a node's replicated rows after the entry `applied`.
    State {
        node: String,
        applied: u64,
        hash: String,
    },
    /// A node has read all its bodies, after `status` had called the cluster healthy. `hash` is that of the good ones,
    /// by the rows after the entry `applied`.
    Bodies {
        node: String,
        applied: u64,
        hash: String,
        good: u64,
        bad: u64,
    },
    /// Whether this view of the node says that all is well.
    Health {
        node: String,
        #[serde(deserialize_with = "super::lines::view")]
        view: View,
        is_green: bool,
    },
    /// Whether `domain list` at this node shows the domain as green.
    Colour {
        node: String,
        domain: String,
        is_green: bool,
    },
    /// From now on a webhook is told of the domain's outages that last this long.
    Notifies {
        domain: String,
        seconds: f64,
    },
    /// The webhook got a request about an outage. `kind` is the event's type.
    Notice {
        id: String,
        domain: String,
        kind: String,
        outage: String,
        is_signed: bool,
    },
    /// A message was acknowledged again, this long after the fault.
    Recovered {
        from: Fault,
        seconds: f64,
    },
    /// According to `told_by`, `holder` delivers for `domain` since the entry `epoch`.
    Lease {
        told_by: String,
        domain: String,
        holder: String,
        epoch: u64,
    },
    /// From now on the domain may have at most this many queued messages.
    Quota {
        domain: String,
        messages: usize,
    },
    /// The next reply to this attempt says that a domain's quota is used up.
    OverQuota {
        attempt: AttemptId,
    },
    /// From now on the primary decides which recipients the domain has. Its answers count for this many seconds.
    Verify {
        domain: String,
        keep_yes: f64,
        keep_no: f64,
    },
    /// A primary was asked about a recipient: RCPT with the sender of a probe, and no content after it.
    Asked {
        recipient: String,
        /// The asking node's name in EHLO.
        by: String,
        answer: Answer,
    },
    /// The next reply to this attempt says that the primary cannot be asked about a recipient.
    Unverified {
        attempt: AttemptId,
    },
    /// A domain's primary has stopped, or will start next. It is down at first.
    Primary {
        domain: String,
        is_up: bool,
    },
    /// The domain's queue lifetime from now on.
    Hold {
        domain: String,
        seconds: f64,
    },
    /// `sender` got a notification that a message was not delivered to `recipient`.
    Bounced {
        /// The attempt, according to the returned message.
        attempt: Option<AttemptId>,
        sender: String,
        recipient: String,
    },
    /// From now on the domain may pass sessions through to its primary.
    PassThrough {
        domain: String,
    },
    /// All clocks are set forward.
    TimePasses {
        seconds: f64,
    },
    /// A person is about to act on a row of a list, which shows these recipients.
    Acted {
        act: Act,
        id: String,
        state: State,
        recipients: Vec<String>,
    },
    /// The cluster has confirmed that a domain's people no longer have this private address.
    PersonRemoved {
        private: String,
    },
    /// A private address got the message with this id.
    PersonMailed {
        private: String,
        id: Option<String>,
    },
    /// The owner of this private address has tried a session or a code.
    InboxTried {
        private: String,
        is_open: bool,
    },
    /// A person has read the cluster's books.
    Read(Books),
    /// An explanation for people who read the record, such as a kill or a restart.
    Note {
        text: String,
    },
}
