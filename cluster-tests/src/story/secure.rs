//! A client of TLS, with `openssl s_client`.

use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

const STARTTLS: &[&str] = &["-starttls", "smtp"];

/// A session under TLS.
pub struct Secure {
    pub(super) lines: BufReader<ChildStdout>,
    pub(super) out: ChildStdin,
    pub(super) client: Ended,
}

/// A process that ends when this is dropped.
pub(super) struct Ended(pub(super) Child);

impl Drop for Ended {
    fn drop(&mut self) {
        // The process may have ended already.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Secure {
    /// An SMTP session after STARTTLS.
    pub fn connect(to: SocketAddr) -> Self {
        Self::open(None, to, STARTTLS)
    }

    /// Connects from an address of this machine.
    pub fn connect_from(from: IpAddr, to: SocketAddr) -> Self {
        Self::open(Some(from), to, STARTTLS)
    }

    /// It checks no certificate. Loading the system's authorities would take nine tenths of its start.
    pub(super) fn open(from: Option<IpAddr>, to: SocketAddr, options: &[&str]) -> Self {
        let mut command = Command::new("openssl");
        // Without `-quiet`, openssl would stop at the end of its input.
        command.args(["s_client", "-quiet", "-connect", &to.to_string()]);
        command.args(["-no-CAfile", "-no-CApath", "-no-CAstore"]);
        if let Some(from) = from {
            command.args(["-bind", &SocketAddr::new(from, 0).to_string()]);
        }
        let mut client = command
            .args(options)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("openssl");
        Self {
            out: client.stdin.take().expect("a pipe"),
            lines: BufReader::new(client.stdout.take().expect("a pipe")),
            client: Ended(client),
        }
    }

    /// Sends a command, and returns the last line of the answer.
    pub fn ask(&mut self, command: &str) -> String {
        let line = format!("{command}\r\n");
        self.out.write_all(line.as_bytes()).expect("a session");
        self.out.flush().expect("a session");
        loop {
            let mut line = String::new();
            let heard = self.lines.read_line(&mut line).expect("a session");
            assert!(heard > 0, "the session ended at {command}");
            if line.as_bytes().get(3) == Some(&b' ') {
                return line.trim_end().to_owned();
            }
        }
    }

    /// Returns the answer to AUTH PLAIN.
    pub fn log_in(&mut self, (user, secret): (&str, &str)) -> String {
        let word = BASE64.encode(format!("\0{user}\0{secret}"));
        self.ask(&format!("AUTH PLAIN {word}"))
    }

    /// The answer to AUTH CRAM-MD5, which shows that the client knows the secret without sending it.
    pub fn prove(&mut self, (user, secret): (&str, &str)) -> String {
        let asked = self.ask("AUTH CRAM-MD5");
        let challenge = asked.strip_prefix("334 ").expect("a challenge");
        let challenge = BASE64.decode(challenge).expect("a challenge");
        let mut hash = Command::new("openssl")
            .args(["dgst", "-md5", "-hmac", secret])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("openssl");
        let mut input = hash.stdin.take().expect("a pipe");
        input.write_all(&challenge).expect("a pipe");
        drop(input);
        let hash = hash.wait_with_output().expect("a hash").stdout;
        let hash = String::from_utf8_lossy(&hash);
        let digest = hash.trim_end().rsplit(' ').next().unwrap_or_default();
        self.ask(&BASE64.encode(format!("{user} {digest}")))
    }
}
