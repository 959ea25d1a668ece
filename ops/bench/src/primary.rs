//! A primary with STARTTLS, PIPELINING and CHUNKING, as Postfix and Exchange have them. It answers at once, and keeps
//! no mail, so that it takes little of the CPU that it shares with the nodes.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::load::STALL_MAX;
use crate::tls;

const EXTENSIONS: &str =
    "250-primary.holdfast.test\r\n250-8BITMIME\r\n250-PIPELINING\r\n250-CHUNKING";

const INPUT_BYTES: usize = 64 << 10;

#[derive(Clone, Default)]
pub(crate) struct Arrivals {
    pub(crate) messages: usize,
    /// The client of the first message.
    pub(crate) first_client: Option<IpAddr>,
    /// From the first connection to the last message.
    pub(crate) took: Duration,
    pub(crate) connections_max: usize,
    connections: usize,
    began: Option<Instant>,
}

/// Serves the port until so many messages have arrived, or for `time_max` after the first connection. More messages
/// are an error.
pub(crate) fn receive(
    listener: &TcpListener,
    messages: usize,
    time_max: Duration,
) -> io::Result<Arrivals> {
    let config = tls::server()?;
    let arrivals = Arc::new(Mutex::new(Arrivals::default()));
    listener.set_nonblocking(true)?;
    let mut progress = (0, Instant::now());
    loop {
        match listener.accept() {
            Ok((stream, client)) => {
                let (config, arrivals) = (config.clone(), arrivals.clone());
                thread::spawn(move || session(stream, client.ip(), config, &arrivals));
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                thread::sleep(Duration::from_millis(1));
            }
            Err(error) => return Err(error),
        }
        let seen = arrivals.lock().clone();
        if seen.messages > progress.0 {
            progress = (seen.messages, Instant::now());
        }
        // A duplicate would be under way by then.
        let is_complete =
            seen.messages == messages && progress.1.elapsed() > Duration::from_secs(2);
        if is_complete || seen.took >= time_max {
            return Ok(seen);
        }
        if seen.messages > messages || progress.1.elapsed() > STALL_MAX {
            let why = format!("{} of {messages} messages were delivered", seen.messages);
            return Err(io::Error::other(why));
        }
    }
}

fn session(stream: TcpStream, client: IpAddr, config: Arc<ServerConfig>, all: &Mutex<Arrivals>) {
    {
        let mut all = all.lock();
        all.began.get_or_insert_with(Instant::now);
        all.connections += 1;
        all.connections_max = all.connections_max.max(all.connections);
    }
    let arrived = || {
        let mut all = all.lock();
        all.messages += 1;
        all.first_client.get_or_insert(client);
        all.took = all.began.map_or(Duration::ZERO, |began| began.elapsed());
    };
    // A client may close its connection at any time. A lost message shows in the count.
    let _closed = serve(stream, config, &arrived);
    all.lock().connections -= 1;
}

fn serve(mut stream: TcpStream, config: Arc<ServerConfig>, arrived: &dyn Fn()) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.write_all(b"220 primary.holdfast.test ESMTP\r\n")?;
    let mut plain = BufReader::new(stream);
    loop {
        let reply = match read_line(&mut plain)?.to_ascii_uppercase().get(..4) {
            Some(b"EHLO") => format!("{EXTENSIONS}\r\n250 STARTTLS\r\n"),
            Some(b"STAR") => break,
            _ => return Err(io::Error::other("the client uses no TLS")),
        };
        plain.get_mut().write_all(reply.as_bytes())?;
    }
    plain.get_mut().write_all(b"220 2.0.0 go on\r\n")?;
    let tls = ServerConnection::new(config).map_err(io::Error::other)?;
    let stream = StreamOwned::new(tls, plain.into_inner());
    transactions(BufReader::with_capacity(INPUT_BYTES, stream), arrived)
}

fn transactions(mut stream: BufReader<impl Read + Write>, arrived: &dyn Fn()) -> io::Result<()> {
    let mut replies = String::new();
    loop {
        // RFC 2920: the replies to a group of commands leave together.
        if stream.buffer().is_empty() {
            send(&mut stream, &mut replies)?;
        }
        let line = String::from_utf8_lossy(&read_line(&mut stream)?).to_ascii_uppercase();
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["EHLO", ..] => replies = format!("{replies}{EXTENSIONS}\r\n"),
            ["DATA"] => {
                replies += "354 go on\r\n";
                send(&mut stream, &mut replies)?;
                while read_line(&mut stream)? != b".\r\n" {}
                arrived();
            }
            ["BDAT", bytes, "LAST"] => {
                let bytes = bytes.parse().map_err(io::Error::other)?;
                if io::copy(&mut stream.by_ref().take(bytes), &mut io::sink())? < bytes {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                arrived();
            }
            ["QUIT"] => return send(&mut stream, &mut (replies + "221 2.0.0 bye\r\n")),
            _ => {}
        }
        replies += "250 2.0.0 ok\r\n";
    }
}

fn send(stream: &mut BufReader<impl Read + Write>, replies: &mut String) -> io::Result<()> {
    stream
        .get_mut()
        .write_all(std::mem::take(replies).as_bytes())?;
    stream.get_mut().flush()
}

fn read_line(stream: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::with_capacity(128);
    match stream.read_until(b'\n', &mut line)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line),
    }
}
