//! The replies to commands.

use holdfast_mail::{MessageId, NodeId, Timestamp};
use holdfast_proto::ledger as proto;
use prost::Message;

use crate::wire::message_id;
use crate::{Seq, Undecodable};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Done,
    Accepted {
        seq: Seq,
    },
    /// For Receive: there is an equal message, and its sender did not get the answer. The caller gives the answer now.
    /// With `client_may_be_gone`, it is not known yet whether the sender got it; ask again. For Cancel: the message got
    /// this reply when it was received.
    Equal {
        message: MessageId,
        client_may_be_gone: bool,
    },
    /// For Receive: nothing is decided. There is an equal message, and only `node` knows whether its sender got the
    /// answer. `attempt` is the id that the message had there.
    Unconfirmed {
        attempt: MessageId,
        node: NodeId,
    },
    /// The message was not accepted, and never will be.
    Cancelled,
    /// For Cancel: it came too late, because the message was accepted.
    AlreadyAccepted,
    Lease {
        epoch: u64,
        until: Timestamp,
    },
    /// For AcquireLease: another node has the lease.
    LeaseHeld {
        node: NodeId,
        until: Timestamp,
    },
    /// For RenewLeases: the epochs that still belong to the caller, in the requested order.
    Renewed {
        epochs: Vec<u64>,
    },
    Member(NodeId),
    /// The number of messages that wait for delivery.
    Flushed {
        messages: u64,
    },
    /// For Sweep and MergeDomain. `more`: there is more to do; ask again.
    Swept {
        more: bool,
    },
    /// For Dispose and Review: the number of changed messages. `more`: the limit for the work of one entry was
    /// reached; ask again.
    Disposed {
        messages: u64,
        more: bool,
    },
    Refused(Refusal),
}

/// The replies to a batch, in the order of its commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replies(pub Vec<Reply>);

/// Generates [`Refusal`]: each variant with its text and its value of the same name in `ledger.proto`. Advice for the
/// command line stands after `=>`. The word `unchanged` stands for the clause "nothing was changed".
macro_rules! refusals {
    ($($name:ident: $what:literal $(unchanged $($rest:literal)?)? $(=> $command:literal)?;)*) => {
        /// Why a command changed nothing. Each text says what happened, what is safe and what to do.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
        pub enum Refusal {
            $(#[error("{}{}", Self::$name.what(), concat!($("; ", $command)?))] $name,)*
        }

        impl Refusal {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The text without advice for the command line, for the portal and the API.
            pub fn what(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($what $(, "; nothing was changed" $(, "; ", $rest)?)?),)*
                }
            }

            /// Like [`Self::what`], for a page that says by itself that nothing was changed.
            pub fn brief(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($what $($(, "; ", $rest)?)?),)*
                }
            }

            fn to_proto(self) -> proto::Refusal {
                match self {
                    $(Self::$name => proto::Refusal::$name,)*
                }
            }

            fn from_proto(value: i32) -> Result<Self, Undecodable> {
                match proto::Refusal::try_from(value) {
                    $(Ok(proto::Refusal::$name) => Ok(Self::$name),)*
                    Ok(proto::Refusal::Unspecified) | Err(_) => Err(Undecodable::unknown("refusal")),
                }
            }
        }
    };
}

