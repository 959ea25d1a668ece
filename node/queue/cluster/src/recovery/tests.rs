//! Copies that several nodes wrote, and clusters that are founded from them.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use holdfast_ledger::{
    Command, Disposal, Logged, Member, MemoryKv, Primary, Reply, apply, level, query,
};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    Address, BodyRef, Domain, Envelope, MessageId, NodeId, Recipient, ReversePath, Timestamp,
};
use holdfast_net::node_finder::NodeFinder;
use openraft::EntryPayload;

use super::copy;
use super::merge::{Source, merge};
use super::offline::{OfflineError, Purpose, Stopped, body_of, read, restore};
use crate::raft::codec;
use crate::raft::types::{Entry, LeaderId, LogId};
use crate::simulation::disk::{has_bodies_family, segments};
use crate::{Options, now, reopen};

const CONTENT: &[u8] = b"Subject: kept\r\n\r\n";

fn envelope(number: u128) -> Envelope {
    let id = MessageId::new(now(), number);
    let body = BodyRef {
        id,
        len: CONTENT.len() as u64,
        digest: *blake3::hash(CONTENT).as_bytes(),
    };
    let recipients = vec![Recipient::new(
        Address::parse("joe@example.org", false).unwrap(),
    )];
    Envelope {
        received_at: Timestamp(1_000),
        ..Envelope::new(body, recipients)
    }
}

fn member(id: u64) -> Member {
    Member {
        id: NodeId(id),
        name: format!("n{id}"),
        region: String::new(),
        cluster_address: String::new(),
        smtp_name: String::new(),
        smtp_address: String::new(),
    }
}

fn options(dir: &Path) -> Options {
    Options {
        data_dir: dir.join("data"),
        member: member(1),
        finder: NodeFinder::default(),
        profile: crate::WanProfile::Lan,
        snapshot_every: crate::SNAPSHOT_EVERY,
        disk_free_min: 0,
        fatal: Arc::new(|why| panic!("{why}")),
        flush_times: holdfast_storage::FlushTimes::default(),
    }
}

/// A copy that a node wrote. It has `messages` up to entry `index`, and the content of those that are marked.
fn copy_of(
    dir: &Path,
    node: u64,
    cluster: u8,
    index: u64,
    messages: &[(&Envelope, bool)],
) -> PathBuf {
    copy_with(dir, (node, cluster, index), messages, None)
}

/// A copy as from [`copy_of`], with a message that was returned and whose notification is queued.
fn copy_with(
    dir: &Path,
    (node, cluster, index): (u64, u8, u64),
    messages: &[(&Envelope, bool)],
    report: Option<(&Envelope, &Envelope)>,
) -> PathBuf {
    let head = wire::CopyHead {
        cluster_id: vec![cluster; 16].into(),
        node: format!("n{node}"),
        index,
        applied: index,
        term: 3,
        ..wire::CopyHead::default()
    };
    copy_by(dir, head, messages, report)
}

