//! The bodies of an earlier release move into segments.

use super::old_store::{
    OLD_BODIES, blob_files, expect_in_old_release, interleaved_old_data, old_data,
};
use super::*;
use crate::MoveObstacle::{NoRoom, Unreadable};
use crate::MoveProgress::{Done, Incomplete, More, Stuck};

#[test]
fn reading_an_old_store_changes_nothing_for_the_earlier_release() {
    let stores = Stores::open(old_data());
    stores.expect_exactly(&OLD_BODIES);
    assert_eq!(stores.bodies.ids(None, 9).unwrap(), []);
    stores.bodies.sweep(Sweep::Space).unwrap();
    assert!(stores.bodies.old_bytes() > Some(600_000));
    expect_in_old_release(&stores.close(), &OLD_BODIES);
}

#[test]
fn a_crash_after_any_step_of_the_move_loses_no_body() {
    let stores = Stores::open(old_data());
    let mut body_move = stores.bodies.begin_move().unwrap();
    let mut blobs_left = Vec::new();
    loop {
        let step = body_move.step(u64::MAX).unwrap();
        blobs_left.push(blob_files(&stores.dir).len());
        stores.expect_exactly(&OLD_BODIES);
        let crashed = stores.after_crash();
        crashed.expect_exactly(&OLD_BODIES);
        crashed.expect_move_ends_with(&OLD_BODIES);
        if step.progress != More {
            assert_eq!(step.progress, Done);
            break;
        }
    }
    assert_eq!(blobs_left[..3], [2, 1, 0], "each step frees its file");
}

#[test]
fn a_crash_while_the_last_old_files_are_removed_leaves_the_rest_to_the_next_start() {
    let stores = Stores::open(old_data());
    let mut body_move = stores.bodies.begin_move().unwrap();
    let mut before_last_step = as_if_killed(stores.dir.path());
    while body_move.step(u64::MAX).unwrap().progress == More {
        before_last_step = as_if_killed(stores.dir.path());
    }
    std::fs::remove_file(before_last_step.path().join("bodies/CURRENT")).unwrap();
    let crashed = Stores::open(before_last_step);
    assert!(crashed.bodies.begin_move().is_none() && crashed.bodies.old_damage().is_none());
    assert!(crashed.bodies.old_bytes().is_some());
    crashed.bodies.remove_old_files().unwrap();
    crashed.expect_move_ends_with(&OLD_BODIES);
}

#[test]
fn the_move_takes_only_what_fits_and_needs_room_for_only_one_file() {
    let stores = Stores::open(old_data());
    assert_eq!(stores.move_pass(0), (Stuck(NoRoom), Vec::new()));
    assert_eq!((stores.allocated(), blob_files(&stores.dir).len()), (0, 3));
    stores.expect_exactly(&OLD_BODIES);

    // The bodies have 620,100 bytes together, and those of one file at most 305,000.
    assert_eq!(stores.move_pass(305_000), (Done, Vec::new()));
    stores.expect_move_ends_with(&OLD_BODIES);
}

#[test]
fn large_bodies_that_share_all_files_move_one_by_one_and_free_their_space() {
    use std::os::unix::fs::MetadataExt;

    let bodies = [1, 2, 3].map(|n| (n, 3 * CHUNK_BYTES));
    let stores = Stores::open(interleaved_old_data(&bodies));
    let blocks = |path: &PathBuf| path.metadata().unwrap().blocks() as usize;
    let in_blob_files = || 512 * blob_files(&stores.dir).iter().map(blocks).sum::<usize>();
    let room = 3 * CHUNK_BYTES as u64;
    for left_max in [2, 1] {
        assert_eq!(stores.move_pass(room), (Incomplete, Vec::new()));
        assert!(in_blob_files() < left_max * 3 * CHUNK_BYTES + CHUNK_BYTES);
        stores.after_crash().expect_exactly(&bodies);
    }
    assert_eq!(stores.move_pass(room), (Done, Vec::new()));
    stores.expect_move_ends_with(&bodies);
}

