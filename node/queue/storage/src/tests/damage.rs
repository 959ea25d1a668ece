//! Segments that rot, or are lost.

use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};

use super::*;

/// Each body has two blocks.
const BYTES: usize = 5_000;

/// Bodies 1 to 3 are in one segment, and 4 to 6 in the next one.
fn with_two_segments() -> Stores {
    let stores = Stores::open(in_memory());
    (1..=3).for_each(|n| stores.put(n, BYTES));
    let stores = stores.restart();
    (4..=6).for_each(|n| stores.put(n, BYTES));
    stores
}

type Damage = fn(&Path);

const FLIPPED: Damage = |path| change_file(path, |bytes| bytes[3 * BLOCK] ^= 1);
const FLIPPED_IN_PADDING: Damage = |path| change_file(path, |bytes| bytes[2 * BLOCK - 1] ^= 1);
const ZEROED: Damage = |path| change_file(path, |bytes| bytes[3 * BLOCK..].fill(0));
const CUT: Damage = |path| change_file(path, |bytes| bytes.truncate(3 * BLOCK));
const GONE: Damage = |path| std::fs::remove_file(path).unwrap();

/// The bodies for which `check` fails, which must be with this kind of error.
fn failing(kind: io::ErrorKind, check: impl Fn(u64) -> io::Result<()>) -> Vec<u64> {
    let errors = (1..=6).filter_map(|n| Some((n, check(n).err()?)));
    let errors = errors.inspect(|(n, error)| assert_eq!(error.kind(), kind, "body {n}"));
    errors.map(|(n, _)| n).collect()
}

#[test]
fn damage_costs_only_the_bodies_that_it_hits_and_new_copies_replace_them() {
    let whole = with_two_segments();
    for (damage, kind, hit) in [
        (FLIPPED, InvalidData, &[2][..]),
        (FLIPPED_IN_PADDING, InvalidData, &[]),
        (ZEROED, InvalidData, &[2, 3]),
        (CUT, UnexpectedEof, &[2, 3]),
        (GONE, NotFound, &[1, 2, 3]),
    ] {
        let stores = whole.after_crash();
        damage(&stores.segments()[0]);
        stores.bodies.sweep(Sweep::Space).unwrap();
        assert_eq!(stores.bodies.ids(None, 9).unwrap().len(), 6);
        assert_eq!(
            failing(kind, |n| read_body(&stores.bodies, n).map(drop)),
            hit
        );

        // The node deletes some bad copies first, and writes others again.
        stores.delete(&hit[..hit.len().min(1)]);
        hit.iter().for_each(|n| stores.put(*n, BYTES));
        stores.bodies.sweep(Sweep::Erasure).unwrap();
        stores.expect_space_of([BYTES; 6]);
        (1..=6).for_each(|n| stores.expect(n, BYTES));
    }
}

#[test]
fn the_check_after_a_start_finds_short_and_lost_segments_and_zeros_in_the_newest() {
    let whole = with_two_segments();
    for (segment, damage, kind, found) in [
        (0, CUT, UnexpectedEof, &[2, 3][..]),
        (0, GONE, NotFound, &[1, 2, 3]),
        (1, ZEROED, InvalidData, &[5, 6]),
        (1, GONE, NotFound, &[4, 5, 6]),
        // The check reads no older segment. That is the work of the scrub.
        (0, FLIPPED, InvalidData, &[]),
    ] {
        let copy = as_if_killed(whole.dir.path());
        damage(&files(&copy.path().join("bodies"), "segment")[segment]);
        let stores = Stores::open(copy);
        let check = |n| stores.bodies.reader(id(n))?.check_files();
        assert_eq!(failing(kind, check), found);
    }
}

/// Otherwise the rows of the lost bodies would name the chunks of new ones, and their deletion would free those.
#[test]
fn the_number_of_a_lost_segment_is_not_used_again() {
    let stores = with_two_segments();
    let lost = stores.segments().pop().unwrap();
    let dir = stores.close();
    GONE(&lost);
    let stores = Stores::open(dir);
    stores.put(7, BYTES);
    stores.delete(&[4, 5, 6]);
    stores.expect(7, BYTES);
    assert!(!lost.exists());
    let is_earlier = |n| stores.bodies.is_from_earlier_run(id(n)).unwrap();
    assert_eq!([1, 7].map(is_earlier), [true, false]);
}
