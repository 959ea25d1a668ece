//! The history on disk: files of frames, named by when they begin, in milliseconds.
//!
//! A frame is its length, four bytes of its hash, and a `TraceEvent`. If a node dies, at most the last frame of its
//! file is incomplete. The next start begins a new file.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use holdfast_cluster_proto::TraceEvent;
use prost::Message;

/// A file is full when it has the size limit of all files divided by this number.
const FILES_PER_SIZE: u64 = 16;

/// A new file begins after the retention time divided by this number, within the two limits below. A search finds its
/// time span by the files' names.
const FILES_PER_KEEP: u32 = 10;
const FILE_AGE_MIN: Duration = Duration::from_secs(1);
const FILE_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The size of all files, for some million events. The oldest files are deleted first.
const BYTES_MAX: u64 = 256 << 20;

/// The longest frame. A message to very many recipients needs some ten kilobytes.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// The name of the file with the time before which events were deleted for lack of space.
const EVICTED_UNTIL_FILE: &str = "cut";

/// The name of the file with the time before which events were deleted for their age.
const EXPIRED_UNTIL_FILE: &str = "expired";

/// A search reads the files of this time before its period too, because clocks differ.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

const SUFFIX: &str = ".history";

/// The name of a file while it is rewritten.
const REWRITTEN: &str = "rewritten";

pub(super) struct Files {
    dir: PathBuf,
    /// The retention time. It is limited because the files have personal data.
    keep: Duration,
    bytes_max: u64,
    open: Option<CurrentFile>,
}

struct CurrentFile {
    /// `None` after [`Files::release_descriptor`].
    out: Option<BufWriter<File>>,
    bytes: u64,
    since_ms: u64,
}

impl Files {
    pub(super) fn new(dir: &Path, keep: Duration) -> Self {
        Self {
            dir: dir.to_owned(),
            keep,
            bytes_max: BYTES_MAX,
            open: None,
        }
    }

    pub(super) fn with_bytes_max(self, bytes_max: u64) -> Self {
        Self { bytes_max, ..self }
    }

    /// Flushes and closes the file, so that thousands of domains need no descriptor each. The next event reopens it.
    pub(super) fn release_descriptor(&mut self) -> io::Result<()> {
        self.flush()?;
        self.open.iter_mut().for_each(|open| open.out = None);
        Ok(())
    }

    /// Removes the folder if it has no events any more. Returns whether it is gone.
    pub(super) fn remove_if_empty(&self) -> bool {
        list(&self.dir).is_ok_and(|files| files.is_empty()) && fs::remove_dir_all(&self.dir).is_ok()
    }

    /// How long one file is written.
    pub(super) fn file_age(&self) -> Duration {
        (self.keep / FILES_PER_KEEP).clamp(FILE_AGE_MIN, FILE_AGE_MAX)
    }

    fn is_full(&self) -> bool {
        self.open.as_ref().is_some_and(|open| {
            open.bytes >= self.bytes_max / FILES_PER_SIZE
                || holdfast_cluster::now().0 >= open.since_ms + ms(self.file_age())
        })
    }

