//! Commands of the `holdfast` program against a node. A test gives the command that it is about once. A step of its
//! set-up is repeated, because a busy machine or a fault can lose the answer.

use std::process::{Child, Command, Output, Stdio};

use serde_json::Value;

use super::sandbox::{Node, Sandbox, binary};
use super::{wait_while_moving, wait_without_failing};

const NOT_FOUND: i32 = 6;
/// The exit codes of a command that is done. `status` and `events` end with 3 if there is a problem.
const DONE: [i32; 2] = [0, 3];
/// Those of a command that no node would do: wrong usage, refused, not found.
const NOT_POSSIBLE: [i32; 3] = [2, 5, NOT_FOUND];

impl Sandbox {
    /// Runs a client command against one node.
    pub fn ask(&self, node: &str, command: &[&str]) -> Output {
        ask(self.node(node), command)
    }

    /// Runs a client command against one node while the test continues.
    pub fn begin_asking(&self, node: &str, command: &[&str]) -> Child {
        begin_asking(self.node(node), command)
    }

    /// Runs a client command that must succeed at its first attempt, and returns its output.
    pub fn must(&self, node: &str, command: &[&str]) -> Value {
        let ran = self.ask(node, command);
        assert!(
            ran.status.success(),
            "{command:?} through {node}: {}",
            complaint(&ran)
        );
        first_line(&ran)
    }

    /// Repeats a command until one line of its output has all these texts.
    pub fn wait_until_it_says(&self, node: &str, command: &str, texts: &[&str]) {
        let mut said = String::new();
        let found = wait_without_failing(|| {
            said = String::from_utf8_lossy(&self.ask(node, &[command]).stdout).into_owned();
            let has_all = |line: &str| texts.iter().all(|text| line.contains(text));
            said.lines().any(has_all).then_some(()).ok_or(())
        });
        assert!(
            found.is_some(),
            "{command} at {node} lacks {texts:?}: {said}"
        );
    }

    /// Runs a step of a test's set-up until it is done. It also succeeds if an earlier attempt has done it.
    pub fn set_up(&self, node: &str, command: &[&str]) {
        set_up(command, |command| self.ask(node, command));
    }

    /// Sets up an operator's token, and returns its secret. `options` are those of `access token add`.
    pub fn operator_token(&self, node: &str, name: &str, options: &[&str]) -> String {
        operator_token(name, options, |command| self.ask(node, command))
    }
}

fn begin_asking(node: &Node, command: &[&str]) -> Child {
    Command::new(binary())
        .args(command)
        .arg("--json")
        .arg("--config")
        .arg(&node.config)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the holdfast binary starts")
}

pub(crate) fn ask(node: &Node, command: &[&str]) -> Output {
    let asked = begin_asking(node, command);
    asked.wait_with_output().expect("the command's end")
}

pub(crate) fn is_done(ran: &Output) -> bool {
    ran.status.code().is_some_and(|code| DONE.contains(&code))
}

/// How a command ended, and what it said about that.
pub(crate) fn complaint(ran: &Output) -> String {
    format!("{}: {}", ran.status, String::from_utf8_lossy(&ran.stderr))
}

fn first_line(ran: &Output) -> Value {
    serde_json::from_slice(&ran.stdout).unwrap_or(Value::Null)
}

/// Gives a command to `attempt` until it is done or not possible. Returns the last attempt.
pub(crate) fn insist(command: &[&str], mut attempt: impl FnMut(&[&str]) -> Output) -> Output {
    wait_while_moving(&format!("an answer to {command:?}"), || {
        let ran = attempt(command);
        let is_refused = ran
            .status
            .code()
            .is_some_and(|code| NOT_POSSIBLE.contains(&code));
        if is_done(&ran) || is_refused {
            Ok(ran)
        } else {
            Err(complaint(&ran))
        }
    })
}

/// See [`Sandbox::set_up`]. Returns the output of the last attempt.
pub(crate) fn set_up(command: &[&str], mut attempt: impl FnMut(&[&str]) -> Output) -> Value {
    let repeatable = [command, &["--if-missing"]].concat();
    let ran = wait_while_moving(&format!("what {command:?} needs"), || {
        let ran = insist(&repeatable, &mut attempt);
        // The node may not have applied the step before this one yet.
        if ran.status.code() == Some(NOT_FOUND) && !command.contains(&"remove") {
            return Err(complaint(&ran));
        }
        Ok(ran)
    });
    let is_removed = ran.status.code() == Some(NOT_FOUND);
    assert!(
        is_done(&ran) || is_removed,
        "{command:?}: {}",
        complaint(&ran)
    );
    first_line(&ran)
}

fn operator_token(
    name: &str,
    options: &[&str],
    mut attempt: impl FnMut(&[&str]) -> Output,
) -> String {
    let add = [&["access", "token", "add", name], options].concat();
    wait_while_moving(&format!("the token {name}"), || {
        let added = set_up(&add, &mut attempt);
        if let Some(secret) = added["token"].as_str() {
            return Ok(secret.to_owned());
        }
        // Only the lost answer had the secret.
        set_up(&["access", "token", "remove", name], &mut attempt);
        Err(added)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    use super::*;

    const NO_ANSWER: i32 = 4;

    /// A node that expects these commands, and ends each with an exit code and an output.
    fn node<'a>(dialogue: &'a [(&str, i32, &str)]) -> impl FnMut(&[&str]) -> Output + 'a {
        let mut dialogue = dialogue.iter();
        move |command| {
            let (expected, code, output) = dialogue.next().expect("no further command");
            assert_eq!(command.join(" "), *expected);
            Output {
                status: ExitStatus::from_raw(code << 8),
                stdout: output.as_bytes().to_vec(),
                stderr: Vec::new(),
            }
        }
    }

    #[test]
    fn a_step_whose_answer_is_lost_is_repeated() {
        let dialogue = [
            ("domain add a.test --if-missing", NO_ANSWER, ""),
            ("domain add a.test --if-missing", 0, r#"{"changed":false}"#),
        ];
        let added = set_up(&["domain", "add", "a.test"], node(&dialogue));
        assert_eq!(added["changed"], false);
    }

    #[test]
    fn a_step_waits_for_a_node_that_lacks_the_step_before() {
        let set = "domain set a.test --if-missing";
        let dialogue = [(set, NOT_FOUND, ""), (set, 0, r#"{"name":"a.test"}"#)];
        let domain = set_up(&["domain", "set", "a.test"], node(&dialogue));
        assert_eq!(domain["name"], "a.test");
    }

    #[test]
    #[should_panic(expected = "exit status: 5")]
    fn a_step_that_is_refused_fails_at_once() {
        let dialogue = [("domain set a.test --if-missing", 5, "")];
        set_up(&["domain", "set", "a.test"], node(&dialogue));
    }

    #[test]
    fn a_token_whose_secret_is_lost_is_made_again() {
        let add = "access token add shop --if-missing";
        let remove = "access token remove shop --if-missing";
        let dialogue = [
            (add, NO_ANSWER, ""),
            (add, 0, r#"{"changed":false}"#),
            (remove, NO_ANSWER, ""),
            (remove, NOT_FOUND, ""),
            (add, 0, r#"{"token":"second"}"#),
        ];
        assert_eq!(operator_token("shop", &[], node(&dialogue)), "second");
    }
}
