//! The work that a command causes.

use holdfast_mail::{Domain, MessageId};

use crate::Finished;

/// A hint to the features of a node, sent after the batch is committed. Effects are never stored. A feature that
/// starts late or misses some finds the same work with [`crate::query`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// There is new mail to deliver.
    MailQueued {
        domain: Domain,
    },
    /// Refused mail is queued again at its old position.
    Requeued {
        domain: Domain,
    },
    /// A client reports that the primary is back: try now.
    FlushRequested {
        domain: Domain,
    },
    /// The domain's lease has changed: another node, none, or the same node with a new epoch.
    LeaseChanged {
        domain: Domain,
    },
    /// The domain was added, changed or removed.
    DomainChanged {
        domain: Domain,
    },
    PolicyChanged {
        domain: Domain,
    },
    /// These recipients of a message have ended without delivery, or have got another fate.
    Ended {
        domain: Domain,
        mail: Box<Finished>,
    },
    /// No row refers to the body, and no later one will.
    BodyReleased {
        body: MessageId,
    },
    MembersChanged,
    /// The outbox has work: a notification to a sender, or a notice.
    ReportDue,
    /// A drill began, changed or ended, or a schedule changed.
    DrillChanged,
}