    pub(super) fn add(&mut self, trace_event: &TraceEvent) -> io::Result<()> {
        let frame = trace_event.encode_to_vec();
        if frame.len() > FRAME_BYTES_MAX || self.keep.is_zero() {
            return Ok(());
        }
        if self.is_full() {
            self.flush()?;
            self.open = None;
        }
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                self.prune();
                self.open.insert(create_file(&self.dir)?)
            }
        };
        let head = head(&frame);
        let out = match &mut open.out {
            Some(out) => out,
            None => {
                let file = File::options()
                    .append(true)
                    .open(path(&self.dir, open.since_ms))?;
                open.out.insert(BufWriter::new(file))
            }
        };
        out.write_all(&head)?;
        out.write_all(&frame)?;
        open.bytes += (head.len() + frame.len()) as u64;
        Ok(())
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        match self.open.as_mut().and_then(|open| open.out.as_mut()) {
            Some(out) => out.flush(),
            None => Ok(()),
        }
    }

    /// Closes the file and discards unflushed data. The next event begins a new file.
    pub(super) fn close(&mut self) {
        if let Some(out) = self.open.take().and_then(|open| open.out) {
            // What is in the buffer would end in the middle of a frame.
            let (_file, _unwritten) = out.into_parts();
        }
    }

    /// Flushes and closes the current file, and returns all paths, the oldest first. Later events go to a new file.
    pub(super) fn finish(&mut self) -> io::Result<Vec<PathBuf>> {
        let flushed = self.flush();
        self.close();
        flushed?;
        Ok(list(&self.dir)?.into_iter().map(|(_, it)| it).collect())
    }

    /// Deletes expired files, and the oldest ones beyond the size limit. The open file must be flushed.
    pub(super) fn prune(&mut self) {
        if self.is_full() {
            self.close();
        }
        let Ok(files) = list(&self.dir) else {
            return;
        };
        let now = holdfast_cluster::now().0;
        let current = self.open.as_ref().map(|open| open.since_ms);
        let mut bytes = 0;
        // From the latest to the oldest: a file ends where the next one begins, or with its age.
        let mut next = now;
        for (since, path) in files.into_iter().rev() {
            bytes += fs::metadata(&path).map_or(0, |file| file.len());
            let ends = next.min(since.saturating_add(ms(self.file_age())));
            let is_expired = ends.saturating_add(ms(self.keep)) < now;
            if (is_expired || bytes > self.bytes_max) && Some(since) != current {
                let note = self.dir.join(if is_expired {
                    EXPIRED_UNTIL_FILE
                } else {
                    EVICTED_UNTIL_FILE
                });
                if ends > noted_ms(&note) {
                    // If the disk is too full for this note, events are lost too, and those are counted.
                    let _full = fs::write(note, ends.to_string());
                }
                // The next call tries again.
                let _kept = fs::remove_file(&path);
            }
            next = since;
        }
    }
}

fn path(dir: &Path, since_ms: u64) -> PathBuf {
    dir.join(format!("{since_ms:016}{SUFFIX}"))
}

/// Events before this time were deleted for lack of room. 0: none were.
pub(super) fn evicted_until_ms(dir: &Path) -> u64 {
    noted_ms(&dir.join(EVICTED_UNTIL_FILE))
}

/// Events before this time may have been deleted, for their age or for lack of room.
pub(super) fn kept_since_ms(dir: &Path, keep: Duration) -> u64 {
    // The retention time may have been shorter.
    let expired = noted_ms(&dir.join(EXPIRED_UNTIL_FILE));
    let by_age = holdfast_cluster::now().minus(keep).0.max(expired);
    by_age.max(evicted_until_ms(dir))
}

fn noted_ms(note: &Path) -> u64 {
    fs::read_to_string(note).map_or(0, |text| text.parse().unwrap_or(0))
}

fn create_file(dir: &Path) -> io::Result<CurrentFile> {
    fs::create_dir_all(dir)?;
    let mut since_ms = holdfast_cluster::now().0;
    loop {
        match File::create_new(path(dir, since_ms)) {
            Ok(file) => {
                return Ok(CurrentFile {
                    out: Some(BufWriter::new(file)),
                    bytes: 0,
                    since_ms,
                });
            }
            // Two files began within a millisecond, or the clock was set back.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => since_ms += 1,
            Err(error) => return Err(error),
        }
    }
}

/// All files with when they begin, oldest first.
fn list(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    let entries = match fs::read_dir(dir) {
        // The folder is created with the first file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(files),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        let since = name.and_then(|name| name.strip_suffix(SUFFIX));
        if let Some(since) = since.and_then(|since| since.parse().ok()) {
            files.push((since, path));
        }
    }
    files.sort();
    Ok(files)
}

