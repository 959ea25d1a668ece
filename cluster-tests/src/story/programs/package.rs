//! Holdfast's package on a [`Server`].
//!
//! `HOLDFAST_DEB` names a built package. Without it, the test installs the files of the repository that are in the
//! package's list.

use std::path::Path;
use std::process::Output;

use crate::harness::{Server, node_binary};

pub const FILE: &str = "/etc/holdfast/holdfast.toml";
/// The log file, because there is no journal.
const LOG: &str = "/run/holdfast.log";

/// Installs the package. The node writes its log to a file.
pub fn install(server: &Server) {
    if let Some(package) = std::env::var_os("HOLDFAST_DEB") {
        server.put(Path::new(&package), "/root/holdfast.deb", 0o644);
        server.must("dpkg --install --force-depends /root/holdfast.deb");
    } else {
        copy_files(server);
    }
    log_to_a_file(server);
}

/// Makes the node write its log to the file that [`log`] reads. The package may be installed later.
pub fn log_to_a_file(server: &Server) {
    server.must("mkdir /etc/systemd/system/holdfast.service.d");
    // A test starts the node more often than systemd allows: five times in ten seconds.
    let log = format!(
        "[Unit]\\nStartLimitBurst=100\\n[Service]\\nStandardOutput=append:{LOG}\\nStandardError=append:{LOG}\\n"
    );
    server.must(&format!(
        "printf '{log}' >/etc/systemd/system/holdfast.service.d/log.conf; systemctl daemon-reload"
    ));
}

/// Installs the files of the repository as the package has them.
fn copy_files(server: &Server) {
    let ops = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops");
    let cli = ops.join("../node/interfaces/cli");
    let manifest = std::fs::read_to_string(cli.join("Cargo.toml")).expect("the list");
    let (_, assets) = manifest.split_once("\nassets = [\n").expect("a list");
    let (assets, _) = assets.split_once("\n]").expect("its end");
    let assets = assets.lines().map(|line| line.trim().trim_end_matches(','));
    for asset in assets.filter(|line| !line.starts_with('#')) {
        let [from, to, mode]: [String; 3] = serde_json::from_str(asset).expect("a file");
        let source = match &*from {
            "target/release/holdfast" => node_binary(),
            // Manual pages and completions are made during the build.
            _ if from.contains('*') || from.contains("target/") => continue,
            _ => cli.join(&from),
        };
        let name = if to.ends_with('/') {
            from.rsplit('/').next().unwrap_or_default()
        } else {
            ""
        };
        let mode = u32::from_str_radix(&mode, 8).expect("a mode");
        server.put(&source, &format!("/{to}{name}"), mode);
    }
    let unit = ops.join("systemd/holdfast.service");
    server.put(&unit, "/usr/lib/systemd/system/holdfast.service", 0o644);
    server.put(&ops.join("debian/postinst"), "/root/postinst", 0o755);
    server.must("/root/postinst configure");
}

pub fn said(ran: &Output) -> String {
    let both = [&ran.stdout[..], &ran.stderr].concat();
    String::from_utf8_lossy(&both).into_owned()
}

pub fn log(server: &Server) -> String {
    said(&server.run(&format!("cat {LOG}")))
}
