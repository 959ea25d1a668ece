//! A primary that refuses every fifth recipient, and accepts the others.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;

/// It runs until the benchmark ends.
pub(super) fn start() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(&stream));
        }
    });
    Ok(address)
}

fn serve(mut stream: &TcpStream) -> io::Result<()> {
    stream.write_all(b"220 primary.holdfast.test ESMTP\r\n")?;
    let mut lines = BufReader::new(stream).split(b'\n');
    while let Some(line) = lines.next().transpose()? {
        let reply = match line.get(..4) {
            Some(b"RCPT") if blake3::hash(&line).as_bytes()[0].is_multiple_of(5) => {
                "550 5.1.1 user unknown\r\n"
            }
            Some(b"DATA") => {
                stream.write_all(b"354 go on\r\n")?;
                while lines.next().transpose()?.is_some_and(|line| line != b".\r") {}
                "250 2.0.0 ok\r\n"
            }
            Some(b"QUIT") => return stream.write_all(b"221 2.0.0 bye\r\n"),
            _ => "250 2.0.0 ok\r\n",
        };
        stream.write_all(reply.as_bytes())?;
    }
    Ok(())
}
