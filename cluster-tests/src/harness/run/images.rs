//! Machines are restored from an image of their disk, cloned and moved.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;

use serde_json::Value;
use tempfile::TempDir;

use super::Run;
use crate::harness::sandbox::binary;
use crate::harness::world::must;
use crate::harness::{Node, machine, wait_for, wait_while_moving};
use crate::history::{Event, Fault};

/// The data of a node at one moment, as in a snapshot of its machine.
#[derive(Debug)]
pub struct Image {
    node: String,
    folder: TempDir,
}

impl Image {
    fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }
}

/// A second process with a node's identity, on a machine of its own. It ends when this is dropped.
#[derive(Debug)]
pub struct ClonedNode {
    pub node: Node,
    process: Child,
    _data: Image,
}

impl Drop for ClonedNode {
    fn drop(&mut self) {
        // The process may have ended already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

impl Run {
    /// Copies the data of a running node, which stands still meanwhile.
    ///
    /// # Panics
    /// The node has no machine of its own.
    pub fn take_image(&mut self, node: &str) -> Image {
        let disks = self.sandbox.machine(node).disk.path().parent();
        let folder = tempfile::tempdir_in(disks.expect("the folder of the disks"));
        let image = Image {
            node: node.to_owned(),
            folder: folder.expect("a folder for an image"),
        };
        self.pause(node);
        self.sandbox.wait_until_still(node);
        copy(&self.sandbox.node(node).data_dir, &image.data_dir());
        self.resume(node);
        image
    }

    /// Kills a node, and gives it the data of the image. Raft survives that only if nothing rests on the node's entries
    /// and votes. So this waits until all other members have applied an entry that was committed without it.
    ///
    /// # Panics
    /// No senders run, or another member stays behind.
    pub fn set_back(&mut self, image: &Image) {
        let name = &image.node;
        let nodes = [image.node.clone()];
        self.began(Fault::SetBack, &nodes);
        self.kill(name);
        self.wait_until_complete_without(name);
        let data_dir = &self.sandbox.node(name).data_dir;
        fs::remove_dir_all(data_dir).expect("the newer data goes");
        copy(&image.data_dir(), data_dir);
        // A power cut may follow.
        must("sync", &[Path::new("--file-system"), data_dir]);
        self.ended(Fault::SetBack, &nodes);
    }

    fn wait_until_complete_without(&self, dead: &str) {
        let mut newest = None;
        wait_while_moving(&format!("all entries at the nodes but {dead}"), || {
            let status = self.sandbox.status().unwrap_or_default();
            let nodes = status["nodes"].as_array().into_iter().flatten();
            let others = Vec::from_iter(nodes.filter(|node| node["name"] != dead));
            let numbers = |field| Vec::from_iter(others.iter().map(|node| node[field].as_u64()));
            let is_led = status["quorum"] == true && status["leader"] != dead;
            if is_led && others.iter().all(|node| node["reachable"] == true) {
                newest = newest.or(numbers("last_log").into_iter().flatten().max());
                if numbers("applied").iter().all(|applied| *applied > newest) {
                    return Ok(());
                }
            }
            Err(numbers("applied"))
        });
    }

    /// Starts a copy of a running node at another address. A node that does not answer may be taken to have moved, so
    /// this first waits until the other nodes reach it.
    ///
    /// # Panics
    /// The nodes share a machine, or one of them does not reach the original.
    pub fn start_clone(&mut self, name: &str) -> ClonedNode {
        self.wait_until_reached(name);
        let image = self.take_image(name);
        let network = self.network.as_mut().expect("machines of their own");
        let number = network.add_machine();
        let node = machine::cloned(self.sandbox.node(name), number, image.data_dir());
        self.began(Fault::Cloned, &[name.to_owned()]);
        ClonedNode {
            process: node.serve(&binary(), &[]),
            node,
            _data: image,
        }
    }

    fn wait_until_reached(&self, name: &str) {
        self.sandbox.wait_for_answer(name);
        let is_missed = |node: &Value| node["name"] == name && node["reachable"] == false;
        for other in self.sandbox.alive().iter().filter(|other| *other != name) {
            wait_for(&format!("an answer of {name} to {other}"), || {
                let status = self.sandbox.status_of(other).unwrap_or_default();
                let mut nodes = status["nodes"].as_array().into_iter().flatten();
                (!nodes.any(is_missed)).then_some(())
            });
        }
    }

    /// # Panics
    /// The clone has ended by itself, or has sent mail.
    pub fn stop_clone(&self, mut clone: ClonedNode) {
        let name = clone.node.name.clone();
        let ended = clone.process.try_wait().expect("the clone's state");
        assert_eq!(ended, None, "the clone of {name} has ended by itself");
        drop(clone);
        let mut events = self.recorder.history().events.into_iter();
        let sent =
            events.find(|event| matches!(event, Event::Arrived { by, .. } if by == machine::CLONE));
        assert_eq!(sent, None, "the clone of {name} has sent mail");
        self.ended(Fault::Cloned, &[name]);
    }

    /// Kills a node, and starts it with its disk at another address. The senders keep the old one.
    ///
    /// # Panics
    /// The nodes share a machine.
    pub fn move_to_new_machine(&mut self, name: &str) {
        self.kill(name);
        let network = self.network.as_mut().expect("machines of their own");
        self.sandbox.move_to(name, network.add_machine());
        self.restart(name);
    }
}

fn copy(from: &Path, to: &Path) {
    must("cp", &[Path::new("-a"), from, to]);
}
