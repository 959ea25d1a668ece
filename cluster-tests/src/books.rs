//! What the cluster says about its mail at one moment: the rows of `mail list`, and the numbers of the other views.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub struct Books {
    pub rows: Vec<Row>,
    /// No mail moves any more, and every notice has had its time. Only then can views be compared.
    pub is_at_rest: bool,
    pub counts: Vec<Count>,
}

/// The recipients of one message in one domain and one state. The fields are those of `mail list --json`.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Row {
    pub id: String,
    pub domain: String,
    pub status: State,
    pub to: Vec<String>,
    #[serde(default)]
    pub age_ms: u64,
    #[serde(default)]
    pub last_reply: String,
    /// Only for finished mail.
    #[serde(default)]
    pub fates: Vec<Fate>,
    #[serde(default)]
    pub content: Option<Content>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Queued,
    Refused,
    OnHold,
    Deleted,
    Delivered,
    Bounced,
    Dropped,
    Discarded,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Fate {
    pub to: String,
    pub cause: Option<Cause>,
    /// The mail expired without a notice that its sender expects.
    pub missed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    Refused,
    Expired,
    ByHand,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    Kept,
    Removed,
    GaveWay,
}

/// One number of one view.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Count {
    pub view: String,
    pub of: Counted,
    /// `None`: the view does not have the number.
    pub number: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub enum Counted {
    /// Listed messages in a state: of one domain, or of all.
    Messages(Option<String>, State),
    /// Messages with an open recipient.
    Open,
    /// Domains with mail that expired without a notice.
    DomainsWithMissedMail,
    /// Recipients that have ever got this fate.
    Ended(State),
    /// Recipients that have lost their fate again.
    Reopened,
    /// The recipients of one row.
    Recipients {
        id: String,
        domain: String,
        state: State,
    },
}

/// What a person does with a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Act {
    Hold,
    Delete,
    Discard,
    Bounce,
    /// Queues finished mail again. It may fail again.
    Redeliver,
    /// Queues mail again from any state, for a primary that accepts everything from now on.
    Restore,
}

impl State {
    pub const OPEN: [Self; 4] = [Self::Queued, Self::Refused, Self::OnHold, Self::Deleted];
    pub const FINISHED: [Self; 4] = [
        Self::Delivered,
        Self::Bounced,
        Self::Dropped,
        Self::Discarded,
    ];

    pub fn is_open(self) -> bool {
        Self::OPEN.contains(&self)
    }

    /// The word in JSON, addresses and labels.
    pub fn word(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Refused => "refused",
            Self::OnHold => "on_hold",
            Self::Deleted => "deleted",
            Self::Delivered => "delivered",
            Self::Bounced => "bounced",
            Self::Dropped => "dropped",
            Self::Discarded => "discarded",
        }
    }
}

impl Row {
    /// No node that answers has a good copy, so the cluster has put the message on hold.
    pub fn is_damaged(&self) -> bool {
        self.last_reply.starts_with("damaged:")
    }

    pub fn fate_of(&self, to: &str) -> Option<&Fate> {
        self.fates.iter().find(|fate| fate.to == to)
    }
}

/// What the DNS of a run says about a sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// `<>`.
    Null,
    /// SPF says `pass`, or the client has a private address and is not checked.
    Authenticated,
    /// SPF says `pass` while the DNS works.
    Shaky,
    /// The domain has no SPF record.
    Unknown,
    /// SPF says `fail`.
    Forged,
}

impl Sender {
    pub fn from_envelope(reverse_path: &str) -> Self {
        let all = [Self::Null, Self::Shaky, Self::Unknown, Self::Forged];
        let domain = crate::history::domain_of(reverse_path);
        let found = all.into_iter().find(|sender| sender.domain() == domain);
        found.unwrap_or(Self::Authenticated)
    }

    pub fn domain(self) -> &'static str {
        match self {
            Self::Null => "",
            Self::Authenticated => "sender.test",
            Self::Shaky => "shaky.test",
            Self::Unknown => "unknown.test",
            Self::Forged => "forged.test",
        }
    }
}
