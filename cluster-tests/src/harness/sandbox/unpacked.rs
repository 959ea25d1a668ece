//! The folder of a sandbox, from an archive.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use serde::Deserialize;
use tempfile::TempDir;

use super::{Node, Sandbox, binary, new_folder, on_other_ports};
use crate::harness::network::ports;
use crate::harness::world::must;

/// The nodes keep the ports that they had. Unpack them before the test makes its servers, so that those get other ports.
pub struct Unpacked {
    folder: TempDir,
}

impl Unpacked {
    /// `tar` has packed the folder into `archive`.
    pub fn from_archive(archive: &Path) -> Self {
        let folder = new_folder();
        let unpack = [
            "--extract".as_ref(),
            "--no-same-owner".as_ref(),
            "--file".as_ref(),
            archive.as_os_str(),
            "--directory".as_ref(),
            folder.path().as_os_str(),
        ];
        must("tar", &unpack);
        for node in planned_nodes(folder.path()) {
            let config = fs::read_to_string(node.config).expect("a node's file");
            let (_, its_ports) = on_other_ports(&config, 0);
            its_ports.into_iter().for_each(ports::reserve);
        }
        // The nodes' time goes on from when the first one last wrote.
        let log = fs::metadata(folder.path().join("n1.log")).expect("a node's log");
        let age = log
            .modified()
            .expect("a time")
            .elapsed()
            .unwrap_or_default();
        let behind_ms = format!("-{}", age.as_millis());
        fs::write(folder.path().join("clock"), behind_ms).expect("a clock's file");
        Self { folder }
    }

    /// Starts the nodes with `holdfast dev`, which also sets the domain's primary.
    pub fn start(self, domain: &str, primary: SocketAddr) -> Sandbox {
        Sandbox::start_in(self.folder, &binary(), domain, primary, &[])
    }

    /// A sandbox whose nodes are all dead, until [`Sandbox::restart`] starts them.
    pub fn stopped(self) -> Sandbox {
        let nodes = planned_nodes(self.folder.path());
        Sandbox {
            folder: Some(self.folder),
            dev: None,
            dead: nodes.iter().map(|node| node.name.clone()).collect(),
            nodes,
            ours: HashMap::new(),
            dark: BTreeSet::new(),
            paused: BTreeSet::new(),
            first_binary: binary(),
            environment: Vec::new(),
            relay_via: None,
            memory_bytes: None,
            memories: BTreeMap::new(),
        }
    }
}

/// The file `sandbox.json` of `holdfast dev`.
#[derive(Deserialize)]
struct SandboxPlan {
    nodes: Vec<PlannedNode>,
}

#[derive(Deserialize)]
struct PlannedNode {
    name: String,
    smtp_port: u16,
    cluster_port: u16,
    portal_port: u16,
    finger_port: u16,
    atrn_port: u16,
    submission_port: u16,
}

fn planned_nodes(folder: &Path) -> Vec<Node> {
    let plan = fs::read(folder.join("sandbox.json")).expect("a sandbox's plan");
    let plan: SandboxPlan = serde_json::from_slice(&plan).expect("a sandbox's plan");
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let node = |planned: PlannedNode| Node {
        pid: 0,
        smtp: at(planned.smtp_port),
        cluster: at(planned.cluster_port),
        data_dir: folder.join(&planned.name),
        config: folder.join(format!("{}.toml", planned.name)),
        log: folder.join(format!("{}.log", planned.name)),
        portal: Some(at(planned.portal_port)),
        finger: Some(at(planned.finger_port)),
        atrn: Some(at(planned.atrn_port)),
        submission: Some(at(planned.submission_port)),
        machine: None,
        name: planned.name,
    };
    plan.nodes.into_iter().map(node).collect()
}
