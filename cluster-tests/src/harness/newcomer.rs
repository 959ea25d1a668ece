//! A node on a new machine, which joins and later leaves while other nodes fail. The nodes that must admit or
//! release it may be down, so it repeats both steps until they succeed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::command::ask;
use super::sandbox::{Node, let_in};

const ASK_EVERY: Duration = Duration::from_millis(300);

/// A node that is joining. Its attempts end when this is dropped.
#[derive(Debug)]
pub struct Newcomer {
    pub name: String,
    may_leave: Arc<AtomicBool>,
    ended: Arc<AtomicBool>,
}

impl Newcomer {
    /// `node` runs already. Any of `members` may admit it.
    pub(super) fn start(node: Node, members: Vec<Node>) -> Self {
        let newcomer = Self {
            name: node.name.clone(),
            may_leave: Arc::default(),
            ended: Arc::default(),
        };
        let may_leave = newcomer.may_leave.clone();
        let ended = newcomer.ended.clone();
        thread::spawn(move || {
            let steps: [&dyn Fn() -> bool; 3] = [
                &|| let_in(&node, &members),
                &|| may_leave.load(Ordering::Relaxed),
                &|| {
                    let command = ["cluster", "leave", &node.name];
                    let mut asked = members.iter().map(|member| ask(member, &command));
                    asked.any(|answer| answer.status.success())
                },
            ];
            for done in steps {
                while !ended.load(Ordering::Relaxed) && !done() {
                    thread::sleep(ASK_EVERY);
                }
            }
        });
        newcomer
    }

    /// Lets the node leave, after it has joined.
    pub fn leave(&self) {
        self.may_leave.store(true, Ordering::Relaxed);
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Relaxed);
    }
}
