//! The bodies go back into the store of release 0.6.0.

use tempfile::TempDir;

use super::old_store::{OLD_BODIES, expect_in_old_release, old_data, old_release_starts};
use super::*;
use crate::{Downgraded, MoveProgress};

/// Goes back. Returns the data, and a copy of it as a crash after each step would leave it.
fn go_back(stores: Stores) -> (Downgraded, TempDir, Vec<TempDir>) {
    let Stores {
        bodies,
        ledger,
        dir,
    } = stores;
    let mut crashes = Vec::new();
    let done = bodies.downgrade(|_| crashes.push(as_if_killed(dir.path())));
    drop((bodies, ledger));
    (done.unwrap(), dir, crashes)
}

/// After each crash, release 0.6.0 refuses the data. Both this release and another downgrade go on with it.
fn expect_safe_downgrade(stores: Stores, bodies: &[(u64, usize)]) -> usize {
    let (done, dir, crashes) = go_back(stores);
    assert_eq!(done.unreadable, []);
    expect_in_old_release(&dir, bodies);
    let steps = crashes.len();
    for crashed in crashes {
        assert!(!old_release_starts(&crashed));
        let stores = Stores::open(crashed);
        stores.expect_exactly(bodies);
        stores.after_crash().expect_move_ends_with(bodies);
        expect_in_old_release(&go_back(stores).1, bodies);
    }
    Stores::open(dir).expect_move_ends_with(bodies);
    steps
}

#[test]
fn a_crash_after_any_step_of_a_downgrade_loses_no_body() {
    let stores = Stores::open(in_memory());
    // A step has 4,096 bodies.
    let empty = 100..4_196;
    for n in empty.clone() {
        let mut writer = stores.write(n, 0);
        let digest = writer.digest();
        writer.finish_before_entry(0, digest, Result::unwrap);
    }
    let (first, last) = ([(1, 100), (2, 600_000)], [(5_000, 5_000)]);
    for (n, len) in first.into_iter().chain(last).chain([(3, 5_000)]) {
        stores.put(n, len);
    }
    stores.delete(&[3]);
    let all = first.into_iter().chain(empty.map(|n| (n, 0))).chain(last);
    assert_eq!(expect_safe_downgrade(stores, &Vec::from_iter(all)), 2);
}

#[test]
fn a_downgrade_works_after_any_step_of_the_move() {
    let stores = Stores::open(old_data());
    stores.put(10, 5_000);
    stores.delete(&[1, 6]);
    let mut bodies = OLD_BODIES.to_vec();
    bodies.retain(|(n, _)| ![1, 6].contains(n));
    bodies.push((10, 5_000));
    stores.ledger.write_out();
    let mut body_move = stores.bodies.begin_move().unwrap();
    let mut progress = MoveProgress::More;
    loop {
        expect_safe_downgrade(stores.after_crash(), &bodies);
        if progress != MoveProgress::More {
            break;
        }
        progress = body_move.step(u64::MAX).unwrap().progress;
    }
}

#[test]
fn a_downgrade_frees_the_segments_as_it_goes_or_without_holes_at_its_end() {
    for has_holes in [true, false] {
        let stores = Stores::open(in_memory());
        stores.put(1, 600_000);
        let Stores { bodies, dir, .. } = stores.restart();
        if !has_holes {
            bodies.refuse_holes();
        }
        let mut left = Vec::new();
        let count_left = |_| {
            let segments = files(&dir.path().join("bodies"), "segment");
            let of_file = |path: &PathBuf| count_nonzero(&std::fs::read(path).unwrap());
            left.push(segments.iter().map(of_file).sum::<usize>());
        };
        bodies.downgrade(count_left).unwrap();
        assert_eq!(left == [0], has_holes);
        assert_eq!(files(&dir.path().join("bodies"), "segment").len(), 0);
    }
}

#[test]
fn a_downgrade_names_a_damaged_body_and_keeps_the_others() {
    let stores = Stores::open(in_memory());
    (1..=3).for_each(|n| stores.put(n, 300_000));
    stores.bodies.spoil(id(2));
    let (done, dir, _) = go_back(stores);
    assert_eq!((done.bodies, done.unreadable), (2, vec![id(2)]));
    expect_in_old_release(&dir, &[(1, 300_000), (3, 300_000)]);
}
