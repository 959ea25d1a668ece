//! Starts the node with systemd, or says how to start it without.

use std::path::Path;
use std::process::Command;

use holdfast_config::Config;
use holdfast_node::permissions::User;

use super::file::NodeFile;
use super::{FAILED, shell_word};
use crate::client::{self, Client, FILE_DEFAULT};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::status;

const UNITS: [&str; 2] = ["holdfast-smtp.socket", "holdfast.service"];

/// Port 80, on which a certificate authority checks the node's name.
const ACME_UNIT: &str = "holdfast-acme.socket";

pub(super) const PORT_80_IS_TAKEN: &str = "port 80 is in use, so this node cannot answer the checks of Let's Encrypt. Mail is not \
     affected. For other ways to a certificate, see /usr/share/doc/holdfast/manual/guides/certificates.md";

/// Who starts the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    Systemd,
    ByHand,
}

impl Service {
    /// The units read only the usual file. The folder shows that systemd runs (sd_booted(3)).
    pub(super) fn for_file(path: &Path) -> Self {
        let has_units = path == Path::new(FILE_DEFAULT)
            && Path::new("/run/systemd/system").is_dir()
            && systemctl("cat", &UNITS).is_ok();
        if has_units {
            Self::Systemd
        } else {
            Self::ByHand
        }
    }

    /// Connects to the node. `None`: it does not run, and must be started by hand.
    pub(super) async fn start(
        self,
        file: &NodeFile,
        output: Output,
    ) -> Result<Option<Client>, Failure> {
        let socket = file.config.admin_socket();
        let mut running = client::at(&socket).await.ok();
        // A node that waits for a cluster has no mail, and may have read another file than today's.
        let is_waiting = match &mut running {
            Some(node) => match status::ask(node).await {
                Ok(status) => status.cluster_id.is_empty(),
                Err(failure) => failure.is(Exit::Refused),
            },
            None => false,
        };
        if self == Self::ByHand {
            if is_waiting && is_newer(&file.path, &socket) {
                let why = format!(
                    "the node was started before {} was last changed",
                    file.path.display()
                );
                let fix = format!(
                    "stop the node, and start it again: {}. Then run this command again",
                    line_to_start(file)
                );
                return Err(Failure::new(FAILED, why).exit(Exit::Refused).fix(fix));
            }
            return Ok(running);
        }
        // `restart` would fail: systemd does not open a socket while its service runs.
        let start = || {
            systemctl("enable", &UNITS)?;
            if is_waiting {
                systemctl("stop", &UNITS)?;
            }
            if is_waiting || running.is_none() {
                output.warn(open_port_80(&file.config).err());
            }
            systemctl("start", &UNITS)
        };
        let started = start();
        started.map_err(|why| {
            Failure::new("the node was not started", why).fix(
                "`holdfast doctor` names usual causes, such as another mail server on port 25, and `journalctl -u \
                 holdfast` has the node's log. Then run this command again",
            )
        })?;
        output.remark("The node runs, and starts at each boot (holdfast.service).");
        client::at(&socket).await.map(Some)
    }
}

/// A web server may have the port. That must not keep the node from starting, so the unit is enabled only if it works.
fn open_port_80(config: &Config) -> Result<(), String> {
    // A node with its own certificate needs no ACME, and certbot may need the port.
    if config.smtp.tls_cert.is_some() {
        return Ok(());
    }
    if systemctl("start", &[ACME_UNIT]).is_err() {
        systemctl("reset-failed", &[ACME_UNIT])?;
        return Err(PORT_80_IS_TAKEN.to_owned());
    }
    systemctl("enable", &[ACME_UNIT])
}

/// A node makes its socket anew at each start.
fn is_newer(file: &Path, socket: &Path) -> bool {
    let changed = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
    changed(file) > changed(socket)
}

fn systemctl(verb: &str, units: &[&str]) -> Result<(), String> {
    let ran = Command::new("systemctl").arg(verb).args(units).output();
    let ran = ran.map_err(|error| format!("systemctl: {error}"))?;
    if ran.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&ran.stderr);
    Err(format!(
        "systemctl {verb}: {}",
        said.lines().next().unwrap_or_default()
    ))
}

/// The node must run as the owner of its data, and needs the right to listen on port 25.
pub(super) fn line_to_start(file: &NodeFile) -> String {
    let mut line = "holdfast serve".to_owned();
    if file.path != Path::new(FILE_DEFAULT) {
        line = format!(
            "{line} --config {}",
            shell_word(&file.path.to_string_lossy())
        );
    }
    match User::owner_of(&file.config.data_dir)
        .filter(|owner| *owner != User::me() && !owner.is_root())
    {
        Some(owner) => format!(
            "setpriv --reuid {0} --regid {0} --clear-groups --inh-caps +net_bind_service --ambient-caps +net_bind_service {line}",
            owner.name()
        ),
        None => line,
    }
}
