//! A primary that defers every recipient.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle, sleep};
use std::time::Duration;

use holdfast_cluster_tests::harness::listen;

pub(super) struct Greylister {
    stop: Arc<AtomicBool>,
    listening: Option<JoinHandle<()>>,
}

impl Greylister {
    pub(super) fn at(address: SocketAddr) -> Self {
        let listener = listen(address);
        listener.set_nonblocking(true).expect("a socket");
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let listening = thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                match listener.accept() {
                    // The client may disconnect at any time.
                    Ok((client, _)) => drop(put_off(&client)),
                    Err(_) => sleep(Duration::from_millis(20)),
                }
            }
        });
        Self {
            stop,
            listening: Some(listening),
        }
    }
}

impl Drop for Greylister {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(listening) = self.listening.take() {
            drop(listening.join());
        }
    }
}

/// Gives the same answer to every command. This is enough for a client that sends EHLO first.
fn put_off(mut client: &TcpStream) -> std::io::Result<()> {
    client.set_nonblocking(false)?;
    client.set_read_timeout(Some(Duration::from_secs(2)))?;
    client.write_all(b"220 primary.test ESMTP\r\n")?;
    let mut heard = [0; 4096];
    loop {
        match client.read(&mut heard)? {
            0 => return Ok(()),
            _ if heard.starts_with(b"EHLO") => client.write_all(b"250 primary.test\r\n")?,
            _ if heard.starts_with(b"MAIL") => client.write_all(b"250 2.1.0 ok\r\n")?,
            _ => client.write_all(b"451 4.7.1 greylisted, come again later\r\n")?,
        }
    }
}
