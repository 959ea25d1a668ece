//! Delays the data between nodes on one machine, as a long link does. It has no limit to its speed, and loses nothing.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

/// Starts a relay to `to`, which runs until the benchmark ends. `one_way` gets the inode of the caller's socket, and
/// returns the delay of that connection.
pub(crate) fn start(
    to: SocketAddr,
    one_way: impl Fn(u64) -> Duration + Send + 'static,
) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let relay = move |caller: TcpStream| {
        let delay = one_way(inode(caller.peer_addr()?.port(), address.port())?);
        let called = TcpStream::connect(to)?;
        carry(caller.try_clone()?, called.try_clone()?, delay)?;
        carry(called, caller, delay)
    };
    // If a node is down, its caller sees the connection close.
    thread::spawn(move || {
        listener
            .incoming()
            .for_each(|caller| drop(caller.and_then(&relay)))
    });
    Ok(address)
}

/// Whether the process has this socket open.
pub(crate) fn is_of(pid: u32, inode: u64) -> bool {
    let socket = format!("socket:[{inode}]");
    let mut files = fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten()
        .flatten();
    files.any(|file| fs::read_link(file.path()).is_ok_and(|to| to.as_os_str() == &*socket))
}

/// The socket of a connection between these ports.
fn inode(from: u16, to: u16) -> io::Result<u64> {
    let (from, to) = (format!(":{from:04X}"), format!(":{to:04X}"));
    let of_line = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_it = fields.get(1)?.ends_with(&from) && fields.get(2)?.ends_with(&to);
        fields.get(9).filter(|_| is_it)?.parse().ok()
    };
    let found = fs::read_to_string("/proc/net/tcp")?
        .lines()
        .find_map(of_line);
    found.ok_or_else(|| io::ErrorKind::NotConnected.into())
}

fn carry(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sent, in_transit) = channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer)
            && sent
                .send((Instant::now() + delay, buffer[..count].to_vec()))
                .is_ok()
        {}
    });
    thread::spawn(move || {
        let _broken = in_transit.iter().try_for_each(|(due, data)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&data)
        });
        let _closed_already = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
