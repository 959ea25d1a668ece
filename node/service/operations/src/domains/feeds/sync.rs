//! Brings one domain in line with the feed of its primary.
//!
//! The mail server writes the feed, and nobody reads it first. So it changes only lists of domains whose mail goes to
//! that server, adds only domains whose first MX it is or the nodes are, and removes none.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, KvError, KvRead, Primary, level, query};
use holdfast_mail::Domain;
use holdfast_recipient_files::Difference;

use crate::audit::{commit, deadline};
use crate::domains::check::FedZone;
use crate::domains::explain::primary_text;
use crate::domains::recipients::{self, Changed, Mode};
use crate::domains::{change, check};
use crate::{Error, Person};

pub struct FedDomain {
    pub domain: Domain,
    pub primary: Primary,
    /// As [`recipients::parse`] returns them. Empty: the list stays as it is.
    pub names: Vec<String>,
    /// The plan that the domain gets if it is new.
    pub plan: Option<String>,
    pub confirm_removal: bool,
    pub dry_run: bool,
}

pub enum FeedResult {
    Skipped(SkipReason),
    InSync {
        is_new: bool,
        difference: Difference,
        /// The change of the list. Only its numbers of lost and confirmed names are used.
        loss: Changed,
        /// Whether the domain accepts only the listed names.
        is_list_on: bool,
    },
}

#[derive(Debug, PartialEq, Eq, strum::IntoStaticStr, thiserror::Error)]
#[strum(serialize_all = "snake_case")]
pub enum SkipReason {
    #[error("its primary is {0}")]
    OtherPrimary(String),
    #[error("it has --primary mx, and this primary is not its first MX")]
    PrimaryByMx,
    #[error("it has a recipient source")]
    HasSource,
    #[error("it is unproven, suspended or cancelled")]
    Inactive,
    #[error("its first MX is neither this primary nor a node")]
    OtherMx,
    /// Servers keep domains whose name servers are long gone, so this is no error.
    #[error("its MX records cannot be checked: {0}")]
    UnknownMx(String),
}

pub fn sync<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    fed: FedDomain,
) -> BoxFuture<'a, Result<FeedResult, Error>> {
    Box::pin(async move {
        let domain = &fed.domain;
        let mut is_new = query::domain(&cluster.view(), domain)?.is_none();
        if let Some(reason) = skip_reason(cluster, &fed, is_new).await? {
            return Ok(FeedResult::Skipped(reason));
        }
        if is_new && let Err(error) = add(cluster, person, &fed).await {
            // Another run may have added it meanwhile.
            cluster.read_barrier().await;
            is_new = query::domain(&cluster.view(), domain)?.is_none();
            if is_new {
                return Err(error);
            }
            if let Some(reason) = skip_reason(cluster, &fed, is_new).await? {
                return Ok(FeedResult::Skipped(reason));
            }
        }
        let difference = compare(cluster, &fed).await?;
        let change = recipients::Change {
            is_confirmed: fed.confirm_removal,
            ..recipients::Change::from_difference(&difference, !fed.names.is_empty())
        };
        let confirms = fed.confirm_removal && query::loss(&cluster.view(), domain)?.is_some();
        let loss = match (fed.dry_run, change.is_empty() && !confirms) {
            (true, _) if is_new => Changed::default(),
            (true, _) => recipients::preview(cluster, domain, &change).await?,
            (false, true) => Changed::default(),
            (false, false) => recipients::change(cluster, person, domain, change).await?,
        };
        Ok(FeedResult::InSync {
            is_new,
            difference,
            loss,
            is_list_on: is_new || query::policy(&cluster.view(), domain)?.listed_only,
        })
    })
}

async fn skip_reason(
    cluster: &Cluster,
    fed: &FedDomain,
    is_new: bool,
) -> Result<Option<SkipReason>, Error> {
    let FedDomain {
        domain, primary, ..
    } = fed;
    if is_inactive(&cluster.view(), domain)? {
        return Ok(Some(SkipReason::Inactive));
    }
    // A new domain would take the mail that its parent accepts for it.
    let record = query::accepting_domain(&cluster.view(), domain)?;
    if let Some(record) = record {
        if query::source(&cluster.view(), &record.name)?.is_some() {
            return Ok(Some(SkipReason::HasSource));
        }
        if query::route(&cluster.view(), &record.name)?.by_mx {
            match check::is_first_mx(cluster, &record.name, primary).await {
                Ok(true) => {}
                Ok(false) => return Ok(Some(SkipReason::PrimaryByMx)),
                Err(why) => return Ok(Some(SkipReason::UnknownMx(why))),
            }
        } else if record.primary != *primary {
            let other = primary_text(&record.primary);
            return Ok(Some(SkipReason::OtherPrimary(other)));
        }
    }
    if !is_new {
        return Ok(None);
    }
    Ok(match check::fed_zone(cluster, domain, primary).await {
        Ok(FedZone::Agrees) => None,
        Ok(FedZone::ListsNode { first }) => {
            report_skip(cluster, fed, &first).await?;
            Some(SkipReason::OtherMx)
        }
        Ok(FedZone::Unrelated) => Some(SkipReason::OtherMx),
        Err(why) => Some(SkipReason::UnknownMx(why)),
    })
}

fn is_inactive(view: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(query::order(view, domain)?.is_some()
        || query::retired(view, domain)?.is_some()
        || query::is_erasing(view, domain)?
        || query::policy(view, domain)?.suspended.is_some())
}

/// Adds the domain with an empty list, which accepts every name until the names follow.
async fn add(cluster: &Cluster, person: &Person, fed: &FedDomain) -> Result<(), Error> {
    let change = change::Change {
        name: fed.domain.to_string(),
        primary: primary_text(&fed.primary),
        policy: Mode::Listed.change(),
        plan: fed.plan.clone(),
        must_be_new: true,
        dry_run: fed.dry_run,
        ..change::Change::default()
    };
    change::set(cluster, person, change).await.map(drop)
}

/// Tells the operators once that senders may come for a domain which the feed does not add.
async fn report_skip(cluster: &Cluster, fed: &FedDomain, first_mx: &str) -> Result<(), Error> {
    let primary = primary_text(&fed.primary);
    let mut key = [0; 8];
    let mut hasher = blake3::Hasher::new();
    hasher.update(format!("{} {primary}", fed.domain).as_bytes());
    hasher.finalize_xof().fill(&mut key);
    let key = u64::from_be_bytes(key);
    if fed.dry_run
        || cluster.level() < level::ZONE_FACTS
        || !query::is_new_skip(&cluster.view(), key)?
    {
        return Ok(());
    }
    let command = Command::NoteSkippedDomain {
        domain: fed.domain.clone(),
        key,
        reason: format!(
            "The feed of {primary} declares the domain, but its first MX is {first_mx}."
        ),
    };
    commit(cluster, command, deadline()).await.map(drop)
}

async fn compare(cluster: &Cluster, fed: &FedDomain) -> Result<Difference, Error> {
    let domain = fed.domain.clone();
    let names = BTreeSet::from_iter(fed.names.iter().map(|name| name.to_lowercase()));
    let read = move |view: &dyn KvRead| {
        let listed = BTreeSet::from_iter(query::recipients(view, &domain, None, usize::MAX)?);
        Ok(Difference::between(
            &listed,
            &names,
            &BTreeSet::new(),
            !names.is_empty(),
        ))
    };
    Ok(cluster.read_long(read).await?)
}
