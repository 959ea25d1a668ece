//! Proposes commands in the name of an operator or a customer, so that the audit records who changed what.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{NOT_SIGNED_IN, SIGNED_IN};
use holdfast_ledger::query::Audited;
use holdfast_ledger::{AccountAct, Act, Command, PlanChange, PolicyChange, Reply};
use holdfast_proto::with_plan_settings;
use tokio::time::Instant;

use crate::Error;
use crate::domains::settings;

/// The longest text that describes a command in the audit, in bytes. The ledger refuses a command with a longer one
/// (`TEXT_BYTES_MAX` in `ledger/src/customers/audit/apply.rs`).
const TEXT_BYTES_MAX: usize = 1_000;

const ELLIPSIS: &str = " …";

/// How long a person's command may wait for a quorum, in each interface. The command line waits 30 seconds for an
/// answer.
pub const COMMAND_TIME_MAX: Duration = Duration::from_secs(20);

/// How long an entry in the audit may wait for a quorum. This time begins after the action that the entry records.
const NOTE_TIME_MAX: Duration = Duration::from_secs(10);

/// The end of [`COMMAND_TIME_MAX`] for a command that begins now.
pub fn deadline() -> Instant {
    Instant::now() + COMMAND_TIME_MAX
}

/// Proposes a command as it is, and turns a refusal into an error. The next read at this node sees its effect.
pub fn commit(
    cluster: &Cluster,
    command: Command,
    until: Instant,
) -> BoxFuture<'_, Result<Reply, Error>> {
    Box::pin(async move {
        let reply = cluster.propose(command, until).await?;
        cluster.read_barrier().await;
        done(reply)
    })
}

pub(crate) fn done(reply: Reply) -> Result<Reply, Error> {
    match reply {
        Reply::Refused(refusal) => Err(refusal.into()),
        reply => Ok(reply),
    }
}

#[derive(Clone, Debug)]
pub struct Person {
    pub who: String,
    /// Where the person is connected from.
    pub from: String,
}

impl Person {
    /// A background service of this node, as the audit names it. No account can have such a name.
    pub fn service(name: &str, cluster: &Cluster) -> Self {
        Self {
            who: name.to_owned(),
            from: cluster.me().name.clone(),
        }
    }

    /// Proposes a command in the person's name. The person's next request to this node sees its effect.
    pub fn propose<'a>(
        &'a self,
        cluster: &'a Cluster,
        command: Command,
    ) -> BoxFuture<'a, Result<Reply, Error>> {
        Box::pin(async move { commit(cluster, self.gives(command), deadline()).await })
    }

    /// Like [`Self::propose`], for a command whose reply is not needed.
    pub fn execute<'a>(
        &'a self,
        cluster: &'a Cluster,
        command: Command,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.propose(cluster, command).await?;
            Ok(())
        })
    }

    /// Proposes commands in one log entry. Returns the error of the first command that the ledger refuses.
    pub fn propose_together<'a>(
        &'a self,
        cluster: &'a Cluster,
        commands: Vec<Command>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let audited = |command| match command {
                // It is a part of adding the domain, which has its entry.
                Command::NoteFirstPrimary { .. } => command,
                _ => self.gives(command),
            };
            let commands = commands.into_iter().map(audited).collect();
            let replies = cluster.propose_together(commands, deadline()).await?;
            cluster.read_barrier().await;
            replies.into_iter().try_for_each(|it| done(it).map(drop))
        })
    }

    /// Wraps the command in `Command::Audited`, with the person's name and a description.
    pub fn gives(&self, command: Command) -> Command {
        self.says(says(&command), command)
    }

    pub(crate) fn says(&self, says: String, command: Command) -> Command {
        Command::Audited {
            who: self.who.clone(),
            from: self.from.clone(),
            says: truncated(says),
            command: Box::new(command),
        }
    }

    /// Writes an audit entry for an action that is not a ledger command. A failure is only logged.
    pub async fn notes(&self, cluster: &Cluster, what: String) {
        tracing::info!(who = self.who, from = self.from, "{what}");
        let until = Instant::now() + NOTE_TIME_MAX;
        match cluster.propose(self.says(what, Command::Note), until).await {
            Ok(Reply::Refused(refusal)) => tracing::warn!("it is not in the audit: {refusal}"),
            Ok(_) => {}
            Err(error) => tracing::warn!("it may not be in the audit: {error}"),
        }
    }
}

fn truncated(mut says: String) -> String {
    if says.len() > TEXT_BYTES_MAX {
        says.truncate(says.floor_char_boundary(TEXT_BYTES_MAX - ELLIPSIS.len()));
        says.push_str(ELLIPSIS);
    }
    says
}

