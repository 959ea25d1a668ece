//! Data on a disk changes, and nodes never use the damaged data.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{
    DISK_BYTES, DOMAINS, Run, in_its_own_world, segment_files, wait_for, wait_while_moving,
};
use holdfast_cluster_tests::history::Fault;
use holdfast_cluster_tests::random::Random;

use crate::{ALWAYS_TRIED, is_soak, test_time};

/// A kind of file, and a function that recognises it.
type Kind = (&'static str, fn(&Path) -> bool);

/// The files in a data directory.
const KINDS: [Kind; 7] = [
    ("the ledger's write-ahead log", |path| {
        is(path, "ledger", "log")
    }),
    ("the ledger's tables", |path| is(path, "ledger", "sst")),
    ("the ledger's manifest", |path| {
        named(path, "ledger", "MANIFEST")
    }),
    ("the name of the ledger's manifest", |path| {
        named(path, "ledger", "CURRENT")
    }),
    ("the mark", |path| named(path, "ledger", "MARK")),
    ("the bodies' segments", is_segment),
    ("the identity", |path| named(path, "identity", "")),
];

fn is_segment(path: &Path) -> bool {
    is(path, "bodies", "segment")
}

fn is(path: &Path, folder: &str, extension: &str) -> bool {
    named(path, folder, "") && path.extension().is_some_and(|found| found == extension)
}

fn named(path: &Path, folder: &str, beginning: &str) -> bool {
    let parent = path.parent().and_then(Path::file_name);
    parent.is_some_and(|parent| parent == folder)
        && path
            .file_name()
            .and_then(|name| name.to_str())
            .is_some_and(|name| name.starts_with(beginning))
}

/// A byte that was changed.
struct Rot {
    file: PathBuf,
    at: u64,
    was: u8,
    became: u8,
}

impl Rot {
    /// Changes one bit in a file of this kind. `None` if there is no such file with content.
    fn set_in(folder: &Path, kind: fn(&Path) -> bool, random: &mut Random) -> Option<Self> {
        let files = filled(folder, kind);
        let file = files.get(random.between(0, files.len().checked_sub(1)? as u64) as usize)?;
        let bytes = fs::read(file).expect("a file to change");
        // Only where data is: tables and logs begin with content and may end with empty space.
        let last = bytes.iter().rposition(|byte| *byte != 0)?;
        let mut at = random.between(0, last as u64) as usize;
        // A segment also has holes, and padding after each chunk.
        while is_segment(file) && bytes[at] == 0 {
            at += 1;
        }
        Some(Self::set_at(file, at as u64, random))
    }

    /// Changes one bit of the byte at this position.
    fn set_at(file: &Path, at: u64, random: &mut Random) -> Self {
        let open = File::options().read(true).write(true).open(file);
        let open = open.expect("a file to change");
        let mut byte = [0];
        open.read_exact_at(&mut byte, at).expect("a byte to change");
        let [was] = byte;
        let became = was ^ (1 << random.between(0, 7));
        open.write_all_at(&[became], at).expect("a file changed");
        Self {
            file: file.to_owned(),
            at,
            was,
            became,
        }
    }

    /// Restores the byte if the file still exists. A node may be using it.
    fn undo(&self) {
        let mut byte = [0];
        let Ok(file) = File::options().read(true).write(true).open(&self.file) else {
            return;
        };
        if file.read_exact_at(&mut byte, self.at).is_ok() && byte == [self.became] {
            file.write_all_at(&[self.was], self.at)
                .expect("a file mended");
        }
    }
}

/// The files of this kind with content, sorted.
fn filled(folder: &Path, kind: fn(&Path) -> bool) -> Vec<PathBuf> {
    let mut files = Vec::new();
    collect(folder, &mut files);
    files.retain(|file| kind(file) && fs::metadata(file).is_ok_and(|found| found.len() > 0));
    files.sort();
    files
}

fn collect(folder: &Path, into: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            collect(&path, into);
        } else {
            into.push(path);
        }
    }
}

/// What happened to nodes with a damaged file of one kind.
#[derive(Default)]
struct Found {
    /// The node did not start with the file.
    refused: usize,
    /// The node started with the file.
    taken: usize,
    /// Nodes of both groups that had to be replaced.
    replaced: usize,
    /// No node had such a file with content.
    absent: usize,
}

impl Found {
    fn is_tried(&self) -> bool {
        self.refused + self.taken > 0
    }
}

/// How often the soak repeats the kinds, at most, until each was tested once.
const ROUNDS_MAX: usize = 3;
/// The exit code of a command without an answer from its node.
const UNREACHABLE: i32 = 4;
/// After this time, a node that has neither ended nor answered counts as running with the damaged file.
const LOOK_TIME_MAX: Duration = Duration::from_secs(10);
/// The time for a node to notice damage after its answer.
const NOTICE_TIME: Duration = Duration::from_secs(1);

