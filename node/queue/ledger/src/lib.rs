//! The replicated state machine: the state of the cluster, and how each logged command changes it.
//!
//! Pure: no clock, no randomness, no socket, no storage engine. Every replica applies the same log to the same rows
//! and must produce the same bytes. So the only time here is the logged time, and no code iterates over a hash map.
//!
//! Three rules apply everywhere:
//!
//! - **A refusal is a reply.** [`apply`] answers every command. `Err` means that the rows could not be read. Then
//!   the batch's changes must be discarded, and the node must stop.
//! - **A refused command changes nothing.** Each verb checks first and writes afterwards.
//! - **State is the truth, effects are hints.** A task that misses an [`Effect`] finds the same work with
//!   [`query`].
//!
//! The state is sorted by noun. In a noun's folder, `mod.rs` has its types, `apply.rs` what its commands do, and
//! `queries.rs` its part of [`query`].
//!
//! - `mail/`: the queue. A message passes `mail/accept/`, `mail/queue/`, `mail/outcome/` and `mail/exit.rs`.
//! - `members/`: the nodes, their certificates, operators, drills, and the restore of a cluster.
//! - `customers/`: accounts, plans, orders, inboxes, notices, the audit, and erasure.
//! - The machinery: `command/` declares the commands, `level/` their feature levels, and `apply/` runs them. `tables/`
//!   has the keys of the rows, and `wire/` the encoding.
//! - `migration/`: all that knows the rows and commands of earlier releases.
//!
//! A *primary* is the customer's own mail server. A domain has a *record* if it is configured. A name without one is a
//! *host* below a configured domain, or an *external* domain that customers send mail to. A *notification* is a DSN to
//! a sender, and a *notice* tells a customer or an operator of an event.
//!
//! | question | file |
//! |---|---|
//! | Does a message fit into the quota? | `mail/accept/quota.rs` |
//! | What if a sender repeats a message whose `250` was lost? | `mail/accept/repeated_message.rs`, `cluster/src/acceptor/commit.rs` |
//! | When does a `5xx` count, and when is the message kept? | `mail/probation/rule.rs` |
//! | When does another node try, and whose refusal counts? | `mail/round/`, `mail/round/apply.rs` |
//! | How long is finished mail kept, and which is evicted from a full disk? | `mail/exit.rs`, `mail/finished/` |
//! | Which notifications are merged, or wait for the DNS? | `mail/notification/pending_dsn.rs`, `delivery/src/outbox/recheck.rs` |
//! | Who may read, and is a link still valid? | `customers/inbox/queries.rs` |
//! | May a link, or a request for confirmation, be mailed to this address? | `customers/allowance/mailing.rs` |
//! | Which delivered mail stays listed? | `stays_listed` in `mail/exit.rs` |
//! | When does an outage begin and end? | `mail/outage/apply.rs`, `mail/outage/stall.rs` |
//! | What does a domain's setting do? | `mail/domain/policy.rs`, in words `operations/src/domains/explain/mod.rs` |
//! | What protects mail from a shorter lifetime, or from a failed export of recipients? | `mail/grace/`, `mail/recipients/lost_names.rs` |
//! | What does a pause stop, and when does it end? | `mail/pause/`, `delivery/src/scheduler/mod.rs` |
//! | Who may sign in through an issuer? | `customers/issuer/`, `customers/account/links.rs`, `customers/inbox/binding.rs` |
//! | May a password be reset by mail? | `customers/account/reset/` |
//! | When may a customer change the primary? | `customers/server_change/`, `operations/src/self_service/server.rs` |
//! | What may an invited colleague do? | `customers/colleague/`, `customers/submission/apply.rs` |
//! | How does a cancellation end, and what stays? | `customers/cancellation/` |
//! | What does an erasure remove, and what does it spare? | `customers/erasure/`, `context/src/history/erase.rs` |
//! | What expires in the state, and when is it removed? | `apply/sweep.rs`, `cluster/src/upkeep/sweeping.rs` |
//! | Is a sender or a client blocked, or allowed? | `mail/sender_list/queries.rs` |
//! | May a domain's mail leave now? | `mail/leaving.rs` |

mod apply;
mod batch;
mod command;
pub mod customers;
mod effect;
mod kv;
pub mod level;
pub mod mail;
pub mod members;
pub mod migration;
mod paging;
pub mod query;
mod read_ahead;
mod reply;
mod row;
mod tables;
mod wire;

