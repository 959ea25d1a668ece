//! A cluster of node processes in one folder.
//!
//! Each node is a process of its own (`holdfast serve`), so SIGKILL has the same effect as on a real machine.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use holdfast_admin_proto::{InitRequest, InviteRequest, JoinRequest, StatusReply};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::client::{self, Client};
use crate::dev::layout::{self, Plan};
use crate::domain::{self, DomainChange};
use crate::failure::{Exit, Failure};
use crate::output::progress::follow;
use crate::status;

const START_TIME_MAX: Duration = Duration::from_secs(60);
/// A node that has not stopped this long after SIGTERM is killed. Without a quorum, its delivery alone waits 20 seconds.
const STOP_TIME_MAX: Duration = Duration::from_secs(30);
const POLL_EVERY: Duration = Duration::from_millis(50);
/// The tokens of a sandbox are used at once.
const INVITATION_SECONDS: u64 = 600;
/// An error shows so many lines of the failed node's log.
const LOG_LINES_SHOWN: usize = 15;

pub(crate) struct Sandbox {
    /// Absolute, because the nodes may have another working directory.
    dir: PathBuf,
    plan: Plan,
    /// The node processes, in the order of the plan. `None`: the process was killed, or its end was reported.
    children: Vec<Option<Child>>,
    /// This file is locked while the sandbox runs, because a second one in the folder would need the same ports.
    _lock: File,
}

