//! Separate namespaces for one test: network, mounts and processes. The kernel removes them with the last process,
//! even if the test is killed.

use std::any::type_name_of_val;
use std::ffi::OsStr;
use std::net::IpAddr;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

/// Set inside the namespaces. It names a file that the inner process creates to prove that it has started.
const INSIDE_VARIABLE: &str = "HOLDFAST_TEST_WORLD";

/// Runs the `body` of a test in namespaces of its own. For this, the test's executable is started again for this
/// test only. The test must be marked `#[ignore = "needs root"]`; `ops/test` runs it where that is possible.
///
/// # Panics
/// The body panics, the test is not marked, or namespaces are not possible.
pub fn in_its_own_world(body: impl FnOnce()) {
    if !is_inside()
        && let Some(why) = obstacle()
    {
        panic!("{why}");
    }
    in_a_world(body, "--ignored");
}

/// Runs the `body` of a test that only needs ports of its own. If namespaces are not possible, it runs without
/// them.
pub fn apart(body: impl FnOnce()) {
    if is_inside() || obstacle().is_none() {
        in_a_world(body, "--include-ignored");
    } else {
        body();
    }
}

/// `which` is the option of the test's executable that selects the test, given how it is marked.
fn in_a_world(body: impl FnOnce(), which: &str) {
    if is_inside() {
        enter();
        return body();
    }
    // The path of the test in its binary, without the crate's name and `::{{closure}}`.
    let closure = type_name_of_val(&body);
    let name = closure
        .split_once("::")
        .and_then(|(_, path)| path.rsplit_once("::"))
        .map_or(closure, |(path, _)| path);
    let how = in_a_new_world(&[name, "--exact", which, "--nocapture", "--test-threads=1"]);
    assert!(how.success(), "{name}, in a world of its own: {how}");
}

/// Starts this executable with `arguments` in new namespaces.
///
/// # Panics
/// The process does not start, or does not find its test. A test that did not run proves nothing.
fn in_a_new_world<S: AsRef<OsStr>>(arguments: &[S]) -> ExitStatus {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let proof = folder.path().join("entered");
    // The namespaces end if this process is killed.
    let how = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare"])
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child"])
        .args(["--mount-proc", "--"])
        .arg(std::env::current_exe().expect("this executable's path"))
        .args(arguments)
        .env(INSIDE_VARIABLE, &proof)
        .stdin(Stdio::null())
        .status()
        .expect("unshare starts");
    assert!(
        proof.exists(),
        "the test did not enter its world; is it marked #[ignore = \"needs root\"]? {how}"
    );
    how
}

/// Whether this process has namespaces of its own.
fn is_inside() -> bool {
    std::env::var_os(INSIDE_VARIABLE).is_some()
}

/// Prepares the new namespaces. Must be called once, inside them.
fn enter() {
    let proof = std::env::var_os(INSIDE_VARIABLE).expect("inside a world");
    std::fs::write(proof, []).expect("the proof of having entered");
    must("ip", &["link", "set", "lo", "up"]);
    std::fs::create_dir_all("/run/netns").expect("a folder for namespaces");
    // Covers the machine's own folder, which others may use.
    must("mount", &["-t", "tmpfs", "none", "/run/netns"]);
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").expect("forwarding");
}

/// Gives this machine another address, for a server that is not part of the cluster. Inside the namespaces no other
/// process uses it.
///
/// # Panics
/// The test has no namespaces of its own, or the address cannot be added.
pub fn have_address(address: IpAddr) {
    assert!(is_inside(), "only a test in its own world adds addresses");
    must("ip", &["addr", "add", &address.to_string(), "dev", "lo"]);
}

/// Why namespaces are not possible on this machine, if there is a reason.
fn obstacle() -> Option<String> {
    if !runs("unshare", &["--net", "--mount", "--pid", "--fork", "true"]) {
        return Some("namespaces cannot be made here; it needs root".into());
    }
    for (program, arguments) in [
        ("ip", &["-V"][..]),
        ("iptables", &["--version"]),
        ("mkfs.ext4", &["-V"]),
        ("losetup", &["--version"]),
        ("perl", &["-v"]),
        ("cc", &["--version"]),
    ] {
        if !runs(program, arguments) {
            return Some(format!("{program} is not installed"));
        }
    }
    (!Path::new("/dev/loop-control").exists()).then(|| "there are no loop devices".into())
}

fn runs(program: &str, arguments: &[&str]) -> bool {
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|how| how.success())
}

/// Runs a system command that must succeed.
pub(crate) fn must<S: AsRef<OsStr>>(program: &str, arguments: &[S]) {
    if let Err(why) = attempt(program, arguments) {
        panic!("{why}");
    }
}

/// Runs a system command. The error is its output.
pub(crate) fn attempt<S: AsRef<OsStr>>(program: &str, arguments: &[S]) -> Result<(), String> {
    let ran = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    if ran.status.success() {
        return Ok(());
    }
    let arguments: Vec<_> = arguments.iter().map(AsRef::as_ref).collect();
    let said = String::from_utf8_lossy(&ran.stderr);
    Err(format!("{program} {arguments:?}: {said}"))
}
