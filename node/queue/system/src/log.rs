//! Writes the log to standard error.
//!
//! The reader of the log may stall. So a thread of its own writes, and other threads only add to a bounded backlog. If
//! the backlog is full, lines are dropped, and the log later says how many.

use std::io::{self, Write};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::pace::Pace;

/// The limit of the backlog: the lines of some thousand messages. The writing thread can hold as much again.
const BACKLOG_BYTES_MAX: usize = 1 << 20;

/// Further room that only errors get, so that the reason for the end of the process is not dropped.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// How long the end of the process waits for the reader.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

static BACKLOG: Backlog = Backlog::new();

/// Starts the writer thread.
pub fn start() -> io::Result<()> {
    let report = |dropped| {
        tracing::error!(
            dropped,
            "lines of the log were dropped: its reader was too slow"
        )
    };
    let writer = std::thread::Builder::new().name("log".into());
    let write = move || {
        let mut pace = Pace::default();
        loop {
            BACKLOG.write_some(&mut io::stderr(), report);
            pace.after_turn();
        }
    };
    writer.spawn(write).map(drop)
}

/// Adds the text of one event to the log. Never waits for the reader.
pub fn add(event: &[u8], is_error: bool) {
    BACKLOG.add(event, is_error);
}

/// Waits a short time until all lines are written. Call it before the process ends, or replaces itself.
pub fn flush() {
    BACKLOG.flush(FLUSH_TIME_MAX);
}

struct Backlog {
    state: Mutex<State>,
    has_events: Condvar,
    is_written: Condvar,
}

struct State {
    events: Vec<Vec<u8>>,
    bytes: usize,
    dropped: u64,
    /// Events are waiting, or being written.
    is_busy: bool,
}

impl Backlog {
    const fn new() -> Self {
        Self {
            state: Mutex::new(State {
                events: Vec::new(),
                bytes: 0,
                dropped: 0,
                is_busy: false,
            }),
            has_events: Condvar::new(),
            is_written: Condvar::new(),
        }
    }

    fn add(&self, event: &[u8], is_error: bool) {
        let room = BACKLOG_BYTES_MAX + if is_error { ERROR_BYTES_MAX } else { 0 };
        let mut state = self.state.lock();
        if state.bytes < room {
            state.bytes += event.len();
            state.events.push(event.to_vec());
        } else {
            state.dropped += 1;
        }
        if !std::mem::replace(&mut state.is_busy, true) {
            drop(state);
            self.has_events.notify_one();
        }
    }

    /// Waits for events, and writes them. `report` logs the number of those that were dropped behind them.
    fn write_some(&self, out: &mut impl Write, report: impl Fn(u64)) {
        let mut state = self.state.lock();
        self.has_events.wait_while(&mut state, |it| !it.is_busy);
        let events = std::mem::take(&mut state.events);
        let dropped = std::mem::take(&mut state.dropped);
        state.bytes = 0;
        drop(state);
        if dropped > 0 {
            report(dropped);
        }
        // One by one, so that lines stay whole in a pipe that other processes write to as well.
        for event in events {
            // There is no other place to report this.
            let _reader_is_gone = out.write_all(&event);
        }
        let mut state = self.state.lock();
        state.is_busy = !state.events.is_empty();
        drop(state);
        self.is_written.notify_all();
    }

    fn flush(&self, time_max: Duration) {
        let is_busy = |state: &mut State| state.is_busy;
        (self.is_written).wait_while_for(&mut self.state.lock(), is_busy, time_max);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn a_reader_that_stalls_blocks_no_thread_and_learns_what_it_missed() {
        const LINES: usize = 50_000;
        static BACKLOG: Backlog = Backlog::new();
        let (reader, mut writer) = io::pipe().unwrap();
        std::thread::spawn(move || {
            let report = |count| BACKLOG.add(format!("dropped {count}\n").as_bytes(), true);
            loop {
                BACKLOG.write_some(&mut writer, report);
            }
        });
        for number in 0..LINES {
            BACKLOG.add(format!("{number:099}\n").as_bytes(), false);
        }
        assert!(BACKLOG.state.lock().bytes <= BACKLOG_BYTES_MAX + ERROR_BYTES_MAX);
        BACKLOG.add(b"this node stops\n", true);
        BACKLOG.flush(Duration::from_millis(10));

        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        let mut written = Vec::new();
        let mut dropped = 0;
        let mut has_reason = false;
        while written.len() + dropped < LINES || !has_reason {
            let line = lines.next().unwrap();
            match line.strip_prefix("dropped ") {
                Some(count) => dropped += count.parse::<usize>().unwrap(),
                None if line == "this node stops" => has_reason = true,
                None => written.push(line),
            }
        }
        assert!(dropped > 0 && written.is_sorted());
        assert_eq!(written.len() + dropped, LINES);
    }

    #[test]
    fn a_flush_returns_when_the_last_line_is_written() {
        let backlog = Backlog::new();
        backlog.add(b"stopped\n", false);
        let mut out = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| backlog.write_some(&mut out, |_| unreachable!()));
            backlog.flush(Duration::from_secs(60));
            assert!(!backlog.state.lock().is_busy);
        });
        assert_eq!(out, b"stopped\n");
    }
}