/// A copy as from [`copy_of`], with known voters.
fn copy_by(
    dir: &Path,
    head: wire::CopyHead,
    messages: &[(&Envelope, bool)],
    report: Option<(&Envelope, &Envelope)>,
) -> PathBuf {
    let cluster = head.cluster_id[0];
    let mut rows = MemoryKv::new();
    let mut when = Logged {
        index: 1,
        position: 0,
        at: now(),
    };
    let Ok((
        _,
        Command::Bootstrap {
            ca_certificate,
            ca_key,
            ..
        },
    )) = crate::found(&member(1))
    else {
        panic!("no authority");
    };
    let mut commands = vec![
        Command::Bootstrap {
            cluster_id: [cluster; 16],
            ca_certificate,
            ca_key,
            first: member(1),
            level: level::NEWEST,
        },
        Command::SetDomain {
            domain: Domain::parse("example.org").unwrap(),
            primary: Primary {
                host: "mx.example.org".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        },
    ];
    commands.extend(messages.iter().map(|(envelope, _)| Command::Accept {
        envelope: (*envelope).clone(),
    }));
    let mut enter = |command| {
        when.index += 1;
        let reply = apply(&mut rows, when, &command, &mut Vec::new()).unwrap();
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        holdfast_ledger::Seq::new(when.index, 0).0
    };
    for command in commands {
        enter(command);
    }
    if let Some((about, notification)) = report {
        let version = enter(Command::Dispose {
            domain: Domain::parse("example.org").unwrap(),
            how: Disposal::Bounce,
            messages: vec![about.id],
            queued: true,
            by: String::new(),
            states: Vec::new(),
        });
        let epoch = enter(Command::LeaseBounceSender {
            node: NodeId(1),
            ttl_ms: 60_000,
            epoch: 0,
        });
        enter(Command::Report {
            node: NodeId(1),
            epoch,
            about: about.id,
            kind: Kind::Failed,
            version,
            envelope: notification.clone(),
            merged: Vec::new(),
        });
    }
    let path = dir.join(format!("copy-{cluster}-{}", head.node));
    let there: BTreeSet<MessageId> = messages
        .iter()
        .filter(|(_, has_content)| *has_content)
        .map(|(envelope, _)| envelope.id)
        .collect();
    let all = rows
        .rows()
        .map(|(key, value)| Ok((key.to_vec(), value.to_vec())));
    copy::write(File::create(&path).unwrap(), &head, all, &rows, |body| {
        let is_there = there.contains(&body.id);
        Ok(is_there.then(|| vec![Bytes::from_static(CONTENT)]))
    })
    .unwrap();
    path
}

#[tokio::test]
async fn content_and_messages_that_another_survivor_has_are_taken_by_id() {
    let dir = tempfile::tempdir().unwrap();
    let [own, elsewhere, nowhere, unknown] = [1, 2, 3, 4].map(envelope);
    let first = copy_of(
        dir.path(),
        1,
        7,
        50,
        &[(&own, true), (&elsewhere, false), (&nowhere, false)],
    );
    let second = copy_of(
        dir.path(),
        2,
        7,
        40,
        &[(&own, true), (&elsewhere, true), (&unknown, true)],
    );
    let options = options(dir.path());
    let restored = restore(&options, &first, &[second], false, Purpose::Recovery)
        .await
        .unwrap();
    let merged = &restored.merged;
    assert_eq!((merged.foreign_bodies, merged.taken.taken), (2, 1));
    let lost = &merged.sorted.without_content;
    assert_eq!(
        lost.iter().map(|it| it.id).collect::<Vec<_>>(),
        [nowhere.id]
    );
    assert_eq!((merged.sorted.put_on_hold, restored.bodies), (3, 3));
    let stopped = read(&options).unwrap();
    for id in [own.id, elsewhere.id, unknown.id] {
        assert!(query::envelope(&stopped.rows, id).unwrap().is_some());
        assert!(
            body_of(&stopped.bodies, &envelope_body(id))
                .unwrap()
                .is_some()
        );
    }
}

#[tokio::test]
async fn a_notification_that_went_while_the_copy_was_made_holds_up_no_restore() {
    let dir = tempfile::tempdir().unwrap();
    let stranger = Address::parse("ann@stranger.example", false).unwrap();
    let about = Envelope {
        reverse_path: ReversePath::Mailbox(stranger.clone()),
        ..envelope(1)
    };
    let mut notification = envelope(2);
    notification.recipients[0].address = stranger;
    let own = envelope(3);
    let copy = copy_with(
        dir.path(),
        (1, 7, 50),
        &[(&about, false), (&own, true)],
        Some((&about, &notification)),
    );
    let options = options(dir.path());
    let restored = restore(&options, &copy, &[], false, Purpose::Recovery)
        .await
        .unwrap();
    let lost = &restored.merged.sorted.without_content;
    let lost: Vec<MessageId> = lost.iter().map(|it| it.id).collect();
    assert_eq!(lost, [notification.id]);
    let stopped = read(&options).unwrap();
    let left = query::bodies(&stopped.rows, None, 9).unwrap();
    assert_eq!(left, [own.body]);
}

#[tokio::test]
async fn a_body_that_rots_or_is_cut_off_is_missing_in_a_copy_and_spoils_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let [sound, rotten, cut_off] = [1, 2, 3].map(envelope);
    let messages = [&sound, &rotten, &cut_off].map(|it| (it, true));
    let copy = copy_of(dir.path(), 1, 7, 50, &messages);
    let options = options(dir.path());
    restore(&options, &copy, &[], false, Purpose::Recovery)
        .await
        .unwrap();
    let (segment, len) = segments(&options.data_dir).pop_last().unwrap();
    let segment = File::options().write(true).open(segment).unwrap();
    segment.set_len(len - 4096).unwrap();
    let stopped = read(&options).unwrap();
    stopped.bodies.spoil(rotten.id);
    let again = dir.path().join("again");
    stopped.save(&again).unwrap();
    let contents = copy::inspect(File::open(&again).unwrap()).unwrap();
    assert_eq!(contents.bodies, BTreeSet::from([sound.id]));
}

