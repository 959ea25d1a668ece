//! The space and the bytes of deleted bodies leave the segments.

use super::*;

const LARGE: usize = 2 * CHUNK_BYTES + 5_000;

#[test]
fn a_deletion_frees_the_space_of_a_body_whose_chunks_lie_between_others() {
    let stores = Stores::new();
    let mut writers = [1, 2, 3].map(|n| (stores.bodies.begin(id(n)), content(n, LARGE)));
    for (at, small) in (0..LARGE).step_by(CHUNK_BYTES).zip(10..) {
        for (writer, all) in &mut writers {
            let chunk = all[at..LARGE.min(at + CHUNK_BYTES)].to_vec();
            writer.write(chunk.into()).unwrap();
        }
        stores.put(small, 10_000);
    }
    for (writer, _) in writers {
        finish(writer, LARGE).unwrap();
    }
    assert!(stores.allocated() > 3 * LARGE);
    stores.delete(&[1, 3, 11]);
    stores.expect_space_of([LARGE, 10_000, 10_000]);
    for (n, len) in [(2, LARGE), (10, 10_000), (12, 10_000)] {
        stores.expect(n, len);
    }
    assert!(stores.bodies.can_punch_holes());
}

#[test]
fn no_row_names_a_hole_after_a_crash() {
    let stores = Stores::new();
    (1..=2).for_each(|n| stores.put(n, 5_000));
    stores.delete(&[1]);
    stores.after_crash().expect_absent(1);

    // The row of the second copy is not durable yet when the sweep finds the first one.
    finish_before_entry(stores.write(2, 5_000), 5_000);
    stores.bodies.sweep(Sweep::Space).unwrap();
    stores.expect_space_of([5_000]);
    stores.after_crash().expect(2, 5_000);
}

#[test]
fn the_sweep_frees_what_a_crash_has_left() {
    let stores = Stores::new();
    stores.put(1, 5_000);
    let _unfinished = stores.write(2, LARGE);
    stores.put(3, 5_000);
    finish_before_entry(stores.write(4, LARGE), LARGE);

    let stores = stores.after_crash();
    assert!(stores.bodies.needs_sweep() && stores.allocated() > LARGE + 2 * CHUNK_BYTES);
    stores.bodies.sweep(Sweep::Space).unwrap();
    assert!(!stores.bodies.needs_sweep());
    stores.expect_space_of([5_000; 2]);
    stores.expect(1, 5_000);
    stores.expect(3, 5_000);
}

#[test]
fn the_sweep_frees_the_chunks_of_a_dropped_writer_and_spares_those_of_an_open_one() {
    let stores = Stores::new();
    stores.bodies.sweep(Sweep::Space).unwrap();
    let open = stores.write(1, LARGE);
    // A second writer of the same body, whose chunks are written, and one whose chunks are still queued.
    let written = stores.write(1, LARGE);
    stores.bodies.write_out();
    let queued = stores.write(2, LARGE);
    assert!(!stores.bodies.needs_sweep());
    drop((written, queued));
    assert!(stores.bodies.needs_sweep());
    stores.bodies.sweep(Sweep::Space).unwrap();
    finish(open, LARGE).unwrap();
    stores.expect(1, LARGE);
    stores.expect_space_of([LARGE]);
}

#[test]
fn without_holes_space_returns_with_the_last_body_of_a_segment() {
    let stores = Stores::new();
    (1..=2).for_each(|n| stores.put(n, 5_000));
    let stores = stores.restart();
    stores.bodies.refuse_holes();
    stores.bodies.sweep(Sweep::Space).unwrap();
    for (n, segments) in [(1, 1), (2, 0)] {
        stores.expect(n, 5_000);
        stores.delete(&[n]);
        assert!(stores.bodies.needs_sweep());
        stores.bodies.sweep(Sweep::Space).unwrap();
        assert_eq!(stores.segments().len(), segments);
    }
}

#[test]
fn an_erasure_leaves_no_byte_of_a_deleted_or_unfinished_body_with_or_without_holes() {
    for has_holes in [true, false] {
        let mut stores = Stores::new();
        let mut kept = Vec::new();
        // One segment is closed, and one is open.
        for first in [10, 20] {
            stores = stores.restart();
            stores.put(first, LARGE);
            // This body is written from the buffer that still has the one before.
            stores.put(first + 1, 100);
            drop(stores.write(first + 2, LARGE));
            stores.put(first + 3, 5_000);
            stores.put(first + 4, 1);
            kept.extend([(first + 1, 100), (first + 3, 5_000)]);
        }
        if !has_holes {
            stores.bodies.refuse_holes();
        }
        drop(stores.write(30, LARGE));
        stores.delete(&[10, 14, 20, 24]);
        stores.bodies.sweep(Sweep::Erasure).unwrap();
        // This flush would write any chunks that the erasure has left in the queue.
        stores.put(31, 1);
        kept.push((31, 1));
        kept.iter().for_each(|(n, len)| stores.expect(*n, *len));
        stores.expect_only_bytes_of(kept);
    }
}
