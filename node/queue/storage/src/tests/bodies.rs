//! Bodies come back as they were written, and go.

use super::*;

#[test]
fn bodies_of_every_size_come_back_and_go() {
    let stores = Stores::new();
    let sizes = [0, 1, 4097, 262_143, 262_144, 262_145, 3 << 20];
    for (n, len) in (0..).zip(sizes) {
        stores.expect_absent(n);
        stores.put(n, len);
        stores.expect(n, len);
    }
    let stores = stores.restart();
    (0..).zip(sizes).for_each(|(n, len)| stores.expect(n, len));
    let ids = |before, limit| stores.bodies.ids(before, limit).unwrap();
    assert_eq!(ids(Some(id(5)), 3), [4, 3, 2].map(id));
    stores.delete(&[2, 6, 7]);
    stores.expect_absent(6);
    assert_eq!(ids(None, 99), [5, 4, 3, 1, 0].map(id));
}

#[test]
fn a_body_goes_on_in_the_next_segment_and_an_empty_segment_is_removed() {
    const LEN: usize = 65 << 20;
    let stores = Stores::new();
    // After this body, no chunk ends exactly where the segment does.
    stores.put(1, 1);
    stores.put(2, LEN);
    stores.put(3, 1);
    let [first, second] = &stores.segments()[..] else {
        panic!("{:?}", stores.segments());
    };
    assert!(first.metadata().unwrap().len() <= 64 << 20);
    stores.expect(2, LEN);
    stores.delete(&[1, 2]);
    stores.bodies.sweep(Sweep::Space).unwrap();
    assert!(!first.exists() && second.exists());
    stores.expect(3, 1);
}

#[test]
fn the_digest_is_that_of_all_bytes_however_they_come_and_whenever_it_is_asked() {
    let stores = Stores::new();
    let all = content(1, 600_000);
    for step in [50_000, CHUNK_BYTES, CHUNK_BYTES + 1] {
        let mut writer = stores.bodies.begin(id(1));
        let mut len = 0;
        for piece in all.chunks(step) {
            writer.write(piece.to_vec().into()).unwrap();
            len += piece.len();
            assert_eq!(writer.digest(), *blake3::hash(&all[..len]).as_bytes());
            assert!(writer.tail() == all[len - len % CHUNK_BYTES..len]);
        }
    }
}

#[test]
fn a_body_without_its_end_is_not_present_but_its_chunks_can_be_read() {
    let stores = Stores::new();
    let all = content(1, 600_000);
    let second = || stores.bodies.chunk(id(1), CHUNK_BYTES as u64).unwrap();
    let expected = &all[CHUNK_BYTES..2 * CHUNK_BYTES];
    let writer = stores.write(1, all.len());
    assert!(second() == expected, "from the queue");
    stores.bodies.write_out();
    assert!(second() == expected, "from the segment");
    stores.expect_absent(1);
    assert_eq!(stores.bodies.ids(None, 9).unwrap(), []);
    finish(writer, all.len()).unwrap();
    assert!(second() == expected, "by its row");
}

#[test]
fn a_changed_byte_is_noticed_before_the_last_chunk_is_handed_out() {
    let stores = Stores::new();
    stores.put(1, 600_000);
    stores.bodies.spoil(id(1));
    let error = read_body(&stores.bodies, 1).err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}

#[test]
fn a_body_that_is_not_what_was_written_of_it_gets_no_end() {
    let stores = Stores::new();
    for (len, flip) in [(3, 1), (4, 0), (2, 0)] {
        let mut writer = stores.write(1, 3);
        let mut digest = writer.digest();
        digest[0] ^= flip;
        let (done, result) = callback();
        writer.finish(len, digest, done);
        assert!(result.recv().unwrap().is_err(), "{len} {flip}");
        stores.expect_absent(1);
    }
}

/// Otherwise the node would delete the new copy as damaged.
#[test]
fn a_reader_takes_the_holes_of_a_deleted_copy_for_no_damage() {
    let stores = Stores::new();
    stores.put(1, 5_000);
    let mut reader = stores.bodies.reader(id(1)).unwrap();
    stores.delete(&[1]);
    stores.put(1, 5_000);
    assert_eq!(reader.next().unwrap_err().kind(), io::ErrorKind::NotFound);
    stores.expect(1, 5_000);
}