impl Sandbox {
    /// Starts the nodes of `plan` in `dir`, makes them one cluster, and waits until every node answers.
    pub(crate) async fn start(dir: &Path, plan: Plan) -> Result<Self, Failure> {
        let failed = |error| Failure::new(format!("{} cannot be used", dir.display()), error);
        fs::create_dir_all(dir).map_err(failed)?;
        let dir = dir.canonicalize().map_err(failed)?;
        let lock = File::create(layout::lock_file(&dir)).map_err(failed)?;
        if lock.try_lock().is_err() {
            return Err(Failure::new(
                "the sandbox was not started",
                format!("another process runs the one in {}", dir.display()),
            )
            .exit(Exit::Refused));
        }
        plan.save(&dir)?;
        let mut sandbox = Self {
            children: plan.nodes.iter().map(|_| None).collect(),
            dir,
            plan,
            _lock: lock,
        };
        for at in 0..sandbox.plan.nodes.len() {
            sandbox.spawn(at)?;
        }
        sandbox.form_cluster().await?;
        sandbox.add_domain().await?;
        sandbox.wait_until_ready().await?;
        Ok(sandbox)
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn config(&self, node: &str) -> PathBuf {
        layout::config_file(&self.dir, node)
    }

    pub(crate) fn log(&self, node: &str) -> PathBuf {
        layout::log_file(&self.dir, node)
    }

    pub(crate) fn data_dir(&self, node: &str) -> PathBuf {
        self.dir.join(node)
    }

    pub(crate) fn admin_socket(&self, node: &str) -> PathBuf {
        self.data_dir(node).join("admin.sock")
    }

    pub(crate) fn pid(&self, node: &str) -> Option<u32> {
        let at = self.position(node).ok()?;
        self.children[at].as_ref()?.id()
    }

    /// Sends SIGKILL.
    pub(crate) async fn kill(&mut self, node: &str) -> Result<(), Failure> {
        let at = self.position(node)?;
        if let Some(mut child) = self.children[at].take() {
            child
                .kill()
                .await
                .map_err(|error| Failure::new(format!("{node} was not killed"), error))?;
        }
        Ok(())
    }

    /// Starts a node that was killed, with its data.
    pub(crate) fn restart(&mut self, node: &str) -> Result<(), Failure> {
        let at = self.position(node)?;
        self.spawn(at)
    }

    /// Asks the nodes in turn, and returns the first answer.
    pub(crate) async fn status(&self) -> Result<StatusReply, Failure> {
        let mut last = Failure::new(
            "the status of the sandbox could not be read",
            "no node runs",
        )
        .exit(Exit::Unreachable);
        for (node, child) in self.plan.nodes.iter().zip(&self.children) {
            if child.is_none() {
                continue;
            }
            match self.status_of(&node.name).await {
                Ok(status) => return Ok(status),
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    /// The nodes that have ended since the last call, with their exit statuses.
    pub(crate) fn newly_dead(&mut self) -> Vec<(String, String)> {
        let mut dead = Vec::new();
        for (node, child) in self.plan.nodes.iter().zip(&mut self.children) {
            let Some(running) = child else { continue };
            if let Ok(Some(how)) = running.try_wait() {
                dead.push((node.name.clone(), how.to_string()));
                *child = None;
            }
        }
        dead
    }

    /// Asks every node to stop, and kills those that do not. Reports errors.
    pub(crate) async fn stop(mut self) {
        for child in self.children.iter().flatten() {
            let pid = child
                .id()
                .and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
            if let Some(pid) = pid {
                // Fails only if the process has ended.
                let _ = kill_process(pid, Signal::TERM);
            }
        }
        let deadline = Instant::now() + STOP_TIME_MAX;
        for (node, child) in self.plan.nodes.iter().zip(&mut self.children) {
            let Some(child) = child else { continue };
            match tokio::time::timeout_at(deadline, child.wait()).await {
                Ok(Ok(how)) if how.success() => {}
                Ok(Ok(how)) => eprintln!("{} stopped with an error ({how})", node.name),
                Ok(Err(error)) => eprintln!("{} cannot be waited for: {error}", node.name),
                Err(_) => {
                    eprintln!(
                        "{} did not stop within {} s and was killed",
                        node.name,
                        STOP_TIME_MAX.as_secs()
                    );
                    // Fails only if the process has ended.
                    let _ = child.kill().await;
                }
            }
        }
    }

    fn position(&self, node: &str) -> Result<usize, Failure> {
        self.plan
            .nodes
            .iter()
            .position(|known| known.name == node)
            .ok_or_else(|| {
                Failure::new(
                    format!("this sandbox has no node {node}"),
                    "its name is not in the plan",
                )
            })
    }

    fn spawn(&mut self, at: usize) -> Result<(), Failure> {
        let node = &self.plan.nodes[at];
        let failed = |error| Failure::new(format!("{} was not started", node.name), error);
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log(&node.name))
            .map_err(failed)?;
        let child = Command::new(std::env::current_exe().map_err(failed)?)
            .arg("serve")
            .arg("--die-with-parent")
            .arg("--config")
            .arg(self.config(&node.name))
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(log)
            // Ctrl-C must reach only this process, which then stops the nodes.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;
        self.children[at] = Some(child);
        Ok(())
    }

    async fn form_cluster(&mut self) -> Result<(), Failure> {
        let names: Vec<String> = self
            .plan
            .nodes
            .iter()
            .map(|node| node.name.clone())
            .collect();
        let mut alone = Vec::new();
        for name in &names {
            let status = self.first_status(name).await?;
            if status.cluster_id.is_empty() {
                alone.push(name);
            }
        }
        // The first node makes the cluster, and the others join it.
        let first = &names[0];
        for name in alone {
            let mut client = self.client(name).await?;
            if name == first {
                let failed = "no cluster was created";
                client::answer(failed, client.init(InitRequest {})).await?;
                continue;
            }
            let mut inviting = self.client(first).await?;
            let ttl_seconds = INVITATION_SECONDS;
            let failed = "no token was created";
            let token = client::answer(failed, inviting.invite(InviteRequest { ttl_seconds }))
                .await?
                .token;
            let failed = format!("{name} did not join");
            let joining = timeout(START_TIME_MAX, async {
                follow(&failed, client.join(JoinRequest { token }).await, |_| {}).await
            });
            match joining.await {
                Ok(joined) => joined?,
                Err(_) => return Err(self.too_slow(&failed, name)),
            };
        }
        Ok(())
    }

    async fn add_domain(&self) -> Result<(), Failure> {
        let asked = DomainChange {
            name: self.plan.domain.clone(),
            primary: Some(self.plan.primary.clone()),
            ..DomainChange::default()
        };
        let deadline = Instant::now() + START_TIME_MAX;
        // The nodes may still be electing a leader.
        loop {
            let mut client = self.client(&self.plan.nodes[0].name).await?;
            match domain::set(&mut client, &asked, domain::Existence::Either).await {
                Ok(_) => return Ok(()),
                // The domain was cancelled in an earlier run, and stays so.
                Err(failure) if failure.detail.exists => return Ok(()),
                Err(failure) if !failure.is(Exit::Unreachable) || Instant::now() > deadline => {
                    return Err(failure);
                }
                Err(_) => sleep(POLL_EVERY).await,
            }
        }
    }

    async fn wait_until_ready(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + START_TIME_MAX;
        for name in self
            .plan
            .nodes
            .iter()
            .map(|node| node.name.clone())
            .collect::<Vec<_>>()
        {
            loop {
                if let Ok(status) = self.status_of(&name).await
                    && is_ready(&status)
                    && self.knows_domain(&name).await
                {
                    break;
                }
                self.check_alive(&name)?;
                if Instant::now() > deadline {
                    return Err(self.too_slow("the cluster is not ready", &name));
                }
                sleep(POLL_EVERY).await;
            }
        }
        Ok(())
    }

    /// Whether the node knows the sandbox's domain, and takes mail for it.
    async fn knows_domain(&self, node: &str) -> bool {
        let Ok(mut client) = self.client(node).await else {
            return false;
        };
        let asked = client::by_name(&self.plan.domain);
        client.domain_get(asked).await.is_ok()
    }

    pub(super) async fn client(&self, node: &str) -> Result<Client, Failure> {
        client::at(&self.admin_socket(node)).await
    }

    async fn status_of(&self, node: &str) -> Result<StatusReply, Failure> {
        status::ask(&mut self.client(node).await?).await
    }

    /// Waits for the first answer of a started node. A node that waits for disk space gets more time.
    async fn first_status(&mut self, node: &str) -> Result<StatusReply, Failure> {
        let mut deadline = Instant::now() + START_TIME_MAX;
        let mut is_reported = false;
        loop {
            match self.status_of(node).await {
                Ok(status) => return Ok(status),
                Err(failure) if failure.detail.starting => {
                    deadline = Instant::now() + START_TIME_MAX;
                    if !is_reported {
                        eprintln!("{node}: {}", failure.why());
                        is_reported = true;
                    }
                }
                Err(_) => {}
            }
            self.check_alive(node)?;
            if Instant::now() > deadline {
                return Err(self.too_slow(&format!("{node} does not answer"), node));
            }
            sleep(POLL_EVERY).await;
        }
    }

    fn check_alive(&mut self, node: &str) -> Result<(), Failure> {
        let at = self.position(node)?;
        let ended = self.children[at]
            .as_mut()
            .and_then(|child| child.try_wait().ok()?);
        match ended {
            None => Ok(()),
            Some(how) => Err(Failure::new(
                format!("{node} exited during startup ({how})"),
                self.log_tail(node),
            )),
        }
    }

    fn too_slow(&self, what: &str, node: &str) -> Failure {
        Failure::new(
            what,
            format!(
                "no answer within {} s; {}",
                START_TIME_MAX.as_secs(),
                self.log_tail(node)
            ),
        )
        .exit(Exit::Unreachable)
    }

    fn log_tail(&self, node: &str) -> String {
        let file = self.log(node);
        let text = fs::read_to_string(&file).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
        format!(
            "the last lines of {}:\n    {}",
            file.display(),
            tail.join("\n    ")
        )
    }
}

/// Whether every member votes and answers.
fn is_ready(status: &StatusReply) -> bool {
    status::is_healthy(status)
        && status::leader(status).is_some()
        && status.nodes.iter().all(|node| node.role != "learner")
}