#[tokio::test]
async fn a_copy_has_the_bodies_of_an_earlier_release_and_leaves_them_to_that_release() {
    let dir = tempfile::tempdir().unwrap();
    let message = envelope(1);
    let copy = copy_of(dir.path(), 1, 7, 50, &[(&message, true)]);
    let options = options(dir.path());
    restore(&options, &copy, &[], false, Purpose::Recovery)
        .await
        .unwrap();
    assert!(has_bodies_family(&options.data_dir));
    read(&options).unwrap().bodies.downgrade(drop).unwrap();

    let again = dir.path().join("again");
    read(&options).unwrap().save(&again).unwrap();
    let contents = copy::inspect(File::open(&again).unwrap()).unwrap();
    assert_eq!(contents.bodies, BTreeSet::from([message.id]));
    assert!(!has_bodies_family(&options.data_dir) && segments(&options.data_dir).is_empty());
}

/// A cluster of five members, of which `voters` vote, in one or two sets.
fn membership(voters: &[&[u64]]) -> wire::Membership {
    let configs = voters
        .iter()
        .map(|ids| wire::VoterSet { ids: ids.to_vec() });
    let nodes = (1..=5).map(|id| wire::Member {
        id,
        name: format!("n{id}"),
        ..wire::Member::default()
    });
    wire::Membership {
        configs: configs.collect(),
        nodes: nodes.collect(),
    }
}

#[test]
fn only_what_most_voters_had_is_known_to_be_all() {
    let dir = tempfile::tempdir().unwrap();
    let is_majority = |membership: Option<wire::Membership>, of: &[u64]| {
        let copies: Vec<PathBuf> = of
            .iter()
            .map(|node| {
                let head = wire::CopyHead {
                    cluster_id: vec![7; 16].into(),
                    node: format!("n{node}"),
                    index: 50,
                    applied: 50,
                    term: 3,
                    membership: membership.clone(),
                    ..wire::CopyHead::default()
                };
                copy_by(dir.path(), head, &[], None)
            })
            .collect();
        let (first, others) = copies.split_first().unwrap();
        let merged = merge(Source::from_file(first).unwrap(), others, "n3", false);
        merged.unwrap().is_majority
    };
    // Two nodes are still joining, and have the data of one of three voters.
    let joining = || Some(membership(&[&[1, 2, 3]]));
    assert!(!is_majority(joining(), &[3, 4, 5]));
    assert!(!is_majority(joining(), &[3]));
    assert!(is_majority(joining(), &[3, 2]));
    assert!(is_majority(joining(), &[3, 1, 4]));
    // During a joint change both sets need a majority.
    let changing = || Some(membership(&[&[1, 2, 3], &[3, 4, 5]]));
    assert!(!is_majority(changing(), &[3, 4, 5]));
    assert!(is_majority(changing(), &[3, 2, 5]));
    // An older version wrote the copy.
    assert!(!is_majority(None, &[1, 2, 3, 4, 5]));
    assert!(!is_majority(Some(membership(&[])), &[1, 2, 3, 4, 5]));
}

