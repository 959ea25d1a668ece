//! The alert rules with Prometheus' `promtool`, and the role with `ansible-playbook`.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use holdfast_cluster_tests::harness::{free_port, in_its_own_world, node_binary};
use holdfast_cluster_tests::story::need_programs;
use serde_json::{Value, json};

const HOSTS: [&str; 3] = ["n1", "n2", "n3"];

const NODE_FILE: &str = r#"data_dir = "{{ holdfast_folder }}/data"
name = "{{ holdfast_name }}"
region = "{{ holdfast_name }}"
smtp = { name = "{{ holdfast_name }}.holdfast.test", listen = "127.0.0.1:{{ smtp }}", postmaster = "postmaster@example.test" }
cluster = { address = "127.0.0.1:{{ cluster }}", listen = "127.0.0.1:{{ cluster }}" }
admin = { socket = "{{ holdfast_folder }}/admin.sock" }
limits = { disk_free_min_bytes = 1000000 }
"#;

/// In the place of apt and systemd: a verb, the host's folder, and the program.
const MACHINE: &str = r#"cd "$2" && echo "$1 ${2##*/}" >>../steps
case $1 in
    start) nohup "$3" serve --config holdfast.toml >>log 2>&1 & echo $! >pid ;;
    stop) kill "$(cat pid)" && while grep -qs 'State:.[^Z]' "/proc/$(cat pid)/status"; do sleep 0.1; done ;;
esac"#;

fn said(ran: &Output) -> String {
    String::from_utf8_lossy(&[&ran.stdout[..], &ran.stderr].concat()).into_owned()
}

#[test]
#[ignore = "needs root"]
fn alerts_page_only_for_the_clusters_trouble() {
    in_its_own_world(|| {
        need_programs(&["promtool"]);
        let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/programs/alerts.yml");
        let ran = Command::new("promtool")
            .args(["test", "rules", cases])
            .output()
            .expect("it runs");
        assert!(ran.status.success(), "{}", said(&ran));
    });
}

fn write_inventory(folder: &Path) {
    let at = folder.display();
    let program = node_binary().display().to_string();
    let step = |verb| format!("sh {at}/machine {verb} {{{{ holdfast_folder }}}} {program}");
    let hosts = HOSTS.map(|name| {
        (
            name.to_owned(),
            json!({"smtp": free_port(), "cluster": free_port()}),
        )
    });
    let variables = json!({
        "ansible_connection": "local",
        "ansible_become": false,
        "ansible_python_interpreter": "/usr/bin/python3",
        "holdfast_package": format!("{at}/package"),
        "holdfast_template": format!("{at}/node.j2"),
        "holdfast_folder": format!("{at}/{{{{ inventory_hostname }}}}"),
        "holdfast_config": "{{ holdfast_folder }}/holdfast.toml",
        "holdfast_command": format!("{program} --config {{{{ holdfast_config }}}}"),
        "holdfast_install": step("install"),
        "holdfast_start": step("start"),
        "holdfast_stop": step("stop"),
    });
    let inventory =
        json!({"holdfast": {"hosts": Value::from_iter(hosts), "vars": variables}}).to_string();
    for (name, text) in [
        ("inventory.json", &*inventory),
        ("node.j2", NODE_FILE),
        ("machine", MACHINE),
        ("package", "1"),
    ] {
        fs::write(folder.join(name), text).expect("a file");
    }
}

#[test]
#[ignore = "needs root"]
fn the_role_forms_a_cluster_changes_nothing_the_second_time_and_upgrades_node_by_node() {
    in_its_own_world(|| {
        need_programs(&["ansible-playbook"]);
        let folder = tempfile::tempdir().expect("a folder");
        let at = folder.path();
        write_inventory(at);
        let play = |more: &[&str]| {
            let mut command = Command::new("ansible-playbook");
            command
                .arg(concat!(
                    env!("CARGO_MANIFEST_DIR"),
                    "/../ops/ansible/site.yml"
                ))
                .args(["-i", "inventory.json"])
                .args(more);
            command
                .env("HOME", at)
                .env("LC_ALL", "C.UTF-8")
                .env("ANSIBLE_PIPELINING", "true");
            let ran = command
                .current_dir(at)
                .stdin(Stdio::null())
                .output()
                .expect("it runs");
            (ran.status.success(), said(&ran))
        };
        let ask = |host: &str, command: &[&str]| {
            let config = at.join(host).join("holdfast.toml");
            let ran = Command::new(node_binary())
                .arg("--config")
                .arg(config)
                .arg("--json")
                .args(command)
                .output()
                .expect("it runs");
            (
                ran.status.code(),
                serde_json::from_slice::<Value>(&ran.stdout).unwrap_or_default(),
            )
        };
        let steps = || {
            let text = fs::read_to_string(at.join("steps")).unwrap_or_default();
            fs::write(at.join("steps"), "").expect("a file");
            text.trim().replace('\n', ", ")
        };

        let (is_done, text) = play(&["--limit", "n2"]);
        assert!(
            !is_done && text.contains("only if every host answers"),
            "{text}"
        );
        let (is_done, text) = play(&[]);
        assert!(is_done, "{text}");
        assert_eq!(
            ask("n3", &["status"]).1["nodes"].as_array().map(Vec::len),
            Some(3)
        );
        steps();
        let (is_done, text) = play(&[]);
        assert!(
            is_done && text.matches("changed=0").count() == 3 && steps().is_empty(),
            "{text}"
        );

        fs::write(at.join("package"), "2").expect("a file");
        let (is_done, text) = play(&["-e", "holdfast_finalize=true"]);
        assert!(is_done, "{text}");
        // One at a time, in any order.
        let mut turns = Vec::from_iter(
            steps()
                .split("stop ")
                .skip(1)
                .map(|it| it.trim_end_matches([',', ' ']).to_owned()),
        );
        turns.sort();
        assert_eq!(
            turns,
            HOSTS.map(|it| format!("{it}, install {it}, start {it}"))
        );

        // What follows the role in a playbook can be repeated too.
        for command in [
            &["plan", "add", "basic", "--price", "5.00 EUR"][..],
            &[
                "domain",
                "add",
                "example.test",
                "--primary",
                "192.0.2.25:25",
            ],
            &["account", "add", "ann", "--domain", "example.test"],
            &["access", "token", "add", "billing", "--scope", "read"],
            &[
                "notify",
                "add",
                "https://hooks.example/a",
                "--all",
                "--format",
                "json",
            ],
        ] {
            let again = [command, &["--if-missing"]].concat();
            let (first, second) = (ask("n1", &again), ask("n1", &again));
            assert!(
                first.0 == Some(0) && first.1["changed"] != false,
                "{command:?}: {first:?}"
            );
            assert!(
                second.0 == Some(0) && second.1["changed"] == false,
                "{command:?}: {second:?}"
            );
            assert_ne!(ask("n1", command).0, Some(0), "{command:?}");
        }
        for command in [
            &["cluster", "init", "--if-missing"][..],
            &["cluster", "join", "used", "--if-missing"],
        ] {
            assert_eq!(ask("n2", command).1["changed"], false, "{command:?}");
        }
    });
}
