//! The environment of the cluster: node processes, senders, and the primaries of two domains.

mod alone;
mod barrier;
pub(crate) mod command;
pub(crate) mod machine;
pub(crate) mod network;
mod newcomer;
mod patience;
pub mod primary;
mod probe;
mod run;
mod sandbox;
pub(crate) mod sender;
mod watch;
mod wire;
mod world;

pub use alone::{ALONE_VARIABLE, BESIDE_VARIABLE, MUST_BE_ALONE, be_alone, is_alone, within};
pub use machine::data_files::{allocated_body_bytes, files_with, segment_files};
pub use machine::disk::{Disk, Quota};
pub use machine::faulty_disk::{Calls, FaultyDisk, Lapse, Quirk};
pub use machine::file_system::{FileSystem, used_bytes};
pub use machine::loss::Loss;
pub use machine::memory::Memory;
pub use machine::rented::{RentedAddresses, run_outside};
pub use machine::systemd::Server;
pub use machine::{DISK_BYTES, DISK_FREE_MIN_BYTES, Machine, Size};
pub use network::SENDERS_ADDRESS;
pub use network::firewall::Filter;
pub use network::name_servers::DnsFailure;
use network::ports;
pub use network::ports::listen;
pub use network::relay::Quality;
pub use network::{DNS, Network};
pub use newcomer::Newcomer;
pub use patience::{
    PATIENCE, wait_for, wait_for_many, wait_for_timer, wait_while_moving, wait_without_failing,
};
pub use primary::{Behaviour, Block, Point, Primary, Reply, Script, SmtpServer, Transaction, say};
pub use probe::Page;
pub use run::{Ailment, ClonedNode, DOMAINS, Image, Run};
pub use sandbox::{Node, Sandbox, Unpacked, binary as node_binary, binary_with_failpoints, lacks};
pub use sender::flood::{Flood, PESTS, Pest};
pub use sender::letter::Letter;
pub(crate) use sender::letter::{ANSWER, FULL, PRIVATE};
pub use sender::{Load, Session, Unfinished};
pub use world::{apart, have_address, in_its_own_world};

/// The feature level of the previous release.
pub const PREVIOUS_LEVEL: u32 = 10;

/// A port that is free now.
pub fn free_port() -> u16 {
    ports::free(1)
}
