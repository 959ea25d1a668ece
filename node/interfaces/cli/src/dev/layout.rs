//! The files in a sandbox's folder: `sandbox.json` (the [`Plan`]), `clock` (the offset of the nodes' clocks), and for
//! each node `nN.toml`, `nN.log` and the data in `nN/`. A tour also has the marker file `primary-is-up`, and the
//! delivered mail in `arrived/`.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::dev::ports::{self, loopback};
use crate::failure::Failure;

/// Assigned round-robin, so that no region has a majority in a cluster of three or more nodes.
const REGIONS: [&str; 3] = ["eu", "us", "ap"];

const CLOCK: &str = "clock";

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plan {
    /// Never empty.
    pub(crate) nodes: Vec<NodePlan>,
    pub(crate) domain: String,
    /// host:port
    pub(crate) primary: String,
    /// The DNS server that the nodes use instead of the machine's.
    #[serde(default)]
    pub(crate) dns: Option<SocketAddr>,
    /// The relay host for mail to external domains.
    #[serde(default)]
    pub(crate) relay: Option<SocketAddr>,
    /// The feature level of the previous release, which the nodes imitate.
    #[serde(default)]
    pub(crate) level: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tour: Option<TourPlan>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TourPlan {
    /// The secret in the tour's sign-in links (`sandbox_key`).
    pub(crate) key: String,
    /// Only the first node serves the console.
    pub(crate) console_port: u16,
    pub(crate) primary: SocketAddr,
    /// The nodes expect a PROXY header from this address, as from a load balancer.
    pub(crate) proxy: IpAddr,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NodePlan {
    pub(crate) name: String,
    pub(crate) region: String,
    pub(crate) smtp_port: u16,
    pub(crate) cluster_port: u16,
    pub(crate) metrics_port: u16,
    pub(crate) portal_port: u16,
    pub(crate) finger_port: u16,
    pub(crate) atrn_port: u16,
    pub(crate) submission_port: u16,
}

/// The number of ports that a node needs beside SMTP.
const OTHER_PORTS: usize = 6;

impl Plan {
    /// Plans a node for each of `smtp_ports`. All other services get free ports.
    pub(crate) fn new(smtp_ports: &[u16], domain: &str, primary: &str) -> Result<Self, Failure> {
        let free: Vec<u16> = ports::free(OTHER_PORTS * smtp_ports.len() + smtp_ports.len())?
            .into_iter()
            .filter(|port| !smtp_ports.contains(port))
            .collect();
        let nodes = smtp_ports
            .iter()
            .zip(free.as_chunks::<OTHER_PORTS>().0)
            .enumerate()
            .map(|(at, (smtp_port, free))| NodePlan {
                name: format!("n{}", at + 1),
                region: REGIONS[at % REGIONS.len()].to_owned(),
                smtp_port: *smtp_port,
                cluster_port: free[0],
                metrics_port: free[1],
                portal_port: free[2],
                finger_port: free[3],
                atrn_port: free[4],
                submission_port: free[5],
            })
            .collect();
        Ok(Self {
            nodes,
            domain: domain.to_owned(),
            primary: primary.to_owned(),
            dns: None,
            relay: None,
            level: None,
            tour: None,
        })
    }

    /// Reads the plan in `dir`, if there is one.
    pub(crate) fn load(dir: &Path) -> Result<Option<Self>, Failure> {
        let file = plan_file(dir);
        if !file.exists() {
            return Ok(None);
        }
        let failed = |why: String| {
            Failure::new(format!("{} cannot be used", file.display()), why)
                .fix("remove the folder, and begin with a new sandbox")
        };
        let text = fs::read_to_string(&file).map_err(|error| failed(error.to_string()))?;
        let plan: Self = serde_json::from_str(&text).map_err(|error| failed(error.to_string()))?;
        if plan.nodes.is_empty() {
            return Err(failed("it names no node".to_owned()));
        }
        Ok(Some(plan))
    }

    /// Writes the plan, and a configuration file for each node that has none. A person may have edited the others.
    pub(crate) fn save(&self, dir: &Path) -> Result<(), Failure> {
        let failed = |error| Failure::new(format!("{} cannot be written", dir.display()), error);
        fs::create_dir_all(dir).map_err(failed)?;
        for node in &self.nodes {
            let file = config_file(dir, &node.name);
            if !file.exists() {
                let text =
                    self.top_keys() + &node.config(self.tour.as_ref()) + &self.sections(node);
                fs::write(file, text).map_err(failed)?;
            }
        }
        let text = serde_json::to_string_pretty(self)
            .map_err(|error| Failure::new("the sandbox's plan cannot be written", error))?;
        // Write the plan last, because a folder with a plan counts as complete.
        fs::write(plan_file(dir), text + "\n").map_err(failed)
    }

    /// The optional top-level keys of a node's file. TOML needs them before the first section.
    fn top_keys(&self) -> String {
        let level = |level| format!("sandbox_level = {level}\n");
        let key = |tour: &TourPlan| format!("sandbox_key = \"{}\"\n", tour.key);
        self.level.map(level).unwrap_or_default() + &self.tour.as_ref().map(key).unwrap_or_default()
    }

    /// The optional sections at the end of a node's file.
    fn sections(&self, node: &NodePlan) -> String {
        let dns = |server| format!("\n[dns]\nservers = [\"{server}\"]\n");
        let relay = |relay| format!("\n[courier]\nrelay_via = \"{relay}\"\n");
        let console = |tour: &TourPlan| {
            format!(
                "\n[console]\nlisten = \"{}\"\n",
                loopback(tour.console_port)
            )
        };
        let tour = self.tour.as_ref().filter(|_| *node == self.nodes[0]);
        String::from_iter(
            [self.dns.map(dns), self.relay.map(relay), tour.map(console)]
                .into_iter()
                .flatten(),
        )
    }
}

impl NodePlan {
    pub(super) fn ports(&self) -> [u16; OTHER_PORTS + 1] {
        [
            self.smtp_port,
            self.cluster_port,
            self.metrics_port,
            self.portal_port,
            self.finger_port,
            self.atrn_port,
            self.submission_port,
        ]
    }

    pub(crate) fn mx_name(&self) -> String {
        format!("{}.holdfast.test", self.name)
    }

    fn config(&self, tour: Option<&TourPlan>) -> String {
        format!(
            r#"# A node of a sandbox. You can edit this file, and send the node SIGHUP. To start the node by hand:
# holdfast serve --config THIS_FILE
data_dir = "{name}"
name = "{name}"
region = "{region}"
wan_profile = "lan"
sandbox_clock = "{clock}"   # only for a sandbox

[smtp]
listen = ["{smtp}"]
name = "{mx_name}"
public_address = "{smtp}"
{proxies}
[cluster]
listen = "{cluster}"
address = "{cluster}"

[metrics]
listen = "{metrics}"

[portal]
listen = "{portal}"
url = "https://{portal}"

[finger]
listen = "{finger}"

[atrn]
listen = "{atrn}"

[submission]
listen = "{submission}"

[limits]
# All clients on this machine have the same address.
connections_per_client_max = 1000
disk_free_min_bytes = 67108864
"#,
            clock = CLOCK,
            mx_name = self.mx_name(),
            proxies = tour.map_or(String::new(), |tour| format!(
                "proxies = [\"{}\"]\n",
                tour.proxy
            )),
            name = self.name,
            region = self.region,
            smtp = loopback(self.smtp_port),
            cluster = loopback(self.cluster_port),
            metrics = loopback(self.metrics_port),
            portal = loopback(self.portal_port),
            finger = loopback(self.finger_port),
            atrn = loopback(self.atrn_port),
            submission = loopback(self.submission_port),
        )
    }
}

/// The file with the offset of all nodes' clocks, in milliseconds.
pub(crate) fn clock_file(dir: &Path) -> PathBuf {
    dir.join(CLOCK)
}

fn plan_file(dir: &Path) -> PathBuf {
    dir.join("sandbox.json")
}

pub(crate) fn config_file(dir: &Path, node: &str) -> PathBuf {
    dir.join(format!("{node}.toml"))
}

pub(crate) fn log_file(dir: &Path, node: &str) -> PathBuf {
    dir.join(format!("{node}.log"))
}

pub(crate) fn lock_file(dir: &Path) -> PathBuf {
    dir.join("sandbox.lock")
}

pub(super) fn is_running(dir: &Path) -> bool {
    fs::File::open(lock_file(dir)).is_ok_and(|lock| lock.try_lock_shared().is_err())
}

#[cfg(test)]
mod tests {
    use holdfast_config::Config;

    use super::*;

    #[test]
    fn a_plan_is_read_back_as_written_and_its_configurations_are_good() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Plan::load(dir.path()).unwrap(), None);
        let mut plan = Plan::new(&[2525, 2526, 2527], "example.test", "127.0.0.1:2600").unwrap();
        plan.dns = Some("127.0.0.1:53".parse().unwrap());
        plan.relay = Some("127.0.0.1:2600".parse().unwrap());
        plan.save(dir.path()).unwrap();
        assert_eq!(Plan::load(dir.path()).unwrap(), Some(plan.clone()));
        for node in &plan.nodes {
            let config = Config::read(&config_file(dir.path(), &node.name)).unwrap();
            assert_eq!(config.name, node.name);
            assert_eq!(config.data_dir, dir.path().join(&node.name));
            assert_eq!(config.dns.servers, Vec::from_iter(plan.dns));
            assert_eq!(config.courier.relay_via.as_deref(), Some("127.0.0.1:2600"));
        }
    }

    #[test]
    fn an_edited_configuration_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let plan = Plan::new(&[2525], "example.test", "127.0.0.1:2600").unwrap();
        plan.save(dir.path()).unwrap();
        let file = config_file(dir.path(), "n1");
        let edited = fs::read_to_string(&file).unwrap() + "[log]\nlevel = \"debug\"\n";
        fs::write(&file, &edited).unwrap();
        plan.save(dir.path()).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), edited);
    }

    #[test]
    fn no_two_nodes_share_a_port_and_no_region_has_a_majority() {
        let plan = Plan::new(&[2525, 2526, 2527, 2528, 2529], "example.test", "h:25").unwrap();
        let mut ports: Vec<u16> = plan.nodes.iter().flat_map(NodePlan::ports).collect();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 35);
        for region in REGIONS {
            let members = plan
                .nodes
                .iter()
                .filter(|node| node.region == region)
                .count();
            assert!(members * 2 <= plan.nodes.len(), "{region}");
        }
    }
}
