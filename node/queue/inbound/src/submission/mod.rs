//! The rules for all mail that customers write, by SMTP submission (`transaction/`) or in the portal.
//!
//! [`Authorized::new`] checks the sender, [`no_room`] and the hourly limit each recipient, and [`Authorized::header`] the
//! header. The ledger checks sender, quotas and the hourly limit once more, in the order of the Raft log
//! (`ledger/src/customers/submission/apply.rs`).

pub mod signer;

use std::net::IpAddr;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{Account, SendLimits};
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{KvError, KvRead, Refusal, query};
use holdfast_mail::auth::dmarc::registered;
use holdfast_mail::content::header_fields;
use holdfast_mail::{Address, Domain, Recipient, ReversePath};
use holdfast_message::{Header, without_blind_copies};
use holdfast_smtp::login::Login;
use holdfast_smtp::reply::Reply;

/// The longest header section, bytes. It is kept in memory, and searched for loops, signatures and forged fields. A
/// message with a longer one is rejected, because such fields could hide behind the limit.
pub const HEADER_BYTES_MAX: usize = 256 << 10;

/// Checks the passwords and tokens of SMTP AUTH. The node passes an implementation in.
pub trait Logins: Send + Sync {
    /// Returns an account that may send mail, or the reply that rejects the login.
    fn log_in<'a>(
        &'a self,
        cluster: &'a Cluster,
        login: &'a Login,
        client: IpAddr,
    ) -> BoxFuture<'a, Result<(Account, LoginCheck), Reply>>;
}

/// Reads the account of a login again. `None`: its password or token is no longer valid.
pub type LoginCheck = Box<dyn Fn(&dyn KvRead) -> Result<Option<Account>, KvError> + Send + Sync>;

/// Why a customer's message is rejected. The writer reads these texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    #[error("you may only send from addresses of your own domains")]
    NotOwnDomain,
    #[error("the From field names {0}, under which only this service writes")]
    NameOfNode(Domain),
    #[error("your domain is suspended; ask your provider")]
    Suspended,
    #[error("the message is too large")]
    TooLarge,
    #[error("your account may not send that much in an hour")]
    LargerThanLimit,
    #[error(
        "too many recipients: you may send to {0} outside your own domains in an hour; please send it to the others later"
    )]
    TooManyRecipients(u64),
    #[error("the header of the message is longer than {} KiB", HEADER_BYTES_MAX >> 10)]
    HeaderTooLong,
    #[error(
        "as much of your domain's sent mail waits as its quota allows; please try again when some is delivered"
    )]
    TooMuchWaits,
    #[error("not enough disk space for more of your domain's mail; please try again later")]
    LargeUser,
    #[error("the domains cannot be read; please try again")]
    Unreadable,
}

impl From<KvError> for Rejected {
    fn from(error: KvError) -> Self {
        tracing::error!("{error}");
        Self::Unreadable
    }
}

impl Rejected {
    /// The reason for the metrics, and the answer in SMTP.
    pub(crate) fn to_reply(&self) -> (&'static str, Reply) {
        let (reason, code, subject, detail) = match self {
            Self::NotOwnDomain => ("not_theirs", 553, 7, 1),
            Self::NameOfNode(_) => ("not_theirs", 550, 7, 1),
            Self::Suspended => ("suspended", 451, 7, 1),
            Self::TooLarge | Self::LargerThanLimit | Self::HeaderTooLong => {
                ("too_large", 552, 3, 4)
            }
            // RFC 5321 section 4.5.3.1.10: the client sends to the accepted recipients, and tries the others later.
            Self::TooManyRecipients(_) => ("too_much", 452, 5, 3),
            Self::TooMuchWaits => ("quota", 452, 2, 2),
            Self::LargeUser => ("disk_low", 452, 3, 1),
            Self::Unreadable => ("state", 451, 3, 0),
        };
        (reason, Reply::new(code, subject, detail, self.to_string()))
    }
}

/// Proof that an account may send a message with its envelope sender.
pub struct Authorized {
    account: Account,
    is_null: bool,
    /// The domain whose limits the message counts for.
    pub(crate) domain: Domain,
    pub(crate) limits: SendLimits,
    /// What is left of this hour's limit, after the recipients of the message so far.
    recipients_left: u64,
}

/// Whose addresses the From field has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    Own,
    /// The message may be forwarded or forged, so mail to our customers gets the usual sender check.
    Other,
}

impl Authorized {
    /// Notifications and vacation notices have the null sender (RFC 5321 section 4.5.5), which every account with a
    /// domain may use.
    pub fn new(
        cluster: &Cluster,
        account: &Account,
        from: &ReversePath,
        size: Option<u64>,
    ) -> Result<Self, Rejected> {
        let view = cluster.view();
        let is_sender = |own: &&Domain| match from {
            ReversePath::Null => true,
            ReversePath::Mailbox(address) => Some(&own.own_name()) == address.domain(),
        };
        let own = Vec::from_iter(account.domains.iter().filter(is_sender));
        let Some(domain) = own.first().copied().cloned() else {
            return Err(Rejected::NotOwnDomain);
        };
        let mut is_suspended = true;
        for domain in own {
            is_suspended = is_suspended && query::policy(&view, domain)?.suspended.is_some();
        }
        if is_suspended {
            return Err(Rejected::Suspended);
        }
        let (limits, recipients_left) =
            query::hourly_limits(&view, account, &domain, cluster.time())?;
        if size.is_some_and(|size| size > limits.bytes) {
            return Err(Rejected::LargerThanLimit);
        }
        if query::sending_refusal(&view, &domain)?.is_some() {
            return Err(Rejected::TooMuchWaits);
        }
        if cluster.is_large_user(&domain) {
            return Err(Rejected::LargeUser);
        }
        Ok(Self {
            account: account.clone(),
            is_null: *from == ReversePath::Null,
            domain,
            limits,
            recipients_left,
        })
    }

