//! The databases and the identity of a node. A directory whose identity does not match its databases is not used.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_ledger::query;
use holdfast_mail::mutant;
use holdfast_storage::{BodyStore, Store, StoreError};

use crate::raft::snapshot;
use crate::{Identity, IdentityError, Options, StartError};

/// The stores of a node that may start.
pub struct Stores {
    pub(crate) identity: Identity,
    pub(crate) ledger: Arc<Store>,
    pub(crate) bodies: Arc<BodyStore>,
    /// Whether the identity is complete. If not, [`start`](crate::start) completes it.
    pub(crate) is_complete: bool,
}

/// The row of the ledger's database that names the identity it belongs to.
pub(crate) const SEAL: &[u8] = b"identity";

/// Release 0.6.0 has moved a damaged body store to this folder. It stays until the node has all its bodies again.
pub(crate) const DAMAGED_BODIES: &str = "bodies.damaged";

/// What to do with the body store of an earlier release, if that does not open because it is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DamagedBodies {
    Refuse,
    /// Go on without it, if there are other members to fetch the bodies from.
    Fetch,
}

pub(crate) fn open_stores(
    options: &Options,
    damaged: DamagedBodies,
) -> Result<(Arc<Store>, Arc<BodyStore>), StartError> {
    let store_options = holdfast_storage::Options {
        fatal: options.fatal.clone(),
        flush_times: options.flush_times.clone(),
        failures: holdfast_storage::Failures::default(),
    };
    // The databases may need the space, because the last run may have ended with a full disk.
    holdfast_storage::release_reserve(&options.data_dir);
    let ledger = Store::open(&options.data_dir.join("ledger"), store_options.clone())?;
    let ledger = Arc::new(ledger);
    let path = options.data_dir.join("bodies");
    let bodies = BodyStore::open(&path, ledger.clone(), store_options)?;
    if let Some(why) = bodies.old_damage() {
        let has_peers = query::members(&ledger.view()).is_ok_and(|members| members.len() > 1);
        if damaged == DamagedBodies::Refuse || !has_peers {
            let why = why.to_owned();
            return Err(StoreError::Damaged { path, why }.into());
        }
        tracing::error!(
            "the bodies that an earlier release has stored in {} cannot be read: {why}. This node fetches them from \
             the other nodes. Check the disk",
            path.display()
        );
    }
    Ok((ledger, Arc::new(bodies)))
}

/// Whether a data directory has the databases of a node.
pub fn is_there(data_dir: &Path) -> bool {
    ["ledger", "bodies"]
        .iter()
        .any(|part| data_dir.join(part).exists())
}

/// Opens the stores of a node that is already a member, or was about to become one when it stopped. `None` if it never
/// joined.
pub fn reopen(options: &Options) -> Result<Option<Stores>, StartError> {
    reopen_with(options, DamagedBodies::Fetch)
}

pub(crate) fn reopen_with(
    options: &Options,
    damaged: DamagedBodies,
) -> Result<Option<Stores>, StartError> {
    let dir = &options.data_dir;
    let ledger_there = dir.join("ledger").exists();
    let Some(identity) = Identity::read(dir)? else {
        return match Identity::begun(dir)? {
            Some(identity) => reopen_begun(options, identity).map(Some),
            None if ledger_there => Err(IdentityError::Mismatch { dir: dir.clone() }.into()),
            None => Ok(None),
        };
    };
    let wiped = || IdentityError::Wiped {
        dir: dir.clone(),
        node: identity.node_id,
    };
    let there = ledger_there
        && ["bodies", DAMAGED_BODIES]
            .iter()
            .any(|it| dir.join(it).exists());
    if !there && !mutant("wiped-node-starts") {
        return Err(wiped().into());
    }
    let (ledger, bodies) = open_stores(options, damaged)?;
    match ledger.meta(SEAL)? {
        None if mutant("wiped-node-starts") => {}
        None => return Err(wiped().into()),
        Some(seal) if seal == identity.seal() => {}
        Some(_) => return Err(IdentityError::Mismatch { dir: dir.clone() }.into()),
    }
    Ok(Some(Stores {
        identity,
        ledger,
        bodies,
        is_complete: true,
    }))
}

/// Opens the stores of a node that stopped before its identity was complete. It never voted, so missing data is safe.
fn reopen_begun(options: &Options, identity: Identity) -> Result<Stores, StartError> {
    let (ledger, bodies) = open_stores(options, DamagedBodies::Refuse)?;
    if ledger.meta(SEAL)?.is_some_and(|it| it != identity.seal()) {
        let dir = options.data_dir.clone();
        return Err(IdentityError::Mismatch { dir }.into());
    }
    Ok(Stores {
        identity,
        ledger,
        bodies,
        is_complete: false,
    })
}

/// Creates the stores of a node that has just got `identity`. After a crash midway, the next start completes them.
pub fn create(options: &Options, identity: Identity) -> BoxFuture<'_, Result<Stores, StartError>> {
    Box::pin(async move {
        let dir = &options.data_dir;
        if let Some(known) = Identity::read(dir)? {
            return Err(IdentityError::Taken {
                dir: dir.clone(),
                node: known.node_id,
            }
            .into());
        }
        identity.begin(dir)?;
        let (ledger, bodies) = open_stores(options, DamagedBodies::Refuse)?;
        complete(dir, &identity, &ledger).await?;
        Ok(Stores {
            identity,
            ledger,
            bodies,
            is_complete: true,
        })
    })
}

/// Writes the seal to the database, and then completes the identity beside it. A complete identity whose database has
/// no seal has lost its data.
pub(crate) async fn complete(
    dir: &Path,
    identity: &Identity,
    ledger: &Store,
) -> Result<(), StartError> {
    ledger.put_meta_durable(SEAL, &identity.seal()).await?;
    snapshot::forget(dir)?;
    Identity::complete(dir)?;
    Ok(())
}
