//! Which of a primary's refusals reach the sender of a message that is passed through.
//!
//! A server may block this node with any reply. So, as for queued mail (`ledger/src/mail/round/`), a refusal counts
//! only if the server has recently accepted mail from this node (the node is *welcome*), if all nodes got such a reply,
//! or if it names an unknown mailbox. Otherwise the message is queued, and the other nodes try.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::mail::round::ServerRecord;
use holdfast_ledger::{Command, KvError, Policy, Probation, level};
use holdfast_mail::answer::{likeness, names_unknown_mailbox};
use holdfast_mail::{Domain, Timestamp};
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How often the ledger is told that a domain's primary accepts passed mail from this node.
const NOTE_INTERVAL: Duration = Duration::from_secs(10 * 60);
const NOTE_TIME_MAX: Duration = Duration::from_secs(5);

const DOMAINS_MAX: usize = 10_000;

#[derive(Debug)]
pub(crate) enum PassedRefusals {
    /// The primary is on probation: its refusals are not trusted yet.
    None,
    All,
    /// The refusals that every node would get, as far as is known at this time.
    Common(ServerRecord, Timestamp),
}

impl PassedRefusals {
    /// Whether the sender gets this reply of the primary.
    pub(crate) fn include(&self, reply: &str) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Common(server, now) => {
                names_unknown_mailbox(reply) || server.is_common(likeness(reply), *now)
            }
        }
    }
}

/// When this node last proposed `NotePassed` for each domain. The node counts as welcome while that commits.
#[derive(Default)]
pub(crate) struct Welcomes(Mutex<BTreeMap<Domain, Timestamp>>);

impl Welcomes {
    /// Which refusals reach the sender, for a primary that is past its probation.
    pub(crate) fn refusals(
        &self,
        cluster: &Cluster,
        domain: &Domain,
        policy: &Policy,
    ) -> Result<PassedRefusals, KvError> {
        let now = cluster.time();
        let server = ServerRecord::read(&cluster.view(), domain)?;
        let needs_no_round = self.is_being_noted(domain, now)
            || server.is_welcome(cluster.me().id, now)
            || policy.probation == Probation::For(Duration::ZERO)
            || !has_rounds(cluster);
        Ok(if needs_no_round {
            PassedRefusals::All
        } else {
            PassedRefusals::Common(server, now)
        })
    }

    fn is_being_noted(&self, domain: &Domain, now: Timestamp) -> bool {
        self.0
            .lock()
            .get(domain)
            .is_some_and(|at| now.since(*at) < NOTE_TIME_MAX)
    }

    /// Proposes `NotePassed` after the primary has accepted a message, unless the ledger has a recent record.
    pub(crate) fn accepted(&self, cluster: &Cluster, domain: &Domain) {
        let now = cluster.time();
        let me = cluster.me().id;
        let is_known = |server: ServerRecord| {
            server.is_welcome(me, now) && server.has_accepted(me, NOTE_INTERVAL, now)
        };
        if self.is_being_noted(domain, now)
            || ServerRecord::read(&cluster.view(), domain).is_ok_and(is_known)
            || !has_rounds(cluster)
        {
            return;
        }
        let mut noted = self.0.lock();
        if noted.len() >= DOMAINS_MAX {
            noted.pop_first();
        }
        noted.insert(domain.clone(), now);
        let command = Command::NotePassed {
            domain: domain.clone(),
            node: me,
        };
        let cluster = cluster.clone();
        spawn(async move {
            if let Err(error) = cluster
                .propose(command, Instant::now() + NOTE_TIME_MAX)
                .await
            {
                tracing::debug!(%error, "a passed message was not noted, so a refusal of queued mail may need a round");
            }
        });
    }
}

fn has_rounds(cluster: &Cluster) -> bool {
    cluster.level() >= level::ROUNDS && cluster.members().len() > 1
}
