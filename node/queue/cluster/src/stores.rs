//! The databases and the identity of a node. A directory whose identity does not match its databases is not used.

use std::fs::{self, File};
use std::io;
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

/// A body store that does not open is moved to this folder, until the node has all its bodies again.
const DAMAGED_BODIES: &str = "bodies.damaged";

/// What to do with a body store that does not open because it is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DamagedBodies {
    Refuse,
    /// Begin with an empty one, if there are other members to fetch the bodies from.
    SetAside,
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
    let dir = options.data_dir.join("bodies");
    let aside = options.data_dir.join(DAMAGED_BODIES);
    let has_peers = || query::members(&ledger.view()).is_ok_and(|members| members.len() > 1);
    // A store that was set aside earlier may have the last copy of a message.
    let may_set_aside = || damaged == DamagedBodies::SetAside && has_peers() && !aside.exists();
    let opened = BodyStore::open(&dir, store_options.clone()).and_then(|bodies| {
        if bodies.has_damaged_table() && may_set_aside() {
            let path = dir.clone();
            let why = "a table file is damaged".into();
            return Err(StoreError::Damaged { path, why });
        }
        Ok(bodies)
    });
    let bodies = match opened {
        Err(StoreError::Damaged { path, why }) if may_set_aside() => {
            tracing::error!(
                "{} cannot be opened: {why}. The bodies are moved to {}, and this node fetches all of them from the \
                 other nodes. Then it deletes that folder. Check the disk",
                path.display(),
                aside.display()
            );
            fs::rename(&dir, &aside)?;
            fs::create_dir(&dir)?;
            File::open(&options.data_dir)?.sync_all()?;
            BodyStore::open(&dir, store_options)?
        }
        opened => opened?,
    };
    if bodies.has_damaged_table() {
        tracing::error!(
            "a table file in {} is damaged. This node works, but deleted mail keeps its disk space. Let a new node \
             join, and run: holdfast node replace {} --with NEW",
            dir.display(),
            options.member.name
        );
    }
    Ok((Arc::new(ledger), Arc::new(bodies)))
}

/// Deletes the body store that was set aside, if there is one.
pub(crate) fn remove_damaged_bodies(data_dir: &Path) {
    let aside = data_dir.join(DAMAGED_BODIES);
    match fs::remove_dir_all(&aside) {
        Ok(()) => tracing::info!(
            "{} is deleted: this node has all its bodies again",
            aside.display()
        ),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::error!(
            "cannot delete {}, which is no longer needed: {error}",
            aside.display()
        ),
    }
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
    reopen_with(options, DamagedBodies::SetAside)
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
