//! Stops, freezes and starts the nodes' processes, and changes their clocks and disks.

use std::fs;
use std::path::Path;
use std::process::Child;

use super::{Sandbox, binary, is_running, signal, state_of};
use crate::harness::machine::disk::Disk;
use crate::harness::machine::memory::Memory;
use crate::harness::machine::{self, Machine};
use crate::harness::network::level_setting;
use crate::harness::wait_for;
use crate::random::Random;

impl Sandbox {
    /// Sets the error of a node's clock, in milliseconds, and waits until the node has noticed it. Only for nodes
    /// on separate machines.
    pub fn set_clock(&self, name: &str, ahead_ms: i64) {
        self.turn_clock(name, ahead_ms);
        // A round begins with a look at the clock.
        let round = self.node(name).get("/sandbox/round");
        assert!(
            round.is_ok_and(|page| page.is_ok),
            "{name} has not answered"
        );
    }

    /// Sets the error of a node's clock without waiting.
    pub fn turn_clock(&self, name: &str, ahead_ms: i64) {
        self.node(name).turn_clock(ahead_ms);
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill(&mut self, name: &str) {
        let was_dead = !self.dead.insert(name.to_owned());
        self.paused.remove(name);
        if let Some(mut child) = self.ours.remove(name) {
            // The process may have ended already.
            drop(child.kill());
            drop(child.wait());
            return;
        }
        if was_dead {
            return;
        }
        let pid = self.node(name).pid;
        signal("KILL", pid);
        wait_for(&format!("the death of {name}"), || {
            (!is_running(pid)).then_some(())
        });
    }

    /// Sends SIGHUP: the node reads its configuration again.
    pub fn reload(&self, name: &str) {
        signal("HUP", self.pid(name));
    }

    /// Sends SIGTERM, and waits until the node has stopped cleanly.
    pub fn terminate(&mut self, name: &str) {
        let pid = self.pid(name);
        signal("TERM", pid);
        wait_for(&format!("the end of {name}"), || {
            (!is_running(pid)).then_some(())
        });
        self.dead.insert(name.to_owned());
        // Removes the rest of a child process.
        self.kill(name);
    }

    /// Cuts the power of these nodes' machines at the same moment. All nodes are stopped before the first disk
    /// loses its power, so that none sees another one fail.
    ///
    /// # Panics
    /// A node has no machine of its own.
    pub fn cut_power(&mut self, names: &[String]) {
        for name in names {
            signal("STOP", self.pid(name));
        }
        for name in names {
            self.machine(name).disk.cut_power();
            self.dark.insert(name.clone());
        }
        for name in names {
            self.kill(name);
        }
    }

    /// Cuts the power when the disks have stored the new lengths of their files, but not all new pages. Afterwards
    /// the disks have power again. Returns how many files end in zeros.
    ///
    /// # Panics
    /// A node has no machine of its own.
    pub fn cut_power_before_last_pages(&mut self, names: &[String], random: &mut Random) -> usize {
        for name in names {
            signal("STOP", self.pid(name));
        }
        let disk = |sandbox: &Self, name: &String| sandbox.machine(name).disk.clone();
        let disks: Vec<_> = names.iter().map(|name| disk(self, name)).collect();
        let written: Vec<_> = disks.iter().map(Disk::files).collect();
        self.cut_power(names);
        let mut torn = 0;
        for ((name, disk), written) in names.iter().zip(disks).zip(written) {
            self.dark.remove(name);
            torn += disk.restore_power_without_last_pages(written, random);
        }
        torn
    }

    /// Makes every write and sync of a running node fail.
    pub fn fail_disk(&mut self, name: &str) {
        // The node is stopped first. If a disk fails in the middle of a sync, Linux may report success, and the
        // node would acknowledge lost data. That is another fault.
        self.pause(name);
        self.wait_until_still(name);
        self.machine(name).disk.cut_power();
        self.resume(name);
        self.dark.insert(name.to_owned());
    }

    pub(crate) fn move_to(&mut self, name: &str, machine: u8) {
        let node = self.nodes.iter_mut().find(|node| node.name == name);
        machine::move_to(node.expect("a node of the sandbox"), machine);
    }

    /// Removes a node from the list of members: the test no longer asks or compares it.
    pub fn forget(&mut self, name: &str) {
        self.kill(name);
        self.nodes.retain(|node| node.name != name);
        self.dead.remove(name);
    }

    /// Sends SIGSTOP: the node and its connections stop.
    pub fn pause(&mut self, name: &str) {
        signal("STOP", self.pid(name));
        self.paused.insert(name.to_owned());
    }

    /// Waits until each thread of a paused node has ended its last system call.
    pub(crate) fn wait_until_still(&self, name: &str) {
        wait_for(&format!("{name} to stand still"), || {
            let threads = fs::read_dir(format!("/proc/{}/task", self.pid(name))).ok()?;
            let is_still =
                |thread: fs::DirEntry| state_of(&thread.path()).is_none_or(|it| it == "T");
            threads.flatten().all(is_still).then_some(())
        });
    }

    /// Lets a paused node continue, as if no time had passed.
    pub fn resume(&mut self, name: &str) {
        signal("CONT", self.pid(name));
        self.paused.remove(name);
    }

    /// # Panics
    /// The node has no machine of its own.
    pub fn machine(&self, name: &str) -> &Machine {
        let machine = self.node(name).machine.as_ref();
        machine.expect("a machine of its own")
    }

    pub fn pid(&self, name: &str) -> u32 {
        let ours = self.ours.get(name).map(Child::id);
        ours.unwrap_or_else(|| self.node(name).pid)
    }

    /// The highest memory use of the process so far.
    pub fn resident_bytes(&self, name: &str) -> u64 {
        let file = format!("/proc/{}/status", self.pid(name));
        let status = fs::read_to_string(file).unwrap_or_default();
        let kibibytes = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        kibibytes.unwrap_or(0) << 10
    }

    /// The memory limit of a node, or why there is none. `None`: no limit was requested.
    pub fn memory(&self, name: &str) -> Option<&Result<Memory, String>> {
        self.memories.get(name)
    }

    /// Restores the power of a machine's disk, if it was cut.
    pub fn restore_power(&mut self, name: &str) {
        if self.dark.remove(name) {
            self.machine(name).disk.restore_power();
        }
    }

    /// Starts a node with the current contents of its data directory.
    pub fn restart(&mut self, name: &str) {
        self.restart_as(name, &binary(), &[]);
    }

    /// Starts a node with another binary or environment.
    pub fn restart_as(&mut self, name: &str, binary: &Path, environment: &[(&str, String)]) {
        self.restore_power(name);
        let child = self
            .node(name)
            .serve(binary, &[&self.environment[..], environment].concat());
        if let Some(bytes) = self.memory_bytes {
            let limited = Memory::limit(child.id(), bytes);
            self.memories.insert(name.to_owned(), limited);
        }
        self.dead.remove(name);
        self.ours.insert(name.to_owned(), child);
    }

    /// Sets the feature level that a stopped node supports after its next start. `None`: the newest.
    pub fn set_level(&self, name: &str, level: Option<u32>) {
        let file = &self.node(name).config;
        let text = fs::read_to_string(file).expect("a configuration");
        let others = text
            .split_inclusive('\n')
            .filter(|line| !line.starts_with("sandbox_level"));
        let text = level_setting(level) + &others.collect::<String>();
        fs::write(file, text).expect("a configuration");
    }

    /// Whether the node is stopped by a signal, its own or another.
    pub fn is_halted(&self, name: &str) -> bool {
        state_of(Path::new(&format!("/proc/{}", self.pid(name)))).is_some_and(|state| state == "T")
    }

    /// The exit code of a node that was started again and has ended.
    pub fn ended(&mut self, name: &str) -> Option<i32> {
        let how = self.ours.get_mut(name)?.try_wait().ok()??;
        Some(how.code().unwrap_or(-1))
    }

    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(&self.node(name).log).unwrap_or_default()
    }
}
