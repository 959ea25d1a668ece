//! Whole nodes in this process.

mod budget;
mod simulation;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::{MembershipRequest, NodeState};
use holdfast_admin_proto::admin_client::AdminClient;
use holdfast_admin_proto::{Empty, InitRequest};
use holdfast_config::Config;
use holdfast_fixtures::ledger::{domain, local_primary};
use holdfast_net::authority;
use holdfast_net::grpc::unix_channel;
use holdfast_operations::Kind;
use tokio::sync::mpsc;
use tonic::Code;

use super::certificate::CertificateWatch;
use super::node::Node;
use super::readiness;

const FILE: &str = r#"
data_dir = "n1"
name = "n1"
region = "eu"
[smtp]
listen = ["127.0.0.1:0"]
name = "n1.example.net"
[cluster]
listen = "127.0.0.1:0"
address = "127.0.0.1:7400"
"#;

fn prepared(dir: &Path) -> Node {
    let file = dir.join("n1.toml");
    let config = Config::parse(FILE, &file).unwrap();
    Node::prepare(&file, config).unwrap()
}

/// After "no cluster", a script would found a second one over the data in the directory.
#[tokio::test]
async fn a_node_that_opens_its_data_does_not_know_yet_whether_it_has_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let node = prepared(dir.path());
    let mut client = AdminClient::new(unix_channel(&node.config.load().admin_socket()));
    let status = client.status(Empty {}).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    let status = client.init(InitRequest {}).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");

    let running = tokio::spawn(node.run());
    let status = loop {
        match client.status(Empty {}).await {
            Ok(status) => break status.into_inner(),
            Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert_eq!(status.cluster_id, "");
    running.abort();
}

/// Certificate and key, as PEM, valid for this many seconds.
fn renewed(seconds: u64) -> (String, String) {
    use holdfast_net::operator_identity::block;
    let ca = authority::Authority::create([1; 16]).unwrap();
    let (key, request) = authority::request().unwrap();
    let life = Duration::from_secs(seconds);
    let certificate = ca.sign_person(&request, "mx", [1; 16], life).unwrap();
    (
        block("CERTIFICATE", &certificate),
        block("PRIVATE KEY", &key),
    )
}

#[tokio::test]
async fn a_certificate_that_is_renewed_on_disk_is_used_and_a_broken_one_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let cert = dir.path().join("mx.pem");
    let key = dir.path().join("mx.key");
    let write = |(certificate, private): (String, String)| {
        std::fs::write(&cert, certificate).unwrap();
        std::fs::write(&key, private).unwrap();
    };
    write(renewed(1_000));
    let mut node = prepared(dir.path());
    let mut config = (**node.config.load()).clone();
    config.smtp.tls_cert = Some(cert.clone());
    config.smtp.tls_key = Some(key.clone());
    node.config.store(Arc::new(config));
    let member = node.found().await.unwrap();
    let ends = || member.settings.portal_tls.load().expires();
    let first = ends().unwrap();
    let mut watch = CertificateWatch::new(&node.config.load());
    node.renew_certificate(&mut watch, Some(&member));
    assert_eq!(ends(), Some(first));

    // Only one of the two files is there yet.
    let (certificate, private) = renewed(500_000);
    std::fs::write(&cert, &certificate).unwrap();
    node.renew_certificate(&mut watch, Some(&member));
    assert_eq!(ends(), Some(first), "they do not belong together");
    std::fs::write(&key, private).unwrap();
    node.renew_certificate(&mut watch, Some(&member));
    assert!(ends().unwrap() > first + 100_000);

    let second = ends();
    let presented = member.cluster.certificate().unwrap();
    assert_eq!(presented.expires(), second, "primaries get it too");
    std::fs::write(&cert, "nonsense").unwrap();
    node.renew_certificate(&mut watch, Some(&member));
    assert_eq!(ends(), second);
    node.stop_member(member).await;
}

/// Port 25 and the portal use the same settings.
#[tokio::test]
async fn a_filter_that_is_added_to_the_file_is_used_after_a_reload() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = prepared(dir.path());
    let member = node.found().await.unwrap();
    let has_filters = || !member.settings.inbound.load().filters.is_empty();
    assert!(!has_filters());
    // The default number of connections may not fit into the limit of this process.
    let more = "[limits]\nconnections_max = 100\n[filters]\nblocklists = [\"zen.example\"]\n";
    std::fs::write(&node.path, format!("{FILE}{more}")).unwrap();
    node.reload(Some(&member));
    assert!(has_filters());
    node.stop_member(member).await;
}

