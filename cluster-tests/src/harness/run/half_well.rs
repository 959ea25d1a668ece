//! Nodes that run and answer, and cannot do all their work.

use std::time::Duration;

use super::Run;
use crate::harness::{Block, DISK_FREE_MIN_BYTES, DnsFailure, Quality};
use crate::history::Fault;

/// Heartbeats get through, and the bodies of a few senders do not.
const SLOW_LINE: Quality = Quality {
    delay: Duration::from_millis(20),
    jitter: Duration::ZERO,
    loss_one_in: 0,
    bytes_per_second: 16 << 10,
};

/// What is wrong with such a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ailment {
    /// The node takes no body, and can still write.
    FullDisk,
    SlowDisk,
    /// All lines to the node are slow. This needs relays.
    SlowLine,
    /// No mail server takes its mail.
    Blocked(Block),
    /// This needs [`Run::with_names`].
    BadNameServer(DnsFailure),
}

impl Ailment {
    pub fn fault(self) -> Fault {
        match self {
            Self::FullDisk => Fault::DiskFull,
            Self::SlowDisk => Fault::SlowDisk,
            Self::SlowLine => Fault::SlowLine,
            Self::Blocked(Block::Port) => Fault::PortClosed,
            Self::Blocked(Block::Deferral(_)) => Fault::AddressDeferred,
            Self::Blocked(_) => Fault::AddressRefused,
            Self::BadNameServer(_) => Fault::BadNameServer,
        }
    }
}

impl Run {
    pub fn afflict(&self, node: &str, ailment: Ailment) {
        self.began(ailment.fault(), &[node.to_owned()]);
        self.set_ailment(node, ailment, true);
    }

    pub fn cure(&self, node: &str, ailment: Ailment) {
        self.set_ailment(node, ailment, false);
        self.ended(ailment.fault(), &[node.to_owned()]);
    }

    fn set_ailment(&self, node: &str, ailment: Ailment, is_ill: bool) {
        let machine = || self.sandbox.machine(node);
        let network = || self.network.as_ref().expect("machines of their own");
        match ailment {
            Ailment::FullDisk if is_ill => machine().disk.fill(DISK_FREE_MIN_BYTES / 4),
            Ailment::FullDisk => machine().disk.make_room(),
            Ailment::SlowDisk if is_ill => {
                if let Err(why) = machine().disk.slow_down() {
                    self.recorder.note(why);
                }
            }
            Ailment::SlowDisk => machine().disk.speed_up(),
            Ailment::SlowLine => {
                let quality = if is_ill {
                    SLOW_LINE
                } else {
                    Quality::default()
                };
                network().set_lines_to(machine().number, quality);
            }
            Ailment::Blocked(block) => {
                if block == Block::Port {
                    network().set_closed(machine().number, is_ill);
                }
                for server in self.primaries.iter().chain(&self.reports) {
                    server.block(node, is_ill.then_some(block));
                }
            }
            Ailment::BadNameServer(failure) => {
                let servers = self.name_servers.as_ref().expect("two name servers");
                let client = self.sandbox.node(node).smtp.ip();
                servers.fail(client, is_ill.then_some(failure));
            }
        }
    }
}
