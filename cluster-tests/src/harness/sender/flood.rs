//! Clients that are too many or too slow, or that send too much.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// The pause before a client comes back, and between two checks whether the flood is over.
const PAUSE: Duration = Duration::from_millis(200);
const PEST_STACK_BYTES: usize = 64 << 10;
const PIECE_BYTES: usize = 64 << 10;

/// The kinds of harmful clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pest {
    /// Connects and sends nothing.
    Silent,
    /// Sends a message with one byte every 200 ms.
    SlowWriter,
    /// Sends commands without end and reads no reply.
    SlowReader,
    /// Sends an endless command.
    EndlessLine,
    /// Sends recipients without end.
    ManyRecipients,
    /// Sends an endless message.
    EndlessMail,
}

pub const PESTS: [Pest; 6] = [
    Pest::Silent,
    Pest::SlowWriter,
    Pest::SlowReader,
    Pest::EndlessLine,
    Pest::ManyRecipients,
    Pest::EndlessMail,
];

/// Harmful clients, which run until this is dropped.
#[derive(Debug)]
pub struct Flood {
    state: Arc<State>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct State {
    ended: AtomicBool,
    /// The total number of connections, and of sent bytes.
    connections: AtomicU64,
    bytes: AtomicU64,
    /// The open connections, so that a waiting client can be stopped.
    open: Mutex<Vec<TcpStream>>,
}

impl Flood {
    /// Starts `silent` connections that stay as long as the node allows, and `of_each` clients of every other kind.
    /// They come back whenever the node disconnects them.
    pub fn start(node: SocketAddr, domain: &str, silent: usize, of_each: usize) -> Self {
        let state = Arc::new(State::default());
        let mut pests = Vec::new();
        pests.push((Pest::Silent, silent));
        pests.extend((0..of_each).flat_map(|_| PESTS[1..].iter().map(|pest| (*pest, 1))));
        let threads = pests
            .into_iter()
            .map(|(pest, count)| {
                let state = Arc::clone(&state);
                let domain = domain.to_owned();
                thread::Builder::new()
                    .stack_size(PEST_STACK_BYTES * 4)
                    .spawn(move || {
                        if pest == Pest::Silent {
                            state.sit(node, count);
                            return;
                        }
                        while !state.is_over() {
                            // The node should disconnect the client, so an error is expected.
                            drop(state.pester(pest, node, &domain));
                            thread::sleep(PAUSE);
                        }
                    })
                    .expect("a thread for a pest")
            })
            .collect();
        Self { state, threads }
    }

    pub fn connections(&self) -> u64 {
        self.state.connections.load(Ordering::Relaxed)
    }

    pub fn bytes(&self) -> u64 {
        self.state.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.state.ended.store(true, Ordering::Relaxed);
        for stream in self.state.open().drain(..) {
            // The node may have closed the connection already.
            drop(stream.shutdown(Shutdown::Both));
        }
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}

impl State {
    fn is_over(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    fn open(&self) -> parking_lot::MutexGuard<'_, Vec<TcpStream>> {
        self.open.lock()
    }

    fn connect(&self, node: SocketAddr) -> io::Result<TcpStream> {
        let stream = TcpStream::connect_timeout(&node, CONNECT_TIME_MAX)?;
        self.connections.fetch_add(1, Ordering::Relaxed);
        if self.is_over() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        Ok(stream)
    }

    /// Keeps `count` connections open. Replaces those that were closed.
    fn sit(&self, node: SocketAddr, count: usize) {
        let mut connections: Vec<TcpStream> = Vec::new();
        while !self.is_over() {
            connections.retain(|connection| {
                let mut bytes = [0; 512];
                connection.set_nonblocking(true).is_ok()
                    && !matches!((&*connection).read(&mut bytes), Ok(0))
            });
            while connections.len() < count && !self.is_over() {
                match self.connect(node) {
                    Ok(connection) => connections.push(connection),
                    Err(_) => break,
                }
            }
            thread::sleep(PAUSE);
        }
    }

    fn pester(&self, pest: Pest, node: SocketAddr, domain: &str) -> io::Result<()> {
        let mut stream = self.connect(node)?;
        self.open().push(stream.try_clone()?);
        stream.set_read_timeout(Some(CONNECT_TIME_MAX))?;
        let mut send = |bytes: &[u8]| -> io::Result<()> {
            if self.is_over() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            self.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            stream.write_all(bytes)
        };
        let envelope =
            format!("EHLO pest.test\r\nMAIL FROM:<>\r\nRCPT TO:<pest@{domain}>\r\nDATA\r\n");
        let piece = vec![b'x'; PIECE_BYTES];
        match pest {
            Pest::Silent => Ok(()),
            Pest::SlowWriter => {
                for byte in envelope.bytes().cycle() {
                    send(&[byte])?;
                    thread::sleep(PAUSE);
                }
                Ok(())
            }
            Pest::SlowReader => {
                let questions = b"EHLO pest.test\r\nNOOP\r\nHELP\r\n".repeat(1000);
                loop {
                    send(&questions)?;
                }
            }
            Pest::EndlessLine => loop {
                send(&piece)?;
            },
            Pest::ManyRecipients => {
                send(b"EHLO pest.test\r\nMAIL FROM:<>\r\n")?;
                for number in 0_u64.. {
                    send(format!("RCPT TO:<pest{number}@{domain}>\r\n").as_bytes())?;
                }
                Ok(())
            }
            Pest::EndlessMail => {
                send(envelope.as_bytes())?;
                // The recipients come after 354, or the node would refuse the complete pipeline.
                thread::sleep(PAUSE);
                send(b"Subject: endless\r\n\r\n")?;
                let line = [&piece[..900], b"\r\n"].concat().repeat(64);
                loop {
                    send(&line)?;
                }
            }
        }
    }
}
