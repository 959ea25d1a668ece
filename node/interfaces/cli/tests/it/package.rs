//! The files that the package has beside the binary. `ops/dev/package-check` checks a built package.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::alone::{folder, holdfast, read, repository, text};

/// Runs a tool of systemd.
fn ask(tool: &str, arguments: &[&str]) -> Output {
    let ran = Command::new(tool).args(arguments).output();
    ran.expect("systemd is installed")
}

#[test]
#[ignore = "needs systemd"]
fn the_units_are_sound_and_their_sandbox_is_tight() {
    let folder = folder("units");
    let mut units = Vec::new();
    for entry in fs::read_dir(repository().join("ops/systemd")).expect("units") {
        let path = entry.expect("it").path();
        let name = path.file_name().expect("a name").to_str().expect("text");
        if name.ends_with(".service") || name.ends_with(".socket") {
            let unit = fs::read_to_string(&path).expect("a unit");
            // The tests use the binary that was just built.
            let unit = unit.replace("/usr/bin/holdfast", env!("CARGO_BIN_EXE_holdfast"));
            let copy = folder.join(name);
            fs::write(&copy, unit).expect("written");
            units.push(copy.to_str().expect("a path").to_owned());
        }
    }
    assert_eq!(units.len(), 8);
    let names: Vec<&str> = units.iter().map(String::as_str).collect();
    let verify = [&["verify", "--man=no"], &names[..]].concat();
    let ran = ask("systemd-analyze", &verify);
    // An unknown setting gives only a warning.
    assert_eq!(text(&ran.stderr), "");
    assert!(ran.status.success());
    let service = folder.join("holdfast.service");
    let service = service.to_str().expect("a path");
    let tight = ["security", "--offline=true", "--threshold=15", service];
    let ran = ask("systemd-analyze", &tight);
    assert!(ran.status.success(), "{}", text(&ran.stdout));
}

#[test]
#[ignore = "needs systemd"]
fn the_user_and_the_folders_are_such_as_systemd_makes() {
    let users = repository().join("ops/systemd/holdfast.users");
    let users = users.to_str().expect("a path");
    let ran = ask("systemd-sysusers", &["--dry-run", users]);
    assert!(ran.status.success(), "{}", text(&ran.stderr));
    // The folders need their user, whatever the tool that builds the package adds.
    let script = read("ops/debian/postinst");
    let user = script.find("systemd-sysusers holdfast.conf").expect("it");
    let added = script.find("#DEBHELPER#").expect("it");
    let folders = script.find("systemd-tmpfiles --create").expect("it");
    assert!(user < added && added < folders, "{script}");
}

#[test]
fn every_file_of_the_package_is_there_and_is_looked_for_in_what_was_built() {
    let manifest = read("node/interfaces/cli/Cargo.toml");
    let assets = manifest.split("\nassets = [\n").nth(1).expect("assets");
    let check = read("ops/dev/package-check");
    let mut files = 0;
    for line in assets
        .lines()
        .map(str::trim)
        .take_while(|line| *line != "]")
    {
        let words: Vec<&str> = line.split('"').collect();
        let [_, from, _, to, _, _, _] = words[..] else {
            assert!(line.starts_with('#'), "{line}");
            continue;
        };
        files += 1;
        // The build makes the other files.
        if !from.contains("target/") && !from.contains('*') {
            // cargo-deb resolves a path from the folder of the manifest.
            let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(from);
            assert!(file.is_file(), "{from}");
        }
        let name = from.rsplit('/').next().unwrap_or_default();
        let to = match (to.ends_with('/'), name.contains('*')) {
            (true, false) => format!("{to}{name}"),
            _ => to.to_owned(),
        };
        assert!(
            check.contains(&format!(" {to}")),
            "ops/dev/package-check does not look for {to}"
        );
    }
    assert!(files > 15, "{files}");
}

#[test]
fn a_package_gets_a_page_for_each_command_and_a_completion_for_each_shell() {
    let folder = folder("generate");
    let ran = holdfast(&["generate", folder.to_str().expect("a path")]);
    assert_eq!(ran.status.code(), Some(0), "{}", text(&ran.stderr));
    for file in [
        "man/holdfast.1",
        "man/holdfast-cluster-leave.1",
        "man/holdfast-doctor.1",
        "completions/holdfast.bash",
        "completions/holdfast.fish",
        "completions/_holdfast",
    ] {
        let page = fs::read_to_string(folder.join(file)).expect(file);
        assert!(page.contains("holdfast"), "{file}");
    }
}

#[test]
fn the_notices_have_the_crates_and_the_libraries_inside_them() {
    let parent = tempfile::tempdir().expect("a folder");
    let folder = parent.path().join("notices");
    let ran = Command::new(repository().join("ops/debian/notices"))
        .arg(&folder)
        .output()
        .expect("it runs");
    assert!(ran.status.success(), "{}", text(&ran.stderr));
    let notices = fs::read_to_string(folder.join("libraries.txt")).expect("the notices");
    for part in [
        "Tokio Contributors",
        "Mozilla Public License Version 2.0",
        "/rocksdb/LICENSE.Apache",
        "The LevelDB Authors",
        "/rocksdb/util/xxhash.h",
        "/jemalloc/COPYING",
        "/liblz4/lib/LICENSE",
        "/aws-lc/LICENSE",
    ] {
        assert!(notices.contains(part), "{part}");
    }
}

/// A later Rust has new lints, and each of them would stop a release.
#[test]
fn the_workflows_name_the_rust_version_of_the_sources() {
    let image = concat!("image: rust:", env!("CARGO_PKG_RUST_VERSION"), "-");
    for name in ["test", "nightly", "release"] {
        let workflow = read(&format!(".github/workflows/{name}.yml"));
        assert!(workflow.contains(image), "{name} lacks {image}");
    }
}
