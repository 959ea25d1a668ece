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
    for _ in 0..6 {
        ids.push(alone.body(content).await.id);
    }
    let used = || allocated(&alone.dir.path().join("bodies"));
    assert!(used() >= 6 * MIB);
    alone.replica.set_disk_free_min(u64::MAX);
    for id in ids.into_iter().step_by(3) {
        alone.replica.bodies().release(id);
    }
    let until = Instant::now() + Duration::from_secs(30);
    while used() > 4 * MIB + MIB / 10 {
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
async fn a_wipe_leaves_no_byte_of_unneeded_bodies_without_holes_and_with_a_damaged_segment() {
    let whole = |_: &Path| {};
    let gone = |file: &Path| std::fs::remove_file(file).unwrap();
    let cut = |file: &Path| std::fs::write(file, &std::fs::read(file).unwrap()[..9_999]).unwrap();
    futures::future::join_all([whole, gone, cut].map(wipe_after)).await;
}

impl Alone {
    async fn cancelled_body(&self, content: &'static [u8]) {
        let message = self.body(content).await.id;
        let cancelled = self.propose(Command::Cancel { message }, 10).await;
        assert!(matches!(cancelled, Ok(Reply::Cancelled)), "{cancelled:?}");
    }
}

/// The damaged segment has a complete body, and one that broke off when the node ended.
async fn wipe_after(damage: fn(&Path)) {
    let alone = Alone::start().await;
    alone.cancelled_body(&[b'x'; 5_000]).await;
    let store = alone.replica.bodies().store();
    let mut broken_off = store.begin(MessageId::new(crate::now(), 1));
    broken_off.write(vec![b'x'; 600_000].into()).unwrap();
    store.write_out();
    alone.close().await;
    let left = tempfile::tempdir().unwrap();
    copy(alone.dir.path(), left.path());
    damage(&segments(left.path()).pop_first().unwrap().0);

    let alone = Alone::start_again(left).await;
    let bodies = alone.replica.bodies();
    bodies.store().refuse_holes();
    alone.cancelled_body(&[b'x'; 5_000]).await;
    let whole = alone.body(&[b'y'; 5_000]).await;
    assert_eq!(bodies.ids_of_mail().len(), 3);
    alone.replica.wipe().await.unwrap();
    for segment in segments(alone.dir.path()).into_keys() {
        let bytes = std::fs::read(&segment).unwrap();
        assert!(!bytes.windows(16).any(|it| it == [b'x'; 16]), "{segment:?}");
    }
    assert_eq!(bodies.ids_of_mail(), [whole.id]);
    let mut reader = bodies.read(&whole).await.unwrap();
    assert_eq!(reader.next().await.unwrap().unwrap(), [b'y'; 5_000][..]);
    alone.close().await;
}