refusals! {
    UnknownDomain: "the domain is not configured" unchanged => "add it with `domain add` first";
    DomainExists:
        "the domain is configured already and was left as it is"
        => "use `domain set` to change it";
    DomainHasMail:
        "the domain still has mail in the queue"
        => "wait until it is delivered, or remove it first: refused mail with `mail requeue`, `mail bounce` or `mail discard`, \
         queued mail with `mail bounce --queued` or `mail discard --queued`";
    Cancelled:
        "the message was cancelled before it was accepted; its sender still has it and will retry";
    Stale:
        "the message's id is more than a day older than the cluster's time, so whether it was accepted before is no \
         longer known"
        unchanged "check the clock of the node that received it, and let the sender retry under a new id";
    Malformed: "the command contradicts itself" unchanged "this is an error in Holdfast, please report it";
    Fenced:
        "the lease on the domain is no longer the caller's; nothing was recorded and the mail is still queued; \
         stop delivering for the domain and acquire the lease again";
    BadToken:
        "the invitation is unknown, used, expired or its secret is wrong; the cluster is unchanged"
        => "make a new one with `invite`";
    TooManyInvitations: "a thousand invitations are open" unchanged "wait until some have expired";
    NameTaken:
        "a member has this name already; the invitation is still good. If that member's machine was rebuilt, \
         remove it from the cluster (cluster leave), and join again. Otherwise choose another name";
    TryAgain: "the command came at a place in the log where it cannot be carried out" unchanged "propose it again";
    AlreadyBootstrapped:
        "the cluster exists already and was left as it is; join it with an invitation instead";
    UnknownNode: "the node is not a member of the cluster" unchanged => "see `cluster status` for those that are";
    LastMember:
        "this is the cluster's last member; it and the mail stay; let another node join first";
    DsnChanged: "the pending notification has changed since this one was written" unchanged "write it again";
    FullForNow: "the domain's quota for queued mail is used up" unchanged "try again once some of it is delivered";
    FullForGood: "the domain's quota for queued mail is used up"
        unchanged "the domain's owner wants such mail sent back";
    VerifyCacheFull:
        "the cache of the domain's recipients is full; the answer was not stored; the primary is asked again \
         when needed";
    UnsoundRoute: "the route is not valid: a login or a pinned key needs TLS that is required, and LMTP a fixed host"
        unchanged;
    UnknownPlan: "there is no such plan" unchanged => "see `plan list`";
    PlanExists:
        "the plan exists already and was left as it is"
        => "use `plan set` to change it";
    PlanInUse: "domains are on the plan" unchanged => "put them on another first, with `domain set --plan`";
    TooManyPlans: "the list of plans is full, including removed plans that are still on a bill"
        unchanged "change a plan that is not used instead";
    NoSteps: "the plan has no steps of extra quota, or the domain is on none" unchanged => "see `plan show`";
    NotYourDomain:
        "the sender's address is in no domain of the account's; nothing was accepted";
    TooMuchSent:
        "the account has sent as much as it may within an hour; nothing was accepted";
    TooMuchWaits:
        "as much sent mail of the domain waits as its quota allows; nothing was accepted; try again once some of it \
         is delivered";
    PurgeFirst:
        "the domain keeps as much finished mail as its quota allows; the rest of this mail stays as it was; purge \
         bounced, dropped or discarded mail first";
    TooManyNotices: "the domain has had 30 invitations, pauses and changes of its server today"
        unchanged "try again tomorrow";
    TooManyAliases: "the inboxes of a domain have at most 50,000 aliases" unchanged;
    TooManyLinks:
        "5,000 links are mailed in a day at most; try again tomorrow";
    TooManyAddressRequests:
        "20,000 requests for confirmation are mailed in a day at most; try again tomorrow";
    TooMuchForAddress:
        "one address gets at most 5 such mails in a day; try again tomorrow";
    Suspended:
        "the domain is suspended or cancelled, so no link and no request for confirmation is mailed for it";
    Retired:
        "the mail of a domain whose cancellation has ended is kept, but not redelivered"
        => "bring the domain back first, with `domain resume`";
    NoLinkByMail: "this inbox gets no link by mail now" unchanged;
    UnknownAccount: "there is no such account" unchanged => "see `account list`";
    AccountExists:
        "the account exists already and was left as it is"
        => "use `account set` to change it";
    AccountLocked: "the account is locked for a while after too many failed sign-ins" unchanged
        => "wait, or ask the operator for `account unlock`";
    CodeUsed:
        "the code was used already; the sign-in was refused; wait for the next code";
    TooManyTokens: "the account's list of tokens is full" unchanged "remove a token that is not used";
    NeedsNoReceiveSession: "the domain's mail does not need a receive session" unchanged;
    OtherReceiveSession: "the domain has another receive session, and its mail goes there"
        unchanged "let that session end first";
    DrillUnderWay: "a drill is under way" unchanged
        => "see `drill list`, and wait for its end or end it with `drill stop`";
    UnknownDrill: "there is no such drill, or it has ended" unchanged => "see `drill list`";
    TooManySchedules: "the list of drill schedules is full" unchanged "remove one first";
    TooManyRecipients: "the domain's recipient list is full (100,000 names)" unchanged
        => "use `domain set --recipients any` or `--recipients verify` instead";
    SenderListFull: "the sender list is full (50,000 entries for one domain, and as many for all)"
        unchanged "remove some entries first";
    RotationUnderWay: "the certificate authority is being rotated already" unchanged
        => "`cluster rotate-ca` follows it, and --finish ends it";
    NoRotation: "no rotation of the certificate authority is under way" unchanged;
    AuthorityInUse:
        "a node still uses the old certificate authority"
        => "both stay trusted; bring the node back, or remove it with `cluster leave`";
    NotGranted: "there is no access for that name" unchanged => "see `access list`";
    TooManyGranted: "the access list is full (1,000 entries)" unchanged "revoke an entry that is not used";
    NoAcme: "no certificate is ordered by ACME, or not from this directory any more" unchanged
        => "see `cluster acme show`";
    WouldStop: "too few nodes would be left that are not drained: if the drained nodes stop, no mail can be accepted"
        unchanged => "undrain another node first, with `node undrain`";
    ListChanged: "the list of recipients has lost more names since you looked" unchanged "look at it again";
    UnknownTarget: "notices go to no such target" unchanged;
    TargetExists: "notices go to this address already" unchanged;
    TooManyTargets: "the list of targets is full (10)" unchanged "remove one first";
    ReadingOff:
        "reading is turned off for this domain";
    ReadingForbidden:
        "the domain's plan does not include reading mail; ask your provider";
    MayNotRead:
        "your account has no right to read mail";
    TooManyInboxes: "a domain has at most 10,000 inboxes" unchanged "remove some people";
    TooManyAliasDomains: "the people of a domain have aliases in at most 200 other domains" unchanged;
    PeopleChanged: "the list of people was changed at the same time" unchanged "look at it, and try again";
    PersonDisabled: "a person whose account is disabled gets no link" unchanged;
    InboxKeyEnded:
        "the code is wrong, was used, or has expired; ask your administrator for a new link";
    TooManyTests: "30 tests and requests for confirmation were sent today" unchanged "try again tomorrow";
    Erasing: "the domain is being erased" unchanged "try again in some minutes";
    KeyWaits: "a new key waits for its DNS record already" unchanged "publish that record";
    KeyNotReady: "this key does not wait, or the DNS has not had it for long enough" unchanged;
    WrongCode: "this is not the code that was sent to the address" unchanged;
    NotProven: "the domain is ordered, and has not proven itself in the DNS yet" unchanged;
    OperatorAccount: "an operator's account has no domains and no tokens, and keeps its second factor" unchanged;
    NoConsoleOperator: "only an account of the console with the role operator can have its buttons" unchanged;
    SessionEnded: "the session has ended" unchanged;
    UnknownIssuer: "the domain does not have this sign-in service, or no longer has it" unchanged;
    IssuerNotTested: "the sign-in service has not passed a test sign-in yet" unchanged;
    SubjectTaken: "this sign-in belongs to another account or inbox, or this one has another sign-in" unchanged;
    NotLinked: "no account or inbox is linked to this sign-in" unchanged;
    NoReset: "the password of this account cannot be reset by mail" unchanged;
    AddressNotOutside:
        "mail to this address can pass through this service, so it cannot be used for password resets" unchanged;
    TooManyResetAddresses: "an account can enter at most 10 addresses in 24 hours" unchanged;
    TokenExists: "a token with this name exists already" unchanged;
    UnknownToken: "there is no token with this name" unchanged;
    TooManyOperatorTokens: "there are 100 operators' tokens" unchanged "remove one first";
    Paused:
        "delivery for the domain is paused; its mail stays queued; end the pause first";
    Moved: "the domain's first MX has changed; its mail stays queued until its primary is confirmed or changed";
    ServerIsFixed: "only the provider can change the server of this domain" unchanged;
    NoTrustedFactor: "this needs a new code of a second factor that the account has had for seven days"
        unchanged "wait, or ask the provider";
    NoServerChange: "no change of the server waits: it has taken effect, or was cancelled" unchanged;
    NoWitness:
        "a confirmed mailbox must have had the domain's notices for seven days, and none may have been removed in \
         that time" unchanged "wait, or ask the provider";
    UnsoundServer:
        "the server must be another one than now, with port 25, 587 or 2525, and none of the backup servers" unchanged;
    ServerChangeUnderWay: "another change of the server waits" unchanged "cancel it first";
    BadInvitation: "the invitation was used or withdrawn, or has expired" unchanged "ask for a new one";
    TooManyColleagues: "the domain has 20 colleagues and open invitations" unchanged "remove one first";
    LacksRight: "the account does not have the right for this" unchanged;
    NotFinalized: "not every node is known to understand this yet" unchanged
        => "upgrade them all, and then finalize the upgrade first: holdfast cluster finalize-upgrade";
}

