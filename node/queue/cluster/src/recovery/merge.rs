//! Merges the data of all surviving nodes of a cluster, and decides which mail stays queued, goes on hold or is lost.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_cluster_proto as wire;
use holdfast_ledger::members::restore_cluster::{
    MergeCounts, Sorted, first_node, sort_mail, take_domains, take_messages,
};
use holdfast_ledger::{Kv, Logged, MemoryKv, migration, query};
use holdfast_mail::{Domain, MessageId, NodeId};

use super::copy::{self, Item, Reader};
use super::offline::OfflineError;
use crate::now;

/// The data of one node or one copy.
pub(super) struct Source {
    pub(super) head: wire::CopyHead,
    pub(super) rows: MemoryKv,
    pub(super) bodies: BTreeSet<MessageId>,
}

impl Source {
    /// Reads and checks the complete copy before any of it is used, and converts the rows of an older release.
    pub(super) fn from_file(file: &Path) -> Result<Self, OfflineError> {
        let damaged = |error: io::Error| {
            let text = format!("{}: {error}", file.display());
            OfflineError::Io(io::Error::new(error.kind(), text))
        };
        let read = || -> io::Result<Self> {
            let contents = copy::inspect(File::open(file)?)?;
            let mut rows = MemoryKv::new();
            for item in Reader::open(io::BufReader::new(File::open(file)?))? {
                if let Item::Row(row) = item? {
                    rows.put(&row.key, &row.value);
                }
            }
            Ok(Self {
                head: contents.head,
                rows,
                bodies: contents.bodies,
            })
        };
        let mut source = read().map_err(damaged)?;
        if query::recorded_level(&source.rows)?.is_some_and(migration::needs_conversion) {
            // The rows of a copy have all of its log.
            let tail = std::iter::empty::<Result<(u64, &[u8]), _>>();
            migration::convert(&mut source.rows, source.head.index, tail)?;
        }
        Ok(source)
    }

    /// Term and index of the last entry. The copy with the highest value has everything that any copy knows to be
    /// committed, unless a disk was rolled back.
    fn end(&self) -> (u64, u64) {
        (self.head.term, self.head.index)
    }
}

/// The data for a new cluster.
#[derive(Clone, Debug)]
pub struct Merged {
    pub head: wire::CopyHead,
    pub(super) rows: MemoryKv,
    /// The index of the first entry of the new log. `rows` are the state after that entry. The index is also the id of
    /// the only node.
    pub(super) first: NodeId,
    /// The queued messages.
    pub stored: query::Counts,
    /// Nodes of the old cluster without any data here.
    pub absent: Vec<String>,
    /// Whether the data is known to come from a majority of the old cluster's voters.
    pub is_majority: bool,
    /// Bodies that only another copy has.
    pub foreign_bodies: u64,
    pub taken: MergeCounts,
    /// Domains that only another copy has.
    pub domains_taken: Vec<Domain>,
    pub sorted: Sorted,
}

/// Adds the data of other survivors, and decides which mail stays queued, goes on hold or is lost.
pub(super) fn merge(
    known: Source,
    others: &[PathBuf],
    by: &str,
    keep_queued: bool,
) -> Result<Merged, OfflineError> {
    let end = known.end();
    let Source {
        head,
        mut rows,
        mut bodies,
    } = known;
    let mut when = Logged {
        index: first_node(head.index).0,
        position: 0,
        at: now(),
    };
    let own = bodies.clone();
    let mut available = BTreeSet::from([head.node.clone()]);
    let mut taken = MergeCounts::default();
    let mut domains_taken = Vec::new();
    for file in others {
        let other = Source::from_file(file)?;
        if other.head.cluster_id != head.cluster_id {
            return Err(OfflineError::OtherCluster(file.clone()));
        }
        if other.end() > end {
            return Err(OfflineError::Further {
                node: other.head.node,
                term: other.head.term,
                index: other.head.index,
            });
        }
        // A log with an older term can still be longer.
        when.index = when.index.max(first_node(other.head.index).0);
        domains_taken.extend(take_domains(&mut rows, when, &other.rows)?);
        let more = take_messages(&mut rows, &mut when, &other.rows)?;
        taken.taken += more.taken;
        taken.in_doubt += more.in_doubt;
        taken.refused += more.refused;
        bodies.extend(other.bodies);
        available.insert(other.head.node);
    }
    let members = query::members(&rows)?;
    let mut absent: Vec<String> = members.into_iter().map(|member| member.name).collect();
    absent.retain(|name| !available.contains(name));
    let stored = query::total(&rows)?;
    let by = format!("restored on {by}");
    let has_body = |id: MessageId| bodies.contains(&id);
    let sorted = sort_mail(&mut rows, &mut when, &by, keep_queued, &has_body)?;
    let needed = all_bodies(&rows)?;
    Ok(Merged {
        is_majority: is_majority(head.membership.as_ref(), &available),
        head,
        first: NodeId(when.index),
        stored,
        absent,
        foreign_bodies: needed.difference(&own).count() as u64,
        taken,
        domains_taken,
        sorted,
        rows,
    })
}

/// Whether the available nodes are a majority of the voters. During a joint change they must be a majority of both
/// sets. Other members do not count, because entries are committed without them. If the voters are unknown, the
/// answer is no.
pub(super) fn is_majority(
    membership: Option<&wire::Membership>,
    available: &BTreeSet<String>,
) -> bool {
    let Some(membership) = membership else {
        return false;
    };
    let nodes = membership.nodes.iter();
    let available: BTreeSet<u64> = nodes
        .filter(|node| available.contains(&node.name))
        .map(|node| node.id)
        .collect();
    let are_most_available = |voters: &wire::VoterSet| {
        let here = voters.ids.iter().filter(|id| available.contains(*id));
        here.count() * 2 > voters.ids.len()
    };
    !membership.configs.is_empty() && membership.configs.iter().all(are_most_available)
}

/// The bodies that the messages of these rows need.
pub(super) fn all_bodies(rows: &MemoryKv) -> Result<BTreeSet<MessageId>, OfflineError> {
    let bodies = query::bodies(rows, None, usize::MAX)?;
    Ok(bodies.into_iter().map(|body| body.id).collect())
}
