//! Simulated failures of this node for drills, in which operators practise for real failures.
//!
//! They are only in memory, and end by this node's own clock. So nothing has to be undone.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_mail::NodeId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The nodes whose requests this node does not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CutOff {
    From(BTreeSet<NodeId>),
    FromAllBut(BTreeSet<NodeId>),
}

#[derive(Debug)]
pub struct Fault {
    pub cut_off: CutOff,
    pub disk_is_full: bool,
    pub until: Instant,
}

impl Fault {
    fn cuts_off(&self, peer: NodeId) -> bool {
        match &self.cut_off {
            CutOff::From(nodes) => nodes.contains(&peer),
            CutOff::FromAllBut(nodes) => !nodes.contains(&peer),
        }
    }
}

#[derive(Debug, Default)]
pub struct Faults(watch::Sender<Option<Arc<Fault>>>);

impl Faults {
    pub fn set(&self, fault: Option<Fault>) {
        self.0.send_replace(fault.map(Arc::new));
    }

    fn now(&self) -> Option<Arc<Fault>> {
        let fault = self.0.borrow().clone();
        fault.filter(|fault| Instant::now() < fault.until)
    }

    pub fn disk_is_full(&self) -> bool {
        self.now().is_some_and(|fault| fault.disk_is_full)
    }

    /// Returns at once if `peer` may reach this node. Otherwise it waits until the failure ends, and then the
    /// request is lost, as on a broken connection.
    pub async fn admit(&self, peer: NodeId) -> Result<(), tonic::Status> {
        let mut changes = self.0.subscribe();
        let mut was_lost = false;
        while let Some(fault) = self.now().filter(|fault| fault.cuts_off(peer)) {
            was_lost = true;
            // The failure was extended, or has ended.
            let changed = changes.wait_for(|now| {
                let is_same = |now: &Arc<Fault>| Arc::ptr_eq(now, &fault);
                !now.as_ref().is_some_and(is_same)
            });
            tokio::select! {
                () = sleep_until(fault.until) => {}
                _ = changed => {}
            }
        }
        if was_lost {
            Err(tonic::Status::unavailable("lost in a drill"))
        } else {
            Ok(())
        }
    }
}