/// Reads the files that may have events of this time, the oldest first. Only frames for which `may_match` is true are
/// verified and decoded. Returns when the oldest file begins.
pub(super) fn read(
    dir: &Path,
    since_ms: u64,
    until_ms: u64,
    may_match: impl Fn(&[u8]) -> bool,
    mut found: impl FnMut(TraceEvent),
) -> io::Result<u64> {
    let files = list(dir)?;
    let since_ms = since_ms.saturating_sub(ms(CLOCK_SKEW_MAX));
    for (at, (begins, path)) in files.iter().enumerate() {
        let ends = files.get(at + 1).map_or(u64::MAX, |(next, _)| *next);
        // If the clock was set back, a file has events from after the beginning of the next one.
        let is_earlier = ends < since_ms && written_ms(path).is_some_and(|it| it < since_ms);
        // A node that catches up records fates long after their time.
        let is_later = until_ms != 0 && *begins > until_ms.saturating_add(ms(FILE_AGE_MAX));
        if is_earlier || is_later {
            continue;
        }
        // The file was deleted meanwhile, because it is too old.
        let Ok(file) = File::open(path) else {
            continue;
        };
        let mut file = BufReader::with_capacity(256 << 10, file);
        while let Some(trace_event) = next_event(&mut file, &may_match) {
            found(trace_event);
        }
    }
    Ok(files.first().map_or(0, |(since, _)| *since))
}

fn written_ms(path: &Path) -> Option<u64> {
    let written = fs::metadata(path).and_then(|file| file.modified()).ok()?;
    written.duration_since(SystemTime::UNIX_EPOCH).ok().map(ms)
}

/// The events of one file. There are none if it was deleted meanwhile.
pub(super) fn trace_events(path: &Path) -> io::Result<impl Iterator<Item = TraceEvent> + use<>> {
    // A read that fails halfway would look like a torn file.
    let mut bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => io::Cursor::default(),
        bytes => io::Cursor::new(bytes?),
    };
    Ok(std::iter::from_fn(move || next_event(&mut bytes, |_| true)))
}

