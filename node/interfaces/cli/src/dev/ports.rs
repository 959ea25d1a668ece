//! Free ports on loopback.

use std::net::{SocketAddr, TcpListener};

use super::layout::{NodePlan, Plan};
use crate::failure::Failure;

/// The range for free ports. It ends below Linux's ephemeral ports (from 32768): such a port could be taken while
/// its node is down.
const FIRST: u16 = 15_000;
const LAST: u16 = 32_000;

/// Every address of a sandbox is on 127.0.0.1.
pub(crate) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// `count` different ports that are free now.
pub(crate) fn free(count: usize) -> Result<Vec<u16>, Failure> {
    let mut random = [0; 2];
    getrandom::fill(&mut random)
        .map_err(|error| Failure::new("no free port could be chosen", error))?;
    let span = LAST - FIRST;
    // A random start, so that two sandboxes that begin at the same time find different ports.
    let start = u16::from_le_bytes(random) % span;
    let found: Vec<u16> = (0..span)
        .map(|step| FIRST + (start + step) % span)
        .filter(|port| is_free(*port))
        .take(count)
        .collect();
    if found.len() == count {
        return Ok(found);
    }
    Err(Failure::new(
        "no free port could be chosen",
        format!(
            "only {} of {count} are free between {FIRST} and {LAST}",
            found.len()
        ),
    ))
}

/// `count` free ports that no node of the plan has.
pub(super) fn free_beside(plan: &Plan, count: usize) -> Result<Vec<u16>, Failure> {
    let taken = Vec::from_iter(plan.nodes.iter().flat_map(NodePlan::ports));
    let mut found = free(taken.len() + count)?;
    found.retain(|port| !taken.contains(port));
    found.truncate(count);
    Ok(found)
}

pub(crate) fn is_free(port: u16) -> bool {
    TcpListener::bind(loopback(port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_ports_differ_and_can_be_bound() {
        let ports = free(20).unwrap();
        let mut sorted = ports.clone();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(sorted.len(), 20);
        assert!(ports.iter().all(|port| (FIRST..LAST).contains(port)));
    }

    #[test]
    fn a_port_in_use_is_not_free() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(!is_free(listener.local_addr().unwrap().port()));
    }
}
