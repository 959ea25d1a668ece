//! The SMTP server of the tests. It has the connections and the protocol, and a [`Script`] has the answers.

use std::io::{self, BufRead, Write};
use std::mem::take;
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use super::script::{End, Script, Transaction};
use crate::harness::listen;
use crate::harness::wire::Wire;
use crate::history::Framing;

const POLL: Duration = Duration::from_millis(20);
const CHUNK_BYTES_MAX: usize = 64 << 20;

const OK: &str = "250 2.0.0 ok";
const NO_RECIPIENTS: &str = "554 5.5.1 no valid recipients";

/// A server that is up. When it is dropped, it stops listening and closes every connection.
#[derive(Debug)]
pub struct SmtpServer {
    sessions: Arc<Sessions>,
    listening: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Sessions {
    is_down: AtomicBool,
    /// Also those that have ended.
    connections: Mutex<Vec<TcpStream>>,
}

impl SmtpServer {
    /// `script_for` gets the address of each client, in the order of the connections.
    pub fn start<S: Script>(
        address: SocketAddr,
        mut script_for: impl FnMut(IpAddr) -> S + Send + 'static,
    ) -> Self {
        let listener = listen(address);
        listener.set_nonblocking(true).expect("a socket");
        let sessions = Arc::<Sessions>::default();
        let shared = Arc::clone(&sessions);
        let listening = thread::spawn(move || {
            while !shared.is_down.load(Ordering::Relaxed) {
                match listener.accept() {
                    // The client may have left already.
                    Ok((stream, client)) => drop(shared.begin(stream, script_for(client.ip()))),
                    Err(_) => thread::sleep(POLL),
                }
            }
        });
        Self {
            sessions,
            listening: Some(listening),
        }
    }

    /// How many connections the server has accepted.
    pub fn connections(&self) -> usize {
        self.sessions.connections.lock().len()
    }
}

impl Drop for SmtpServer {
    fn drop(&mut self) {
        self.sessions.is_down.store(true, Ordering::Relaxed);
        drop(self.listening.take().map(JoinHandle::join));
        for connection in self.sessions.connections.lock().drain(..) {
            // The connection may have ended already.
            drop(connection.shutdown(Shutdown::Both));
        }
    }
}

impl Sessions {
    fn begin(self: &Arc<Self>, stream: TcpStream, script: impl Script) -> io::Result<()> {
        stream.set_nonblocking(false)?;
        self.connections.lock().push(stream.try_clone()?);
        let wire = Wire::new(stream.try_clone()?)?;
        let sessions = Arc::clone(self);
        thread::spawn(move || {
            Session::new(wire, script).play(&sessions.is_down);
            // Dropping the stream would not close it, because the list has another handle.
            drop(stream.shutdown(Shutdown::Both));
        });
        Ok(())
    }
}

/// Plays one session in the background, over a connection that the server has opened itself.
pub(crate) fn serve_over(
    input: impl BufRead + Send + 'static,
    output: impl Write + Send + 'static,
    script: impl Script,
) {
    let session = Session::new(Wire::over(input, output), script);
    thread::spawn(move || session.play(&AtomicBool::new(false)));
}

/// Holds up a step of a script for as long as the condition is true.
pub fn stall_while(condition: impl Fn() -> bool) {
    while condition() {
        thread::sleep(POLL);
    }
}

struct Session<S> {
    wire: Wire,
    script: S,
    offers_chunking: bool,
    mail: Transaction,
}

impl<S: Script> Session<S> {
    fn new(wire: Wire, script: S) -> Self {
        Self {
            wire,
            script,
            offers_chunking: false,
            mail: Transaction::default(),
        }
    }

    fn play(mut self, is_down: &AtomicBool) {
        let mut end = self.converse().err().unwrap_or(End::ClientLeft);
        if let End::HangUpAfter(bytes) = &end
            && self.wire.write(bytes).is_err()
        {
            end = End::ClientLeft;
        }
        if end == End::ClientLeft && is_down.load(Ordering::Relaxed) {
            end = End::ServerDown;
        }
        self.script.end(&self.mail, &end);
    }