#[test]
fn a_blob_file_that_does_not_open_keeps_no_other_body_from_moving() {
    let dir = old_data();
    let first = blob_files(&dir).into_iter().min().unwrap();
    std::fs::remove_file(&first).unwrap();
    std::fs::create_dir(&first).unwrap();
    let stores = Stores::open(dir);
    // The third keeps the second file. Only the search finds the first, and does not wait for that file.
    let hit = vec![id(1), id(3)];
    assert_eq!(stores.move_pass(u64::MAX), (Incomplete, hit.clone()));
    assert_eq!(stores.move_pass(u64::MAX), (Stuck(Unreadable), hit));
    assert_eq!(stores.bodies.ids(None, 9).unwrap(), [7, 6, 5, 4, 2].map(id));
}

#[test]
fn bodies_that_are_deleted_during_the_move_stay_deleted_and_new_ones_stay() {
    let stores = Stores::open(old_data());
    let mut body_move = stores.bodies.begin_move().unwrap();
    let mut reader = stores.bodies.reader(id(3)).unwrap();
    stores.delete(&[2]);
    body_move.step(u64::MAX).unwrap();
    // The first has moved, and the others have not.
    stores.delete(&[1, 5, 6, 7]);
    stores.put(6, 5_000);
    stores.put(10, 5_000);
    let kept = [(3, 300_000), (4, 5_000), (6, 5_000), (10, 5_000)];
    stores.expect_exactly(&kept);
    assert_eq!(stores.bodies.ids(None, 9).unwrap(), [10, 6, 3].map(id));
    stores.bodies.sweep(Sweep::Space).unwrap();
    stores.after_crash().expect_move_ends_with(&kept);
    stores.expect_move_ends_with(&kept);

    let chunks = std::iter::from_fn(|| reader.next().unwrap());
    let read: Vec<u8> = chunks.flatten().collect();
    assert!(read == content(3, 300_000), "a reader follows its body");
}

#[test]
fn a_damaged_or_missing_blob_file_costs_only_its_bodies() {
    let in_a_body: fn(&Path) = |path| change_file(path, |bytes| bytes[1_000] ^= 1);
    let in_a_record_header: fn(&Path) = |path| change_file(path, |bytes| bytes[31] ^= 1);
    let cut: fn(&Path) = |path| change_file(path, |bytes| bytes.truncate(1_000));
    let gone: fn(&Path) = |path| std::fs::remove_file(path).unwrap();
    let whole = old_data();
    for (damage, hit) in [
        (in_a_body, &[5][..]),
        (in_a_record_header, &[5]),
        (cut, &[5, 6]),
        (gone, &[5, 6]),
    ] {
        let dir = as_if_killed(whole.path());
        damage(&blob_files(&dir)[2]);
        let stores = Stores::open(dir);
        let expected = hit.iter().copied().map(id).collect();
        assert_eq!(stores.move_pass(u64::MAX), (Incomplete, expected));
        let (lost, others): (Vec<_>, Vec<_>) =
            OLD_BODIES.iter().partition(|it| hit.contains(&it.0));
        others
            .into_iter()
            .for_each(|(n, len)| stores.expect(n, len));

        // The node fetches them.
        lost.into_iter().for_each(|(n, len)| stores.put(n, len));
        stores.expect_move_ends_with(&OLD_BODIES);
    }
}

#[test]
fn an_old_store_that_does_not_open_keeps_its_files_and_stops_no_new_body() {
    let dir = old_data();
    change_file(&dir.path().join("bodies/CURRENT"), |bytes| bytes.fill(b'x'));
    let stores = Stores::open(dir);
    assert!(stores.bodies.old_damage().is_some() && stores.bodies.begin_move().is_none());
    stores.put(1, 5_000);
    stores.bodies.sweep(Sweep::Space).unwrap();
    assert_eq!(blob_files(&stores.dir).len(), 3);
    stores.bodies.remove_old_files().unwrap();
    stores.expect_move_ends_with(&[(1, 5_000)]);
}

#[test]
fn a_store_that_an_earlier_release_has_poisoned_for_a_changed_bit_opens() {
    let dir = old_data();
    let why = "a write in /d/bodies failed: Corruption: Blob CRC mismatch";
    crate::poison(&dir.path().join("bodies"), why);
    Stores::open(dir).expect_exactly(&OLD_BODIES);
}