/// A half-founded cluster would accept no mail, and report that all is well.
#[tokio::test]
async fn nothing_is_founded_where_something_is_missing() {
    type Fault = fn(&mut Config);
    let dir = tempfile::tempdir().unwrap();
    let mut node = prepared(dir.path());
    let good = node.config.load_full();
    let faults: [(Fault, &str); 3] = [
        (
            |config| {
                config.smtp.tls_cert = Some("/nowhere/mx1.pem".into());
                config.smtp.tls_key = Some("/nowhere/mx1.key".into());
            },
            "/nowhere/mx1.pem",
        ),
        (
            |config| config.cluster.address = "nowhere.invalid:7400".into(),
            "nowhere.invalid:7400 (cluster.address) does not resolve",
        ),
        (
            |config| config.dns.servers = vec!["127.0.0.1:1".parse().unwrap()],
            "no name server answers at 127.0.0.1:1",
        ),
    ];
    for (fault, why) in faults {
        let mut config = (*good).clone();
        fault(&mut config);
        node.config.store(Arc::new(config));
        let refused = node.found().await.err().unwrap();
        assert_eq!(refused.kind, Kind::Conflict, "{refused}");
        assert!(
            holdfast_admin::text_for_operators(&refused).contains(why),
            "{refused}"
        );
        assert!(refused.fix.is_some(), "{refused}");
        assert!(!holdfast_cluster::is_there(&good.data_dir));
        assert!(!matches!(**node.node_state.load(), NodeState::Member(_)));
    }
    node.config.store(good.clone());
    let member = node.found().await.unwrap();
    let checks = readiness::checks(&node.node_state.load(), false);
    let smtp = checks.iter().find(|check| check.name == "smtp");
    assert_eq!(smtp.unwrap().outcome, Ok(()));
    node.stop_member(member).await;
    let checks = readiness::checks(&node.node_state.load(), true);
    let failed = |name| {
        checks
            .iter()
            .any(|it| it.name == name && it.outcome.is_err())
    };
    assert!(failed("running") && failed("smtp"), "{checks:?}");
    // As if the disk were mounted only after the start.
    let refused = node.found().await.err().unwrap();
    assert!(
        holdfast_admin::text_for_operators(&refused).contains("restart the node"),
        "{refused}"
    );
}

#[tokio::test]
async fn of_two_who_found_a_cluster_at_once_one_does_and_the_other_is_told() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = prepared(dir.path());
    let (done, first) = tokio::sync::oneshot::channel();
    let (done_too, second) = tokio::sync::oneshot::channel();
    // Both were let through before the first was answered.
    let (requests, queue) = mpsc::channel(2);
    node.requests = queue;
    for done in [done, done_too] {
        assert!(
            requests
                .send(MembershipRequest::Init { done })
                .await
                .is_ok()
        );
    }
    let running = tokio::spawn(node.run());
    let limit = Duration::from_secs(30);
    let first = tokio::time::timeout(limit, first).await.unwrap().unwrap();
    assert!(first.is_ok());
    let second = tokio::time::timeout(limit, second).await.unwrap().unwrap();
    assert_eq!(second.err().map(|error| error.kind), Some(Kind::Exists));
    running.abort();
}

/// A client without a greeting would wait for minutes before it tries the next mail exchanger.
#[tokio::test]
async fn a_node_without_a_cluster_sends_mail_clients_to_another_mail_exchanger() {
    use tokio::io::AsyncReadExt;
    let dir = tempfile::tempdir().unwrap();
    let node = prepared(dir.path());
    let smtp = node.listeners.smtp.as_ref().unwrap().address().unwrap();
    let running = tokio::spawn(node.run());
    let limit = Duration::from_secs(10);
    let mut client = holdfast_net::connect::tcp(smtp, limit).await.unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("421 4.3.2 "), "{answer}");
    running.abort();
}

#[tokio::test]
async fn consensus_goes_on_while_every_thread_of_the_features_is_busy() {
    const TIME_MAX: Duration = Duration::from_secs(30);
    let dir = tempfile::tempdir().unwrap();
    let mut node = prepared(dir.path());
    let member = node.found().await.unwrap();
    let command = local_primary(domain("foo.example"), 1);
    let (cluster, (done, reply)) = (member.cluster.clone(), std::sync::mpsc::channel());
    node.consensus.handle().spawn(async move {
        let deadline = tokio::time::Instant::now() + TIME_MAX;
        done.send(cluster.propose(command, deadline).await)
    });
    // This blocks the only thread of the test's runtime.
    let reply = reply.recv_timeout(TIME_MAX).unwrap();
    assert_eq!(reply.unwrap(), holdfast_ledger::Reply::Done);
    node.stop_member(member).await;
}
