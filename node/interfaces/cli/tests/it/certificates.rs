//! Certificates: those of operators, the one from ACME, and the cluster's authority.

use std::path::Path;

use crate::alone::{Alone, holdfast, says, text};

#[test]
fn access_is_granted_used_and_revoked_and_the_audit_says_by_whom() {
    let node = Alone::start("access");
    let [ann, bob] = ["ann.pem", "bob.pem"].map(|name| {
        let file = node.file.with_file_name(name);
        file.to_str().expect("a path").to_owned()
    });
    let grant =
        |name, role, out: &str| node.run(&["access", "grant", name, "--role", role, "--out", out]);
    let ran = grant("ann", "viewer", &ann);
    says(&ran, 0, "ann has access as viewer until ");
    says(&ran, 0, "ann runs: holdfast --node HOST:PORT --identity ");
    let mode = std::os::unix::fs::PermissionsExt::mode(
        &std::fs::metadata(&ann).expect("it is there").permissions(),
    );
    assert_eq!(mode & 0o777, 0o600, "only the owner can read it");
    says(
        &grant("ann", "viewer", &ann),
        1,
        "name a file that does not exist yet",
    );
    says(
        &grant("Bob", "viewer", &bob),
        2,
        "`Bob` is not a valid name",
    );
    assert!(!Path::new(&bob).exists(), "a refusal leaves no file");
    says(
        &grant("bob", "admin", &bob),
        0,
        "bob has access as admin until ",
    );

    let address = format!("127.0.0.1:{}", node.admin);
    let afar = |file: &str, arguments: &[&str]| {
        holdfast(&[arguments, &["--node", &address, "--identity", file]].concat())
    };
    says(&afar(&ann, &["status"]), 0, "Works.");
    let ran = afar(&ann, &["domain", "remove", "example.org"]);
    says(
        &ran,
        5,
        "ann has the role viewer, and this command needs the role operator",
    );
    says(&ran, 5, "fix: ask an admin for `holdfast access grant ann`");
    let ran = afar(&bob, &["access", "list", "--json"]);
    says(&ran, 0, "\"schema\":\"holdfast.access/v1\"");
    says(
        &ran,
        0,
        "\"name\":\"ann\",\"old_authority\":false,\"role\":\"viewer\"",
    );
    let ran = afar(&bob, &["access", "revoke", "ann", "--dry-run"]);
    says(&ran, 0, "ann would lose access. Nothing was changed.");
    says(&afar(&ann, &["status"]), 0, "Works.");
    let ran = afar(&bob, &["access", "revoke", "ann"]);
    says(&ran, 0, "The access of ann is revoked.");
    says(&afar(&ann, &["status"]), 5, "ann has no access any more");
    says(
        &afar(&bob, &["access", "revoke", "ann"]),
        6,
        "See: holdfast access list",
    );

    let ran = node.run(&["audit"]);
    says(&ran, 0, "the cluster was founded");
    says(&ran, 0, "access granted to bob as admin, until 2");
    says(&ran, 0, "access of ann revoked");
    says(&ran, 0, "bob (admin)");
    says(&ran, 0, "via n1");
    // The user who runs this test.
    says(&ran, 0, "uid ");
    let ran = node.run(&["audit", "--by", "bob", "--json"]);
    says(&ran, 0, "access of ann revoked");
    assert!(
        !text(&ran.stdout).contains("founded"),
        "{}",
        text(&ran.stdout)
    );
}

