//! openraft's test suite for stores, with this crate's stores, and tests with a cluster of one node.

mod bodies;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_ledger::{Batch, Command, Kv, Member, Reply, query};
use holdfast_mail::{Address, BodyRef, Envelope, MessageId, NodeId, Recipient, Timestamp};
use holdfast_net::listen::Listener;
use holdfast_net::node_finder::NodeFinder;
use holdfast_storage::{Options, Store};
use openraft::StorageError;
use openraft::storage::RaftStateMachine;
use openraft::testing::log::{StoreBuilder, Suite};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::bodies::gate;
use crate::raft::batches;
use crate::raft::log_storage::LogStorage;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{Entry, LeaderId, LogId, Payload, Proposal, RaftNode, Types};
use crate::simulation::disk::{allocated, copy, segments};
use crate::simulation::template::set_domain;
use crate::{ProposeError, Replica, WanProfile};

struct Builder;

impl StoreBuilder<Types, LogStorage, StateMachine, tempfile::TempDir> for Builder {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStorage, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("ledger"), fatal()).unwrap());
        let machine = StateMachine::open(store.clone(), Arc::default(), Arc::default()).unwrap();
        Ok((dir, LogStorage::new(store), machine))
    }
}

#[test]
fn openrafts_own_suite_passes_on_our_stores() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(Suite::test_all(Builder)).unwrap();
}

fn fatal() -> Options {
    Options {
        fatal: Arc::new(|why| panic!("{why}")),
        flush_times: holdfast_storage::FlushTimes::default(),
        failures: holdfast_storage::Failures::default(),
    }
}

fn accept(body: BodyRef) -> Command {
    let to = Address::parse("a@b.example", false).unwrap();
    Command::Accept {
        envelope: Envelope::new(body, vec![Recipient::new(to)]),
    }
}

fn entry(index: u64, at: u64, command: Command) -> Entry {
    let batch = Batch {
        at: Timestamp(at),
        commands: vec![command],
    };
    Entry {
        log_id: LogId {
            leader_id: LeaderId {
                term: 1,
                node_id: 1,
            },
            index,
        },
        payload: Payload::Normal(Proposal::new(batch).unwrap()),
    }
}

/// All rows after these entries, and the last applied index after the state machine was opened again.
async fn rows_of(entries: Vec<Entry>) -> (Vec<(Vec<u8>, Vec<u8>)>, Option<u64>) {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(&dir.path().join("ledger"), fatal()).unwrap());
    let open = || StateMachine::open(store.clone(), Arc::default(), Arc::default()).unwrap();
    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
    open().apply(futures::stream::iter(entries)).await.unwrap();
    let rows = store.view().rows().map(Result::unwrap).collect();
    let (applied, _) = open().applied_state().await.unwrap();
    (rows, applied.map(|id| id.index))
}

#[tokio::test]
async fn replicas_that_apply_the_same_entries_at_different_times_hold_the_same_rows() {
    let entries = vec![
        entry(3, 1_800_000_000_000, set_domain("a.example")),
        entry(4, 1_800_000_000_700, set_domain("b.example")),
    ];
    let first = rows_of(entries.clone()).await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(rows_of(entries).await, first);
    assert_eq!(first.1, Some(4), "and know what they have applied");
}

/// A cluster of one node.
pub(crate) struct Alone {
    pub replica: Replica,
    dir: tempfile::TempDir,
}

impl Alone {
    pub(crate) fn options(dir: &Path, listener: &Listener) -> crate::Options {
        crate::Options {
            data_dir: dir.to_owned(),
            member: Member {
                id: NodeId(0),
                name: "alone".into(),
                region: "here".into(),
                cluster_address: listener.address().unwrap().to_string(),
                smtp_name: "mx.example".into(),
                smtp_address: "127.0.0.1:25".into(),
            },
            finder: NodeFinder::default(),
            profile: WanProfile::Lan,
            snapshot_every: crate::SNAPSHOT_EVERY,
            disk_free_min: 0,
            fatal: Arc::new(|why| panic!("{why}")),
            flush_times: holdfast_storage::FlushTimes::default(),
        }
    }

    pub(crate) async fn start() -> Self {
        Self::start_with(Arc::new(|why| panic!("{why}"))).await
    }

