//! When a node takes, refuses and deletes bodies.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_that_is_not_the_one_its_envelope_names_is_not_delivered_but_fetched() {
    let alone = Alone::start().await;
    let bodies = alone.replica.bodies();
    let body = alone.body(b"another message\r\n").await;
    assert!(bodies.read(&body).await.is_ok());
    for wrong in [
        BodyRef {
            len: body.len + 1,
            ..body
        },
        BodyRef {
            digest: [7; 32],
            ..body
        },
    ] {
        let body = alone.body(b"another message\r\n").await;
        let wrong = BodyRef {
            id: body.id,
            ..wrong
        };
        // No other node has the right body.
        let read = bodies.read(&wrong);
        let read = tokio::time::timeout(Duration::from_millis(700), read).await;
        assert!(!matches!(read, Ok(Ok(_))), "the wrong body was handed out");
        assert!(!bodies.present(body.id).unwrap(), "and is deleted");
    }
    alone.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nearly_full_node_takes_no_streamed_bodies_and_still_fetches_those_it_needs() {
    let alone = Alone::start().await;
    let bodies = alone.replica.bodies();
    let new = || MessageId::new(crate::raft::clock::now(), crate::random_id());
    assert!(bodies.bring(new(), b"streamed", false).await);
    let disk_space = &alone.replica.0.disk_space;
    // The free space is checked in the meantime.
    let free = alone.replica.0.disk.free();
    alone.replica.set_disk_free_min(free / 4 * 5);
    disk_space.update(free, free / 4 * 5);
    assert!(disk_space.is_low() && !disk_space.is_full());
    let refused = new();
    assert!(!bodies.bring(refused, b"streamed", false).await);
    assert!(!bodies.present(refused).unwrap());
    assert!(bodies.bring(refused, b"streamed", true).await);
    alone.replica.set_disk_free_min(0);
    disk_space.update(free, 0);
    assert!(bodies.bring(new(), b"streamed", false).await);
    alone.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_gets_the_space_of_deleted_bodies_back() {
    const MIB: u64 = 1 << 20;
    let alone = Alone::start().await;
    let content: &'static [u8] = vec![b'x'; 1 << 20].leak();
    let mut ids = Vec::new();
    for _ in 0..40 {
        ids.push(alone.body(content).await.id);
    }
    let folder = alone.dir.path().join("bodies");
    let used = || -> u64 {
        let files = std::fs::read_dir(&folder).unwrap().flatten();
        // RocksDB deletes files meanwhile.
        let sizes = files.filter_map(|file| Some(file.metadata().ok()?.len()));
        sizes.sum()
    };
    alone.replica.bodies().store().delete(&ids).unwrap();
    assert!(used() > 30 * MIB);
    alone.replica.set_disk_free_min(u64::MAX);
    let until = Instant::now() + Duration::from_secs(30);
    while used() > 25 * MIB {
        assert!(Instant::now() < until, "{} bytes are left", used());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(alone.replica.0.disk_space.is_full());
    alone.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_complete_body_is_deleted_if_its_message_is_never_accepted() {
    let alone = Alone::start().await;
    let bodies = alone.replica.bodies();
    let id = MessageId::new(crate::raft::clock::now(), crate::random_id());
    assert!(bodies.bring(id, b"passed through", false).await);
    assert!(bodies.hear_abandoned(id));
    alone.close().await;
}

/// The entry of a refused message is in the log. A node that lacks the entry needs the body, and may have to get it
/// from a node that has not applied the entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_body_of_a_refused_message_is_deleted_when_the_log_says_so() {
    let alone = Alone::start().await;
    let bodies = alone.replica.bodies();
    let body = alone.body(b"for an unknown domain\r\n").await;
    let refused = alone.propose(accept(body), 10).await;
    assert!(matches!(refused, Ok(Reply::Refused(_))), "{refused:?}");
    assert!(!bodies.is_released(body.id));
    alone.replica.discard(body.id);
    let until = Instant::now() + Duration::from_secs(10);
    while !bodies.is_released(body.id) {
        assert!(Instant::now() < until);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let marked = query::marked_at(&alone.replica.view(), body.id).unwrap();
    assert!(marked.is_some(), "every node learns that it needs no body");
    alone.close().await;
}

/// Otherwise clients that break off large messages would fill the disk for a day.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pieces_of_a_body_that_breaks_off_are_deleted() {
    let alone = Alone::start().await;
    let bodies = alone.replica.bodies();
    let [long, short] = [2 << 20, 10].map(|bytes| {
        let id = MessageId::new(crate::raft::clock::now(), crate::random_id());
        (id, vec![b'x'; bytes])
    });
    for (id, content) in [&long, &short] {
        let mut writer = bodies.begin(*id);
        writer.write(content.clone().into()).unwrap();
        drop(writer);
    }
    assert_eq!(bodies.ids_of_mail(), [long.0]);
    assert!(bodies.is_released(long.0) && !bodies.is_released(short.0));
    bodies.store().delete(&[long.0]).unwrap();
    assert_eq!(bodies.ids_of_mail(), []);
    alone.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bodies_that_a_peer_begins_and_does_not_end_take_no_memory_without_bounds() {
    let alone = Alone::start().await;
    let [at_once, later] = alone.replica.bodies().begin_many(1_000);
    assert_eq!(at_once, (256, 256));
    assert_eq!(later, (1, 1));
    alone.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_search_deletes_a_body_whose_release_was_missed_and_leaves_the_others_their_time() {
    let alone = Alone::start().await;
    let bodies = alone.replica.bodies();
    let [missed, released, waits] = [
        alone.body(b"missed\r\n").await,
        alone.body(b"released\r\n").await,
        alone.body(b"waits\r\n").await,
    ];
    // No effect of this machine reaches the bodies.
    let store = alone.replica.0.store.clone();
    let mut machine = StateMachine::open(store, Arc::default(), Arc::default()).unwrap();
    let now = crate::raft::clock::now();
    let cancels = [(1_000, missed.id), (1_001, released.id)]
        .map(|(index, message)| Ok((entry(index, now.0, Command::Cancel { message }), None)));
    machine.apply(futures::stream::iter(cancels)).await.unwrap();
    bodies.release(released.id);
    // Also on a node that always has entries to apply.
    assert_eq!(bodies.sweep_orphans(|| false).unwrap(), 1);
    assert_eq!(bodies.sweep_orphans(|| true).unwrap(), 0);
    let there = [missed, released, waits].map(|body| bodies.present(body.id).unwrap());
    assert_eq!(there, [false, true, true]);
    alone.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wipe_ends_though_bodies_without_a_message_cannot_be_read() {
    let gone = |file: &Path| std::fs::remove_file(file).unwrap();
    let cut = |file: &Path| std::fs::write(file, &std::fs::read(file).unwrap()[..99]).unwrap();
    let spoiled = |file: &Path| {
        let mut bytes = std::fs::read(file).unwrap();
        let end = bytes.len() - 99;
        (bytes[999..end].iter_mut().step_by(999)).for_each(|byte| *byte ^= 1);
        std::fs::write(file, bytes).unwrap();
    };
    futures::future::join_all([gone, cut, spoiled].map(wipe_after)).await;
}

/// The damaged file has a complete body, and one that broke off when the node ended.
async fn wipe_after(damage: fn(&Path)) {
    let blob_files = |dir: &Path| -> Vec<_> {
        let files = std::fs::read_dir(dir.join("bodies")).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        (paths.filter(|it| it.extension() == Some("blob".as_ref()))).collect()
    };
    let alone = Alone::start().await;
    let store = alone.replica.bodies().store();
    let complete = alone.body(&[b'x'; 5_000]).await.id;
    let mut broken_off = store.begin(MessageId(complete.0 + 1));
    broken_off.write(vec![b'x'; 600_000].into()).unwrap();
    store.settle();
    let [damaged] = &blob_files(alone.dir.path())[..] else {
        panic!("a flush writes one blob file");
    };
    let whole = alone.body(&[b'y'; 5_000]).await;
    store.settle();
    alone.close().await;
    let left = tempfile::tempdir().unwrap();
    copy(alone.dir.path(), left.path());
    damage(&(left.path()).join(damaged.strip_prefix(alone.dir.path()).unwrap()));
    let old = blob_files(left.path());

    let alone = Alone::start_again(left).await;
    let bodies = alone.replica.bodies();
    assert_eq!(bodies.ids_of_mail().len(), 3);
    alone.replica.wipe().await.unwrap();
    assert!(!old.iter().any(|file| file.exists()));
    assert_eq!(bodies.ids_of_mail(), [whole.id]);
    assert!(bodies.read(&whole).await.is_ok());
    alone.close().await;
}