    fn converse(&mut self) -> Result<(), End> {
        while self.script.is_silent() {
            self.wire.line()?;
        }
        let greeting = self.script.greeting()?;
        self.send(&greeting)?;
        loop {
            let line = self.wire.line()?;
            let line = String::from_utf8_lossy(&line);
            let line = line.trim_end();
            let (verb, argument) = line.split_once(' ').unwrap_or((line, ""));
            let verb = verb.to_ascii_uppercase();
            self.script.command(&verb)?;
            match verb.as_str() {
                "EHLO" => self.ehlo(argument)?,
                "MAIL" => self.mail(argument)?,
                "RCPT" => self.rcpt(argument)?,
                "DATA" => self.data()?,
                "BDAT" if self.offers_chunking => self.bdat(argument)?,
                "RSET" => {
                    self.mail = Transaction::default();
                    self.send(OK)?;
                }
                "HELO" | "NOOP" => self.send(OK)?,
                "QUIT" => return self.send("221 2.0.0 bye"),
                _ => self.send("500 5.5.2 unknown")?,
            }
        }
    }

    fn ehlo(&mut self, client: &str) -> Result<(), End> {
        let reply = self.script.ehlo(client)?;
        self.offers_chunking = reply.contains("CHUNKING");
        self.send(&reply)
    }

    fn mail(&mut self, argument: &str) -> Result<(), End> {
        let (sender, parameters) = path_and_parameters(argument);
        self.mail = Transaction {
            sender: Some(sender.to_owned()),
            parameters: parameters.split_whitespace().map(str::to_owned).collect(),
            ..Transaction::default()
        };
        let reply = self.script.mail(&self.mail)?;
        if !reply.starts_with('2') {
            self.mail = Transaction::default();
        }
        self.send(&reply)
    }

    fn rcpt(&mut self, argument: &str) -> Result<(), End> {
        if self.mail.sender.is_none() {
            return self.send("503 5.5.1 MAIL comes first");
        }
        let (recipient, _) = path_and_parameters(argument);
        let reply = self.script.rcpt(&self.mail, recipient)?;
        if reply.starts_with('2') {
            self.mail.recipients.push(recipient.to_owned());
        }
        self.send(&reply)
    }

    fn data(&mut self) -> Result<(), End> {
        if self.mail.recipients.is_empty() {
            return self.send(NO_RECIPIENTS);
        }
        let reply = self.script.data(&self.mail)?;
        self.send(&reply)?;
        if !reply.starts_with("354") {
            return Ok(());
        }
        loop {
            let line = self.wire.line()?;
            let cut = self.script.content(&self.mail, Framing::Dot, line.len());
            if cut.is_some() {
                return Err(End::HangUp);
            }
            if line == b".\r\n" {
                return self.finish(Framing::Dot);
            }
            let unstuffed = line.strip_prefix(b".").unwrap_or(&line);
            self.mail.text.extend_from_slice(unstuffed);
        }
    }

    fn bdat(&mut self, argument: &str) -> Result<(), End> {
        let (size, marker) = argument.split_once(' ').unwrap_or((argument, ""));
        let size = size.parse().ok().filter(|size| *size <= CHUNK_BYTES_MAX);
        let size = size.ok_or(End::ClientLeft)?;
        let cut = self.script.content(&self.mail, Framing::Chunks, size);
        self.wire.exact(cut.unwrap_or(size), &mut self.mail.text)?;
        if cut.is_some() {
            Err(End::HangUp)
        } else if self.mail.recipients.is_empty() {
            self.send(NO_RECIPIENTS)
        } else if marker.eq_ignore_ascii_case("LAST") {
            self.finish(Framing::Chunks)
        } else {
            self.send(OK)
        }
    }

    fn finish(&mut self, framing: Framing) -> Result<(), End> {
        let reply = self.script.message(take(&mut self.mail), framing)?;
        self.send(&reply)
    }

    fn send(&mut self, reply: &str) -> Result<(), End> {
        Ok(self.wire.write(format!("{reply}\r\n").as_bytes())?)
    }
}

/// Splits `FROM:<path> parameters`.
fn path_and_parameters(argument: &str) -> (&str, &str) {
    let (_, rest) = argument.split_once('<').unwrap_or_default();
    rest.rsplit_once('>').unwrap_or_default()
}
