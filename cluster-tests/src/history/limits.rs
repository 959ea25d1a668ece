//! The seconds that the rules allow, where a busy machine can make a node late.
//!
//! A run that has the machine for itself records [`Event::Alone`], and gets the strict limits. So a history says which
//! limits apply, and has the same verdict wherever it is judged. Beside other tests there are two kinds of limits:
//!
//! - The simulation judges the strict limit. The wide one is so long that no load explains it, and the verdict says
//!   that seconds are not judged.
//! - The simulation cannot judge the rule, or the limit is only an excuse. The wide limit is as long as the tests allow:
//!   they must still try the rule.

use super::{Event, History};

#[derive(Debug)]
pub struct Limits {
    /// From a node's write to the record of it. Simulated in `node/queue/delivery/src/tests/half_well/rules.rs`.
    pub under_way: f64,
    /// Good seconds without a delivery. A node that cannot connect needs the most, about 14, until another one
    /// delivers. Simulated in the same file.
    pub good_seconds: u32,
    /// Until a node shows that no mail is accepted. Simulated in `node/queue/cluster/src/simulation/tests/copies.rs`.
    pub stall_shown: f64,

    /// Until a node learns what the cluster knows about a domain, or that it is cut off.
    pub trouble_shown: f64,
    /// After a delivery, in which the domain's mail still counts as moving.
    pub moving: f64,
    /// Until the nodes notice that a primary has gone or come back. The outages of the tests last 45 seconds.
    pub outage_noticed: f64,
    /// Until every node knows a primary's answer about a recipient. The primary of the test leaves after 14 seconds.
    pub answer_known: f64,

    /// After the end of a fault, in which leases expire and nodes catch up.
    pub recovery: f64,
    /// After a primary's 250, from which the message must not bounce.
    pub no_bounce_after: f64,
    /// After a primary's 250, from which the message does not count for the quota at any node.
    pub room_after: f64,
    /// After the clocks are set forward, in which the cluster may still have the old time.
    pub old_time: f64,
    /// A freeze that lets the next message go first. A node does that after 20 seconds without progress, and the load
    /// adds to a freeze. So the wide limit is the shorter one.
    pub hangs: f64,
}

impl Limits {
    pub const ALONE: Self = Self {
        under_way: 3.0,
        good_seconds: 25,
        stall_shown: 15.0,

        trouble_shown: 15.0,
        moving: 35.0,
        outage_noticed: 25.0,
        answer_known: 6.0,

        recovery: 30.0,
        no_bounce_after: 30.0,
        room_after: 10.0,
        old_time: 3.0,
        hangs: 15.0,
    };

    const BESIDE_OTHERS: Self = Self {
        under_way: 54.0,
        good_seconds: 90,
        stall_shown: 60.0,

        trouble_shown: 30.0,
        moving: 60.0,
        outage_noticed: 40.0,
        answer_known: 10.0,

        recovery: 60.0,
        no_bounce_after: 60.0,
        room_after: 30.0,
        old_time: 10.0,
        hangs: 10.0,
    };
}

impl History {
    /// Whether the run had the machine for itself.
    pub fn is_alone(&self) -> bool {
        self.events.contains(&Event::Alone)
    }

    pub fn limits(&self) -> &'static Limits {
        if self.is_alone() {
            &Limits::ALONE
        } else {
            &Limits::BESIDE_OTHERS
        }
    }
}
