//! Root works on the data of a stopped node, which runs as another user.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::alone::{Alone, holdfast, says, text};

/// No user has this id.
const NODE_USER: u32 = 47_110;

/// All files at and below a path, with their owners.
fn all(path: &Path) -> Vec<(String, u32)> {
    let found = path.symlink_metadata().expect("it is there");
    let mut all = vec![(path.display().to_string(), found.uid())];
    if found.is_dir() {
        for entry in fs::read_dir(path).expect("a folder") {
            all.extend(self::all(&entry.expect("it").path()));
        }
    }
    all
}

fn assert_owned_by_node(path: &Path) {
    let others: Vec<_> = all(path)
        .into_iter()
        .filter(|(_, uid)| *uid != NODE_USER)
        .collect();
    assert!(others.is_empty(), "{others:?}");
}

fn as_user(user: u32) -> Command {
    let mut command = Command::new("setpriv");
    command
        .arg(format!("--reuid={user}"))
        .arg(format!("--regid={user}"))
        .arg("--clear-groups");
    command
}

/// A copy of the binary that every user can run. The build's folder may be in a home directory.
fn public_binary(node: &Alone) -> PathBuf {
    let binary = node.folder().join("holdfast");
    if !binary.exists() {
        fs::copy(env!("CARGO_BIN_EXE_holdfast"), &binary).expect("a copy");
    }
    binary
}

fn run_as(node: &Alone, user: u32, arguments: &[&str]) -> Output {
    as_user(user)
        .arg(public_binary(node))
        .args(arguments)
        .output()
        .expect("setpriv runs")
}

#[test]
#[ignore = "needs root"]
fn files_that_root_makes_in_a_nodes_data_belong_to_the_nodes_user() {
    let mut node = Alone::start("offline");
    says(
        &node.run(&["cluster", "recover", "inspect"]),
        5,
        "systemctl stop 'holdfast*.socket'",
    );
    node.kill();
    let folder = node.file.parent().expect("a folder").to_owned();
    let data = folder.join("n1");
    for (path, _) in all(&data) {
        chown(path, Some(NODE_USER), Some(NODE_USER)).expect("given");
    }
    let file = node.file.to_str().expect("a path").to_owned();
    let copy = folder.join("copy");
    let copy = copy.to_str().expect("a path");

    let inspect = ["cluster", "recover", "inspect", "--config", &file];
    let ran = run_as(&node, NODE_USER + 1, &inspect);
    says(&ran, 1, "belongs to another user");
    says(&ran, 1, "fix: run the command as root");
    says(
        &node.run(&["cluster", "recover", "inspect"]),
        0,
        "n1: the log goes to entry",
    );
    assert_owned_by_node(&data);
    says(&node.run(&["node", "prepare-downgrade"]), 5, "finalized");
    assert_owned_by_node(&data);
    let would = node.run(&["cluster", "recover", "start", "--dry-run"]);
    says(&would, 0, "Nothing was changed.");
    assert_owned_by_node(&data);
    says(
        &node.run(&["snapshot", "save", "--stopped", copy]),
        0,
        "The backup is complete.",
    );
    assert_owned_by_node(&data);
    let again = node.run(&["snapshot", "save", "--stopped", copy]);
    says(&again, 1, "fix: name a file that does not exist yet");

    // The folder around the data is root's, as /var/lib is.
    let ran = run_as(
        &node,
        NODE_USER,
        &["cluster", "recover", "start", "--config", &file],
    );
    says(&ran, 1, "fix: run the command as root");
    says(
        &node.run(&["cluster", "recover", "start"]),
        0,
        "New cluster ",
    );
    assert_owned_by_node(&data);
    assert_owned_by_node(&folder.join("n1.before-recovery"));

    // Once more, from the copy into an empty directory.
    fs::remove_dir_all(&data).expect("it goes");
    fs::create_dir(&data).expect("a folder");
    chown(&data, Some(NODE_USER), Some(NODE_USER)).expect("given");
    says(&node.run(&["snapshot", "restore", copy]), 0, "New cluster ");
    assert_owned_by_node(&data);
    starts_as_its_user(&mut node);
}

/// Starts the node as its user, who can use all files.
fn starts_as_its_user(node: &mut Alone) {
    // Root made the socket, in a folder where users can remove only their own files.
    let config = fs::read_to_string(&node.file).expect("a file");
    let socket = config
        .split("socket = \"")
        .nth(1)
        .and_then(|it| it.split('"').next());
    fs::remove_file(socket.expect("a socket")).expect("it goes");
    let smtp = node.socket.try_clone().expect("the same");
    node.node = as_user(NODE_USER)
        .args([
            "sh",
            "-c",
            "exec \"$0\" serve --config \"$1\" 3<&0 </dev/null",
        ])
        .args([&public_binary(node), &node.file])
        .env("LISTEN_FDS", "1")
        .env("LISTEN_FDNAMES", "smtp")
        .stdin(std::os::fd::OwnedFd::from(smtp))
        .stderr(fs::File::create(node.file.with_file_name("log")).expect("a log"))
        .spawn()
        .expect("the node starts");
    let is_well = (0..600).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(50));
        node.run(&["status"]).status.success()
    });
    assert!(
        is_well,
        "{}{}",
        text(&node.run(&["status"]).stderr),
        node.log()
    );
}

#[test]
#[ignore = "needs root"]
fn a_mounted_data_directory_is_recovered_as_the_refusal_says() {
    let mut node = Alone::start("mounted");
    node.kill();
    let folder = node.file.parent().expect("a folder").to_owned();
    let file = node.file.to_str().expect("a path");
    let binary = Path::new(env!("CARGO_BIN_EXE_holdfast"));
    let path = format!(
        "{}:{}",
        binary.parent().expect("a folder").display(),
        std::env::var("PATH").unwrap_or_default()
    );
    // The mount ends with the shell.
    let mounted = |script: &str| {
        Command::new("unshare")
            .args(["--mount", "sh", "-c"])
            .arg(format!("mount --bind n1 n1 || exit 77\n{script}"))
            .current_dir(&folder)
            .env("PATH", &path)
            .output()
            .expect("unshare runs")
    };
    // In its old place, this file would replace the recovered data.
    let snapshot = "snapshots/current";
    fs::write(folder.join("n1").join(snapshot), "of the old cluster").expect("written");
    let ran = mounted(&format!(
        "exec holdfast cluster recover start --config {file}"
    ));
    says(&ran, 5, "is a mount point");
    assert!(!folder.join("n1.recovering").exists());
    let advice = text(&ran.stderr);
    let steps: Vec<&str> = advice
        .lines()
        .filter_map(|line| line.strip_prefix("    "))
        .collect();
    assert_eq!(steps.len(), 4, "{advice}");
    let ran = mounted(&format!("set -e\n{}", steps.join("\n")));
    says(&ran, 0, "New cluster ");
    let kept = folder.join("n1/before-recovery");
    assert!(kept.join("ledger").is_dir() && kept.join(snapshot).exists());
    assert!(!folder.join("n1/snapshots").exists());
    // Without the mount, one command does the same, also through a symbolic link.
    fs::rename(folder.join("n1"), folder.join("elsewhere")).expect("moved");
    std::os::unix::fs::symlink("elsewhere", folder.join("n1")).expect("a link");
    says(
        &holdfast(&["cluster", "recover", "start", "--config", file]),
        0,
        "elsewhere.before-recovery",
    );
    assert!(folder.join("n1").is_symlink());
    assert!(folder.join("elsewhere/identity").is_dir());
}
