//! The largest numbers of domains and of recipients.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_admin_proto::DomainSetRequest;
use holdfast_admin_proto::admin_client::AdminClient;
use holdfast_net::grpc::unix_channel;

use crate::alone::{Alone, says, text};

/// One reply with all of them is larger than 4 MiB, which is the default limit of a gRPC client.
const DOMAINS: usize = 6_000;

/// Simultaneous requests on one connection.
const AT_ONCE: usize = 64;

/// A domain's limit. One request with all of them is larger than 4 MiB.
const RECIPIENTS: usize = 100_000;

#[test]
fn lists_come_whole_however_many_customers_there_are() {
    let alone = Alone::start("many");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = AdminClient::new(unix_channel(&alone.socket_path()));
        let mut adding = tokio::task::JoinSet::new();
        for number in 0..DOMAINS {
            if adding.len() == AT_ONCE {
                let added = adding.join_next().await.expect("one is under way");
                let added: Result<(), tonic::Status> = added.expect("no panic");
                added.expect("a domain");
            }
            let mut client = client.clone();
            let request = DomainSetRequest {
                name: domain_name(number),
                primary: "127.0.0.1:1".to_owned(),
                must_be_new: true,
                ..DomainSetRequest::default()
            };
            adding.spawn(async move { client.domain_set(request).await.map(drop) });
        }
        for added in adding.join_all().await {
            added.expect("a domain");
        }
    });
    let ran = alone.run(&["domain", "list", "--json"]);
    assert!(ran.status.success(), "{}", text(&ran.stderr));
    let listed: BTreeSet<String> = text(&ran.stdout).lines().map(name).collect();
    let all: BTreeSet<String> = (0..DOMAINS).map(domain_name).collect();
    assert_eq!(listed, all);
}

#[test]
fn a_list_of_recipients_is_replaced_as_a_whole_however_long_it_is() {
    let alone = Alone::start("recipients");
    let add = ["domain", "add", "a.example", "--primary", "127.0.0.1:1"];
    says(&alone.run(&add), 0, "a.example");
    for year in ["first", "second"] {
        let list: BTreeSet<String> = (0..RECIPIENTS)
            .map(|number| format!("{year}.with.a.rather.long.lastname{number:06}@a.example"))
            .collect();
        import(&alone, &list.iter().cloned().collect::<Vec<_>>(), 0);
        assert_eq!(listed(&alone), list);
        // One too many: nothing changes.
        let more: Vec<String> = (0..=RECIPIENTS).map(|number| number.to_string()).collect();
        import(&alone, &more, 5);
        assert_eq!(listed(&alone), list);
    }
}

fn domain_name(number: usize) -> String {
    format!("customer{number}.example")
}

fn import(alone: &Alone, names: &[String], exit: i32) {
    let file = alone.folder().join("recipients");
    std::fs::write(&file, names.join("\n")).expect("a file");
    let file = path(&file);
    let import = [
        "domain",
        "recipients",
        "a.example",
        "--clear",
        "--import",
        file,
    ];
    says(&alone.run(&import), exit, "a.example");
}

fn path(file: &Path) -> &str {
    file.to_str().expect("a path")
}

fn listed(alone: &Alone) -> BTreeSet<String> {
    let ran = alone.run(&["domain", "recipients", "a.example", "--json"]);
    assert!(ran.status.success(), "{}", text(&ran.stderr));
    let names = text(&ran.stdout);
    names
        .lines()
        .map(|line| name(line) + "@a.example")
        .collect()
}

/// Reads the name from a line of JSON.
fn name(line: &str) -> String {
    let row: serde_json::Value = serde_json::from_str(line).expect("JSON");
    row["name"].as_str().expect("a name").to_owned()
}
