//! The package's check before it replaces the previous release.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use holdfast_cluster_tests::harness::{Sandbox, Unpacked, apart, wait_for};

use super::upgrade::old_binary;

#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds"]
fn the_package_replaces_the_version_before_only_after_its_finalization() {
    let old = old_binary();
    let version = std::env::var("HOLDFAST_OLD_VERSION").expect("ops/upgrade-from names it");
    let archive = format!("releases/clusters/{version}-never-finalized.tar.xz");
    apart(|| {
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(&archive);
        let mut sandbox = Unpacked::from_archive(&archive).stopped();
        let is_refused = |sandbox: &Sandbox| {
            let ran = preinst(sandbox, &old, &version);
            let names_step =
                String::from_utf8_lossy(&ran.stderr).contains("cluster finalize-upgrade");
            assert_eq!(names_step, !ran.status.success(), "{ran:?}");
            names_step
        };
        assert!(is_refused(&sandbox), "the node is stopped");
        for name in sandbox.names() {
            sandbox.restart_as(&name, &old, &[]);
        }
        sandbox.wait_until_healthy();
        assert!(is_refused(&sandbox), "the node runs");

        let finalized = sandbox.must("n1", &["cluster", "finalize-upgrade"]);
        wait_for("the new level", || {
            (sandbox.status_of("n1")?["level"] == finalized["level"]).then_some(())
        });
        assert!(!is_refused(&sandbox), "the node runs");
        sandbox.terminate("n1");
        assert!(!is_refused(&sandbox), "the node is stopped");
    });
}

/// Runs the script as dpkg does on the machine of `n1`, where `program` is installed.
fn preinst(sandbox: &Sandbox, program: &Path, version: &str) -> Output {
    let folder = tempfile::tempdir().expect("a folder");
    std::os::unix::fs::symlink(program, folder.path().join("holdfast")).expect("a link");
    let script = fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../ops/debian/preinst"
    ));
    let config = sandbox.node("n1").config.to_str().expect("a path");
    let script = script
        .expect("the script")
        .replace("/etc/holdfast/holdfast.toml", config);
    let ran = Command::new("sh")
        .args(["-c", &script, "preinst", "upgrade", &format!("{version}-1")])
        .env("PATH", format!("{}:/usr/bin:/bin", folder.path().display()))
        .output();
    ran.expect("a shell")
}