/// Whether a restarted node ends, at its start or when its complete state is read.
fn ends(run: &mut Run, name: &str) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < LOOK_TIME_MAX && run.sandbox.ended(name).is_none() {
        // This command reads the complete state.
        let asked = run.sandbox.ask(name, &["status", "--state-hash"]);
        if asked.status.code() != Some(UNREACHABLE) {
            sleep(NOTICE_TIME);
            break;
        }
        sleep(Duration::from_millis(50));
    }
    run.sandbox.ended(name).is_some()
}

#[test]
#[ignore = "needs root"]
fn a_byte_that_changed_on_disk_is_refused_or_repaired() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, 3 * DISK_BYTES);
        let mut random = Random::new(run.seed);
        run.send(2);
        run.wait_for_acknowledged(100);
        // Deliveries free disk space.
        run.primaries_come_up();
        let mut found: BTreeMap<&str, Found> = BTreeMap::new();
        let begun = Instant::now();
        for round in 0..ROUNDS_MAX * KINDS.len() {
            let (kind, belongs) = KINDS[round % KINDS.len()];
            let is_enough = !is_soak() || found.values().all(Found::is_tried);
            if round >= KINDS.len() && begun.elapsed() > test_time(20) && is_enough {
                break;
            }
            let found = found.entry(kind).or_default();
            // A node that has such a file, if there is one.
            let mut names = run.sandbox.names();
            names.rotate_left(random.between(0, 2) as usize);
            let data_of = |name: &String| run.sandbox.node(name).data_dir.clone();
            let has_it = |name: &&String| !filled(&data_of(name), belongs).is_empty();
            let victim = names.iter().find(has_it).unwrap_or(&names[0]).clone();
            let data = data_of(&victim);
            run.kill(&victim);
            let Some(rot) = Rot::set_in(&data, belongs, &mut random) else {
                found.absent += 1;
                run.restart(&victim);
                run.sandbox.wait_until_healthy();
                continue;
            };
            run.began(Fault::BitRot, std::slice::from_ref(&victim));
            run.recorder.note(format!(
                "{kind} of {victim}: bit changed at {} in {}",
                rot.at,
                rot.file.display()
            ));
            run.restart(&victim);
            if ends(&mut run, &victim) {
                found.refused += 1;
                run.recorder
                    .note(format!("{victim} does not start with it"));
            } else {
                found.taken += 1;
            }
            // The byte is restored, as if the disk had been repaired. Damage at two of three nodes at once would be
            // too much.
            run.kill(&victim);
            rot.undo();
            run.restart(&victim);
            if ends(&mut run, &victim) {
                // The node had noticed the damage while it ran, and marked its data directory as unusable.
                run.replace(&victim);
                found.replaced += 1;
            }
            run.sandbox.wait_until_healthy();
            run.ended(Fault::BitRot, &[victim]);
            run.wait_for_acknowledged(5);
        }
        for (kind, found) in &found {
            let Found {
                refused,
                taken,
                replaced,
                absent,
            } = found;
            eprintln!(
                "  bit-rot in {kind}: {refused} times refused, {taken} times started with it, \
                 {replaced} nodes of these replaced, {absent} times there was no such file"
            );
        }
        let untried = found.iter().filter(|(_, found)| !found.is_tried());
        let untried: Vec<&str> = untried.map(|(kind, _)| *kind).collect();
        eprintln!("  bit-rot: kinds that were not tried: {untried:?}");
        assert!(!is_soak() || untried.is_empty(), "not tried: {untried:?}");
        assert!(
            found.values().any(|found| found.refused > 0),
            "no damage was noticed"
        );
        run.stop_sending();
        // The nodes that deliver now read all queued mail from disk.
        run.primaries_come_up();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["replicas disagree"]].concat());
    });
}