#[test]
fn a_certificate_is_ordered_shown_with_its_error_and_no_longer_ordered() {
    let node = Alone::start("acme");
    let acme = |options: &[&str]| node.run(&[&["cluster", "acme"], options].concat());
    let using = |more: &[&str]| acme(&[&["use", "--agree", "--directory"], more].concat());
    says(&acme(&["show"]), 0, "The cluster orders no certificate.");
    says(&acme(&["stop"]), 6, "see `cluster acme show`");
    says(&using(&["http://ca.example"]), 2, "is not a directory");
    let directory = "https://localhost:1/dir";
    says(
        &using(&[directory, "--contact", "ops@example.org"]),
        2,
        "`ops@example.org` is not a contact, such as mailto:",
    );
    let ran = using(&[directory, "--ca-file", "/nonexistent.pem"]);
    says(&ran, 1, "fix: name a PEM file");
    let file = node.file.with_file_name("ca.pem");
    let begin = "-----BEGIN CERTIFICATE-----";
    for (content, exit, why) in [
        ("", 1, "the file has no certificate"),
        (begin, 2, "the authorities to trust cannot be read"),
    ] {
        std::fs::write(&file, content).expect("written");
        let ran = using(&[directory, "--ca-file", file.to_str().expect("a path")]);
        says(&ran, exit, why);
    }
    says(&using(&[directory, "--dry-run"]), 0, "Nothing was changed.");
    says(&acme(&["show"]), 0, "The cluster orders no certificate.");

    let ran = using(&[directory, "--contact", "mailto:ops@example.org"]);
    says(
        &ran,
        0,
        "The cluster orders a certificate for the names of all nodes at https://localhost:1/dir.",
    );
    says(
        &ran,
        0,
        "Each name must resolve to a node that answers on port 80",
    );
    let begun = std::time::Instant::now();
    // No server listens there.
    let ran = loop {
        let ran = acme(&["show"]);
        if text(&ran.stderr).contains("failed: ") {
            break ran;
        }
        assert!(begun.elapsed().as_secs() < 60, "{ran:?}");
        std::thread::sleep(std::time::Duration::from_millis(200));
    };
    says(&ran, 0, "after 1 failed order");
    says(&ran, 0, "https://localhost:1/dir: ");
    says(&ran, 0, "show self-signed certificates.");
    assert!(!text(&ran.stderr).contains("old certificate"), "{ran:?}");
    let ran = acme(&["show", "--json"]);
    says(&ran, 0, "\"schema\":\"holdfast.cluster-acme/v1\"");
    says(&ran, 0, "\"certificate\":null");
    says(&ran, 0, "\"tries\":1");
    let ran = acme(&["new-key", "--after", "1h"]);
    says(&ran, 2, "announced at least 24 h before");
    let ran = acme(&["new-key", "--after", "3d"]);
    says(&ran, 0, ". TLSA 3 1 1 ");
    let records = text(&ran.stdout);
    let ran = acme(&["show"]);
    says(&ran, 0, "another key from");
    says(&ran, 0, &records);
    // The key that was announced stays, because its records may be published already.
    says(&acme(&["new-key", "--after", "2d"]), 0, &records);
    says(&acme(&["stop", "--dry-run"]), 0, "Nothing was changed.");
    let ran = acme(&["stop"]);
    says(
        &ran,
        0,
        "deleted the account and the certificate with its key.",
    );
    says(&ran, 0, "self-signed certificates from now on");
    let ran = node.run(&["audit"]);
    says(
        &ran,
        0,
        "certificates for SMTP are ordered at https://localhost:1/dir",
    );
    says(&ran, 0, "orders of certificates for SMTP stopped");
}

#[test]
fn the_authority_of_a_cluster_of_one_is_replaced_in_three_steps() {
    let node = Alone::start("rotate");
    let rotate = |options: &[&str]| node.run(&[&["cluster", "rotate-ca"], options].concat());
    says(
        &rotate(&["--finish"]),
        5,
        "no rotation of the certificate authority is under way",
    );
    says(&rotate(&["--dry-run"]), 0, "All nodes answer.");
    let ran = rotate(&[]);
    says(&ran, 0, "End it with: holdfast cluster rotate-ca --finish");
    says(&ran, 0, "Both certificate authorities are trusted.");
    says(
        &node.run(&["status"]),
        0,
        "every node has moved. End it with",
    );
    let ran = rotate(&["--finish", "--json"]);
    says(&ran, 0, "\"finished\":true");
    says(
        &ran,
        0,
        "Invitations from before the rotation are no longer valid.",
    );
    let ran = node.run(&["status", "--json"]);
    says(&ran, 0, "\"rotation\":null");
    says(&ran, 0, "\"certificate_ends_at\":\"2");
}