    async fn start_with(fatal: Arc<dyn Fn(String) + Send + Sync>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let options = crate::Options {
            fatal,
            ..Self::options(dir.path(), &listener)
        };
        let (identity, bootstrap) = crate::found(&options.member).unwrap();
        let stores = crate::create(&options, identity).await.unwrap();
        let replica = crate::start(options, stores, listener, Some(bootstrap))
            .await
            .unwrap();
        Self { replica, dir }
    }

    /// Starts a node with what it left in `dir`.
    async fn start_again(dir: tempfile::TempDir) -> Self {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let options = Self::options(dir.path(), &listener);
        let stores = crate::reopen(&options).unwrap().unwrap();
        let replica = crate::start(options, stores, listener, None).await.unwrap();
        Self { replica, dir }
    }

    async fn propose(&self, command: Command, seconds: u64) -> Result<Reply, ProposeError> {
        let deadline = Instant::now() + Duration::from_secs(seconds);
        self.replica.propose(command, deadline).await
    }

    /// Waits until these are the learners. openraft answers a change before its metrics show it.
    pub(crate) async fn expect_learners(&self, expected: &[u64]) {
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            let learners: Vec<u64> = self.replica.0.raft.learner_ids().collect();
            if learners == expected {
                return;
            }
            assert!(Instant::now() < deadline, "{learners:?}, not {expected:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops the node without a transfer of leadership.
    pub(crate) async fn close(&self) {
        self.replica.0.phase.stopping.store(true, Ordering::Relaxed);
        self.replica.0.raft.shutdown().await.unwrap();
        self.replica.0.store.flush().await.unwrap();
    }

    async fn body(&self, content: &'static [u8]) -> BodyRef {
        let id = MessageId::new(crate::raft::clock::now(), crate::random_id());
        let mut writer = self.replica.bodies().begin(id);
        writer.write(content.into()).unwrap();
        writer.finish().await.unwrap()
    }
}

/// A cluster of one node, and the reason why it ended.
async fn with_stop_reasons() -> (Alone, mpsc::UnboundedReceiver<String>) {
    let (tell, why) = mpsc::unbounded_channel();
    let fatal = move |why| tell.send(why).unwrap();
    (Alone::start_with(Arc::new(fatal)).await, why)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_ends_with_its_consensus_unless_it_stops() {
    let in_time = Duration::from_secs(10);
    let (core, mut why) = with_stop_reasons().await;
    let panics = core.replica.0.raft.external_request(|_| panic!("the core"));
    panics.await.unwrap();
    let why = tokio::time::timeout(in_time, why.recv()).await.unwrap();
    assert!(why.unwrap().starts_with("consensus has ended"));

    let (machine, mut why) = with_stop_reasons().await;
    let raft = &machine.replica.0.raft;
    let panics = raft.external_state_machine_request(|_| Box::pin(async { panic!("the machine") }));
    panics.await.unwrap();
    let why = tokio::time::timeout(in_time, why.recv()).await.unwrap();
    assert!(why.unwrap().starts_with("consensus has ended"));

    let (stopped, mut why) = with_stop_reasons().await;
    stopped.replica.stop().await;
    let why = tokio::time::timeout(Duration::from_millis(200), why.recv()).await;
    assert!(why.is_err(), "{why:?}");
}

/// The runtime has one thread, so no task of the node runs while the rows are damaged.
#[tokio::test]
async fn a_node_that_cannot_read_its_level_or_its_members_ends_and_assumes_nothing() {
    let (alone, mut why) = with_stop_reasons().await;
    let replica = &alone.replica;
    let mut rows = replica.0.store.batch();
    for row in replica.view().rows() {
        rows.put(&row.unwrap().0, b"\xff");
    }
    replica.0.store.commit(rows, &[]).unwrap();
    assert!(catch_unwind(AssertUnwindSafe(|| replica.level())).is_err());
    assert!(catch_unwind(AssertUnwindSafe(|| replica.members())).is_err());
    assert!(catch_unwind(AssertUnwindSafe(|| replica.on_duty())).is_err());
    for what in ["the feature level", "the members", "the members"] {
        let why = why.try_recv().unwrap();
        assert!(why.starts_with(&format!("cannot read {what}")), "{why}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_entry_passes_the_gate_without_its_body() {
    let alone = Alone::start().await;
    let bodies = alone.replica.bodies();
    let here = alone.body(b"here\r\n").await;
    let passed = gate::before_append(bodies, &[entry(9, 1, accept(here))], 1).await;
    assert!(passed.is_ok());
    let nowhere = BodyRef {
        id: MessageId::new(crate::raft::clock::now(), 1),
        ..here
    };
    let entries = [entry(9, 1, accept(nowhere))];
    let passed = gate::before_append(bodies, &entries, 1);
    let passed = tokio::time::timeout(Duration::from_millis(500), passed).await;
    assert!(!matches!(passed, Ok(Ok(()))));
    alone.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_repeat_of_what_is_over_passes_the_gate_without_its_body() {
    let alone = Alone::start().await;
    let bodies = alone.replica.bodies();
    let id = MessageId::new(crate::raft::clock::now(), crate::random_id());
    let gone = BodyRef {
        id,
        len: 1,
        digest: [0; 32],
    };
    // An index after everything that any node has applied.
    let entries = [entry(1_000, 1, accept(gone))];
    let request = wire::PullRequest {
        body: id.to_bytes().to_vec().into(),
        index: 1_000,
        ..wire::PullRequest::default()
    };
    let asked = |applied| {
        let log = crate::bodies::LogState {
            applied,
            last: applied,
        };
        bodies.serve(&request, log).unwrap_err().code()
    };
    assert_eq!(asked(Some(900)), tonic::Code::NotFound);
    let cancelled = alone.propose(Command::Cancel { message: id }, 10).await;
    assert!(matches!(cancelled, Ok(Reply::Cancelled)), "{cancelled:?}");
    assert_eq!(asked(Some(900)), tonic::Code::FailedPrecondition);
    let passed = gate::before_append(bodies, &entries, 1);
    let passed = tokio::time::timeout(Duration::from_millis(500), passed).await;
    assert!(matches!(passed, Ok(Ok(()))), "{passed:?}");
    alone.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_accepted_that_only_half_of_the_voters_have() {
    let alone = Alone::start().await;
    assert!(alone.propose(set_domain("b.example"), 10).await.is_ok());
    let raft = alone.replica.0.raft.clone();
    let nobody = RaftNode {
        name: "absent".into(),
        region: "nowhere".into(),
        cluster_address: "127.0.0.1:1".into(),
    };
    raft.add_learner(2, nobody, false).await.unwrap();
    // This change needs the second voter, which never answers.
    let change = tokio::spawn(async move { raft.change_membership([1, 2], true).await });
    tokio::time::sleep(Duration::from_millis(200)).await;
    let Payload::Normal(proposal) = entry(0, 1, accept(alone.body(b"hi\r\n").await)).payload else {
        unreachable!("it is one");
    };
    // A request as from another node. `submit` would check for a quorum first.
    let answer = batches::answer(&alone.replica.0, proposal.bytes, 1);
    if let Ok(answer) = tokio::time::timeout(Duration::from_secs(2), answer).await {
        use wire::propose_reply::Outcome;
        let accepted = matches!(answer.outcome, Some(Outcome::Replies(_)));
        assert!(!accepted, "{answer:?}");
    }
    change.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_whose_file_was_lost_before_its_entry_came_does_not_open_the_gate() {
    let alone = Alone::start().await;
    let kept = alone.body(b"before the lost end of the segment").await;
    let lost = alone.body(&[b'x'; 5_000]).await;
    alone.close().await;
    let left = tempfile::tempdir().unwrap();
    copy(alone.dir.path(), left.path());
    let (segment, _) = segments(left.path()).pop_first().unwrap();
    let bytes = std::fs::read(&segment).unwrap();
    let at = bytes.windows(64).position(|it| it == [b'x'; 64]).unwrap();
    std::fs::write(segment, &bytes[..at]).unwrap();
    let alone = Alone::start_again(left).await;
    let is_present = |body: BodyRef| alone.replica.bodies().present(body.id).unwrap();
    assert_eq!([lost, kept].map(is_present), [false, true]);
    alone.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_identity_whose_database_is_gone_does_not_start() {
    let alone = Alone::start().await;
    alone.close().await;
    let Alone { replica, dir } = alone;
    drop(replica);
    for part in ["ledger", "bodies"] {
        let wiped = tempfile::tempdir().unwrap();
        copy(dir.path(), wiped.path());
        std::fs::remove_dir_all(wiped.path().join(part)).unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let error = crate::reopen(&Alone::options(wiped.path(), &listener)).err();
        let is_wiped = matches!(
            error,
            Some(crate::StartError::Identity(
                crate::IdentityError::Wiped { .. }
            ))
        );
        assert!(is_wiped, "{part}: {error:?}");
    }
}

/// No other node knows of a cluster that is being founded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_ends_while_it_founds_a_cluster_goes_on_at_its_next_start() {
    let [dir, without_database, without_first_entry] =
        [(); 3].map(|()| tempfile::tempdir().unwrap());
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let options = Alone::options(dir.path(), &listener);
    let (identity, _first_command) = crate::found(&options.member).unwrap();
    identity.begin(without_database.path()).unwrap();
    let stores = crate::create(&options, identity.clone()).await.unwrap();
    copy(dir.path(), without_first_entry.path());
    let again = crate::create(&options, identity.clone()).await.err();
    assert!(
        matches!(
            again,
            Some(crate::StartError::Identity(
                crate::IdentityError::Taken { .. }
            ))
        ),
        "{again:?}"
    );
    drop(stores);

    // The log has the first membership, and nothing else.
    let [dir, only_membership] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let options = Alone::options(dir.path(), &listener);
    let idle = crate::Identity {
        ca_key: None,
        ..identity.clone()
    };
    let stores = crate::create(&options, idle).await.unwrap();
    let replica = crate::start(options, stores, listener, None).await.unwrap();
    let first = BTreeMap::from([(identity.node_id.0, RaftNode::from_member(replica.me()))]);
    replica.0.raft.initialize(first).await.unwrap();
    let alone = Alone { replica, dir };
    assert_eq!(query::cluster(&alone.replica.view()).unwrap(), None);
    alone.close().await;
    copy(alone.dir.path(), only_membership.path());
    let ca_key = |dir: &Path| dir.join("identity/ca.key");
    let key = identity.ca_key.as_ref().unwrap();
    std::fs::write(ca_key(only_membership.path()), key).unwrap();

    for left in [without_database, without_first_entry, only_membership] {
        assert!(ca_key(left.path()).exists());
        let alone = Alone::start_again(left).await;
        assert_eq!(alone.replica.cluster_id(), identity.cluster_id);
        let set = alone.propose(set_domain("a.example"), 10).await;
        assert!(matches!(set, Ok(Reply::Done)), "{set:?}");
        assert!(!ca_key(alone.dir.path()).exists());
        alone.close().await;

        // The node ended between the first entry and the deletion of the key.
        let founded = tempfile::tempdir().unwrap();
        copy(alone.dir.path(), founded.path());
        std::fs::write(ca_key(founded.path()), key).unwrap();
        let alone = Alone::start_again(founded).await;
        let domains = query::domains(&alone.replica.view(), None, 9).unwrap();
        assert_eq!(domains.len(), 1);
        assert!(!ca_key(alone.dir.path()).exists());
        alone.close().await;
    }
}

#[test]
fn a_request_is_heard_only_from_a_member_that_means_this_node() {
    let ours = [1; 16];
    let envelope = |cluster: [u8; 16], from, to| wire::Envelope {
        cluster_id: cluster.to_vec().into(),
        from,
        to,
        ..wire::Envelope::default()
    };
    let good = envelope(ours, 5, 7);
    let peer = Some((NodeId(5), ours));
    let caller = |peer, envelope: Option<&wire::Envelope>| {
        crate::rpc::service::caller(peer, envelope, ours, NodeId(7)).ok()
    };
    assert_eq!(caller(peer, Some(&good)), Some(NodeId(5)));
    for (peer, envelope) in [
        (None, Some(good.clone())),
        (peer, None),
        (Some((NodeId(5), [2; 16])), Some(good.clone())),
        (peer, Some(envelope([2; 16], 5, 7))),
        (Some((NodeId(5), [2; 16])), Some(envelope([2; 16], 5, 7))),
        (peer, Some(envelope(ours, 6, 7))),
        (peer, Some(envelope(ours, 5, 8))),
    ] {
        assert_eq!(
            caller(peer, envelope.as_ref()),
            None,
            "{peer:?} {envelope:?}"
        );
    }
}