/// Two nodes have acknowledged mail. One of them is away, and the end of the other's log is damaged. Together with
/// the third node, which has missed all of the mail, it would be a quorum without that mail.
#[test]
#[ignore = "needs root"]
fn a_log_that_lost_its_end_is_not_gone_on_with() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let mut random = Random::new(run.seed);
        run.send(6);
        run.wait_for_acknowledged(20);
        let mut names = run.sandbox.names();
        let behind = names.swap_remove(random.between(0, 2) as usize);
        let damaged = names.swap_remove(random.between(0, 1) as usize);
        let away = names.swap_remove(0);
        let data = run.sandbox.node(&damaged).data_dir.clone();
        run.kill(&behind);
        let (_, missed_from) = end_of_log(&data);
        run.wait_for_acknowledged(60);
        run.kill(&away);
        run.kill(&damaged);
        let (log, end) = end_of_log(&data);
        assert!(end > missed_from, "another log was begun meanwhile");
        run.began(Fault::BitRot, std::slice::from_ref(&damaged));
        let rot = Rot::set_at(&log, missed_from + (end - missed_from) / 4, &mut random);
        let next = run.load.next_attempt();
        run.restart_all(&[damaged.clone(), behind]);
        let is_refused = wait_for("an end, or mail", || {
            let is_refused = run.sandbox.ended(&damaged).is_some();
            let is_taken = run.recorder.newest_acknowledged() >= next;
            (is_refused || is_taken).then_some(is_refused)
        });
        if is_refused {
            run.kill(&damaged);
            rot.undo();
            run.restart(&damaged);
            run.wait_for_recovery(Fault::BitRot);
        }
        run.ended(Fault::BitRot, std::slice::from_ref(&damaged));
        run.restart(&away);
        run.wait_for_acknowledged(5);
        run.stop_sending();
        run.primaries_come_up();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["replicas disagree"]].concat());
        assert!(is_refused, "{damaged} went on with a damaged log");
    });
}

/// The ledger's current write-ahead log, and its length.
fn end_of_log(data: &Path) -> (PathBuf, u64) {
    let mut logs = filled(data, |path| is(path, "ledger", "log"));
    let log = logs.pop().expect("a write-ahead log");
    let bytes = fs::metadata(&log).expect("a file's length").len();
    (log, bytes)
}

/// One bit in this many bytes: every body has at least one, and most have several.
const SPOILED_EVERY: usize = 512;
/// The pause between two requests to deliver bodies that had to be fetched first.
const DELIVER_EVERY: Duration = Duration::from_millis(500);

#[test]
#[ignore = "needs root"]
fn a_node_whose_bodies_have_all_rotted_delivers_what_was_sent() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let mut random = Random::new(run.seed);
        run.send(4);
        run.wait_for_acknowledged(100);
        run.stop_sending();
        let mut others = run.sandbox.names();
        let victim = others.swap_remove(random.between(0, 2) as usize);
        // A start checks the newest segment. The mail must be in an older one, so that deliveries meet the damage.
        run.kill(&victim);
        run.restart(&victim);
        run.sandbox.wait_until_healthy();
        run.wait_until_accepted_at(&victim);
        run.kill(&victim);
        let spoiled = spoil_segments(&run.sandbox.node(&victim).data_dir);
        assert!(spoiled > 100, "{spoiled} bits of {victim} are changed");
        run.began(Fault::BitRot, std::slice::from_ref(&victim));
        run.restart(&victim);
        run.sandbox.wait_until_healthy();

        // One of the other nodes is drained and one is away, so no other node delivers.
        let [drained, away] = [&others[0], &others[1]];
        run.sandbox.must(&victim, &["node", "drain", drained]);
        run.kill(away);
        run.primaries_come_up();
        wait_while_moving("all mail", || {
            for domain in DOMAINS {
                drop(
                    run.sandbox
                        .ask(&victim, &["mail", "deliver", "--domain", domain]),
                );
            }
            sleep(DELIVER_EVERY);
            let status = run.sandbox.status_of(&victim).unwrap_or_default();
            match status["held_messages"].as_u64() {
                Some(0) => Ok(()),
                queued => Err(queued),
            }
        });
        let history = run.recorder.history();
        for delivery in history.deliveries() {
            assert_eq!(delivery.by, victim, "{delivery:?}");
        }
        let log = run.sandbox.log(&victim);
        let fetched = log.matches("a body on this disk cannot be used").count();
        assert!(fetched > 10, "{fetched} bodies were noticed");
        eprintln!("  rot: {spoiled} bits changed, {fetched} bodies noticed and fetched");

        run.restart(away);
        run.sandbox.must(&victim, &["node", "undrain", drained]);
        run.sandbox.wait_until_healthy();
        run.ended(Fault::BitRot, &[victim]);
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["replicas disagree"]].concat());
    });
}

/// Changes bits in all segments of a node. Returns their number.
fn spoil_segments(data: &Path) -> usize {
    let mut spoiled = 0;
    for file in segment_files(data) {
        let mut bytes = fs::read(&file).expect("a segment");
        // Zeros are holes and padding.
        for byte in bytes
            .iter_mut()
            .step_by(SPOILED_EVERY)
            .filter(|it| **it != 0)
        {
            *byte ^= 1;
            spoiled += 1;
        }
        fs::write(&file, bytes).expect("a segment spoiled");
    }
    spoiled
}