impl Reply {
    pub fn encode(&self) -> Vec<u8> {
        use proto::reply::Answer;
        let answer = match self {
            Self::Done => Answer::Done(true),
            Self::Accepted { seq } => Answer::Accepted(seq.0),
            Self::Cancelled => Answer::Cancelled(true),
            Self::AlreadyAccepted => Answer::AlreadyAccepted(true),
            Self::Lease { epoch, until } => Answer::Lease(proto::reply::Lease {
                epoch: *epoch,
                until_ms: until.0,
            }),
            Self::LeaseHeld { node, until } => Answer::LeaseHeld(proto::reply::LeaseHeld {
                node: node.0,
                until_ms: until.0,
            }),
            Self::Renewed { epochs } => Answer::Renewed(proto::reply::Renewed {
                epochs: epochs.clone(),
            }),
            Self::Member(node) => Answer::Member(node.0),
            Self::Flushed { messages } => Answer::Flushed(*messages),
            Self::Swept { more } => Answer::Swept(*more),
            Self::Disposed { messages, more } => Answer::Disposed(proto::reply::Disposed {
                messages: *messages,
                more: *more,
            }),
            Self::Equal {
                message,
                client_may_be_gone,
            } => Answer::Equal(proto::reply::Equal {
                message: message.to_bytes().to_vec().into(),
                doubtful: *client_may_be_gone,
            }),
            Self::Unconfirmed { attempt, node } => Answer::Unconfirmed(proto::reply::Unconfirmed {
                attempt: attempt.to_bytes().to_vec().into(),
                node: node.0,
            }),
            Self::Refused(refusal) => Answer::Refused(refusal.to_proto().into()),
        };
        proto::Reply {
            answer: Some(answer),
        }
        .encode_to_vec()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Undecodable> {
        use proto::reply::Answer;
        let reply = proto::Reply::decode(bytes).map_err(|e| Undecodable::damaged("reply", &e))?;
        Ok(match reply.answer.ok_or(Undecodable::unknown("reply"))? {
            Answer::Done(_) => Self::Done,
            Answer::Accepted(seq) => Self::Accepted { seq: Seq(seq) },
            Answer::Cancelled(_) => Self::Cancelled,
            Answer::AlreadyAccepted(_) => Self::AlreadyAccepted,
            Answer::Lease(lease) => Self::Lease {
                epoch: lease.epoch,
                until: Timestamp(lease.until_ms),
            },
            Answer::LeaseHeld(lease) => Self::LeaseHeld {
                node: NodeId(lease.node),
                until: Timestamp(lease.until_ms),
            },
            Answer::Renewed(renewed) => Self::Renewed {
                epochs: renewed.epochs,
            },
            Answer::Member(node) => Self::Member(NodeId(node)),
            Answer::Flushed(messages) => Self::Flushed { messages },
            Answer::Swept(more) => Self::Swept { more },
            Answer::Disposed(disposed) => Self::Disposed {
                messages: disposed.messages,
                more: disposed.more,
            },
            Answer::Equal(equal) => Self::Equal {
                message: message_id(&equal.message)?,
                client_may_be_gone: equal.doubtful,
            },
            Answer::Unconfirmed(unconfirmed) => Self::Unconfirmed {
                attempt: message_id(&unconfirmed.attempt)?,
                node: NodeId(unconfirmed.node),
            },
            Answer::Refused(refusal) => Self::Refused(Refusal::from_proto(refusal)?),
        })
    }
}

impl Replies {
    pub fn encode(&self) -> Vec<u8> {
        proto::Replies {
            replies: self.0.iter().map(|reply| reply.encode().into()).collect(),
        }
        .encode_to_vec()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Undecodable> {
        proto::Replies::decode(bytes)
            .map_err(|e| Undecodable::damaged("list of replies", &e))?
            .replies
            .iter()
            .map(|reply| Reply::decode(reply))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}
