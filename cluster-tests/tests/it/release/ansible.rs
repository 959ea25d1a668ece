//! The Ansible role with its own inventory and template, on three machines with systemd.

use std::fs::{self, Permissions};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_cluster_tests::harness::{Network, Server, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Pebble, Zone, cache, curl, need_programs};
use serde_json::{Value, json};

use holdfast_cluster_tests::story::package;

/// The names in the inventory: for other nodes, and for MX records.
const NAMES: [[&str; 2]; 3] = [["fra1", "mx1"], ["nyc1", "mx2"], ["sin1", "mx3"]];
const PORTAL: &str = "portal.holdfast.example";

/// The name server and the authority.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 53);

/// In the place of ssh, whose last arguments are host and command. A file with the host's name has its first process.
const SSH: &str = r#"#!/bin/sh
shift $(($# - 2))
exec nsenter --target "$(cat "$HOME/$1")" --all -- env -i PATH=/usr/sbin:/usr/bin HOME=/root sh -c "$2"
"#;

#[test]
#[ignore = "only ops/soak runs it: it takes 5 minutes; needs systemd; needs root"]
fn the_role_adds_portal_and_certificate_to_a_cluster_and_then_changes_nothing() {
    in_its_own_world(|| {
        let _network = Network::new(3);
        let servers: Vec<_> = (1..=3).map(Server::boot_in_network).collect();
        let folder = tempfile::tempdir().expect("a folder");
        let home = folder.path();
        let zone = prepare(&servers, home);
        let life = Duration::from_secs(90 * 86_400);
        let pebble = Pebble::start((OUTSIDE, 14_000).into(), zone.address(), 80, life);
        for server in &servers {
            server.put(Path::new(&pebble.authority), "/root/pebble.pem", 0o644);
        }
        need_programs(&["ansible-playbook"]);
        let debians = Path::new("/usr/bin/ansible-playbook");
        let newest = newest();

        play(&newest, home, &json!({})).expect("a cluster");

        let mut variables = json!({
            "holdfast_portal_url": format!("https://{PORTAL}"),
            "holdfast_acme_directory": pebble.directory(&OUTSIDE.to_string()),
            "holdfast_acme_contacts": ["mailto:ops@holdfast.example"],
            "holdfast_acme_ca_file": "/root/pebble.pem",
            "holdfast_finalize": true,
        });
        let refused = play(&newest, home, &variables).expect_err("the terms are not accepted");
        assert!(refused.contains("terms of service"), "{refused}");
        variables["holdfast_acme_agree"] = true.into();
        play(&newest, home, &variables).expect("portal and certificate");

        let root = format!("{}/root.pem", home.display());
        fs::write(&root, pebble.root()).expect("a file");
        let page = format!("https://{PORTAL}/sign-in");
        for server in &servers {
            let place = format!("{PORTAL}:443:{}", server.address());
            wait_for("the portal with a valid certificate", || {
                curl(&["--cacert", &root, "--resolve", &place, &page]).ok()
            });
        }

        for program in [newest.as_path(), debians] {
            let said = play(program, home, &variables).expect("another run");
            assert_eq!(said.matches("changed=0").count(), 3, "{said}");
        }
    });
}

/// Gives the machines the package's files and their names.
fn prepare(servers: &[Server], home: &Path) -> Zone {
    fs::write(home.join("package"), "").expect("a file");
    let mut records = connect(servers, home);
    for (server, [_, exchanger]) in servers.iter().zip(NAMES) {
        package::install(server);
        server.must(&format!(
            "rm -f /etc/resolv.conf; echo nameserver {OUTSIDE} >/etc/resolv.conf"
        ));
        for name in [exchanger, "portal"] {
            records += &format!("{name}.holdfast.example. A {}\n", server.address());
        }
    }
    have_address(OUTSIDE.into());
    let zone = Zone::at((OUTSIDE, 53).into(), Duration::from_secs(60));
    zone.says(&records);
    zone
}

/// Lets Ansible reach the machines. Returns the DNS records of the inventory's hosts.
pub(super) fn connect(servers: &[Server], home: &Path) -> String {
    fs::write(home.join("ssh"), SSH).expect("a file");
    fs::set_permissions(home.join("ssh"), Permissions::from_mode(0o755)).expect("its mode");
    let records = servers.iter().zip(NAMES).map(|(server, [node, _])| {
        let host = format!("{node}.holdfast.example");
        fs::write(home.join(&host), server.first_process().to_string()).expect("a file");
        format!("{host}. A {}\n", server.address())
    });
    Vec::from_iter(records).concat()
}

pub(super) fn newest() -> PathBuf {
    cache().join("ansible/bin/ansible-playbook")
}

/// Runs the playbook. Returns its output; the error has it too. It installs nothing, unless the variables name a package.
pub(super) fn play(program: &Path, home: &Path, variables: &Value) -> Result<String, String> {
    let mut surroundings = json!({
        "ansible_become": false,
        "ansible_pipelining": true,
        "ansible_python_interpreter": "/usr/bin/python3",
        "ansible_ssh_executable": home.join("ssh"),
        "ansible_ssh_transfer_method": "piped",
        "holdfast_package": home.join("package"),
    });
    if variables.get("holdfast_package").is_none() {
        surroundings["holdfast_install"] = "true".into();
    }
    let ran = Command::new(program)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../ops/ansible"))
        .args(["-i", "inventory.yml", "site.yml"])
        .args(["-e", &surroundings.to_string()])
        .args(["-e", &variables.to_string()])
        .env("HOME", home)
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::null())
        .output()
        .expect("`ops/set-up stories` has fetched Ansible");
    let said = package::said(&ran);
    if ran.status.success() {
        Ok(said)
    } else {
        Err(said)
    }
}
