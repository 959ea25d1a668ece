//! The addresses and files of one node.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde::Deserialize;

use crate::harness::machine::{self, Machine};

#[derive(Clone, Debug, Deserialize)]
pub struct Node {
    pub name: String,
    pub pid: u32,
    pub smtp: SocketAddr,
    pub cluster: SocketAddr,
    pub data_dir: PathBuf,
    pub config: PathBuf,
    pub log: PathBuf,
    /// `None`: the node has no portal.
    #[serde(default)]
    pub portal: Option<SocketAddr>,
    /// `None`: the node has no finger service.
    #[serde(default)]
    pub finger: Option<SocketAddr>,
    /// `None`: the node has no port for on-demand mail relay.
    pub atrn: Option<SocketAddr>,
    /// `None`: the node has no submission port.
    pub submission: Option<SocketAddr>,
    /// `None`: the node runs on the machine of the test.
    #[serde(skip)]
    pub machine: Option<Machine>,
}

impl Node {
    pub(crate) fn serve(&self, binary: &Path, environment: &[(&str, String)]) -> Child {
        let log = File::options()
            .append(true)
            .create(true)
            .open(&self.log)
            .expect("the node's log");
        let mut command = match &self.machine {
            None => Command::new(binary),
            Some(machine) => {
                let mut command = Command::new("nsenter");
                command.arg(format!("--net=/run/netns/{}", machine.namespace));
                command.arg(binary);
                command
            }
        };
        command
            // The nodes end with the test, even if the test is killed.
            .args(["serve", "--die-with-parent", "--config"])
            .arg(&self.config)
            .envs(environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the node's log"))
            .stderr(log)
            .spawn()
            .expect("the holdfast binary starts")
    }

    pub(crate) fn turn_clock(&self, ahead_ms: i64) {
        let file = machine::clock_file(&self.config);
        // The file is replaced at once, so that the node never reads half of it.
        let fresh = file.with_extension("new");
        fs::write(&fresh, ahead_ms.to_string())
            .and_then(|()| fs::rename(&fresh, &file))
            .expect("a clock's file");
    }
}
