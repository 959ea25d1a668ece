//! Ports for servers that start and stop during a test.
//!
//! Other threads start programs all the time. Until its `exec`, each new process has a copy of every socket of this
//! one, so a listener can keep its port for a moment after it was dropped.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};

use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

use crate::harness::wait_for;
use crate::random::Random;

/// The lowest port. It is below 15000, where `holdfast dev` looks for free ports, because the port of a test's
/// server must not be taken while the server is down. It is also below 32768, where Linux takes the ports of
/// outgoing connections from.
const FIRST: u64 = 10_000;
const LAST: u64 = 14_900;

/// The claims for the ports that this process has given out. Two tests at once may both not listen yet.
static GIVEN: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());

/// The first of `count` consecutive ports that are free now and that no running test has claimed. The
/// seed does not decide, because two runs with one seed may run at the same time.
pub(crate) fn free(count: u16) -> u16 {
    let clock = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |since| since.as_nanos() as u64);
    let mut random = Random::new(clock ^ u64::from(std::process::id()) << 32);
    loop {
        let first = random.between(FIRST, LAST) as u16;
        let claims: Option<Vec<_>> = (first..first + count).map(claim).collect();
        if let Some(claims) = claims {
            GIVEN.lock().extend(claims);
            return first;
        }
    }
}

/// Keeps [`free`] from giving out a port that a test cannot choose. The port may be claimed already.
pub(crate) fn reserve(port: u16) {
    GIVEN.lock().extend(claim(port));
}

/// An abstract socket with the port's name. All processes in this network see it, and it ends with this one.
fn claim(port: u16) -> Option<UnixDatagram> {
    let name = net::SocketAddr::from_abstract_name(format!("holdfast-test-port-{port}"));
    let claim = UnixDatagram::bind_addr(&name.expect("a short name")).ok()?;
    is_free(port).then_some(claim)
}

/// The socket does not listen, so a copy of it is in no server's way.
fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_reuse_address(true).expect("a socket");
    let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    socket.bind(&address.into()).is_ok()
}

/// Listens at an address, also if a server of this process has just left it.
pub fn listen(address: SocketAddr) -> TcpListener {
    let what = format!("{address} to be free");
    wait_for(&what, || match TcpListener::bind(address) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => None,
        bound => Some(bound.expect("an address of this machine")),
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::thread;

    use super::*;

    #[test]
    fn a_server_gets_its_port_again_and_again_while_programs_start() {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free(1)));
        let programs = thread::spawn(|| {
            for _ in 0..100 {
                assert!(Command::new("true").status().unwrap().success());
            }
        });
        while !programs.is_finished() {
            let _listener = listen(address);
            assert!(!is_free(address.port()));
        }
        programs.join().unwrap();
    }
}
