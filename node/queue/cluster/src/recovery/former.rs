//! Reports nodes of the former cluster that still run after a recovery.
//!
//! A majority of them would be a second cluster, which delivers the same mail again. The node that has founded the new
//! cluster remembers the former one in a row that is not replicated: the cluster's id, and then a line `ADDRESS NAME`
//! for each IP address of another member.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use holdfast_ledger::Member;
use holdfast_net::tls::ClusterServer;
use holdfast_storage::Store;
use tokio::time::timeout;

use crate::Options;

pub(super) const KEY: &[u8] = b"former-cluster";

/// A recovery does not wait long for the DNS. A machine whose address was not found is reported without its name.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(3);

/// The row about the former cluster. Addresses are looked up now, because the names may soon lead to new machines.
pub(super) async fn row(cluster_id: &[u8], members: &[Member], options: &Options) -> Vec<u8> {
    let own = &options.member.cluster_address;
    let others = members.iter().filter(|it| it.cluster_address != *own);
    let lines = join_all(others.map(|member| lines_of(member, options))).await;
    [cluster_id, lines.concat().as_bytes()].concat()
}

async fn lines_of(member: &Member, options: &Options) -> String {
    let finding = options.finder.find(&member.cluster_address);
    let Ok(Ok(found)) = timeout(LOOK_UP_TIME_MAX, finding).await else {
        return String::new();
    };
    found
        .iter()
        .map(|at| format!("{} {}\n", at.ip().to_canonical(), member.name))
        .collect()
}

/// One sentence for each machine that has called within the last minute. The listener watches for them from the first
/// call of this function on.
pub(crate) fn callers(store: &Store, server: &ClusterServer) -> Vec<String> {
    let row = store.meta(KEY).unwrap_or_else(|error| {
        tracing::warn!("cannot read whether this node had a former cluster: {error}");
        None
    });
    let Some((cluster_id, lines)) = row.as_deref().and_then(<[u8]>::split_first_chunk) else {
        return Vec::new();
    };
    let callers = server.callers_of(*cluster_id).into_iter();
    callers
        .map(|caller| sentence(caller, &String::from_utf8_lossy(lines)))
        .collect()
}

fn sentence(caller: IpAddr, lines: &str) -> String {
    let address = format!("{caller} ");
    let names: Vec<&str> = lines
        .lines()
        .filter_map(|line| line.strip_prefix(&address))
        .collect();
    let node = if names.is_empty() {
        "a node".to_owned()
    } else {
        names.join(" or ")
    };
    format!(
        "{node} of the former cluster runs at {caller}: stop it, and move its data directory away"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_is_named_by_its_address() {
        let lines = "192.0.2.1 n1\n192.0.2.10 n2\n192.0.2.10 n3\n";
        for (caller, node) in [
            ("192.0.2.1", "n1"),
            ("192.0.2.10", "n2 or n3"),
            ("2001:db8::1", "a node"),
        ] {
            let said = sentence(caller.parse().unwrap(), lines);
            let expected = format!("{node} of the former cluster runs at {caller}: stop it");
            assert!(said.starts_with(&expected), "{said}");
        }
    }
}