pub use apply::{
    BODY_BYTES_MAX, COMMANDS_PER_BATCH_MAX, FORMAT, LEASE_TTL_MAX, Logged, REPLY_TEXT_BYTES_MAX,
    SWEEP_TOMBSTONES_MAX, TOKENS_MAX, TOMBSTONE_KEPT, apply, apply_batch,
};
pub use batch::Batch;
pub use command::values::Values;
pub use command::{Command, Repeat};
pub use customers::allowance::mailing;
pub use customers::audit::apply::{CLUSTER, MAILBOX_OWNER};
pub use customers::audit::{AccountAct, Act};
pub use customers::brand::{BRAND_BYTES_MAX, Brand, LOGO_BYTES_MAX};
pub use customers::order::{CANCELLATION_TIME, ORDER_TIME, Order, REFERENCE_BYTES_MAX, Terms};
pub use customers::plan::{
    EXTRA_STEPS_MAX, PLAN_NAME_BYTES_MAX, PLANS_MAX, PRICE_MAX, Plan, PlanChange, QUOTA_BYTES_MAX,
    settings_of_every_plan,
};
pub use customers::source::{
    FETCH_EVERY_MAX, FETCH_EVERY_MIN, FETCHER, NEXT_SERVERS_MAX, PEM_BYTES_MAX, SOURCE_BYTES_MAX,
    Source, SourceRecord,
};
pub use customers::usage::apply::SWEEP_USAGE_MAX;
pub use customers::usage::{Amount, Bill, Month, PlanDays, USAGE_MONTHS, Usage};
pub use customers::zone::{ServerPlace, Zone, ZoneCheck, ZoneRecord};
pub use customers::{account, allowance, colleague, inbox, issuer, notice, server_change, signing};
pub use effect::Effect;
pub use kv::{BATCH_BYTES, Kv, KvError, KvRead, MemoryKv, Metered, Part, Row};
pub use mail::accept::fingerprints::MESSAGES_A_ROW;
pub use mail::accept::origin::Origin;
pub use mail::accept::quota::FREE_ENVELOPE_BYTES;
pub use mail::domain::host::HOSTS_MAX;
pub use mail::domain::policy::{Filter, Policy, PolicyChange, Probation, SenderCheck, WhileUp};
pub use mail::domain::route::{ClientInfo, LOGIN_BYTES_MAX, Primary, Route, RouteTls};
pub use mail::fate::{Cause, Fate, FateCounts, Silence, State};
pub use mail::finished::apply::SWEEP_FINISHED_MAX;
pub use mail::finished::{Content, Ended, Finished, FinishedCounts};
pub use mail::grace::{GRACE_TIME, Grace};
pub use mail::message::damage::{DAMAGED_REPLY, MARK_MAX};
pub use mail::notification::pending_dsn::{NOTIFICATIONS_PER_HOUR, reply_codes};
pub use mail::notification::report::{MERGED_MAX, REPORT_KEPT};
pub use mail::outage::observe::{Observation, SEEN_MAX};
pub use mail::outage::{OUTAGES_KEPT, Outage, QueuePoint, REPEAT_FACTOR};
pub use mail::outcome::{AttemptResult, AttemptStatus, ReportFate, ReportOutcome};
pub use mail::pause::{PAUSE_MAX, Pause, Stop};
pub use mail::pickup::acl::{NETWORKS_MAX, PickupAcl};
pub use mail::pickup::receive_session::RECEIVE_SESSION_TTL_MAX;
pub use mail::probation::answer_log::{AnswerKind, AnswerLog, SenderAnswer};
pub use mail::probation::rule::{LONG_WAIT, kept_for};
pub use mail::probation::{PROOF_KEPT, PrimaryHealth, is_due_for_retry, verification_counts};
pub use mail::queue::dispose::{DISPOSE_MAX, Disposal, UNDELETE_TIME};
pub use mail::queue::review::REVIEW_MAX;
pub use mail::recipients::apply::{RECIPIENTS_MAX, RECIPIENTS_PER_COMMAND_MAX};
pub use mail::recipients::lost_names::{LONG_LIST, is_collapse, is_wipe};
pub use mail::round;
pub use mail::sender_list::{
    ListedSender, SENDER_ENTRIES_MAX, SENDERS_PER_COMMAND_MAX, SenderEntry,
};
pub use mail::verify_cache::apply::{CACHED_ANSWERS_MAX, SWEEP_ANSWERS_MAX};
pub use mail::verify_cache::{CachedAnswer, RecipientStatus};
pub use members::Member;
pub use members::access::{
    GRANTS_MAX, OPERATOR_TOKENS_MAX, OperatorToken, PERSON_NAME_BYTES_MAX, Role, is_person_name,
};
pub use members::{acme, drill, restore_cluster};
pub use read_ahead::ReadAhead;
pub use reply::{Refusal, Replies, Reply};
pub use wire::Undecodable;

use std::fmt;

use apply::{Tx, refuse};

/// The order of acceptance: the log index, then the position in the entry. It is also the epoch of a lease, because
/// it is different for every command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seq(pub u64);

impl Seq {
    /// 48 bits of index are enough for eight centuries with ten thousand entries per second.
    pub fn new(index: u64, position: u16) -> Self {
        Self(index << 16 | u64::from(position))
    }

    pub fn index(self) -> u64 {
        self.0 >> 16
    }
}

/// `index.position`
impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0 >> 16, self.0 & 0xffff)
    }
}
