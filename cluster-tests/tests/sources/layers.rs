//! Which crate may depend on which. The compiler keeps the rest.

use crate::{dependencies, files, read};

/// Folders, and the folders whose crates they must not depend on.
const APART: &[(&str, &[&str])] = &[
    (
        "node/queue",
        &[
            "node/service",
            "node/interfaces",
            "node/tests",
            "proto/admin",
            "proto/report",
        ],
    ),
    (
        "node/service",
        &["node/interfaces", "node/tests", "proto/admin"],
    ),
    ("node/queue/inbound", &["node/queue/delivery"]),
    ("node/queue/delivery", &["node/queue/inbound"]),
    (
        "node/interfaces/portal",
        &[
            "node/queue/delivery",
            "node/interfaces/admin",
            "proto/admin",
        ],
    ),
    ("proto", &["node"]),
    // These tests know only what comes out of the product's sockets.
    ("cluster-tests", &["node", "proto"]),
];

#[test]
fn no_crate_of_the_queue_depends_on_the_service_or_an_interface() {
    for (folder, others) in APART {
        let forbidden: Vec<_> = others.iter().flat_map(|other| crates(other)).collect();
        for user in crates(folder) {
            for used in &forbidden {
                assert!(
                    !dependencies(&user.manifest).contains(&used.name),
                    "{} depends on {}",
                    user.name,
                    used.name
                );
            }
        }
    }
}

#[test]
fn the_tests_and_the_example_of_the_queue_need_only_the_queue() {
    let others: Vec<_> = ["node/service", "node/interfaces"]
        .into_iter()
        .flat_map(crates)
        .collect();
    let tools = [
        "node/tests/fixtures/Cargo.toml",
        "node/tests/fuzz/Cargo.toml",
    ];
    let mut manifests: Vec<_> = crates("node/queue")
        .into_iter()
        .map(|user| user.manifest)
        .collect();
    manifests.extend(tools.map(|tool| dependencies(&read(tool)).join(" ")));
    for manifest in manifests {
        for other in &others {
            let mut words = manifest.split([' ', '.', '\n']);
            assert!(
                !words.any(|word| word == other.name),
                "{}:\n{manifest}",
                other.name
            );
        }
    }
}

#[test]
fn neither_the_rows_nor_the_portal_need_grpc() {
    for manifest in ["proto/Cargo.toml", "node/interfaces/portal/Cargo.toml"] {
        assert!(
            !dependencies(&read(manifest)).contains(&"tonic".to_owned()),
            "{manifest}"
        );
    }
}

struct Crate {
    name: String,
    manifest: String,
}

fn crates(folder: &str) -> Vec<Crate> {
    let mut found = Vec::new();
    for path in files(folder)
        .iter()
        .filter(|path| path.ends_with("/Cargo.toml"))
    {
        let manifest = read(path);
        let name = manifest
            .lines()
            .find_map(|line| line.strip_prefix("name = "));
        found.push(Crate {
            name: name.expect(path).trim_matches('"').to_owned(),
            manifest,
        });
    }
    assert!(!found.is_empty(), "{folder} has no crate");
    found
}

#[test]
fn the_api_needs_none_of_the_customers_pages() {
    for folder in ["api", "domain_status"] {
        for path in files(&format!("node/interfaces/portal/src/{folder}")) {
            assert!(!read(&path).contains("crate::customer"), "{path}");
        }
    }
}