/// Durably replaces a file by one with what `change` leaves of each event. A torn last frame is dropped.
pub(super) fn rewrite(
    path: &Path,
    change: impl Fn(TraceEvent) -> io::Result<Option<TraceEvent>>,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    for trace_event in trace_events(path)? {
        if let Some(left) = change(trace_event)? {
            let frame = left.encode_to_vec();
            bytes.extend(head(&frame));
            bytes.extend(frame);
        }
    }
    let new = path.with_file_name(REWRITTEN);
    let mut file = File::create(&new)?;
    let written = file.write_all(&bytes).and_then(|()| file.sync_all());
    if let Err(error) = written.and_then(|()| fs::rename(&new, path)) {
        // The next call overwrites it.
        let _left = fs::remove_file(&new);
        return Err(error);
    }
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// The event of the next frame that may match. `None` at the end, and where the file is torn.
fn next_event(file: &mut impl Read, may_match: impl Fn(&[u8]) -> bool) -> Option<TraceEvent> {
    let mut frame = Vec::new();
    loop {
        let mut stored = [0; 8];
        file.read_exact(&mut stored).ok()?;
        let len = u32::from_le_bytes([stored[0], stored[1], stored[2], stored[3]]) as usize;
        if len > FRAME_BYTES_MAX {
            return None;
        }
        frame.resize(len, 0);
        file.read_exact(&mut frame).ok()?;
        if may_match(&frame) {
            let is_whole = head(&frame) == stored;
            return TraceEvent::decode(&frame[..]).ok().filter(|_| is_whole);
        }
    }
}

fn head(frame: &[u8]) -> [u8; 8] {
    let len = u32::try_from(frame.len()).unwrap_or(u32::MAX).to_le_bytes();
    let hash = blake3::hash(frame);
    let hash = hash.as_bytes();
    [
        len[0], len[1], len[2], len[3], hash[0], hash[1], hash[2], hash[3],
    ]
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Writes a file with one event, as if that had happened at the event's time.
#[cfg(test)]
pub(super) fn write_old_file(dir: &Path, trace_event: &TraceEvent) {
    let frame = trace_event.encode_to_vec();
    let mut file = File::create_new(path(dir, trace_event.at_ms)).unwrap();
    file.write_all(&[&head(&frame)[..], &frame].concat())
        .unwrap();
    let written = SystemTime::UNIX_EPOCH + Duration::from_millis(trace_event.at_ms);
    file.set_modified(written).unwrap();
}

#[cfg(test)]
mod tests {
    use holdfast_config::HISTORY_KEEP_DEFAULT;

    use super::super::trace_event;
    use super::*;

    fn all(dir: &Path) -> Vec<String> {
        let mut found = Vec::new();
        read(
            dir,
            0,
            0,
            |_| true,
            |trace_event| found.push(trace_event.text),
        )
        .unwrap();
        found
    }

    fn text(text: &str) -> TraceEvent {
        TraceEvent {
            text: text.into(),
            ..trace_event("refused")
        }
    }

    #[test]
    fn a_torn_frame_ends_its_file_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::new(dir.path(), HISTORY_KEEP_DEFAULT);
        for word in ["a", "b"] {
            files.add(&text(word)).unwrap();
        }
        files.flush().unwrap();
        let (_, first) = list(dir.path()).unwrap().remove(0);
        let whole = fs::read(&first).unwrap();
        let mut next = Files::new(dir.path(), HISTORY_KEEP_DEFAULT);
        next.add(&text("c")).unwrap();
        next.flush().unwrap();
        for cut in whole.len() / 2..whole.len() {
            fs::write(&first, &whole[..cut]).unwrap();
            assert_eq!(all(dir.path()), ["a", "c"], "cut at {cut}");
        }
        // A power cut may leave zeros, or the wrong bytes, where nothing was synced.
        let mut rotten = whole.clone();
        *rotten.last_mut().unwrap() ^= 1;
        fs::write(&first, &rotten).unwrap();
        assert_eq!(all(dir.path()), ["a", "c"]);
        fs::write(&first, vec![0; 100]).unwrap();
        assert_eq!(all(dir.path()).last().map(String::as_str), Some("c"));
    }

    #[test]
    fn what_was_deleted_for_lack_of_room_does_not_count_as_kept() {
        let dir = tempfile::tempdir().unwrap();
        let began_ms = holdfast_cluster::now().0;
        let mut files = Files::new(dir.path(), HISTORY_KEEP_DEFAULT).with_bytes_max(1600);
        files.add(&text("first")).unwrap();
        assert!(kept_since_ms(dir.path(), HISTORY_KEEP_DEFAULT) < began_ms);
        for _ in 0..40 {
            files.add(&text(&"x".repeat(100))).unwrap();
        }
        assert_ne!(all(dir.path())[0], "first");
        assert!(kept_since_ms(dir.path(), HISTORY_KEEP_DEFAULT) >= began_ms);
    }

    #[test]
    fn what_is_too_old_goes_and_what_is_being_written_stays() {
        let dir = tempfile::tempdir().unwrap();
        let old = holdfast_cluster::now().0 - ms(HISTORY_KEEP_DEFAULT) - 1000;
        let name = |at: u64| dir.path().join(format!("{at:016}{SUFFIX}"));
        for at in [old - 1000, old, holdfast_cluster::now().0 - 1000] {
            fs::write(name(at), b"").unwrap();
        }
        fs::write(dir.path().join("notes.txt"), b"").unwrap();
        let mut files = Files::new(dir.path(), HISTORY_KEEP_DEFAULT);
        files.add(&text("a")).unwrap();
        files.flush().unwrap();
        assert!(!name(old - 1000).exists(), "it ended before the time");
        assert!(name(old).exists(), "it may hold what happened a second ago");
        assert!(dir.path().join("notes.txt").exists());
        assert_eq!(list(dir.path()).unwrap().len(), 3);
        assert_eq!(all(dir.path()), ["a"]);
    }
}
