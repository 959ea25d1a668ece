//! A load from the benchmark's own client, for what `smtp-source` cannot do: STARTTLS, a given number of mailboxes, and
//! the time of each answer.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::load::Connections;
use crate::mix::Contents;
use crate::session::Session;
use crate::{DOMAIN, MESSAGE_BYTES, SESSIONS};

/// The sessions are spread over the servers. Each sends its next message when it has the answer to the last.
#[derive(Clone, Copy)]
pub(crate) struct Senders<'a> {
    pub(crate) messages: usize,
    pub(crate) contents: &'a Contents,
    pub(crate) sessions: usize,
    pub(crate) mailboxes: usize,
    /// The messages go to these domains in turn. Without any, they go to the usual one.
    pub(crate) domains: &'a [String],
    pub(crate) connections: Connections,
    pub(crate) starttls: bool,
    /// Before each message, a session pauses for a changing part of this time.
    pub(crate) pause_max: Duration,
}

/// The waits from the start of the content to the 250.
pub(crate) struct Waits(Vec<Duration>);

impl Waits {
    pub(crate) fn new(mut waits: Vec<Duration>) -> Self {
        waits.sort_unstable();
        Self(waits)
    }

    /// The wait that so many of a hundred do not exceed, milliseconds.
    pub(crate) fn percentile(&self, percent: usize) -> f64 {
        let wait = self.0.get(self.0.len() * percent / 100);
        wait.map_or(f64::NAN, |wait| wait.as_secs_f64() * 1e3)
    }
}

static USUAL: LazyLock<Contents> = LazyLock::new(|| Contents::of_size(MESSAGE_BYTES));

impl Senders<'_> {
    pub(crate) fn usual(messages: usize) -> Self {
        Self {
            messages,
            contents: &USUAL,
            sessions: SESSIONS,
            mailboxes: 1000,
            domains: &[],
            connections: Connections::Reused,
            starttls: false,
            pause_max: Duration::ZERO,
        }
    }

    /// Returns when all messages are acknowledged.
    pub(crate) fn send(&self, to: &[SocketAddr]) -> io::Result<Waits> {
        let next = &AtomicUsize::new(0);
        let sessions =
            (0..self.sessions).map(|at| move || self.one_session(next, at, to[at % to.len()]));
        Ok(Waits::new(in_parallel(sessions)?.concat()))
    }

    /// Each session sends the same number of messages. `next` counts the contents that all have taken, so that the
    /// large ones are spread over the sessions.
    fn one_session(
        &self,
        next: &AtomicUsize,
        first: usize,
        server: SocketAddr,
    ) -> io::Result<Vec<Duration>> {
        // No two loads have the same message.
        let load = std::time::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_nanos();
        let mut open = None;
        let mut waits = Vec::new();
        for number in (first..self.messages).step_by(self.sessions) {
            thread::sleep(
                self.pause_max
                    .mul_f64((number as f64 * std::f64::consts::GOLDEN_RATIO).fract()),
            );
            let mut session = open.take().map_or_else(|| self.connect(server), Ok)?;
            let id = format!("Message-ID: <{number}.{load}@elsewhere.example>\r\n");
            let data = [
                id.as_bytes(),
                self.contents.get(next.fetch_add(1, Ordering::Relaxed)),
            ]
            .concat();
            let turn = number.checked_rem(self.domains.len());
            let domain = turn.map_or(DOMAIN, |turn| &self.domains[turn]);
            let mailbox = format!("user{}@{domain}", number % self.mailboxes);
            waits.push(session.send_to("sender@elsewhere.example", &mailbox, &data)?);
            match self.connections {
                Connections::Reused => open = Some(session),
                Connections::OneEach => session.quit()?,
            }
        }
        open.map_or(Ok(()), Session::quit)?;
        Ok(waits)
    }

    fn connect(&self, server: SocketAddr) -> io::Result<Session> {
        let session = Session::begin(TcpStream::connect(server)?)?;
        if self.starttls {
            session.start_tls()
        } else {
            Ok(session)
        }
    }
}

/// Runs each job in a thread of its own.
pub(crate) fn in_parallel<T: Send>(
    jobs: impl Iterator<Item = impl FnOnce() -> io::Result<T> + Send>,
) -> io::Result<Vec<T>> {
    thread::scope(|scope| {
        let threads: Vec<_> = jobs.map(|job| scope.spawn(job)).collect();
        threads.into_iter().map(joined).collect()
    })
}

pub(crate) fn joined<T>(thread: thread::ScopedJoinHandle<'_, io::Result<T>>) -> io::Result<T> {
    let ended = thread.join();
    ended.map_err(|_| io::Error::other("a thread failed"))?
}

/// How long `work` takes.
pub(crate) fn timed<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<Duration> {
    let begin = Instant::now();
    work().map(|_| begin.elapsed())
}
