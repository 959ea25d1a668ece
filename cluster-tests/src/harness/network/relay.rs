//! A wide area network in user space. The connections between two machines pass through a relay for each direction,
//! which can delay, limit, stall or cut them.
//!
//! A link behaves as TCP shows it: bytes arrive late, but in order and complete. A lost packet is a pause until it
//! is sent again, and a cut link is a pause until it is repaired.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::faults::partition::Link;
use crate::random::Random;

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// The largest amount of data that is read at once, and that a stall delays.
const PIECE_BYTES: usize = 16 << 10;
/// Pieces in transit on one link: about as much as on a fast link with a long round trip.
const PIECES_MAX: usize = 64;
/// How long TCP waits before it sends a packet again (RFC 6298 has 1 s; Linux begins at 200 ms).
const REPEAT_AFTER: Duration = Duration::from_millis(250);
const REPAIR_NOTICED: Duration = Duration::from_millis(100);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// The behaviour of a link in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quality {
    pub delay: Duration,
    /// The largest random addition to the delay.
    pub jitter: Duration,
    /// One in this many pieces is lost and sent again. 0: none.
    pub loss_one_in: u64,
    /// 0: no limit.
    pub bytes_per_second: u64,
}

/// One direction of a link.
#[derive(Debug, Default)]
struct Line {
    quality: Mutex<Quality>,
    is_cut: AtomicBool,
    carried: AtomicU64,
}

/// All links, with the relays at their beginnings.
#[derive(Debug)]
pub(crate) struct Relays {
    lines: BTreeMap<Link, Arc<Line>>,
}

impl Relays {
    /// Starts relays for these links. Returns them, and the port of each. A relay connects to `address(to)`.
    pub(crate) fn start(
        links: &[Link],
        address: impl Fn(u8) -> SocketAddr,
        seed: u64,
    ) -> io::Result<(Self, BTreeMap<Link, u16>)> {
        let lines: BTreeMap<Link, Arc<Line>> =
            links.iter().map(|link| (*link, Arc::default())).collect();
        let mut ports = BTreeMap::new();
        for (from, to) in links {
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            ports.insert((*from, *to), listener.local_addr()?.port());
            let out = lines[&(*from, *to)].clone();
            let back = lines[&(*to, *from)].clone();
            let target = address(*to);
            thread::spawn(move || {
                for (count, stream) in (seed..).zip(listener.incoming()) {
                    let out = out.clone();
                    let back = back.clone();
                    thread::spawn(move || {
                        // An error means that one of the two connections has ended.
                        drop(stream.and_then(|stream| lead(stream, target, &out, &back, count)));
                    });
                }
            });
        }
        Ok((Self { lines }, ports))
    }

    pub(crate) fn set(&self, quality: Quality) {
        for link in self.lines.keys() {
            self.set_line(link, quality);
        }
    }

    /// Changes one direction of a link.
    pub(crate) fn set_line(&self, link: &Link, quality: Quality) {
        let line = &self.lines[link];
        *line.quality.lock() = quality;
    }

    /// Changes all lines that lead to a machine.
    pub(crate) fn set_lines_to(&self, machine: u8, quality: Quality) {
        for link in self.lines.keys().filter(|(_, to)| *to == machine) {
            self.set_line(link, quality);
        }
    }

    pub(crate) fn cut(&self, is_cut: impl Fn(&Link) -> bool) {
        for (link, line) in &self.lines {
            line.is_cut.store(is_cut(link), Ordering::Relaxed);
        }
    }

    /// The bytes that have arrived over all links.
    pub(crate) fn carried(&self) -> u64 {
        let lines = self.lines.values();
        lines.map(|line| line.carried.load(Ordering::Relaxed)).sum()
    }
}

/// Connects two streams until one of them ends.
fn lead(
    near: TcpStream,
    target: SocketAddr,
    out: &Arc<Line>,
    back: &Arc<Line>,
    seed: u64,
) -> io::Result<()> {
    // A new connection needs packets in both directions.
    while out.is_cut.load(Ordering::Relaxed) || back.is_cut.load(Ordering::Relaxed) {
        thread::sleep(LOOK_EVERY);
    }
    let far = TcpStream::connect_timeout(&target, CONNECT_TIME_MAX)?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let (near_back, far_back) = (near.try_clone()?, far.try_clone()?);
    let back = back.clone();
    let returning = thread::spawn(move || carry(far_back, near_back, &back, seed ^ 1));
    carry(near, far, out, seed);
    drop(returning.join());
    Ok(())
}