/// A command's description in the audit: the ledger's sentence, and settings as people type them.
fn says(command: &Command) -> String {
    let sentence = command.sentence();
    match command {
        Command::ImportRecipients {
            clear: true,
            added,
            removed: 0,
            ..
        } => format!("recipients: list replaced, {added} in all"),
        Command::SetRecipients {
            clear: true,
            add,
            remove,
            ..
        } if remove.is_empty() && !add.is_empty() => {
            format!("recipients: list replaced, {} in all", add.len())
        }
        Command::SetPolicy { change, .. } => format!("{sentence}: {}", settings::sentence(change)),
        Command::PlaceOrder { terms, .. } | Command::ChangeOrder { terms, .. }
            if terms.policy != PolicyChange::default() =>
        {
            format!("{sentence}, {}", settings::sentence(&terms.policy))
        }
        Command::SetPlan { change, .. } => format!("{sentence}: {}", plan(change)),
        _ => sentence,
    }
}

fn plan(change: &PlanChange) -> String {
    let PlanChange {
        currency,
        price,
        step_bytes,
        step_price,
        mx_hosts,
        inboxes,
        ..
    } = change;
    let for_domains = with_plan_settings!(PolicyChange::default(), change);
    let coins = |number: u64| match currency {
        Some(currency) => format!("{number} in the smallest coins of {currency}"),
        None => format!("{number} in the smallest coins"),
    };
    let own = [
        ("price", price.map(coins)),
        ("step", step_bytes.map(settings::size)),
        ("step-price", step_price.map(coins)),
        (
            "reading",
            inboxes.map(|may| if may { "yes" } else { "no" }.to_owned()),
        ),
        ("hosts", mx_hosts.map(|hosts| hosts.to_string())),
    ];
    let named = own.into_iter();
    let mut named: Vec<_> = named
        .filter_map(|(name, value)| Some(format!("{name} {}", value?)))
        .collect();
    named.push(settings::sentence(&for_domains));
    named.retain(|text| !text.is_empty());
    named.join(", ")
}

/// What other accounts of the same domain may read of an entry about an account: only that its owner signed in, or
/// failed to.
pub fn signed_in(entry: &Audited) -> Option<&'static str> {
    match &entry.act {
        Act::Account { name, change } if *name == entry.by => match change {
            AccountAct::SignedIn => Some(SIGNED_IN),
            AccountAct::SignInFailed => Some(NOT_SIGNED_IN),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::PickupAcl;
    use holdfast_mail::{Domain, Network};

    use super::*;

    #[test]
    fn what_is_said_of_a_long_command_is_cut_between_two_characters() {
        assert_eq!(truncated("short".to_owned()), "short");
        let whole = "x".repeat(TEXT_BYTES_MAX);
        assert_eq!(truncated(whole.clone()), whole);
        for lead in ["", "a"] {
            let cut = truncated(lead.to_owned() + &"ü".repeat(TEXT_BYTES_MAX));
            assert!(cut.len() <= TEXT_BYTES_MAX && cut.len() > TEXT_BYTES_MAX - 8);
            assert!(cut.ends_with("ü …"), "{cut}");
        }
    }

    #[test]
    fn what_was_set_is_told_as_it_is_typed() {
        let change = PolicyChange {
            lifetime_ms: Some(864_000_000),
            probation_ms: Some(u64::MAX),
            listed_only: Some(true),
            verify: Some(false),
            ..PolicyChange::default()
        };
        let domain = Domain::parse("example.org").unwrap();
        assert_eq!(
            says(&Command::SetPolicy { domain, change }),
            "policy: lifetime 10d, probation endless, recipients listed"
        );
        let change = PlanChange {
            currency: Some("EUR".to_owned()),
            price: Some(500),
            quota_bytes: Some(1_500_000_000),
            step_bytes: Some(1_000_000_001),
            ..PlanChange::default()
        };
        assert_eq!(
            plan(&change),
            "price 500 in the smallest coins of EUR, step 1000000001 B, quota 1.5 GB"
        );
    }

    #[test]
    fn clients_that_may_ask_for_delivery_are_told_in_words() {
        let reported = |pickup_acl| {
            let domain = Domain::parse("example.org").unwrap();
            says(&Command::SetPickupAcl { domain, pickup_acl })
        };
        assert_eq!(
            reported(PickupAcl::Anybody),
            "any client may ask for delivery"
        );
        let none = PickupAcl::Networks(Vec::new());
        assert_eq!(reported(none), "no client may ask for delivery");
    }

    #[test]
    fn a_list_of_networks_that_is_too_long_for_the_audit_is_given_all_the_same() {
        let person = Person {
            who: "ann".to_owned(),
            from: String::new(),
        };
        let networks =
            (0..=255).map(|third| Network::parse(&format!("10.0.{third}.0/24")).unwrap());
        let command = Command::SetPickupAcl {
            domain: Domain::parse("example.org").unwrap(),
            pickup_acl: PickupAcl::Networks(networks.collect()),
        };
        let Command::Audited {
            says,
            command: given,
            ..
        } = person.gives(command.clone())
        else {
            panic!("the command has no person");
        };
        assert!(says.len() <= TEXT_BYTES_MAX && says.starts_with("asking for delivery: only ["));
        assert_eq!(*given, command);
    }
}