    /// Fails if this hour's limit has no room for the recipient. Otherwise returns whether the recipient counts.
    pub(crate) fn check_recipient(
        &self,
        view: &dyn KvRead,
        to: &Address,
    ) -> Result<bool, Rejected> {
        let counts = self.counts(view, to)?;
        if counts && self.recipients_left == 0 {
            return Err(Rejected::TooManyRecipients(self.limits.recipients));
        }
        Ok(counts)
    }

    pub(crate) fn count_recipient(&mut self) {
        self.recipients_left = self.recipients_left.saturating_sub(1);
    }

    /// Fails for a message that no hour has room for. What is left of this hour is for the ledger to check, because
    /// the message may be a repeat that is counted already.
    pub fn fits_in_an_hour(
        &self,
        cluster: &Cluster,
        recipients: &[Recipient],
    ) -> Result<(), Rejected> {
        let view = cluster.view();
        let mut counted = 0;
        for to in recipients {
            counted += u64::from(self.counts(&view, &to.address)?);
        }
        if counted > self.limits.recipients {
            return Err(Rejected::TooManyRecipients(self.limits.recipients));
        }
        Ok(())
    }

    fn counts(&self, view: &dyn KvRead, to: &Address) -> Result<bool, KvError> {
        let to = to.domain().map(|it| names::stored(view, it)).transpose()?;
        query::counts_as_sent(view, &self.account, to.as_ref())
    }

    /// `content` begins with the whole header section. Returns the content as it is stored and signed: without Bcc
    /// fields (RFC 5322 section 3.6.3), and with overlong header lines folded.
    pub fn header(
        &self,
        view: &dyn KvRead,
        node_names: &[Domain],
        content: &[u8],
    ) -> Result<(Vec<u8>, Author), Rejected> {
        let mut author = Author::Own;
        for mailbox in Header::read(content).from {
            let Some((_, name)) = mailbox.address.rsplit_once('@') else {
                continue;
            };
            let is_own = match Domain::parse(&plain_name(name)) {
                Ok(name) => self.is_own(view, node_names, &name)?,
                Err(_) => false,
            };
            if !is_own {
                author = Author::Other;
            }
        }
        Ok((
            header_fields::folded(&without_blind_copies(content)),
            author,
        ))
    }

    /// Whether the From domain `name` is the account's. Fails if the account must not use the name at all.
    fn is_own(
        &self,
        view: &dyn KvRead,
        node_names: &[Domain],
        name: &Domain,
    ) -> Result<bool, Rejected> {
        let stored = names::stored(view, name)?;
        let record = query::accepting_domain(view, &stored)?.map(|it| it.name);
        let own = record.filter(|it| self.account.domains.contains(it));
        // With the null sender, SPF checks the node's name, which aligns in DMARC with its whole registered domain.
        let is_aligned = |node: &Domain| registered(node.as_str()) == registered(name.as_str());
        let is_of_node =
            |node: &Domain| node == name || self.is_null && own.is_none() && is_aligned(node);
        if !self.account.domains.contains(&stored) && node_names.iter().any(is_of_node) {
            return Err(Rejected::NameOfNode(name.clone()));
        }
        match own {
            Some(own) if query::policy(view, &own)?.suspended.is_some() => Err(Rejected::Suspended),
            own => Ok(own.is_some()),
        }
    }
}

/// A name without the comments, blanks and final dot that the obsolete syntax allows in it (RFC 5322 section 4.4).
fn plain_name(written: &str) -> String {
    let mut depth = 0usize;
    let is_kept = |character: &char| {
        match character {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ => return depth == 0 && !character.is_whitespace(),
        }
        false
    };
    String::from_iter(written.chars().filter(is_kept))
        .trim_end_matches('.')
        .to_owned()
}

/// Why a domain of the cluster takes no message now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoRoom {
    Quota {
        for_good: bool,
    },
    /// The disks are nearly full, and the domain stores more than its share.
    LargeUser,
}

/// Checks quota and disk share for a recipient of any message. `owner` is `domain`, or its configured parent. The
/// ledger accepts a message if any one of its domains has room, so each recipient must be checked here.
pub async fn no_room(
    cluster: &Cluster,
    authorized: Option<&Authorized>,
    owner: &Domain,
    domain: &Domain,
    size: u64,
) -> Option<NoRoom> {
    // Mail within the sending domain counts for its sending quota.
    if authorized.is_some_and(|it| it.domain == *domain) {
        return None;
    }
    if cluster.is_large_user(owner) {
        return Some(NoRoom::LargeUser);
    }
    let refusal = || query::quota_refusal(&cluster.view(), domain, size).ok()?;
    refusal()?;
    // A node that is behind may count mail that is gone. If it cannot catch up now, the ledger decides.
    if !Box::pin(cluster.read_barrier()).await {
        return None;
    }
    Some(NoRoom::Quota {
        for_good: refusal()? == Refusal::FullForGood,
    })
}

/// The names under which the nodes greet and write. `own`: this node's.
pub fn node_names(draft: &holdfast_cluster::acceptor::Draft, own: &str) -> Vec<Domain> {
    let names = draft
        .members()
        .iter()
        .map(|member| member.smtp_name.as_str());
    names
        .chain([own])
        .filter_map(|name| Domain::parse(name).ok())
        .collect()
}