#[tokio::test]
async fn a_copy_says_who_votes_as_of_the_last_entry_of_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let copy = copy_of(dir.path(), 1, 7, 50, &[]);
    let options = options(dir.path());
    let node = restore(&options, &copy, &[], false, Purpose::Recovery)
        .await
        .unwrap()
        .node;
    let voters = |stopped: &Stopped| stopped.head.membership.clone().unwrap().configs;
    let alone = wire::VoterSet { ids: vec![node.0] };
    assert_eq!(voters(&read(&options).unwrap()), [alone]);

    // The change is in the log, but was not known to be committed.
    let changed = membership(&[&[1, 2, 3]]);
    let entry = Entry {
        log_id: LogId {
            leader_id: LeaderId {
                term: 2,
                node_id: node.0,
            },
            index: node.0 + 1,
        },
        payload: EntryPayload::Membership(codec::membership(changed.clone()).unwrap()),
    };
    let stores = reopen(&options).unwrap().unwrap();
    let bytes = codec::entry_to_bytes(&entry);
    let (done, is_durable) = mpsc::channel();
    let append = stores
        .ledger
        .append(vec![(node.0 + 1, bytes)], move |result| {
            done.send(result).unwrap();
        });
    append.unwrap();
    is_durable.recv().unwrap().unwrap();
    drop(stores);
    let stopped = read(&options).unwrap();
    assert_eq!((stopped.head.index, stopped.head.term), (node.0 + 1, 2));
    assert_eq!(voters(&stopped), changed.configs);
    let saved = dir.path().join("saved");
    stopped.save(&saved).unwrap();
    let contents = copy::inspect(File::open(&saved).unwrap()).unwrap();
    assert_eq!(contents.head, stopped.head);
}

#[tokio::test]
async fn no_snapshot_of_the_old_cluster_is_left_to_the_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let own = envelope(1);
    let copy = copy_of(dir.path(), 1, 7, 50, &[(&own, true)]);
    let options = options(dir.path());
    let snapshots = options.data_dir.join("snapshots");
    std::fs::create_dir_all(&snapshots).unwrap();
    // The snapshot may be the last copy of the rows.
    let current = snapshots.join("current");
    std::fs::write(&current, b"rows").unwrap();
    let refused = restore(&options, &copy, &[], false, Purpose::Recovery).await;
    assert!(matches!(refused, Err(OfflineError::NotEmpty(_))));
    assert!(current.exists() && !options.data_dir.join("ledger").exists());
    // An operator moved the snapshot away and left the folder.
    std::fs::rename(&current, snapshots.join("old")).unwrap();
    restore(&options, &copy, &[], false, Purpose::Recovery)
        .await
        .unwrap();
    assert!(!snapshots.exists());
}

fn envelope_body(id: MessageId) -> BodyRef {
    BodyRef {
        id,
        ..envelope(0).body
    }
}

#[tokio::test]
async fn a_copy_of_another_cluster_or_one_that_goes_further_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let own = envelope(1);
    let less = copy_of(dir.path(), 1, 7, 40, &[(&own, true)]);
    let more = copy_of(dir.path(), 2, 7, 50, &[(&own, true)]);
    let stranger = copy_of(dir.path(), 3, 8, 10, &[]);
    let options = options(dir.path());
    let further = restore(
        &options,
        &less,
        std::slice::from_ref(&more),
        false,
        Purpose::Recovery,
    )
    .await;
    assert!(matches!(further, Err(OfflineError::Further { .. })));
    let strange = restore(&options, &more, &[stranger], false, Purpose::Recovery).await;
    assert!(matches!(strange, Err(OfflineError::OtherCluster(_))));
    assert!(!options.data_dir.join("ledger").exists());
    restore(&options, &more, &[less], false, Purpose::Recovery)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_cluster_from_diverged_copies_begins_after_both_logs_and_can_start() {
    let dir = tempfile::tempdir().unwrap();
    let [before, after] = [1, 2].map(envelope);
    let newer = copy_of(dir.path(), 1, 7, 50, &[(&after, true)]);
    let head = wire::CopyHead {
        node: "n2".to_owned(),
        index: 90,
        term: 2,
        ..Source::from_file(&newer).unwrap().head
    };
    let longer = copy_by(dir.path(), head, &[(&before, true)], None);
    let options = options(dir.path());
    let marker = options.data_dir.join("DIVERGED");
    std::fs::create_dir_all(&options.data_dir).unwrap();
    std::fs::write(&marker, "of the data that was moved away").unwrap();
    let restored = restore(&options, &newer, &[longer], false, Purpose::Recovery)
        .await
        .unwrap();
    assert_eq!((restored.node, restored.bodies), (NodeId(91), 2));
    assert_eq!(restored.merged.sorted.put_on_hold, 2);
    assert!(!marker.exists());
}