/// Carries bytes over a link until either end closes. Then closes the other end.
fn carry(mut from: TcpStream, to: TcpStream, line: &Arc<Line>, seed: u64) {
    let (sent, arriving) = sync_channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    let far_end = {
        let line = line.clone();
        thread::spawn(move || deliver(&arriving, to, &line))
    };
    let mut random = Random::new(seed);
    let mut due = Instant::now();
    let mut piece = vec![0; PIECE_BYTES];
    while let Ok(length @ 1..) = from.read(&mut piece) {
        let quality = *line.quality.lock();
        if quality == Quality::default() {
            due = Instant::now();
        }
        let jitter = quality.jitter.as_micros() as u64;
        let mut delay = quality.delay + Duration::from_micros(random.between(0, jitter));
        if quality.loss_one_in > 0 && random.one_in(quality.loss_one_in) {
            delay += REPEAT_AFTER;
        }
        // Data stays in order: nothing overtakes a late piece.
        due = due.max(Instant::now() + delay);
        if let Some(micros) = (length as u64 * 1_000_000).checked_div(quality.bytes_per_second) {
            due += Duration::from_micros(micros);
        }
        if sent.send((due, piece[..length].to_vec())).is_err() {
            break;
        }
    }
    drop(sent);
    drop(far_end.join());
    // The connection may have ended already.
    drop(from.shutdown(Shutdown::Both));
}

fn deliver(arriving: &Receiver<(Instant, Vec<u8>)>, mut to: TcpStream, line: &Line) {
    while let Ok((due, piece)) = arriving.recv() {
        // What a slow line has piled up arrives as soon as the line is good again.
        while Instant::now() < due && *line.quality.lock() != Quality::default() {
            thread::sleep(
                due.saturating_duration_since(Instant::now())
                    .min(REPAIR_NOTICED),
            );
        }
        while line.is_cut.load(Ordering::Relaxed) {
            thread::sleep(LOOK_EVERY);
        }
        if to.write_all(&piece).is_err() {
            break;
        }
        line.carried
            .fetch_add(piece.len() as u64, Ordering::Relaxed);
    }
    // The connection may have ended already.
    drop(to.shutdown(Shutdown::Both));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both directions of a link between a client and a server that returns everything it gets.
    fn echo() -> (Relays, TcpStream) {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = server.local_addr().unwrap();
        thread::spawn(move || {
            for stream in server.incoming() {
                let mut stream = stream.unwrap();
                let mut back = stream.try_clone().unwrap();
                thread::spawn(move || drop(io::copy(&mut stream, &mut back)));
            }
        });
        let (relays, ports) = Relays::start(&[(1, 2), (2, 1)], |_| address, 1).unwrap();
        let client = TcpStream::connect((Ipv4Addr::LOCALHOST, ports[&(1, 2)])).unwrap();
        client
            .set_read_timeout(Some(Duration::from_millis(300)))
            .unwrap();
        (relays, client)
    }

    fn returns(client: &mut TcpStream, bytes: &[u8]) -> bool {
        let mut got = vec![0; bytes.len()];
        client.write_all(bytes).unwrap();
        client.read_exact(&mut got).is_ok() && got == bytes
    }

    #[test]
    fn bytes_come_in_order_and_whole_over_a_bad_line() {
        let (relays, mut client) = echo();
        relays.set(Quality {
            delay: Duration::from_millis(1),
            jitter: Duration::from_millis(2),
            loss_one_in: 1000,
            bytes_per_second: 0,
        });
        client
            .set_read_timeout(Some(Duration::from_secs(20)))
            .unwrap();
        let bytes: Vec<u8> = (0..200_000_u32).map(|at| (at % 251) as u8).collect();
        assert!(returns(&mut client, &bytes));
        // A piece is counted after it has been passed on.
        crate::harness::wait_for("the count", || (relays.carried() >= 400_000).then_some(()));
    }

    #[test]
    fn a_delay_is_a_delay_in_each_direction() {
        let (relays, mut client) = echo();
        assert!(returns(&mut client, b"quick"));
        relays.set(Quality {
            delay: Duration::from_millis(50),
            ..Quality::default()
        });
        let begun = Instant::now();
        assert!(returns(&mut client, b"slow"));
        assert!(begun.elapsed() >= Duration::from_millis(100));
    }

    #[test]
    fn a_line_can_be_bad_in_one_direction_only() {
        let (relays, mut client) = echo();
        relays.set_line(
            &(2, 1),
            Quality {
                delay: Duration::from_secs(600),
                ..Quality::default()
            },
        );
        assert!(!returns(&mut client, b"slow"));
        crate::harness::wait_for("the other direction", || {
            (relays.carried() == 4).then_some(())
        });
    }

    #[test]
    fn a_line_cut_in_one_direction_stalls_until_it_is_mended() {
        for cut in [(1, 2), (2, 1)] {
            let (relays, mut client) = echo();
            assert!(returns(&mut client, b"before"));
            relays.cut(|link| *link == cut);
            assert!(!returns(&mut client, b"during"));
            relays.cut(|_| false);
            let mut late = [0; 6];
            client.read_exact(&mut late).unwrap();
            assert_eq!(&late, b"during");
        }
    }
}
