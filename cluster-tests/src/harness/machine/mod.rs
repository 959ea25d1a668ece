//! A separate machine for each node: a namespace, a disk and a configuration.

pub(crate) mod data_files;
pub(crate) mod disk;
pub(crate) mod faulty_disk;
pub(crate) mod file_system;
pub(crate) mod loss;
pub(crate) mod memory;
pub(crate) mod rented;
pub(crate) mod systemd;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::network::{
    PORTAL_PORT, SUBMISSION_PORT, cluster_address, flood_address, namespace, smtp_address,
};
use super::sandbox::Node;
use super::world::must;
use disk::Disk;

/// Enough space for the database, the mail of a run, and the reserve of a node. The file is sparse, so it only
/// uses what is written.
pub const DISK_BYTES: u64 = 640 << 20;
/// Below this, a node accepts no mail. The value is the one of `holdfast dev`.
pub const DISK_FREE_MIN_BYTES: u64 = 64 << 20;

/// What a clone calls itself in SMTP, so that servers can tell it from its original.
pub(super) const CLONE: &str = "clone";

const METRICS_PORT: u16 = 9400;

/// The regions of the nodes, in turn. So no region of three or more has a majority.
const REGIONS: [&str; 3] = ["eu", "us", "ap"];

/// The size of each machine.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub disk_bytes: u64,
    /// The node's `limits.disk_free_min_bytes`.
    pub disk_free_min_bytes: u64,
    /// `None`: no limit.
    pub memory_bytes: Option<u64>,
}

impl Size {
    /// A large enough disk, and no limit on memory.
    pub const ORDINARY: Self = Self {
        disk_bytes: DISK_BYTES,
        disk_free_min_bytes: DISK_FREE_MIN_BYTES,
        memory_bytes: None,
    };
}

/// The machine of a node.
#[derive(Clone, Debug)]
pub struct Machine {
    pub number: u8,
    pub namespace: String,
    pub disk: Disk,
}

impl Machine {
    /// The address for the clients of a flood, which distinguishes them from others.
    pub fn flood_address(&self) -> SocketAddr {
        flood_address(self.number)
    }
}

/// Makes a file system in memory for the disks of all machines. The disks' own file systems have the page cache
/// that a power cut empties. The layer below never loses data, so it need not be a real disk.
pub(crate) fn prepare(folder: &Path) {
    let disks = folder.join("disks");
    fs::create_dir_all(&disks).expect("a folder for disks");
    must(
        "mount",
        &[
            "-t".as_ref(),
            "tmpfs".as_ref(),
            "none".as_ref(),
            disks.as_os_str(),
        ],
    );
}

/// A machine with an empty disk, configured for a node called `nN`.
pub(crate) fn new(
    folder: &Path,
    number: u8,
    settings: &str,
    size: Size,
    relay_via: SocketAddr,
) -> Node {
    let name = format!("n{number}");
    let disks = folder.join("disks");
    let disk = Disk::new(
        disks.join(format!("{name}.image")),
        disks.join(&name),
        size.disk_bytes,
    );
    let node = Node {
        pid: 0,
        smtp: smtp_address(number),
        cluster: cluster_address(number),
        data_dir: disk.path().join("data"),
        config: folder.join(format!("{name}.toml")),
        log: folder.join(format!("{name}.log")),
        portal: settings
            .contains("portal.")
            .then(|| (smtp_address(number).ip(), PORTAL_PORT).into()),
        finger: None,
        atrn: None,
        submission: settings
            .contains("submission.")
            .then(|| (smtp_address(number).ip(), SUBMISSION_PORT).into()),
        name,
        machine: Some(Machine {
            number,
            namespace: namespace(number),
            disk,
        }),
    };
    fs::write(
        &node.config,
        configuration(&node, number, settings, size, relay_via),
    )
    .expect("a configuration");
    node
}

/// Puts a stopped node on the machine with this number. It keeps its disk.
pub(super) fn move_to(node: &mut Node, number: u8) {
    let old = node.smtp.ip();
    let new = smtp_address(number).ip();
    let text = fs::read_to_string(&node.config).expect("a configuration");
    let text = text.replace(&format!("\"{old}:"), &format!("\"{new}:"));
    fs::write(&node.config, text).expect("a configuration");
    let optional = node.portal.iter_mut().chain(&mut node.submission);
    for address in optional.chain([&mut node.smtp, &mut node.cluster]) {
        address.set_ip(new);
    }
    let machine = node.machine.as_mut().expect("a machine of its own");
    (machine.number, machine.namespace) = (number, namespace(number));
}

/// A node with the name and the clock of `original`, on the machine with this number.
pub(super) fn cloned(original: &Node, number: u8, data_dir: PathBuf) -> Node {
    let file = |ending| format!("{}-clone{number}.{ending}", original.name);
    let text = fs::read_to_string(&original.config).expect("a configuration");
    let text = text
        .replace(
            &*original.data_dir.to_string_lossy(),
            &data_dir.to_string_lossy(),
        )
        .replace(
            &format!("{}.holdfast", original.name),
            &format!("{CLONE}.holdfast"),
        )
        .replace(&format!("{}.sock", original.name), &file("sock"));
    let mut node = Node {
        data_dir,
        config: original.config.with_file_name(file("toml")),
        log: original.log.with_file_name(file("log")),
        ..original.clone()
    };
    fs::write(&node.config, text).expect("a configuration");
    move_to(&mut node, number);
    node
}

/// The file beside a configuration that says how many milliseconds the node's clock is off.
pub(super) fn clock_file(config: &Path) -> PathBuf {
    config.with_extension("clock")
}

fn configuration(
    node: &Node,
    number: u8,
    settings: &str,
    size: Size,
    relay_via: SocketAddr,
) -> String {
    format!(
        r#"data_dir = "{data}"
name = "{name}"
region = "{region}"
{settings}sandbox_clock = "{clock}"
[smtp]
listen = ["{smtp}", "{flood}"]
name = "{name}.holdfast.test"
public_address = "{smtp}"
[cluster]
listen = "{cluster}"
address = "{cluster}"
[admin]
# Not on the node's disk, which comes and goes.
socket = "{name}.sock"
[courier]
relay_via = "{relay_via}"
[metrics]
listen = "0.0.0.0:{METRICS_PORT}"
[limits]
disk_free_min_bytes = {free_min}
"#,
        data = node.data_dir.display(),
        name = node.name,
        clock = clock_file(&node.config).display(),
        region = REGIONS[usize::from(number - 1) % REGIONS.len()],
        smtp = node.smtp,
        flood = flood_address(number),
        cluster = node.cluster,
        free_min = size.disk_free_min_bytes,
    )
}
